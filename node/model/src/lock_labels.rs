//! Labels of the lock acquisitions that belong to important events, for `net::rt::Mutex::acquire_as`.
//!
//! An engine that schedules tasks can recognize the events by them, wherever their code is.

/// A replica applies entries.
pub const APPLY: &str = "apply";

/// A replica deletes the rows of deleted data.
pub const GARBAGE_COLLECTION: &str = "garbage collection";

/// A replica installs a Raft snapshot. It then looks up all topics.
pub const INSTALLATION: &str = "installation";

/// The topics of live readers are looked up.
pub const TOPIC_LOOKUP: &str = "topic lookup";

/// The last change of a topic is read or recorded.
pub const TOPIC_CHANGE: &str = "topic change";
