//! Errors of reading, verifying and restoring a backup.

use std::io;

use node_membership::cluster::{BootstrapError, IdentityError, protection::ProtectionError};
use node_membership::identity::UniqueId;
use node_model::ids::{GroupId, NodeId};
use node_model::timestamp::format as time;
use node_raftstore::objects::{ColdReadError, StoreError};
use node_raftstore::replication::{ReadError, ReplayError, StartError};

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A request to the object store failed.
    #[error(transparent)]
    ObjectStore(#[from] StoreError),
    /// A backup file is unreachable, missing or corrupt.
    #[error(transparent)]
    Read(#[from] ColdReadError),
    /// The backup is protected, and the node would not be.
    #[error(transparent)]
    Protection(#[from] ProtectionError),
    /// The S3 bucket has no objects of any cluster.
    #[error("no cluster found in the S3 bucket; check `s3.bucket`, `s3.prefix` and `s3.endpoint`")]
    NoCluster,
    /// The S3 bucket has only other clusters.
    #[error("cluster {wanted} not found in the S3 bucket, which contains: {}", list(.found))]
    ClusterNotFound {
        /// The requested cluster.
        wanted: UniqueId,
        /// The clusters in the S3 bucket.
        found: Vec<UniqueId>,
    },
    /// No cluster was selected, and there are several.
    #[error("the S3 bucket contains several clusters; select one with `--cluster`: {}", list(.found))]
    AmbiguousCluster {
        /// The clusters in the S3 bucket.
        found: Vec<UniqueId>,
    },
    /// The cluster has objects, but no ownership record.
    #[error(
        "cannot restore cluster {cluster}: it has objects but no backup (`cold.record_every` was 0s, or the cluster has \
         not completed its first backup)"
    )]
    NoBackup {
        /// The cluster.
        cluster: UniqueId,
    },
    /// A group has no complete state in the backup.
    #[error(
        "cannot restore the cluster: group {group} has no complete backup (`cold.record_every` was 0s, or the cluster \
         has not completed its first backup)"
    )]
    IncompleteBackup {
        /// The group.
        group: GroupId,
    },
    /// A group has only its latest backup.
    #[error(
        "the backup of group {group} retains no earlier times; that requires `cold.backup_retention`, and log format 11"
    )]
    NoRetention { group: GroupId },
    /// The requested time is too early or too late.
    #[error("{} is outside the restorable period, which is from {} to {}", time(*.at_ms), time(*.from_ms), time(*.to_ms))]
    OutsidePeriod { at_ms: u64, from_ms: u64, to_ms: u64 },
    /// The log around the requested time was purged before its backup, or lost.
    #[error(
        "the backup of group {group} has a gap from {} to {}; choose one of these times, or one outside the gap",
        time(*.from_ms), time(*.to_ms)
    )]
    Gap { group: GroupId, from_ms: u64, to_ms: u64 },
    /// The groups were backed up by different generations at the requested time.
    #[error("at {}, an earlier restore or recovery was not backed up completely; choose another time", time(*.at_ms))]
    DuringRestore { at_ms: u64 },
    /// The restored cluster would delete everything after the requested time.
    #[error("`--at` requires `cold.backup_retention` above 0s, or the restored cluster would delete the later history")]
    LaterHistoryNotKept,
    /// A file in the middle of a log is missing.
    #[error("a backup file of group {group} is missing")]
    MissingLog { group: GroupId },
    /// The backup of a group has failed its verification.
    #[error("cannot restore group {group}: {cause}. Nothing was changed, and the old nodes can still be started")]
    Unusable { group: GroupId, cause: Box<Self> },
    /// The object store or the disk has failed during or after the claim.
    #[error("{0}. The old nodes may be fenced already; repeat the restore")]
    Interrupted(Box<Self>),
    /// A rollback needs objects that are missing or corrupt.
    #[error(
        "the backup is incomplete: {}. Nothing was changed; choose another time, or pass `--accept-loss`",
        .findings.join(". ")
    )]
    LossNotAccepted { findings: Vec<String> },
    /// The operator has rejected the plan.
    #[error("cancelled; nothing was changed. To confirm the plan without a terminal, add `--yes`")]
    Cancelled,
    /// The revocations or the record of an erasure cannot be parsed.
    #[error("a register in the backup is malformed: {0}")]
    Register(#[from] serde_json::Error),
    /// The file `carried` cannot be read or written.
    #[error("cannot carry the revocations forward in the data directory: {0}")]
    Carry(#[source] io::Error),
    /// The data of a stream in the backup cannot be read.
    #[error(transparent)]
    Stream(#[from] ReadError),
    /// A backup file does not match its name.
    #[error("backup file {key} lacks a section that its name lists")]
    MissingSection {
        /// The file.
        key: String,
    },
    /// The cluster is still running.
    #[error(
        "cluster {cluster} is still running: it sent a heartbeat ({heartbeat}). Stop all its nodes first; two clusters \
         must never use the same objects"
    )]
    StillRunning {
        /// The cluster.
        cluster: UniqueId,
        /// The key of the heartbeat.
        heartbeat: String,
    },
    /// Groups other than the one that sends heartbeats still have leaders.
    #[error("cluster {cluster} is still running: its backup keeps changing. Stop all its nodes first")]
    StillWriting { cluster: UniqueId },
    /// Another node claimed the next generation first.
    #[error("another node has started to restore or recover cluster {cluster}; only one node may do so")]
    Contended {
        /// The cluster.
        cluster: UniqueId,
    },
    /// This node is not the bootstrap node.
    #[error(
        "a restore must run on the bootstrap node; run it on node {bootstrap_node}, or set \
         `cluster.bootstrap_node_id = {this_node}`"
    )]
    NotBootstrapNode {
        /// The configured bootstrap node.
        bootstrap_node: NodeId,
        /// This node.
        this_node: NodeId,
    },
    /// The configured number of groups differs from the cluster's.
    #[error(
        "cluster {cluster} has {stored} groups, but the configuration specifies {configured}. The number is fixed when a \
         cluster is created; set `cluster.groups = {stored}` on every node"
    )]
    GroupCount {
        /// The cluster.
        cluster: UniqueId,
        /// The number in the backup.
        stored: u32,
        /// The number in the configuration.
        configured: u32,
    },
    /// The node that restores a cluster was started without an object store.
    #[error("a restore is pending, but no object store is configured; set `cold.backend` to its previous value")]
    NoObjectStore,
    /// The data directory was initialized with another number of groups.
    #[error("the data directory was initialized for another cluster; restore into an empty directory")]
    ForeignDirectory,
    /// The data directory is unsuitable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory belongs to a cluster.
    #[error(transparent)]
    Used(#[from] BootstrapError),
    /// The scratch directory of a verification cannot be opened.
    #[error("cannot use the scratch directory: {0}")]
    Scratch(#[source] Box<StartError>),
    /// A group rejected its backup, or failed.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The index of the restored groups cannot be read.
    #[error("cannot read the restored groups: {0}")]
    Index(#[source] io::Error),
    /// A group was bootstrapped twice.
    #[error("group {group} already has members")]
    AlreadyInitialized {
        /// The group.
        group: GroupId,
    },
}

impl RestoreError {
    /// Whether stored data is missing or corrupt, so that another attempt would fail too.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Read(error) | Self::Stream(ReadError::Cold(error)) => error.is_for_good(),
            Self::Stream(ReadError::Damaged { .. })
            | Self::MissingSection { .. }
            | Self::MissingLog { .. }
            | Self::Register(_)
            | Self::Replay(ReplayError::Malformed(_) | ReplayError::InvalidState { .. }) => true,
            _ => false,
        }
    }

    /// Adds that the old cluster is not fenced.
    pub(super) fn before_takeover(self, group: GroupId) -> Self {
        Self::Unusable {
            group,
            cause: Box::new(self),
        }
    }
}

fn list(clusters: &[UniqueId]) -> String {
    clusters.iter().map(UniqueId::to_string).collect::<Vec<_>>().join(", ")
}
