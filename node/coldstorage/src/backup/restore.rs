//! Restore of a cluster that lost all its nodes, from its backup in the object store.
//!
//! [`prepare`] rehearses the restore, makes sure that the cluster is lost, takes its objects over, and notes in an
//! empty data directory what the node is to restore. The node then bootstraps a cluster like any other, except that it
//! fills the groups from the backup (`bootstrap`). The other nodes receive them by replication.
//!
//! | file | holds |
//! |---|---|
//! | `bootstrap` | fills the groups of a new cluster, and gives them members |
//! | `clone` | makes an independent cluster from a backup |
//! | `common_time` | brings all groups of the latest backup to one time |
//! | `deletions` | lists what was deleted in the restorable period |
//! | `error` | why a backup cannot be read or restored |
//! | `extract` | reads the streams of a backup |
//! | `found` | the clusters in a bucket, and up to when their groups are backed up |
//! | `guard` | keeps empty nodes from bootstrapping a new cluster over their backup |
//! | `later`, `registers` | find what a rollback must not undo; write it to the restored groups |
//! | `lifetimes` | restarts TTLs, and finds what expires at once |
//! | `replayed` | a replayed backup, with what was deleted on the way |
//! | `offline` | groups that run without a node |
//! | `protection` | whether a backup is protected, and its latest revocations |
//! | `progress` | reports to the operator |
//! | `reader` | reads a backup |
//! | `rehearsal` | tries a restore in a scratch directory, before anything is fenced |
//! | `replay` | fills groups from a backup, and makes them consistent with each other |
//! | `request` | what the operator asks for |
//! | `states` | supplies the state of a group to a node that rebuilds its index |
//! | `timeline` | the restorable period, and the entry that corresponds to a time |
//! | `verify` | checks that a backup is complete and undamaged |
//! | `copy` | the latest backup as a source of intact data for a recovery |

mod bootstrap;
mod clone;
mod common_time;
mod copy;
mod deletions;
mod error;
mod extract;
mod found;
mod guard;
mod later;
mod lifetimes;
pub mod offline;
mod progress;
mod protection;
mod reader;
mod registers;
mod rehearsal;
mod replay;
mod replayed;
mod request;
mod states;
mod timeline;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use node_membership::cluster::{Carried, ClusterMembership, IdentityError, MembershipSettings, Mismatch};
use node_membership::identity::{RestorePlan, RestoredCluster, UniqueId};
use node_policy::config::Config;
use node_policy::config::GROUPS_DEFAULT;
use node_raftstore::objects::{Owner, Silence, Store};
use storage::cold::ColdStore;
use storage::disk::Disk;

pub use bootstrap::RestoringBootstrap;
pub use bootstrap::{add_members, make_ready};
pub use clone::prepare_clone;
pub use copy::replay_latest;
pub use deletions::Deletions;
pub use error::RestoreError;
pub use extract::Extraction;
pub use found::{Found, Target, timestamp};
pub use progress::Progress;
pub use protection::{is_protected, latest_revocations};
pub(crate) use reader::Heads;
pub use reader::{BackupReader, GroupFound};
pub use replay::{FilledGroups, last_object_term, replay_as_leader, replay_backup};
pub use replayed::{Deletion, DeletionKind, History, Keep, PastCursor, PastStream};
pub use request::Request;
pub use states::backup_states;
pub use verify::{Checked, ForkFound, Scratch, StreamFound, Verified, verify};

/// How often a backup is rehearsed that changes meanwhile.
const REHEARSALS_MAX: u32 = 4;

/// Reports what [`prepare`] would do, or [`prepare_clone`] if `is_clone`. The cluster may be running.
///
/// # Errors
/// As they would fail, except for the data directory.
pub async fn dry_run(
    config: &Config,
    cold: Arc<dyn ColdStore>,
    request: Request,
    is_clone: bool,
    progress: &mut dyn Progress,
) -> Result<Found, RestoreError> {
    let settings = bootstrap_settings(config)?;
    let (mut found, backup) = request.open(config, cold, request.target, progress).await?;
    check_settings(&settings, found.cluster, found.groups.len() as u32)?;
    if !is_clone {
        check_retention(config, &backup, &mut found).await?;
    }
    rehearsal::rehearse(config, &backup, &request, None, &mut found, progress).await?;
    Ok(found)
}

