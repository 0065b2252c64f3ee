//! Requests to the backup worker and the garbage collector of this node.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::{Instant, Mutex};
use tokio::sync::Notify;

use super::store::Store;
use crate::ids::GroupId;

/// A purge is abandoned if it is not polled for this long.
const PURGE_LEASE: Duration = Duration::from_secs(30);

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
    backup: Notify,
    purge: Mutex<Option<ActivePurge>>,
}

struct ActivePurge {
    request: Purge,
    polled_at: Instant,
    progress: BTreeMap<GroupId, PurgeProgress>,
}

impl Store {
    /// Starts a round of the backup at once, or after the current one.
    pub fn request_backup(&self) {
        self.requests.backup.notify_one();
    }

    /// Waits for [`Store::request_backup`].
    pub async fn backup_requested(&self) {
        self.requests.backup.notified().await;
    }

    /// Starts or polls a purge. Only the leader of the group makes progress.
    pub fn purge(&self, request: &Purge, group: GroupId) -> Purged {
        let mut active = self.requests.purge.acquire();
        active.take_if(|active| active.request != *request || active.polled_at.elapsed() >= PURGE_LEASE);
        let active = active.get_or_insert_with(|| {
            self.request_backup();
            ActivePurge {
                request: request.clone(),
                polled_at: Instant::now(),
                progress: BTreeMap::new(),
            }
        });
        active.polled_at = Instant::now();
        let progress = active.progress.get(&group).copied().unwrap_or_default();
        progress.files.max(progress.objects)
    }

    /// The purge in progress.
    pub fn active_purge(&self) -> Option<Purge> {
        let active = self.requests.purge.acquire();
        let active = active
            .as_ref()
            .filter(|active| active.polled_at.elapsed() < PURGE_LEASE)?;
        Some(active.request.clone())
    }

    /// Publishes the progress of a purge, unless another has replaced it.
    pub fn update_purge(&self, request: &Purge, group: GroupId, change: impl FnOnce(&mut PurgeProgress)) {
        let mut active = self.requests.purge.acquire();
        if let Some(active) = active.as_mut().filter(|active| active.request == *request) {
            change(active.progress.entry(group).or_default());
        }
    }
}
