//! Why a cluster is not recovered.

use std::io;

use node_coldstorage::backup::restore::RestoreError;
use node_membership::cluster::IdentityError;
use node_membership::identity::UniqueId;
use node_model::ids::{GroupId, NodeId};
use node_raftstore::replication::{CopyError, StartError};

use super::report::{Report, list};

/// Why a cluster is not recovered. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory is unsuitable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Its journal or index cannot be used.
    #[error(transparent)]
    Data(#[from] StartError),
    /// It is damaged, and the other members may have everything.
    #[error(
        "{damage}. The other nodes have the same groups, so nothing needs to be lost. Start them, and then this node, which \
         they refill. If it still does not start, move its data directory aside, start it with an empty one, and run \
         `holdfast cluster replace {node}`. Only if their quorum is permanently lost, add their remaining directories with \
         `--from DIR`, or continue from this one alone with `--accept-loss {list}`",
        list = list(.groups)
    )]
    DamagedMember {
        /// What is damaged.
        damage: String,
        /// Its node.
        node: NodeId,
        /// The groups that would be recovered from it.
        groups: Vec<GroupId>,
    },
    /// It has lost the file that names its cluster.
    #[error(
        "the file `identity` is lost, and this node has peers. Start them, and then this node, which they refill. \
         If the quorum is lost, recover in the directory of another member; if there is none, \
         `holdfast salvage` exports the streams of this one"
    )]
    MemberWithoutIdentity,
    /// The same, and the object store does not tell which cluster that is.
    #[error(
        "the file `identity` is lost, and the object store does not show which cluster this data directory belongs to; check \
         `s3.bucket` and `s3.prefix`, or use `holdfast restore`"
    )]
    UnknownCluster,
    /// It would be repaired without the S3 bucket that has its cold data and its backup.
    #[error(
        "this node has used an S3 bucket, but the command has no `cold.backend = \"s3\"`; pass the node's settings, as with \
         `--config FILE`. The file `s3-bucket` in the data directory names that S3 bucket; delete the file only if the \
         S3 bucket is lost or no longer used"
    )]
    BucketNotConfigured,
    /// A rebuild would lose data, and nobody has agreed to it.
    #[error("{0}\nNothing was changed. To accept these losses, run the command at a terminal, or add `--yes`")]
    Unconfirmed(Box<Report>),
    /// Each diagnosis has met read errors that passed.
    #[error(
        "reads of the data directory keep failing and succeeding in turn, so intact data would be taken for lost; nothing was \
         changed. Copy the directory to a reliable disk, as with `ddrescue`, and run the command there"
    )]
    UnreliableDisk,
    /// Its damaged files cannot be set aside.
    #[error("failed to keep the damaged files in the folder `damaged` of the data directory: {0}")]
    Keep(io::Error),
    /// It holds nothing to recover.
    #[error(
        "this data directory contains no cluster data; set `server.data_dir` to the directory of a surviving member, or use \
         `holdfast restore` if there is none"
    )]
    NoData,
    /// The node is configured to store nothing.
    #[error(
        "an edge node cannot hold the recovered cluster; run the command on another node, or set `server.role = \"storage\"`"
    )]
    Edge,
    /// Another directory is unsuitable.
    #[error("cannot recover from {name}: {reason}")]
    OtherDirectory {
        /// The directory.
        name: String,
        /// What is wrong with it.
        reason: DirectoryError,
    },
    /// Groups would be lost.
    #[error(
        "no copy of group {list} was found. Add the directory of a node that has one with `--from DIR`, or configure the S3 bucket \
         with the backup. To continue with all streams of these groups lost, add `--accept-loss {list}`",
        list = list(.0)
    )]
    NoCopy(Vec<GroupId>),
    /// Nodes would be fenced that may only be stopped.
    #[error(
        "this would give up every write that only nodes {list} have; nothing was changed. If they still have their data, start \
         them and this node, or add their directories with `--from DIR`. If they are permanently lost, add `--lost {list}`",
        list = list(.0)
    )]
    NodesNotNamed(Vec<NodeId>),
    /// The loss of a group is accepted that does not exist.
    #[error("invalid value for --accept-loss: {group}; the cluster has {groups} groups, numbered from 0")]
    NoSuchGroup {
        /// The group.
        group: GroupId,
        /// How many there are.
        groups: u32,
    },
    /// The copies do not fit on the disk.
    #[error(
        "writing the recovered groups requires {needed_mib} MiB of disk space, but only {free_mib} MiB are free; move \
         this data directory to a larger disk"
    )]
    NoSpace {
        /// What is required.
        needed_mib: u64,
        /// What is free.
        free_mib: u64,
    },
    /// The node was started after an interrupted `holdfast recover`.
    #[error(
        "`holdfast recover` was interrupted before it had written all groups; run it again with the same arguments"
    )]
    Interrupted,
    /// Another member runs.
    #[error(
        "node {node} is running at {address}. If a quorum can be started, no recovery is needed. Otherwise stop all \
         nodes, and recover from all their directories with `--from DIR`"
    )]
    MemberRunning {
        /// The node.
        node: NodeId,
        /// Where it responded.
        address: String,
    },
    /// Members that the directory does not know could not be noticed.
    #[error(
        "cannot listen on {address} for members that are still running: {error}. Run the command where this node will be started, or \
         correct `server.listen`"
    )]
    Listen {
        /// The address.
        address: String,
        /// The error of the operating system.
        error: io::Error,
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

/// Why a recovery cannot use another directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Its identity cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// It never belonged to a cluster.
    #[error("it is not the data directory of a cluster member")]
    NoMember,
    /// It belongs to another cluster.
    #[error("it belongs to cluster {0}")]
    OtherCluster(UniqueId),
    /// Its logs cannot be compared with those of the survivor.
    #[error(
        "only one of it and this node's directory has been restored or recovered since they were members of the same cluster"
    )]
    OtherHistory,
    /// It has the data id of the survivor, or of an earlier directory.
    #[error("the directory of node {0} is given twice")]
    Duplicate(NodeId),
    /// Its journal or index cannot be read.
    #[error(transparent)]
    Data(#[from] StartError),
    /// A replica cannot be copied.
    #[error("failed to copy group {group}: {reason}. Repeat the command, without this directory if it is corrupt")]
    Copy {
        /// The group.
        group: GroupId,
        /// What failed.
        reason: CopyError,
    },
    /// It cannot be fenced.
    #[error("failed to mark it as a former member: {0}")]
    Fence(io::Error),
}
