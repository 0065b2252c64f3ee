//! Backup of all groups to the object store, and restoring a cluster from it.
//!
//! | file | holds |
//! |---|---|
//! | `worker` | the worker: when a group is written to the backup |
//! | `worker::audit` | whether the store still has what was written |
//! | `format`, `section` | the format of its files, and of their sections |
//! | `retention`, `worker::history` | the restorable period, and the objects and files that it needs |
//! | `period` | the length of that period, by the settings of all members |
//! | `worker::purge` | removes older files ahead of schedule |
//! | `on_demand`, `worker::shutdown` | a backup on request; the last one of a node that stops |
//! | `chain` | what can be restored, by the names of the files |
//! | `heartbeat` | shows in the object store that the cluster runs, so that it isn't restored meanwhile |
//! | `restore` | reads a backup into a new cluster, or verifies it |

mod chain;
mod format;
mod heartbeat;
mod on_demand;
mod period;
pub mod restore;
mod retention;
mod section;
mod worker;

pub use chain::{BackupFiles, Chain, Piece};
pub use format::{Head, Section, SectionContent, StateName, backup_frames, backup_head, file_key, file_prefix};
pub(crate) use heartbeat::send_heartbeats;
pub use on_demand::{BackupNowError, answer_back_up, back_up_now};
pub(crate) use period::retention_of;
pub(crate) use retention::{GroupRetention, retained_from_now};
pub(crate) use worker::{back_up_before_stop, back_up_groups};
