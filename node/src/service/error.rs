//! Why a request has no result.

use crate::{
    objects::ColdReadError,
    replication,
    stream::{ReadRefusal, StreamRow},
};

/// Why a write has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Certainly not stored: no leader took it before the deadline.
    #[error("not stored: no leader accepted the write: {because}")]
    NoLeader {
        /// What the last attempt met.
        because: String,
    },
    /// Certainly not stored: the group has as many writes under way as it may.
    #[error("not stored: too many writes in flight")]
    Overloaded,
    /// Certainly not stored: the journal is full of old bytes that the object store does not take.
    #[error("not stored: the journal is full of data that could not be uploaded to the object store")]
    ColdBehind,
    /// Certainly not stored: the disks of the leader, or of too many voters, are nearly full.
    #[error("not stored: disk nearly full")]
    DiskFull,
    /// Certainly not stored: this node is shutting down.
    #[error("not stored: this node is shutting down")]
    Stopping,
    /// Certainly not stored: this node redirects to the leader.
    #[error("not stored: the leader is {leader}")]
    Redirect {
        /// `host:port`.
        leader: String,
    },
    /// It may be stored, or may yet be.
    #[error("write outcome unknown: {because}")]
    Unknown {
        /// What happened.
        because: String,
    },
}

/// Why there is nothing to read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// There is no such stream.
    #[error("stream not found")]
    NotFound,
    /// The stream was deleted, and is kept for its forks only.
    #[error("stream is deleted, and retained only for its forks")]
    Gone,
    /// The stream has no bytes at that offset.
    #[error("offset out of range: {0:?}")]
    Refused(ReadRefusal),
    /// No majority confirmed the newest state before the deadline.
    #[error("linearizable read failed: {because}")]
    Unavailable {
        /// What the last attempt met.
        because: String,
    },
    /// This node's copy cannot be read.
    #[error(transparent)]
    Broken(#[from] Broken),
}

impl ReadError {
    /// For a stream whose time is over, though that isn't in the log yet.
    pub(super) fn of_expired(row: &StreamRow) -> Self {
        if row.refs > 0 { Self::Gone } else { Self::NotFound }
    }
}

/// Bytes that exist and cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{because}")]
pub struct Broken {
    /// What stands in the way.
    pub because: String,
    /// Whether that may pass by itself: the object store does not answer.
    pub may_pass: bool,
    /// Whether no node can read them: an object is missing or damaged.
    pub everywhere: bool,
    /// Whether the stream was deleted or trimmed since it was looked up: another look tells which.
    pub(crate) gone: bool,
}

impl Broken {
    /// For good, as far as this node knows.
    pub(crate) fn of(because: impl ToString) -> Self {
        Self {
            because: because.to_string(),
            may_pass: false,
            everywhere: false,
            gone: false,
        }
    }
}

impl From<replication::ReadError> for Broken {
    fn from(error: replication::ReadError) -> Self {
        Self {
            may_pass: matches!(error, replication::ReadError::Cold(ColdReadError::Unreachable { .. })),
            everywhere: matches!(&error, replication::ReadError::Cold(cold) if cold.is_for_good()),
            gone: matches!(error, replication::ReadError::Gone),
            because: error.to_string(),
        }
    }
}
