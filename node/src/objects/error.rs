//! Errors of writes, listings and deletions in the object store, and of ownership checks.

use super::store::ColdReadError;
use crate::identity::UniqueId;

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
    /// Streams refer to objects, but the store has none of this cluster.
    #[error(
        "streams of cluster {cluster} refer to objects, but the configured S3 bucket has no objects of this cluster; \
         correct `s3.bucket`, `s3.prefix` or `s3.endpoint`. Uploads are suspended until then"
    )]
    WrongBucket {
        /// The cluster.
        cluster: UniqueId,
    },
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