/// Prepares an empty data directory for the node that restores a cluster. The node is then started like any other.
///
/// # Errors
/// When the cluster still runs, its backup is incomplete, or the directory or the configuration is unsuitable; see
/// [`RestoreError`]. Only after [`RestoreError::Interrupted`] may this call have fenced the cluster.
pub async fn prepare(
    config: &Config,
    disk: Arc<dyn Disk>,
    cold: Arc<dyn ColdStore>,
    request: Request,
    progress: &mut dyn Progress,
) -> Result<Found, RestoreError> {
    let (settings, now_ms) = (bootstrap_settings(config)?, request.now_ms);
    let (mut found, mut backup) = request.open(config, cold.clone(), request.target, progress).await?;
    let (store, cluster, generation) = (backup.store.clone(), found.cluster, found.generation);
    let membership = open_directory(disk, settings, cluster, found.groups.len() as u32).await?;
    membership.may_restore()?;
    let silence = Silence::begin(&store, cluster).await?;
    let mut rehearsals = 1..REHEARSALS_MAX;
    let carried: Carried = loop {
        check_retention(config, &backup, &mut found).await?;
        let carried = rehearsal::rehearse(config, &backup, &request, Some(&silence), &mut found, progress).await?;
        if !progress.confirm(&found) {
            return Err(RestoreError::Cancelled);
        }
        await_silence(&silence, progress).await?;
        // A node that was still stopping may have added a file, even one with a revocation.
        let (current, listed) = request.open(config, cold.clone(), request.target, &mut ()).await?;
        if current.generation != generation {
            return Err(RestoreError::Contended { cluster });
        }
        if listed.backup_files == backup.backup_files && current.groups == found.groups {
            break carried;
        }
        rehearsals.next().ok_or(RestoreError::StillWriting { cluster })?;
        (found, backup) = (current, listed);
    };
    if found.is_protected {
        membership.inherit_protection().await?;
    }
    membership.set_carried(carried).await.map_err(RestoreError::Carry)?;
    take_over(&store, &membership, found, now_ms)
        .await
        .map_err(|error| match error {
            RestoreError::Contended { .. } => error,
            error => RestoreError::Interrupted(Box::new(error)),
        })
}

/// Waits until a cluster counts as lost.
///
/// # Errors
/// If it has sent a heartbeat since the wait began.
pub async fn await_silence(silence: &Silence<'_>, progress: &mut dyn Progress) -> Result<(), RestoreError> {
    let step = |waited, of| progress.step("checking for heartbeats of a running cluster", waited, of);
    let cluster = silence.cluster;
    match silence.next_heartbeat(step).await? {
        Some(heartbeat) => Err(RestoreError::StillRunning { cluster, heartbeat }),
        None => Ok(()),
    }
}

/// The restored cluster continues the restorable period, unless its configuration shortens it.
async fn check_retention(config: &Config, backup: &BackupReader, found: &mut Found) -> Result<(), RestoreError> {
    if config.cold.backup_retention == Some(Duration::ZERO) && found.at_ms.is_some() {
        return Err(RestoreError::LaterHistoryNotKept);
    }
    let warning = retention_warning(config, backup, found.groups.len() as u32).await?;
    found.warnings.extend(warning);
    Ok(())
}

/// Warns if this configuration shortens the stored period, as it does once no member has a longer one.
pub async fn retention_warning(
    config: &Config,
    backup: &BackupReader,
    groups: u32,
) -> Result<Option<String>, RestoreError> {
    let Some(configured) = config.cold.backup_retention else {
        return Ok(None);
    };
    let periods = backup.stored_periods(groups).await?;
    let stored = periods.values().filter_map(|period| period.length).max();
    Ok(stored.filter(|stored| *stored > configured).map(|stored| {
        let [from, to] = [stored, configured].map(humantime::format_duration);
        format!(
            "`cold.backup_retention` shortens the restorable period from {from} to {to}; omit it to keep the history"
        )
    }))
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
    check_settings(&settings, cluster, stored)?;
    settings.groups = Some(stored);
    ClusterMembership::open(disk, settings)
        .await
        .map_err(|error| match error {
            IdentityError::Mismatch(Mismatch::OtherGroups { .. }) => RestoreError::ForeignDirectory,
            error => error.into(),
        })
}

fn check_settings(settings: &MembershipSettings, cluster: UniqueId, stored: u32) -> Result<(), RestoreError> {
    // The other nodes of the restored cluster have only their configuration to go by.
    match settings.groups {
        None if settings.cluster_name.is_empty() => Ok(()),
        configured => check_groups(cluster, stored, configured.unwrap_or(GROUPS_DEFAULT)),
    }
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

/// Fences a cluster that no longer runs, and records the restore of its verified backup in the data directory.
async fn take_over(
    store: &Arc<Store>,
    membership: &ClusterMembership,
    mut found: Found,
    now_ms: u64,
) -> Result<Found, RestoreError> {
    let ours = Owner {
        data: membership.status().data.0,
        cluster_name: membership.status().cluster_name,
        groups: found.groups.len() as u32,
        at_ms: now_ms,
    };
    let (cluster, generation) = (found.cluster, found.generation + 1);
    if !store.claim_generation(cluster.0, generation, &ours).await? {
        return Err(RestoreError::Contended { cluster });
    }
    if found.ends.is_empty() {
        // Again, because the lost cluster may have written until its nodes ended.
        let latest = found::found(store, cluster, &ours, None, now_ms, &mut ()).await?.groups;
        let changed = found
            .groups
            .iter_mut()
            .zip(latest)
            .filter(|(end, latest)| end.index != latest.index);
        changed.for_each(|(end, latest)| *end = latest);
    }
    let plan = RestorePlan {
        ends: found.ends.clone(),
        is_clone: false,
    };
    membership
        .restore(RestoredCluster { cluster, generation }, plan)
        .await?;
    Ok(Found { generation, ..found })
}
