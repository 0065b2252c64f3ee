//! Backup of all groups to the object store, and restoring a cluster from it.
//!
//! | file | holds |
//! |---|---|
//! | `worker` | the worker: when a group is written to the backup |
//! | `worker::check` | where the chain of a group ends, and whether it is intact |
//! | `worker::history`, `worker::shutdown` | the log that a restorable period needs; the last backup of a node that stops |
//! | `auditor` | reviews the whole history beside the worker, and deletes the files that have expired |
//! | `exchange`, `findings` | what these two tell each other; what the audit tells operators |
//! | `follower` | keeps the log of a follower until its leader has backed it up |
//! | `on_demand`, `status` | a verified backup on request; the messages that ask a leader about its backup |
//! | `scrub` | verifies the contents of the files on request |
//! | `format`, `section`, `nonce` | the format of the files and of their sections, and the order of their names |
//! | `listing`, `chain` | lists the files; what can be restored, by their names |
//! | `ownership` | which generation the files belong to |
//! | `retention` | the restorable period, and the objects that it needs |
//! | `period` | the length of that period, by the settings of all members |
//! | `watermark` | up to which time each group is backed up, even if it is idle |
//! | `heartbeat` | shows in the object store that the cluster runs, so that it isn't restored meanwhile |
//! | `restore` | reads a backup into a new cluster, or verifies it |

mod auditor;
mod chain;
mod exchange;
mod findings;
mod follower;
mod format;
mod heartbeat;
mod listing;
mod nonce;
mod on_demand;
mod ownership;
mod period;
pub mod restore;
mod retention;
mod scrub;
mod section;
mod status;
mod watermark;
mod worker;

pub use chain::{BackupFiles, Chain, Piece};
pub(crate) use findings::{object_audit, publish_object_audit};
pub use format::{Head, Section, SectionContent, StateName, backup_frames, backup_head, file_key, file_prefix};
pub(crate) use heartbeat::send_heartbeats;
pub use on_demand::{BackupNowError, back_up_now, back_up_within};
pub use period::retention_of;
pub(crate) use retention::{GroupRetention, retained_from_now};
pub use scrub::{BackupScrub, BackupScrubError, corrupt_backup, scrub_backup};
pub use status::answer_backup_status;
pub(crate) use worker::{back_up_before_stop, back_up_groups};
