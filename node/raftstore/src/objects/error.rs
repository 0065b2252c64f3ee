//! Errors of reads, writes, listings and deletions in the object store, and of ownership checks.

use std::sync::Arc;

use super::envelope::BadObject;

/// Why bytes could not be read. The message names the object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ColdReadError {
    /// The store did not respond in time, or the object is archived.
    #[error("cannot read object {key} from the object store: {because}")]
    Unreachable {
        /// The object.
        key: Arc<str>,
        /// What the last attempt met.
        because: String,
    },
    /// There is no such object: it was deleted by another program.
    #[error("object {key} is missing from the object store; restore it from a copy of the object store")]
    Missing {
        /// The object.
        key: Arc<str>,
    },
    /// It is too short, or its bytes do not match their checksum. Never served.
    #[error("object {key} is corrupt at byte {offset}; restore it from a copy of the object store")]
    Damaged {
        /// The object.
        key: Arc<str>,
        /// The first byte of the run that does not match.
        offset: u64,
    },
    /// The file is not an object of Holdfast.
    #[error("object {key}: {bad}")]
    Bad {
        /// The object.
        key: Arc<str>,
        /// What is wrong.
        bad: BadObject,
    },
    /// The node does not know its cluster yet, and so not the names of its objects.
    #[error("this node has not joined a cluster yet")]
    NoCluster,
}

impl ColdReadError {
    /// Whether the object itself is lost or damaged: no node can read it, now or later.
    pub fn is_for_good(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. } | Self::Bad { .. })
    }
}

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
    /// The store may be that of the original from whose copy this cluster was restored.
    #[error(
        "the objects are owned by generation {generation} of the cluster, which precedes its last restore or recovery; \
         correct `s3.bucket`, `s3.prefix` or `s3.endpoint`"
    )]
    EarlierOwner {
        /// The generation of that owner.
        generation: u64,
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
