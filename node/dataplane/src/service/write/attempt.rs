//! How one attempt at a write can fail.

use node_raftstore::replication::ProposeError;

use crate::service::error::WriteError;

/// Why an attempt has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum AttemptError {
    /// No leader accepted the command. It is certainly not stored, and another attempt may find a leader.
    #[error("{0}")]
    NotStored(String),
    /// A leader rejected the command, or its outcome is unknown.
    #[error(transparent)]
    Failed(WriteError),
}

impl From<ProposeError> for AttemptError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::NotStored("leader changed".into()),
            ProposeError::Overloaded => Self::Failed(WriteError::Overloaded),
            ProposeError::ColdBehind => Self::Failed(WriteError::ColdBehind),
            ProposeError::DiskFull => Self::Failed(WriteError::DiskFull),
            ProposeError::Stopped => Self::Failed(WriteError::Stopping),
            ProposeError::Unknown(because) => Self::Failed(WriteError::Unknown { because }),
        }
    }
}
