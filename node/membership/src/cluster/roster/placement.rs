//! The placement in a roster: which nodes have the replicas of each group, and how orders change that.
//!
//! It names the goal. The leader of each group converges on it, and `cluster::planner` changes it by one replica of a group at a time.

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::config::{NodeRole, VOTERS_DEFAULT};
use serde::{Deserialize, Serialize};

use super::{AdminRequest, AdminRequestError, OperationState, Role, Roster};

/// Where the replicas of all groups belong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// By group.
    pub groups: Vec<GroupPlacement>,
    /// Whether replicas move to even out the nodes. Set when the nodes change, and cleared when they are even, so that a move by an
    /// operator is not undone.
    pub is_balancing: bool,
}

/// Where the replicas of one group belong. Learner nodes are not listed: they have every group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPlacement {
    /// The nodes that vote once `moving` has finished. One that would make their number even may remain a learner.
    pub voters: BTreeSet<NodeId>,
    /// The preferred leader, unless [`Roster::leaders`] names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<NodeId>,
    /// The last change of `voters`, until the group has followed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
}

/// A replica that moves, is added, or is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The node that loses its replica. `None`: the group grows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<NodeId>,
    /// The node that gets one. `None`: the group shrinks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<NodeId>,
    /// Why.
    pub reason: MoveReason,
}

/// Why a replica moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveReason {
    /// Its node is lost, or has been unreachable for `cluster.repair_after`.
    Repair,
    /// Its node is drained, is leaving, or is no storage node any more.
    Drain,
    /// The group has fewer or more voters than wanted.
    Voters,
    /// Its zone has another voter of the group.
    Zone,
    /// Its node has more replicas than another.
    Balance,
    /// An operator ordered it.
    Ordered,
    /// An earlier move is undone: it was cancelled, or its target failed.
    Undo,
}

impl MoveReason {
    /// As in the JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Drain => "drain",
            Self::Voters => "voters",
            Self::Zone => "zone",
            Self::Balance => "balance",
            Self::Ordered => "ordered",
            Self::Undo => "undo",
        }
    }
}

impl GroupPlacement {
    /// Changes the voters.
    pub fn begin(&mut self, change: Move) {
        self.voters.retain(|node| Some(*node) != change.from);
        self.voters.extend(change.to);
        self.moving = Some(change);
    }

    /// Whether a node has a voting replica, gets one, or is giving one up.
    fn names(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.moving.is_some_and(|moving| moving.from == Some(node))
    }
}

impl Roster {
    /// The placement of a group. `None`: every node has every group.
    pub fn placement_of(&self, group: GroupId) -> Option<&GroupPlacement> {
        self.placement.as_ref()?.groups.get(group.index())
    }

