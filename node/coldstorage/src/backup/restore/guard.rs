//! Bootstrap guard: a new cluster over the backup of a lost one would report that acknowledged streams do not exist.
//!
//! Single nodes have no name that tells their backups apart. So an empty one takes every such backup for its own, unless
//! the owner is running. It then gets a cluster id of its own, which separates its objects from the owner's.

use std::sync::Arc;

use futures_util::future::{try_join, try_join_all};
use node_membership::cluster::ClusterMembership;
use node_membership::identity::UniqueId;
use node_model::ids::{GroupId, NodeId};
use node_policy::config::ExistingBackup;
use node_raftstore::objects::{Silence, Store, StoreError, is_running};

use super::{BackupReader, Found, RestoreError, await_silence, check_groups, found, take_over};
use crate::backup::file_prefix;

/// Why no cluster is bootstrapped.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("cannot search the S3 bucket for a backup of this cluster: {0}")]
    Search(#[from] StoreError),
    #[error(
        "the S3 bucket holds a backup of cluster {cluster}, so no new cluster is bootstrapped. Restart node {node} \
         with `cold.existing_backup = \"restore\"` to restore it, or with \"ignore\" to start empty; see \
         docs/operations/backup.md#restore-a-lost-cluster"
    )]
    Backup { cluster: UniqueId, node: NodeId },
    #[error(
        "the S3 bucket holds backups that may belong to this cluster, so no new cluster is bootstrapped: {clusters:?}. \
         Stop node {node} and run `holdfast restore --cluster ID`, or restart it with \
         `cold.existing_backup = \"ignore\"` to start empty"
    )]
    Ambiguous { clusters: Vec<UniqueId>, node: NodeId },
    #[error("{0}. Beside single nodes that are running, this node starts by itself after two of their heartbeats")]
    UnlessRunning(Box<Obstacle>),
    #[error("cannot restore the backup of cluster {cluster}: {error}")]
    Restore {
        cluster: UniqueId,
        error: Box<RestoreError>,
    },
}

/// Succeeds if the node may bootstrap its cluster: empty, or from a backup whose restore is now prepared.
pub(super) async fn check(
    store: &Arc<Store>,
    membership: &ClusterMembership,
    policy: ExistingBackup,
    now_ms: u64,
) -> Result<(), Obstacle> {
    if policy == ExistingBackup::Ignore {
        return Ok(());
    }
    let status = membership.status();
    let (mut named, mut unnamed) = (Vec::new(), Vec::new());
    for cluster in store.clusters().await? {
        if store.page(&file_prefix(cluster.0), None, 1).await?.is_empty() {
            continue;
        }
        match store.owner(cluster.0).await? {
            Some((_, owner)) if owner.cluster_name == status.cluster_name => named.push(cluster),
            Some((_, owner)) if !owner.cluster_name.is_empty() => {}
            // A cluster that grew from a single node had no name when it claimed its objects.
            _ => unnamed.push(cluster),
        }
    }
    let node = status.node_id;
    let clusters = [&named[..], &unnamed[..]].concat();
    let obstacle = |clusters: Vec<UniqueId>| match clusters[..] {
        [cluster] if unnamed.is_empty() && named.len() == 1 => Obstacle::Backup { cluster, node },
        _ => Obstacle::Ambiguous { clusters, node },
    };
    match (&named[..], &unnamed[..]) {
        ([], []) => Ok(()),
        (&[cluster], []) if policy == ExistingBackup::Restore => {
            let prepared = prepare(store, membership, cluster, now_ms).await.map_err(Box::new);
            prepared.map_err(|error| Obstacle::Restore { cluster, error })
        }
        // Only a single node: a node with a cluster name may be a member of the running cluster that has lost its disk.
        // A node that is to restore a backup is a replacement, and must not start empty while its predecessor stops.
        _ if policy == ExistingBackup::Wait && status.cluster_name.is_empty() => {
            let obstacle = |clusters| Obstacle::UnlessRunning(Box::new(obstacle(clusters)));
            // The operator of a lost node needs the remedy now. A later check keeps the result of the one before.
            if membership.backup_obstacle().is_none() {
                membership.set_backup_obstacle(Some(obstacle(clusters.clone()).to_string()));
            }
            let silent = silent_among(store, &clusters).await?;
            if !silent.is_empty() {
                return Err(obstacle(silent));
            }
            tracing::warn!(
                event = "object_store_shared",
                ?clusters,
                "other single nodes are running with this S3 bucket and prefix; starting empty beside them"
            );
            Ok(())
        }
        _ => Err(obstacle(clusters)),
    }
}

/// The clusters that do not evidently run. All are watched at once, so that the evidence for each is recent.
async fn silent_among(store: &Store, clusters: &[UniqueId]) -> Result<Vec<UniqueId>, StoreError> {
    let running = try_join_all(clusters.iter().map(|cluster| is_running(store, *cluster))).await?;
    let silent = clusters.iter().zip(running).filter(|(_, is_running)| !is_running);
    Ok(silent.map(|(cluster, _)| *cluster).collect())
}

async fn prepare(
    store: &Arc<Store>,
    membership: &ClusterMembership,
    cluster: UniqueId,
    now_ms: u64,
) -> Result<(), RestoreError> {
    let (generation, owner) = found::owner(store, cluster).await?;
    check_groups(cluster, owner.groups, membership.groups())?;
    // Reports an incomplete backup without the wait for heartbeats.
    let found = found::found(store, cluster, &owner, None, now_ms, &mut ()).await?;
    if found.is_protected {
        membership.inherit_protection().await?;
    }
    membership.set_backup_obstacle(Some(format!(
        "checking that cluster {cluster} no longer runs, before its backup is restored"
    )));
    membership.may_restore()?;
    // A node has no scratch directory for a rehearsal. It logs the effects as it restores, and then audits the objects.
    let verifying = async {
        let backup = BackupReader::open(store, cluster.0).await?;
        for group in GroupId::all(owner.groups) {
            backup.check_files(group).await?;
        }
        Ok(())
    };
    try_join(
        await_silence(&Silence::begin(store, cluster).await?, &mut ()),
        verifying,
    )
    .await?;
    // Again, because the lost cluster may have written until its nodes ended.
    let mut found = found::found(store, cluster, &owner, None, now_ms, &mut ()).await?;
    found.align(&BackupReader::open(store, cluster.0).await?).await?;
    let found = take_over(store, membership, Found { generation, ..found }, now_ms).await?;
    for warning in &found.warnings {
        tracing::warn!(event = "warning", "{warning}");
    }
    let as_of = found::timestamp(found.groups.iter().map(|group| group.at_ms).min().unwrap_or_default());
    tracing::warn!(event = "automatic_restore", %cluster, as_of, "restoring the backup; later writes are lost");
    Ok(())
}
