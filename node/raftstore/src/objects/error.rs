//! Errors of writes, listings and deletions in the object store, and of ownership checks.

use super::store::ColdReadError;

/// Why an operation on the object store failed. A failed write or deletion may still have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The deadline passed without a response.
    #[error("object store request timed out")]
    TimedOut,
    /// Every attempt failed.
    #[error("{cause}")]
    Failed {
        /// The backend's description of the last failure.
        cause: String,
    },
    /// An ownership record or a heartbeat cannot be read.
    #[error(transparent)]
    Read(#[from] ColdReadError),
    /// Ownership, which is claimed before the first upload, was not claimed before the deadline.
    #[error("timed out claiming ownership of the cluster's objects")]
    ClaimTimedOut,
    /// The store may not be the one that the other members use.
    #[error("this node has not verified that it uses the object store of its cluster")]
    Unverified,
    /// A restored cluster has taken over the objects.
    #[error("the objects are owned by another cluster, which was restored from them (generation {generation})")]
    TakenOver {
        /// The generation of the new owner.
        generation: u64,
    },
}

impl StoreError {
    pub(super) fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed {
            cause: cause.to_string(),
        }
    }
}
