//! The pending requests to the backup worker and the garbage collector, and their progress.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::{Instant, Mutex};
use tokio::sync::Notify;

use crate::ids::GroupId;

/// A request to delete unreferenced objects and older backup files ahead of their schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Purge {
    /// A committed index of each group. The log up to it, and the states before it, leave the backup.
    pub indexes: Vec<u64>,
    /// Replaces `cold.grace`, if it is shorter.
    pub grace: Duration,
}

/// The progress of a [`Purge`]. That of several parts is their maximum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purged {
    /// A listing has shown that nothing is left.
    Done,
    /// `cold.backup_retention` keeps the rest.
    Retained {
        /// An estimate, in Unix milliseconds.
        until_ms: u64,
    },
    /// It is not finished.
    #[default]
    Pending,
}

/// The progress of a [`Purge`] in one group.
#[derive(Debug, Clone, Copy, Default)]
pub struct PurgeProgress {
    /// From the backup worker.
    pub files: Purged,
    /// From the garbage collector.
    pub objects: Purged,
}

#[derive(Default)]
pub(super) struct Requests {
    pub(super) backup: Notify,
    pub(super) purge: Mutex<Option<ActivePurge>>,
}

pub(super) struct ActivePurge {
    pub(super) request: Purge,
    pub(super) polled_at: Instant,
    pub(super) progress: BTreeMap<GroupId, PurgeProgress>,
}