    /// The moves in progress.
    pub fn moves(&self) -> impl Iterator<Item = (GroupId, Move)> + '_ {
        let groups = self.placement.iter().flat_map(|placement| &placement.groups);
        let numbered = (0..).map(GroupId).zip(groups);
        numbered.filter_map(|(number, group)| Some((number, group.moving?)))
    }

    /// Whether some node should not have a voting replica of every group.
    pub fn needs_placement(&self) -> bool {
        let staying = || self.nodes.values().filter(|node| node.role != Role::Leaving);
        staying().count() > self.voters || staying().any(|node| !node.profile.role.is_storage())
    }

    /// Gives the roster a placement, for good, in which each group keeps the voters that it has. Does nothing if it has one.
    pub fn place(&mut self, voters: &[BTreeSet<MemberId>]) {
        if self.placement.is_some() {
            return;
        }
        // Earlier versions bootstrapped with one voter for each node, and no change of members aims at an even number.
        self.voters -= usize::from(self.voters.is_multiple_of(2));
        let group = |voters: &BTreeSet<MemberId>| {
            let mut voters: BTreeSet<NodeId> = voters.iter().map(|member| member.node()).collect();
            // The second of two nodes has a replica, but does not vote.
            if self.nodes.values().filter(|node| node.takes_replicas()).count() == 2 && voters.len() == 1 {
                let active = self.nodes.iter().filter(|(_, node)| node.takes_replicas());
                voters.extend(active.map(|(number, _)| *number));
            }
            GroupPlacement {
                voters,
                ..GroupPlacement::default()
            }
        };
        self.placement = Some(Placement {
            groups: voters.iter().map(group).collect(),
            is_balancing: true,
        });
    }

    /// With a placement: the members of a group that may vote, and all that it should have, with their addresses.
    pub fn placed_members(&self, group: &GroupPlacement) -> (BTreeSet<MemberId>, BTreeMap<MemberId, String>) {
        // If the target of a move was removed, the source keeps its replica until the planner has chosen another.
        let is_orphaned = |moving: &Move| moving.to.is_some_and(|to| !self.nodes.contains_key(&to));
        let kept = group.moving.filter(is_orphaned).and_then(|moving| moving.from);
        let voters = || {
            group
                .voters
                .iter()
                .chain(&kept)
                .filter_map(|number| self.nodes.get(number))
        };
        let nodes = self.nodes.values();
        let learners = nodes.filter(|node| node.profile.role == NodeRole::Learner && node.role != Role::Leaving);
        let all = voters().chain(learners).map(|node| (node.member, node.address.clone()));
        (voters().map(|node| node.member).collect(), all.collect())
    }

    /// The member that is to lead a group whenever it can.
    pub fn preferred_leader(&self, group: GroupId) -> Option<MemberId> {
        let planned = self.placement_of(group).and_then(|group| group.leader);
        let number = self.leaders.get(&group).copied().or(planned)?;
        Some(self.nodes.get(&number)?.member)
    }

    /// Whether a node has a voting replica of any group, gets one, or is giving one up.
    pub fn is_named_by_placement(&self, node: NodeId) -> bool {
        let mut groups = self.placement.iter().flat_map(|placement| &placement.groups);
        groups.any(|group| group.names(node))
    }

    /// How many of `voters`, other than `without`, are in the zone of `node`.
    pub fn zone_peers(&self, node: NodeId, voters: &BTreeSet<NodeId>, without: Option<NodeId>) -> usize {
        let zone_of = |number: &NodeId| self.nodes.get(number)?.profile.zone.as_ref();
        let Some(zone) = zone_of(&node) else { return 0 };
        let others = voters.iter().filter(|other| Some(**other) != without);
        others.filter(|other| zone_of(other) == Some(zone)).count()
    }

    /// Whether no move may begin or go on, because an operation that changes members is paused.
    pub fn holds_moves(&self) -> bool {
        let open = self.open();
        open.is_some_and(|(_, open)| open.state == OperationState::Paused && open.order.changes_members())
    }

    /// Whether moves for zones and for balance wait, because a restart or a transfer of leadership is open.
    pub fn holds_optional_moves(&self) -> bool {
        let open = self.open();
        open.is_some_and(|(_, open)| !open.order.changes_members())
    }

    /// Replaces the placement of a group.
    pub fn set_placement(&mut self, group: GroupId, placed: GroupPlacement) {
        if let Some(placement) = &mut self.placement {
            placement.groups[group.index()] = placed;
        }
    }

    /// Starts or stops the rebalance.
    pub fn set_balancing(&mut self, is_balancing: bool) {
        if let Some(placement) = &mut self.placement {
            placement.is_balancing = is_balancing;
        }
    }

    /// Checks that a node has a voting replica of a group.
    pub(super) fn check_replica(&self, group: GroupId, node: NodeId) -> Result<(), AdminRequestError> {
        match self.placement_of(group) {
            Some(placed) if !placed.voters.contains(&node) => Err(AdminRequestError::NoReplica {
                node,
                group,
                replicas: placed.voters.iter().copied().collect(),
            }),
            _ => Ok(()),
        }
    }

    /// Begins the move that an operator has ordered.
    pub(super) fn order_move(&mut self, group: GroupId, from: NodeId, to: NodeId) -> Result<(), AdminRequestError> {
        self.node(from)?;
        let target = self.storage_node(to)?;
        self.check_replica(group, from)?;
        let Some(placed) = self.placement_of(group).filter(|placed| !placed.voters.contains(&to)) else {
            return Err(AdminRequestError::HasReplica { node: to, group });
        };
        if target.role != Role::Active {
            return Err(AdminRequestError::InactiveTarget(to));
        }
        if placed.moving.is_some() {
            return Err(AdminRequestError::Moving(group));
        }
        if placed.voters.len() < VOTERS_DEFAULT {
            return Err(AdminRequestError::TooFewReplicas(group));
        }
        if self.zone_peers(to, &placed.voters, Some(from)) > self.zone_peers(from, &placed.voters, Some(from)) {
            let zone = target.profile.zone.clone().unwrap_or_default();
            return Err(AdminRequestError::SameZone { group, zone });
        }
        if let Some(placement) = &mut self.placement {
            placement.groups[group.index()].begin(Move {
                from: Some(from),
                to: Some(to),
                reason: MoveReason::Ordered,
            });
        }
        Ok(())
    }

    /// Undoes the unfinished moves of a cancelled operation, and its change of the number of voters.
    pub(super) fn cancel_moves(&mut self, order: &AdminRequest, voters_before: Option<usize>) {
        let is_rebalance = voters_before == Some(self.voters);
        self.voters = voters_before.unwrap_or(self.voters);
        let Some(placement) = &mut self.placement else { return };
        self.voters -= usize::from(self.voters.is_multiple_of(2));
        let belongs = |moving: &Move| match *order {
            AdminRequest::Add { node } | AdminRequest::Activate { node } => moving.to == Some(node),
            AdminRequest::Drain { node } | AdminRequest::Remove { node, .. } => moving.from == Some(node),
            AdminRequest::Move { .. } => moving.reason == MoveReason::Ordered,
            AdminRequest::Set { .. } => matches!(moving.reason, MoveReason::Voters | MoveReason::Balance),
            AdminRequest::Replace { .. } | AdminRequest::Transfer { .. } | AdminRequest::Restart { .. } => false,
        };
        for group in &mut placement.groups {
            if let Some(moving) = group.moving.filter(belongs) {
                group.begin(Move {
                    from: moving.to,
                    to: moving.from,
                    reason: MoveReason::Undo,
                });
            }
        }
        if order.changes_members() {
            placement.is_balancing = !is_rebalance && !matches!(order, AdminRequest::Move { .. });
        }
    }
}
