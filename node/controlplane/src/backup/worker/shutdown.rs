//! The last backup of a node that stops.
//!
//! It covers every replica, because the node has handed over its leadership, and its successors may stop too. Each
//! acknowledged write was applied on its leader, so the backup has all of them once all nodes have stopped.

use std::sync::Arc;
use std::time::Duration;

use net::rng::RngStream;
use net::rt;

use super::{BackupError, BackupWorker, GroupProgress};
use crate::backup::format::FileBuilder;
use crate::objects::StoreError;
use crate::service::Service;

/// Backs up what this node has applied. Call it after the node has stopped acknowledging writes.
pub(crate) async fn back_up_before_stop(service: Arc<Service>, rng: RngStream, timeout: Duration) {
    let is_wanted = service.config.cold.has_backup() && service.membership.status().bootstrapped && !timeout.is_zero();
    let Some(store) = service.cold.clone().filter(|_| is_wanted) else {
        return;
    };
    let Some(cluster) = store.cluster() else { return };
    let mut worker = BackupWorker::new(service, store, rng);
    let result = rt::timeout(timeout, worker.last_round(cluster)).await;
    if let Err(error) = result.unwrap_or_else(|_| Err(StoreError::TimedOut.into())) {
        tracing::warn!(event = "drain_timeout", %error, "the last backup failed; it may lack recent writes");
    }
}

impl BackupWorker {
    async fn last_round(&mut self, cluster: u128) -> Result<(), BackupError> {
        let (groups, membership) = (self.service.groups.clone(), self.service.membership.clone());
        // A replica that has not applied its own membership may be amid the entries of a restore.
        let replicas: Vec<_> = groups
            .ids()
            .filter(|group| groups.is_local(*group) && groups.view(*group).members().1.contains(&groups.member_id()))
            .collect();
        if replicas.is_empty() {
            return Ok(());
        }
        let generation = self
            .store
            .generation(cluster, |data| membership.is_member_directory(data))
            .await?;
        self.generation = Some(generation.max(membership.restore_count()));
        let backup = self.list_files(cluster).await?;
        let (mut file, mut without_log) = (FileBuilder::default(), Vec::new());
        for group in replicas {
            let end = backup.backup_files.chain(group).end();
            let next = end
                .filter(|_| backup.generation(group) == self.generation)
                .map(|end| end + 1);
            self.groups.insert(
                group,
                GroupProgress {
                    next,
                    ..GroupProgress::default()
                },
            );
            if !self.add_log(cluster, &mut file, group).await? {
                without_log.push(group);
            }
        }
        self.put(cluster, std::mem::take(&mut file)).await?;
        for group in without_log {
            self.add_state(cluster, &mut file, group).await?;
        }
        self.put(cluster, file).await
    }
}
