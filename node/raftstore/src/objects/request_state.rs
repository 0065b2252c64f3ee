//! The pending requests to the backup worker and the garbage collector, and their progress.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::{Instant, Mutex};
use node_model::ids::GroupId;
use tokio::sync::Notify;

use super::audit::ObjectAudit;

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

/// What a node knows of the backup of a group, and what it was asked to verify.
#[derive(Debug, Clone, Default)]
pub struct BackupState {
    /// The first entry that the backup lacks, if that is known. A follower learns it from its leader.
    pub position: Option<u64>,
    /// When the last successful check of the latest chain began.
    pub chain_checked_at: Option<Instant>,
    pub wants_chain_check: bool,
    /// When the last requested check of the referenced objects began, and its finding.
    pub objects_checked: Option<(Instant, ObjectAudit)>,
    pub wants_objects_check: bool,
    /// Whether the files and the objects were audited since the audit last counted as done.
    pub has_audited_files: bool,
    pub has_audited_objects: bool,
}

#[derive(Default)]
pub(super) struct Requests {
    pub(super) backups: Mutex<BTreeMap<GroupId, BackupState>>,
    pub(super) backup: Notify,
    pub(super) purge: Mutex<Option<ActivePurge>>,
}

pub(super) struct ActivePurge {
    pub(super) request: Purge,
    pub(super) polled_at: Instant,
    pub(super) progress: BTreeMap<GroupId, PurgeProgress>,
}
