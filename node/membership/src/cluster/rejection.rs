//! Why the cluster does not accept a node with its data directory.

use node_model::ids::NodeId;

use crate::identity::UniqueId;

/// Why a data directory can never be a member of its cluster again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Excluded {
    /// Its node was removed or replaced, or its addition was cancelled.
    #[error(
        "the data directory {data} no longer belongs to cluster {cluster}: its node was removed or replaced, or its addition was \
         cancelled. Keep the directory until you have verified that no data is missing; to add the node again, start it \
         with an empty one"
    )]
    Removed {
        /// The id of the directory.
        data: UniqueId,
        /// The id of the cluster, or its name.
        cluster: String,
    },
    /// It is an older copy of the node's directory.
    #[error(
        "the data directory of node {node} is an older copy, or another process uses a copy of it, so it may lack acknowledged writes. \
         Start the node with its latest directory, or keep this one, start it with an empty one \
         and run `holdfast cluster replace {node}`"
    )]
    OlderCopy {
        /// The node.
        node: NodeId,
    },
    /// The cluster was restored or recovered without it.
    #[error(
        "the data directory {data} no longer belongs to its cluster, which was restored or recovered without it. Start node {node} with \
         an empty directory, and keep this one until you have verified that no data is missing"
    )]
    Superseded {
        /// The id of the directory.
        data: UniqueId,
        /// The node.
        node: NodeId,
    },
}

/// Why the responses of other nodes forbid the use of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// It is a copy of the directory of a running node.
    #[error(
        "node {node} is already running at {address} with this data directory, so this one is a copy. To add a node, give it its own \
         `server.node_id` and an empty data directory; to move node {node}, stop it before you copy its directory"
    )]
    AlreadyRunning {
        /// The node.
        node: NodeId,
        /// Where the original responded.
        address: String,
    },
    /// A single node would take the name of an existing cluster.
    #[error(
        "this data directory belongs to a single node, but the node at {address} reports that cluster `{cluster_name}` already exists: \
         two histories cannot be merged. To join that cluster, move this directory aside and start node {node} \
         with an empty data directory"
    )]
    ClusterExists {
        /// This node.
        node: NodeId,
        /// Where a member responded.
        address: String,
        /// The name of the cluster.
        cluster_name: String,
    },
    /// It was prepared for a restore, but a running cluster lists it as a member.
    #[error(
        "node {node} cannot restore a cluster: node {peer} belongs to cluster {cluster}, which lists node {node} as a member. To \
         restore, move the data directories of all other nodes aside; to join that cluster, move that of this node aside"
    )]
    RestoreByMember {
        /// This node.
        node: NodeId,
        /// The node that responded.
        peer: NodeId,
        /// Its cluster.
        cluster: UniqueId,
    },
    /// It was prepared for a restore, but a cluster of its name has a member at this address.
    #[error(
        "this data directory is prepared for a restore, but the node at {0} is already a member of a cluster of this \
         name. To restore, stop all other nodes and move their data directories aside; to join that cluster, move this \
         directory aside"
    )]
    RestoreBesideCluster(String),
    /// It can never be a member again.
    #[error(transparent)]
    Excluded(#[from] Excluded),
}

/// The message for a node whose configuration does not fit into the cluster.
pub fn not_admitted(node: NodeId, reason: &str) -> String {
    format!("node {node} is not admitted: {reason}; correct its configuration and restart it")
}
