//! The S3 bucket of the cluster, as a recovery finds it.

use std::sync::Arc;

use node_coldstorage::backup::restore::{BackupReader, GroupFound, RestoreError};
use node_membership::cluster::ClusterMembership;
use node_membership::identity::UniqueId;
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use node_raftstore::objects::{Owner, Store, is_taken_over};

use super::error::RecoveryError;

/// The S3 bucket of the cluster.
pub(super) struct Bucket {
    pub(super) store: Arc<Store>,
    /// The generation of its last owner.
    pub(super) last_generation: u64,
    owner: Owner,
}

impl Bucket {
    pub(super) async fn open(store: Store, cluster: UniqueId) -> Result<Self, RecoveryError> {
        store.set_cluster(cluster.0);
        let owner = store.owner(cluster.0).await.map_err(RestoreError::from)?;
        let (last_generation, owner) = owner.ok_or(RecoveryError::ClusterNotInBucket { cluster })?;
        let store = Arc::new(store);
        Ok(Self {
            store,
            last_generation,
            owner,
        })
    }

    /// The ends of the backups of this generation.
    pub(super) async fn backups(
        &self,
        cluster: UniqueId,
        groups: u32,
        own: u64,
    ) -> Result<Vec<GroupFound>, RecoveryError> {
        let backup = BackupReader::open(&self.store, cluster.0).await?;
        let mut ends = Vec::new();
        for group in GroupId::all(groups) {
            if let Some(later) = backup.generation(group).filter(|generation| *generation > own) {
                DecisionRow::RecoverySuperseded.record();
                return Err(RecoveryError::Superseded { own, later });
            }
            ends.extend(backup_of(&backup, group, own).await?);
        }
        Ok(ends)
    }
}

/// The generation of the backups that have the history of a directory.
pub(super) fn own_generation(membership: &ClusterMembership, bucket: Option<&Bucket>) -> u64 {
    if let Some(pending) = membership.pending_recovery() {
        return pending.backup_generation;
    }
    if let Some(restore) = membership.last_restore() {
        return restore.count;
    }
    // An earlier version may have restored the cluster, without a restore counter.
    let is_ours = |data| membership.is_member_directory(data);
    let owned = bucket.filter(|bucket| !is_taken_over(bucket.last_generation, &bucket.owner, is_ours));
    owned.map_or(0, |bucket| bucket.last_generation)
}

/// The end of a group's backup, if that is of this generation.
pub(super) async fn backup_of(
    backup: &BackupReader,
    group: GroupId,
    generation: u64,
) -> Result<Option<GroupFound>, RestoreError> {
    match backup.generation(group) == Some(generation) {
        true => backup.group_end(group).await,
        false => Ok(None),
    }
}
