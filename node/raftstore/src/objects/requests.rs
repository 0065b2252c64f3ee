//! Requests to the backup worker and the garbage collector of this node.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;
use node_model::ids::GroupId;

use super::request_state::{ActivePurge, BackupState, Purge, PurgeProgress, Purged};
use super::store::Store;

/// A purge is abandoned if it is not polled for this long.
const PURGE_LEASE: Duration = Duration::from_secs(30);

impl Store {
    /// Starts a round of the backup at once, or after the current one.
    pub fn request_backup(&self) {
        self.requests.backup.notify_one();
    }

    /// Waits for [`Store::request_backup`].
    pub async fn backup_requested(&self) {
        self.requests.backup.notified().await;
    }

    /// Reads or changes what this node knows of the backup of a group.
    pub fn with_backup_state<T>(&self, group: GroupId, access: impl FnOnce(&mut BackupState) -> T) -> T {
        access(self.requests.backups.acquire().entry(group).or_default())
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
