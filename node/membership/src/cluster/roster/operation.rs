//! Orders of operators, and the operations that carry them out.

use std::fmt;

use node_model::ids::{GroupId, NodeId};
use node_policy::config::NodeRole;
use serde::{Deserialize, Serialize};

use super::RosterNode;

/// An order of an operator, or of the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub enum AdminRequest {
    /// A new node takes part. The cluster orders this itself when the node asks.
    Add {
        /// Its number.
        node: NodeId,
    },
    /// The data directory that a node has now takes the place of the lost one.
    Replace {
        /// The node.
        node: NodeId,
    },
    /// A node leaves.
    Remove {
        /// The node.
        node: NodeId,
        /// Whether it is gone already.
        #[serde(default)]
        lost: bool,
    },
    /// A node neither votes nor leads any more.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// A drained node votes and leads again.
    Activate {
        /// The node.
        node: NodeId,
    },
    /// A node leads a group, now and whenever it can.
    Transfer {
        /// The group.
        group: GroupId,
        /// The node.
        node: NodeId,
    },
    /// Nodes are restarted, one after the other.
    Restart {
        /// The nodes; all if there are none.
        #[serde(default)]
        nodes: Vec<NodeId>,
        /// The version that they are to run then.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<String>,
    },
    /// One replica moves to another node.
    Move {
        /// The group.
        group: GroupId,
        /// The node that has the replica.
        from: NodeId,
        /// The node that gets it.
        to: NodeId,
    },
    /// The replication factor is set, and replicas are rebalanced.
    Set {
        /// The number of voters of each group.
        voters: usize,
    },
}

impl AdminRequest {
    /// The node that it is about, if it is one.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        match *self {
            Self::Add { node }
            | Self::Replace { node }
            | Self::Remove { node, .. }
            | Self::Drain { node }
            | Self::Activate { node }
            | Self::Transfer { node, .. } => Some(node),
            Self::Restart { .. } | Self::Move { .. } | Self::Set { .. } => None,
        }
    }

    /// Whether groups get other members by it.
    pub fn changes_members(&self) -> bool {
        !matches!(self, Self::Transfer { .. } | Self::Restart { .. })
    }
}

/// As it is typed after `holdfast cluster`.
impl fmt::Display for AdminRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { node } => write!(f, "add {node}"),
            Self::Replace { node } => write!(f, "replace {node}"),
            Self::Remove { node, lost } => write!(f, "remove {node}{}", if *lost { " --lost" } else { "" }),
            Self::Drain { node } => write!(f, "drain {node}"),
            Self::Activate { node } => write!(f, "activate {node}"),
            Self::Transfer { group, node } => write!(f, "transfer --group {group} --to {node}"),
            Self::Move { group, from, to } => write!(f, "move --group {group} --from {from} --to {to}"),
            Self::Set { voters } => write!(f, "set voters={voters}"),
            Self::Restart { nodes, version } => {
                f.write_str("restart")?;
                nodes.iter().try_for_each(|node| write!(f, " {node}"))?;
                version.iter().try_for_each(|version| write!(f, " --to {version}"))
            }
        }
    }
}

/// An operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// What was ordered.
    #[serde(flatten)]
    pub order: AdminRequest,
    /// How far it is.
    pub state: OperationState,
    /// When it was ordered, in Unix milliseconds.
    pub began_ms: u64,
    /// When it last made a step.
    pub changed_ms: u64,
    /// Why it was paused, if the cluster did that itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The node before, to which a cancelled operation returns. `None`: it was not there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<RosterNode>,
    /// The number of voters before, to which a cancelled [`AdminRequest::Set`] returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) voters_before: Option<usize>,
    /// Nodes that were restarted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarted: Vec<NodeId>,
    /// The node that restarts now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<Turn>,
}

impl Operation {
    pub(super) fn new(order: AdminRequest, before: Option<RosterNode>, now_ms: u64) -> Self {
        Self {
            order,
            state: OperationState::Running,
            began_ms: now_ms,
            changed_ms: now_ms,
            note: None,
            before,
            voters_before: None,
            restarted: Vec::new(),
            turn: None,
        }
    }
}

