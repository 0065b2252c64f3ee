//! Restore of a cluster that lost all its nodes, from its backup in the object store.
//!
//! [`prepare`] makes sure that the cluster is lost, takes its objects over, and notes in an empty data directory what
//! the node is to restore. The node then bootstraps a cluster like any other, except that it fills the groups from the
//! backup (`replay`). The other nodes receive them by replication.
//!
//! | file | holds |
//! |---|---|
//! | `clone` | makes an independent cluster from a backup |
//! | `deletions` | lists what was deleted in the restorable period |
//! | `error` | why a backup cannot be read or restored |
//! | `extract` | reads the streams of a backup |
//! | `found` | the clusters in a bucket, and up to when their groups are backed up |
//! | `guard` | keeps empty nodes from bootstrapping a new cluster over their backup |
//! | `offline` | groups that run without a node |
//! | `reader` | reads a backup |
//! | `replay` | fills groups from a backup, and makes them consistent with each other |
//! | `timeline` | the restorable period, and the entry that corresponds to a time |
//! | `verify` | checks that a backup is complete and undamaged |

mod clone;
mod deletions;
mod error;
mod extract;
mod found;
mod guard;
pub(crate) mod offline;
mod reader;
mod replay;
mod timeline;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use net::rt;
use storage::cold::ColdStore;
use storage::disk::Disk;

use crate::config::Config;
use crate::objects::{HEARTBEATS_MISSED, Options, Owner, Store};
use crate::{
    cluster::{ClusterMembership, IdentityError, MembershipSettings, Mismatch},
    config::GROUPS_DEFAULT,
    identity::{RestorePlan, RestoredCluster, UniqueId},
};

pub use clone::prepare_clone;
pub use deletions::{Deletion, DeletionKind, Deletions};
pub use error::RestoreError;
pub use extract::Extraction;
pub use found::{Found, GroupFound, Target, timestamp};
pub(crate) use reader::BackupReader;
pub use replay::RestoringBootstrap;
pub(crate) use replay::{
    FilledGroups, add_members, last_object_term, reconcile_and_report, replay_as_leader, replay_backup,
};
pub use verify::{Checked, ForkFound, Scratch, StreamFound, Verified, verify};

/// The longest pause between two checks for a heartbeat.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Receives progress reports.
pub trait Progress: Send {
    /// `done` steps out of `of` are finished.
    fn step(&mut self, what: &str, done: u64, of: u64);
}

/// Ignores them.
impl Progress for () {
    fn step(&mut self, _: &str, _: u64, _: u64) {}
}

/// Prepares an empty data directory for the node that restores a cluster. The node is then started like any other.
///
/// # Errors
/// When the cluster still runs, its backup is incomplete, or the directory or the configuration is unsuitable; see
/// [`RestoreError`]. Nothing is changed then, except that a generation may have been claimed.
pub async fn prepare(
    config: &Config,
    disk: Arc<dyn Disk>,
    cold: Arc<dyn ColdStore>,
    now_ms: u64,
    target: Target,
    progress: &mut dyn Progress,
) -> Result<Found, RestoreError> {
    let store = Arc::new(Store::new(cold, Options::of(&config.cold)));
    let settings = bootstrap_settings(config)?;
    let cluster = found::choose(&store, target.cluster).await?;
    store.set_cluster(cluster.0);
    let (last, owner) = found::owner(&store, cluster).await?;
    let membership = open_directory(disk, settings, cluster, owner.groups).await?;
    if target.at_ms.is_some() {
        // Reports a wrong time without the wait for heartbeats.
        found::found(&store, cluster, &owner, target.at_ms, now_ms, &mut ()).await?;
        config.cold.retention().ok_or(RestoreError::LaterHistoryNotKept)?;
    }
    take_over(
        store,
        &membership,
        cluster,
        (last, owner),
        target.at_ms,
        now_ms,
        progress,
    )
    .await
}

