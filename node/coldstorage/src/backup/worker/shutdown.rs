//! The last backup of a node that stops.
//!
//! It covers every replica, because the node has handed over its leadership, and its successors may stop too. Each
//! acknowledged write was applied on its leader, so the backup has all of them once all nodes have stopped.
//!
//! The node knows how far each group is backed up, so it uploads first, and checks the chains only afterwards.

use std::sync::Arc;
use std::time::Duration;

use net::rng::RngStream;
use net::rt;
use node_dataplane::service::Service;
use node_model::ids::GroupId;
use node_raftstore::objects::StoreError;

use super::progress::GroupProgress;
use super::{BackupError, BackupWorker};
use crate::backup::follower::is_replica;
use crate::backup::format::FileBuilder;
use crate::backup::listing::ChainSummary;
use crate::backup::watermark::Watermark;

/// How long a check may delay a stop: that of the store, and that of the chains once all entries are uploaded.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Backs up what this node has applied. Call it after the node has stopped acknowledging writes.
pub(crate) async fn back_up_before_stop(service: Arc<Service>, rng: RngStream, timeout: Duration) {
    let is_wanted = service.config.cold.has_backup() && service.membership.status().bootstrapped && !timeout.is_zero();
    let Some(store) = service.cold.clone().filter(|_| is_wanted) else {
        return;
    };
    let began = rt::Instant::now();
    // A node that has just started acknowledges writes already.
    let _verified = rt::timeout(CHECK_TIMEOUT.min(timeout / 2), service.store_check.conclude()).await;
    let timeout = timeout.saturating_sub(began.elapsed());
    let Some(cluster) = store.cluster() else { return };
    let mut worker = BackupWorker::new(service, store, rng);
    let result = rt::timeout(timeout, worker.last_round(cluster, CHECK_TIMEOUT.min(timeout / 2))).await;
    if let Err(error) = result.unwrap_or_else(|_| Err(StoreError::TimedOut.into())) {
        tracing::warn!(event = "drain_timeout", %error, "the last backup failed; it may lack recent writes");
    }
}

impl BackupWorker {
    async fn last_round(&mut self, cluster: u128, check_timeout: Duration) -> Result<(), BackupError> {
        let (service, store) = (self.service.clone(), self.store.clone());
        let replicas: Vec<_> = service
            .groups
            .ids()
            .filter(|group| is_replica(&service, *group))
            .collect();
        if replicas.is_empty() {
            return Ok(());
        }
        let membership = &service.membership;
        let generation = store
            .generation(cluster, |data| membership.is_member_directory(data))
            .await?;
        self.exchange.shared().generation = Some(generation.max(membership.restore_count()));
        for &group in &replicas {
            let next = store.with_backup_state(group, |state| state.position);
            if next.is_some_and(|next| service.groups.log_contains(group, next)) {
                let chain = ChainSummary {
                    next,
                    ..ChainSummary::default()
                };
                self.groups.insert(group, GroupProgress::continuing(0, &chain));
            }
        }
        let watermark = Watermark {
            groups: replicas.clone(),
            is_last: true,
            ..Watermark::now(&service)
        };
        let is_uploaded = self.add_logs(cluster, &replicas).await?.is_empty();
        // Whatever becomes of the rest: an earlier watermark would make a restore discard these uploads.
        self.put_watermark(cluster, &watermark).await?;
        let checking = self.check(cluster, replicas.iter().map(|group| (*group, 0)).collect());
        if !is_uploaded {
            checking.await?;
        } else if !matches!(rt::timeout(check_timeout, checking).await, Ok(Ok(()))) {
            return Ok(());
        }
        let without_log = self.add_logs(cluster, &replicas).await?;
        let mut file = FileBuilder::default();
        for group in replicas {
            if without_log.contains(&group) || self.groups[&group].is_distrusted {
                self.add_state(cluster, &mut file, group).await?;
            }
        }
        self.put(cluster, file).await
    }

    /// Uploads the rest of the logs. Returns the groups for which that is not possible.
    async fn add_logs(&mut self, cluster: u128, groups: &[GroupId]) -> Result<Vec<GroupId>, BackupError> {
        let (mut file, mut without_log) = (FileBuilder::default(), Vec::new());
        for group in groups {
            if !self.groups.contains_key(group) || !self.add_log(cluster, &mut file, *group).await? {
                without_log.push(*group);
            }
        }
        self.put(cluster, file).await?;
        Ok(without_log)
    }
}