/// A node's turn to restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The node.
    pub node: NodeId,
    /// The process that ends; none before it has noted that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<u32>,
}

/// The state of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// It is carried out.
    Running,
    /// What has begun is finished, and nothing else begins.
    Paused,
    /// What was ordered is so.
    Done,
    /// The nodes are as before the operation.
    Cancelled,
}

impl OperationState {
    /// Whether it goes on.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }

    /// As in the JSON.
    fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Done => "done",
            Self::Cancelled => "cancelled",
        }
    }
}

/// Why the roster rejects a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminRequestError {
    /// There is no such node.
    #[error("node {node} not found; the cluster has nodes {}", list(.nodes))]
    NoSuchNode {
        /// The node.
        node: NodeId,
        /// The nodes of the cluster.
        nodes: Vec<NodeId>,
    },
    /// There is no such operation.
    #[error("operation {0} not found; list operations with `holdfast cluster operations`")]
    NoSuchOperation(u64),
    /// No operation is running or paused.
    #[error("no operation is in progress")]
    NoOpenOperation,
    /// Only one operation runs at a time.
    #[error("operation {number} ({order}) is not finished; wait for it or cancel it first")]
    Busy {
        /// The open operation.
        number: u64,
        /// What it does.
        order: AdminRequest,
    },
    /// The operation is not in a state that allows the change.
    #[error("operation {number} is already {}", state.name())]
    Ended {
        /// The operation.
        number: u64,
        /// Its state.
        state: OperationState,
    },
    /// The node cannot be added.
    #[error("node {0} is already a member, or has not requested to join")]
    NoJoinRequest(NodeId),
    /// There is no directory to replace the node's with.
    #[error("node {0} has no new data directory; start it with an empty one first")]
    NoNewDirectory(NodeId),
    /// The cluster would have no node.
    #[error("cannot remove node {0}: it is the only node of the cluster")]
    OnlyNode(NodeId),
    /// The cluster would have no voter.
    #[error("cannot drain node {0}: it is the only active node")]
    OnlyActiveNode(NodeId),
    /// The node is drained already.
    #[error("node {0} is already drained")]
    AlreadyDrained(NodeId),
    /// The node is active already.
    #[error("node {0} is already active")]
    AlreadyActive(NodeId),
    /// The order applies to storage nodes only.
    #[error("node {node} has the role \"{}\" and holds no voting replicas; choose a storage node", role.name())]
    NotStorage {
        /// The node.
        node: NodeId,
        /// Its role.
        role: NodeRole,
    },
    /// The node that would get a replica is drained or leaving.
    #[error("node {0} is not active and cannot receive a replica; activate it first")]
    InactiveTarget(NodeId),
    /// The node has no replica to move, or to lead with.
    #[error("node {node} has no voting replica of group {group}; the group is on nodes {}", list(.replicas))]
    NoReplica {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
        /// The nodes that have one.
        replicas: Vec<NodeId>,
    },
    /// The node that would get a replica has one.
    #[error("node {node} already has a replica of group {group}; choose another node")]
    HasReplica {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
    },
    /// Only one replica of a group moves at a time.
    #[error("a replica of group {0} is already moving; wait until that has finished")]
    Moving(GroupId),
    /// A group needs three replicas to move one.
    #[error("group {0} has fewer than three replicas, so none can move; add storage nodes first")]
    TooFewReplicas(GroupId),
    /// The move would put more voters of a group into one zone.
    #[error(
        "zone `{zone}` already has a voter of group {group}, so its loss could cost the quorum; choose a node in another zone"
    )]
    SameZone {
        /// The group.
        group: GroupId,
        /// The zone of the node that would get the replica.
        zone: String,
    },
    /// The number of voters is not one of [`VOTER_COUNTS`](node_policy::config::VOTER_COUNTS).
    #[error("invalid number of voters {0}; use 3, 5, 7 or 9")]
    InvalidVoters(usize),
}

/// Nodes, separated by commas.
pub fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(", ")
}
