//! Why an operation is rejected.

use node_membership::cluster::roster::{AdminRequestError, list};
use node_model::ids::{GroupId, NodeId};

/// Why an operation is not started or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdminRequestRefused {
    /// It does not apply to the current roster.
    #[error(transparent)]
    Invalid(#[from] AdminRequestError),
    /// It would lose a quorum, or could not finish.
    #[error(transparent)]
    Harmful(#[from] Infeasible),
    /// The roster is unavailable.
    #[error(transparent)]
    Unavailable(#[from] RosterError),
}

/// Why the current state of the nodes does not allow an operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Infeasible {
    /// Only the cluster itself adds nodes.
    #[error("nodes are added automatically; start the new node with `cluster.routes` set to members of the cluster")]
    ManualAdd,
    /// The node to be replaced is running with its directory.
    #[error(
        "node {0} is running with its current data directory; to replace that, stop the node and start it with an empty one"
    )]
    ReplaceRunning(NodeId),
    /// The node with the new directory lacks the settings or the object store of the cluster.
    #[error("{0}")]
    NotAdmitted(String),
    /// The node that is declared lost is running.
    #[error("node {0} is running; remove it without --lost, so that it transfers leadership first")]
    LostButRunning(NodeId),
    /// The node to be removed is unreachable, and not declared lost.
    #[error("node {0} is unreachable; start it, or remove it with --lost if it is permanently lost")]
    RemoveUnreachable(NodeId),
    /// A rolling restart needs all nodes.
    #[error("node {0} is unreachable, and a rolling restart requires all nodes; start, replace or remove it first")]
    RestartUnreachable(NodeId),
    /// There is no such group.
    #[error("group {group} not found; the cluster has groups 0 to {}", groups - 1)]
    NoSuchGroup {
        /// The group.
        group: GroupId,
        /// The number of groups.
        groups: u32,
    },
    /// The new leader is drained or leaving.
    #[error("node {0} is not active and cannot be a leader; activate it first")]
    Inactive(NodeId),
    /// The new leader is a learner.
    #[error("node {node} is a learner of group {group}, and only a voter can lead; choose one of {}", list(.voters))]
    Learner {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
        /// The voters of the group.
        voters: Vec<NodeId>,
    },
    /// A node that would get a new duty is unreachable.
    #[error("node {0} would have to {1}, but is unreachable; start it first")]
    Unreachable(NodeId, Duty),
    /// A node that would get a new duty has no free space.
    #[error("node {0} would have to {1}, but its disk is nearly full; free disk space first")]
    DiskFull(NodeId, Duty),
    /// No node could vote.
    #[error("no active node would remain; activate or add another node first")]
    NoActiveNode,
    /// No reachable node is a voter both before and after the change. Has the current voters.
    #[error("no voter would remain to take over leadership (voters: {}); add or activate nodes until there are three voters", list(.0))]
    NoSuccessor(Vec<NodeId>),
    /// These voters would remain, and no quorum of them is reachable.
    #[error("the remaining voters ({}) would have no quorum; start the unreachable ones first", list(.0))]
    NoQuorumOfVoters(Vec<NodeId>),
    /// No majority of the remaining active nodes is reachable.
    #[error(
        "only {reachable} of the {remaining} remaining nodes are reachable, which is not a quorum; start the others first"
    )]
    NoQuorumOfNodes {
        /// How many of them are reachable.
        reachable: usize,
        /// How many active nodes would remain.
        remaining: usize,
    },
    /// A replica would fill a disk.
    #[error(
        "node {node} would have to store group {group} ({bytes} bytes), but has too little free disk space; free space or add a node \
         first"
    )]
    NoSpace {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
        /// The size of a replica.
        bytes: u64,
    },
    /// A group cannot change its members.
    #[error(
        "group {0} has no quorum of reachable voters, so its members cannot change; start its unreachable nodes first"
    )]
    GroupUnavailable(GroupId),
}

/// What an operation requires of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// To be the leader of a group.
    Lead,
    /// To be promoted to a voter.
    Vote,
}

impl std::fmt::Display for Duty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Lead => "lead",
            Self::Vote => "become a voter",
        })
    }
}

/// Why the roster cannot be read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RosterError {
    /// The node has not bootstrapped or joined a cluster, for these reasons.
    #[error("{}", .0.join("; "))]
    NoCluster(Vec<String>),
    /// The node is completing a forced recovery.
    #[error("cannot read the cluster membership: this node is still completing a forced recovery")]
    Recovering,
    /// The node does not know the members of every group.
    #[error("cannot place the groups: this node has not caught up with all of them; retry, or use another node")]
    MembersUnknown,
    /// It is not known yet whether a new directory may become a member.
    #[error("cannot verify the object store of node {node}: {reason}; retry later")]
    Unverified {
        /// The node.
        node: NodeId,
        /// What is missing.
        reason: &'static str,
    },
    /// Its stream cannot be read, for this reason.
    #[error("cannot read the cluster membership: {0}")]
    Read(String),
    /// Its stream cannot be written, for this reason.
    #[error("cannot update the cluster membership: {0}")]
    Write(String),
}

/// Why a member's data may still be needed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    #[error("group {group} has no leader")]
    NoLeader { group: usize },
    #[error(
        "group {group} has no healthy quorum without node {node}: only {intact} of its {voters} voters would be reachable, caught up \
         and free of corruption"
    )]
    TooFewIntact {
        group: usize,
        node: NodeId,
        intact: usize,
        voters: usize,
    },
}
