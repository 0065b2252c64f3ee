//! What a node stores when it claims the objects of its cluster; see `owner`.

use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

/// The owner of a cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The number of a member's data directory: of the first that put anything, or of the node that restored the
    /// cluster.
    pub data: u128,
    /// The name of the cluster; empty for a node on its own.
    pub cluster_name: String,
    /// How many groups it has.
    pub groups: u32,
    /// When that was written, in Unix milliseconds.
    pub at_ms: u64,
}

/// The claim of the first generation, made before the first upload.
#[derive(Debug)]
pub(crate) struct OwnershipClaim {
    pub(super) generation: u64,
    pub(super) owner: Owner,
    /// Whether the node has access rules; see `protection`.
    pub(super) is_protected: bool,
    pub(super) claimed: OnceCell<()>,
}
