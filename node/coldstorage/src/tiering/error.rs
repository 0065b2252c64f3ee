//! Errors of tiering, compaction and garbage collection. They are logged, and the next round retries.

use std::io;

use net::rt::JoinError;
use node_dataplane::service::{ReadError, WriteError};
use node_model::ids::NodeId;
use node_raftstore::objects::{ColdReadError, StoreError};
use node_raftstore::replication::{GroupError, ProposeError, ReadIndexError};

/// Why a round of work on a group was abandoned.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    ColdRead(#[from] ColdReadError),
    #[error("index error: {0}")]
    Index(#[from] io::Error),
    #[error("background task failed: {0}")]
    Lookup(#[from] JoinError),
    #[error("read barrier failed: {0}")]
    Barrier(#[from] ReadError),
    #[error("read barrier failed: {0}")]
    ReadIndex(#[from] ReadIndexError),
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error("this node has not joined a cluster yet")]
    NoCluster,
    /// It could not read what this node uploads.
    #[error(
        "uploads are suspended while node {0} runs without an S3 bucket; configure the same object store on all nodes"
    )]
    MemberWithoutStore(NodeId),
    #[error("this node is no longer the leader")]
    LeadershipLost,
    #[error("cannot commit an uploaded object: {0}")]
    CommitRejected(ProposeError),
    #[error("the disk has less free space than `journal.reserve`")]
    DiskFull,
    /// All that is left has failed; the text names it.
    #[error("{0}")]
    Blocked(String),
    /// The command may still be committed.
    #[error("cannot commit an uploaded object: {0}")]
    CommitUnknown(ProposeError),
    #[error(transparent)]
    UnexpectedOutcome(#[from] WriteError),
}
