//! Forced recovery after the permanent loss of a quorum: one surviving data directory becomes a cluster of one node.
//!
//! [`prepare`] runs offline. It makes sure that no other member runs, takes over the S3 bucket, and rewrites the identity: a new member id,
//! no other members, and a higher restore counter. That fences the former members. The next start rewrites the groups (`bootstrap`).
//!
//! | file | holds |
//! |---|---|
//! | `report` | what a recovery keeps, and what may be lost |
//! | `bootstrap` | commits what the survivor or the backup has, and makes the survivor the only member |

mod bootstrap;
mod report;

use std::sync::Arc;

use net::{encryption::Encryption, rng::RngSource};
use storage::{cold::ColdStore, disk::Disk};

use crate::ids::{GroupId, MemberId, NodeId};
use crate::{
    backup::restore::{BackupReader, GroupFound, Progress, RestoreError, wait_for_silence},
    cluster::{ClusterMembership, IdentityError, MembershipSettings},
    config::Config,
    identity::{Restore, UniqueId},
    objects::{Options, Owner, Store, is_taken_over},
    peer::PeerOptions,
    replication::{self, EntryId, survey_logs},
};
pub(crate) use bootstrap::RecoveringBootstrap;
pub use report::{GroupReport, Report, Source};

/// The resources of the surviving node.
pub struct Site {
    /// Its data directory.
    pub disk: Arc<dyn Disk>,
    /// Its S3 bucket, if it has one.
    pub cold: Option<Arc<dyn ColdStore>>,
    /// Encryption of its connections to other nodes.
    pub encryption: Option<Arc<dyn Encryption>>,
    /// Random numbers.
    pub rng: RngSource,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
}

/// Why a cluster is not recovered. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory is unsuitable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Its journal cannot be read.
    #[error(transparent)]
    Data(#[from] replication::StartError),
    /// It holds nothing to recover.
    #[error(
        "this data directory contains no cluster data; set `server.data_dir` to the directory of a surviving member, or use \
         `holdfast restore` if there is none"
    )]
    NoData,
    /// Another member runs.
    #[error(
        "node {node} is running at {address}. If a quorum can be started, no recovery is needed. Otherwise stop all \
         nodes, compare their directories with `holdfast recover --dry-run`, and recover the most recent one"
    )]
    MemberRunning {
        /// The node.
        node: NodeId,
        /// Where it responded.
        address: String,
    },
    /// The cluster has continued without this directory.
    #[error(
        "the S3 bucket holds backups of generation {later} of the cluster, and this directory belongs to generation {own}: the cluster \
         was restored or recovered without it, and may have deleted objects that it needs. Recover a member of that generation, or use \
         `holdfast restore`"
    )]
    Superseded {
        /// The generation of the directory.
        own: u64,
        /// That of the newest backup.
        later: u64,
    },
    /// The S3 bucket is not that of the cluster.
    #[error(
        "cluster {cluster} not found in the S3 bucket; correct `s3.bucket`, `s3.prefix` or `s3.endpoint`, or remove `cold.backend` if \
         the cluster never used an S3 bucket"
    )]
    ClusterNotInBucket {
        /// The cluster.
        cluster: UniqueId,
    },
    /// The node was started with an S3 bucket that the recovery was not prepared with.
    #[error("the recovery has not taken over the S3 bucket; run `holdfast recover` again with this configuration")]
    BucketNotClaimed,
    /// The S3 bucket cannot be taken over.
    #[error(transparent)]
    Bucket(#[from] RestoreError),
}

/// The S3 bucket of the cluster, as a recovery finds it.
struct Bucket {
    store: Arc<Store>,
    /// The generation of its last owner.
    last_generation: u64,
    owner: Owner,
}