/// The settings of this node, which must be the bootstrap node.
fn bootstrap_settings(config: &Config) -> Result<MembershipSettings, RestoreError> {
    let settings = MembershipSettings::of(config);
    if settings.bootstrap_node_id != settings.node_id {
        return Err(RestoreError::NotBootstrapNode {
            bootstrap_node: settings.bootstrap_node_id,
            this_node: settings.node_id,
        });
    }
    Ok(settings)
}

/// Opens the data directory for the restore of a cluster with this many groups.
async fn open_directory(
    disk: Arc<dyn Disk>,
    mut settings: MembershipSettings,
    cluster: UniqueId,
    stored: u32,
) -> Result<ClusterMembership, RestoreError> {
    // The other nodes of the restored cluster have only their configuration to go by.
    let groups = match settings.groups {
        None if settings.cluster_name.is_empty() => stored,
        configured => configured.unwrap_or(GROUPS_DEFAULT),
    };
    check_groups(cluster, stored, groups)?;
    settings.groups = Some(groups);
    ClusterMembership::open(disk, settings)
        .await
        .map_err(|error| match error {
            IdentityError::Mismatch(Mismatch::OtherGroups { .. }) => RestoreError::ForeignDirectory,
            error => error.into(),
        })
}

fn check_groups(cluster: UniqueId, stored: u32, configured: u32) -> Result<(), RestoreError> {
    match stored {
        stored if stored == configured => Ok(()),
        stored => Err(RestoreError::GroupCount {
            cluster,
            stored,
            configured,
        }),
    }
}

/// Succeeds the last owner of a cluster that no longer runs, and records the restore in the data directory.
async fn take_over(
    store: Arc<Store>,
    membership: &ClusterMembership,
    cluster: UniqueId,
    (last, owner): (u64, Owner),
    at_ms: Option<u64>,
    now_ms: u64,
    progress: &mut dyn Progress,
) -> Result<Found, RestoreError> {
    membership.may_restore()?;
    wait_for_silence(&store, cluster, progress).await?;
    let found = found::found(&store, cluster, &owner, at_ms, now_ms, progress).await?;
    let ours = Owner {
        data: membership.status().data.0,
        cluster_name: membership.status().cluster_name,
        groups: owner.groups,
        at_ms: now_ms,
    };
    let generation = last + 1;
    if !store.claim_generation(cluster.0, generation, &ours).await? {
        return Err(RestoreError::Contended { cluster });
    }
    // Again, because the lost cluster may have written until its nodes ended.
    let later = found::found(&store, cluster, &ours, at_ms, now_ms, &mut ()).await?;
    let plan = RestorePlan {
        ends: later.ends.clone(),
        is_clone: false,
    };
    membership
        .restore(RestoredCluster { cluster, generation }, plan)
        .await?;
    Ok(Found {
        generation,
        cluster_name: found.cluster_name,
        ..later
    })
}

/// Waits as long as a running cluster needs for several heartbeats.
pub(crate) async fn wait_for_silence(
    store: &Store,
    cluster: UniqueId,
    progress: &mut dyn Progress,
) -> Result<(), RestoreError> {
    let heartbeats = || store.heartbeats(cluster.0);
    let Some((known, heartbeat)) = heartbeats().await? else {
        return Ok(());
    };
    let wait = Duration::from_millis(heartbeat.every_ms).max(Duration::from_millis(100)) * HEARTBEATS_MISSED;
    let began = rt::Instant::now();
    loop {
        let waited = began.elapsed();
        progress.step(
            "checking for heartbeats of a running cluster",
            waited.min(wait).as_secs(),
            wait.as_secs(),
        );
        // Any new one, not only the last: an earlier cluster may have left one behind that sorts after all others.
        let new = heartbeats()
            .await?
            .and_then(|(names, _)| names.into_iter().find(|name| !known.contains(name)));
        if let Some(heartbeat) = new {
            return Err(RestoreError::StillRunning { cluster, heartbeat });
        }
        if waited >= wait {
            return Ok(());
        }
        rt::sleep(CHECK_EVERY.min(wait - waited)).await;
    }
}
