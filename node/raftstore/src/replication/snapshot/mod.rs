//! Raft snapshots: the state of a group, for followers that fell behind.
//!
//! | file | what it does |
//! |---|---|
//! | `view` | the state at one moment, read page by page |
//! | `pieces` | cuts it into pieces |
//! | `send` | the leader's side of a transfer |
//! | `receiver` | the state of the follower's side, which `group::snapshots` drives |
//! | `admission` | whether the follower's disk has space for a piece |
//! | `incoming` | a snapshot that is being received, until it is installed |
//! | `resume` | finds bytes that the follower has already |
//! | `recall` | copies cold data back from an object store that is no longer configured |
//!
//! What openraft calls a snapshot holds nothing: the state is taken when it is sent. See `applier`.

pub(super) mod admission;
pub(super) mod incoming;
pub(super) mod pieces;
pub(super) mod recall;
pub(super) mod receiver;
mod resume;
mod send;
pub(super) mod view;