/// Reports what a forced recovery from this directory keeps, and unless `dry_run` prepares it. The node is then started like any other.
///
/// # Errors
/// See [`RecoveryError`]. The directory is unchanged then. A generation of the bucket may have been claimed, and the call can be repeated.
pub async fn prepare(
    config: &Config,
    site: Site,
    dry_run: bool,
    progress: &mut dyn Progress,
) -> Result<Report, RecoveryError> {
    let membership = ClusterMembership::open(site.disk.clone(), MembershipSettings::of(config)).await?;
    let record = membership.bootstrap_record().ok_or(RecoveryError::NoData)?;
    let (status, cluster) = (membership.status(), record.cluster);
    let survey = survey_logs(site.disk, status.data.0.to_be_bytes()).await?;
    let logs = survey.ends;
    if logs.is_empty() {
        return Err(RecoveryError::NoData);
    }
    let options = PeerOptions {
        encryption: site.encryption,
        ..PeerOptions::default()
    };
    drop(membership.start_peers(options, &site.rng));
    let running = membership.running_members().await;

    let bucket = match site.cold {
        Some(cold) => Some(Bucket::open(Store::new(cold, Options::of(&config.cold)), cluster).await?),
        None => None,
    };
    let own_generation = own_generation(&membership, bucket.as_ref());
    let backups = match &bucket {
        Some(bucket) => bucket.backups(cluster, membership.groups(), own_generation).await?,
        None => Vec::new(),
    };
    let restores = membership.last_restore().map(|restore| restore.count);
    let count = restores
        .max(bucket.as_ref().map(|bucket| bucket.last_generation))
        .unwrap_or(0)
        + 1;
    let group_report = |group| {
        let backup = backups.iter().find(|backup| backup.group == group);
        GroupReport::new(group, logs.get(&group).copied(), backup)
    };
    let others = record
        .members
        .keys()
        .filter(|member| **member != membership.member_id());
    let report = Report {
        dry_run,
        cluster,
        cluster_name: status.cluster_name.clone(),
        node: status.node_id,
        fenced: others.copied().map(MemberId::node).collect(),
        running: running.keys().copied().collect(),
        restores: count,
        corrupt_records: survey.corrupt_records,
        groups: GroupId::all(membership.groups()).map(group_report).collect(),
    };
    if dry_run {
        return Ok(report);
    }

    if let Some((node, address)) = running.into_iter().next() {
        return Err(RecoveryError::MemberRunning { node, address });
    }
    let origin = UniqueId::generate();
    if let Some(Bucket { store, .. }) = &bucket {
        wait_for_silence(store, cluster, progress).await?;
        let owner = Owner {
            data: origin.0,
            cluster_name: status.cluster_name,
            groups: membership.groups(),
            at_ms: site.now_ms,
        };
        let claimed = store.claim_generation(cluster.0, count, &owner).await;
        if !claimed.map_err(RestoreError::from)? {
            return Err(RestoreError::Contended { cluster }.into());
        }
    }
    let recovered = membership.recover(Restore { count, origin }, own_generation).await;
    recovered.map_err(IdentityError::Io)?;
    Ok(report)
}

/// The generation of the backups that have the history of a directory.
fn own_generation(membership: &ClusterMembership, bucket: Option<&Bucket>) -> u64 {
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
async fn backup_of(backup: &BackupReader, group: GroupId, generation: u64) -> Result<Option<GroupFound>, RestoreError> {
    match backup.generation(group) == Some(generation) {
        true => backup.group_end(group).await,
        false => Ok(None),
    }
}

/// Whether a backup has committed entries that a log lacks. By Raft's log matching, the greater last entry has the other's committed ones.
fn is_ahead(backup: &GroupFound, last: Option<EntryId>) -> bool {
    Some((backup.term, backup.index)) > last.map(|last| (last.term, last.index))
}

impl Bucket {
    async fn open(store: Store, cluster: UniqueId) -> Result<Self, RecoveryError> {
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
    async fn backups(&self, cluster: UniqueId, groups: u32, own: u64) -> Result<Vec<GroupFound>, RecoveryError> {
        let backup = BackupReader::open(&self.store, cluster.0).await?;
        let mut ends = Vec::new();
        for group in GroupId::all(groups) {
            if let Some(later) = backup.generation(group).filter(|generation| *generation > own) {
                return Err(RecoveryError::Superseded { own, later });
            }
            ends.extend(backup_of(&backup, group, own).await?);
        }
        Ok(ends)
    }
}
