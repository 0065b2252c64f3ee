//! The placement in a roster, and the rules that depend on it (`docs/operations/clusters.md#scaling`).

use std::collections::BTreeSet;

use node::admin_api::{Action, AdminRequest, OperationState, Role};
use node::config::{NodeRole, VOTER_COUNTS};
use node::ids::{GroupId, NodeId};
use node::operations::{AdminRequestError, AdminRequestRefused, Duty, Infeasible};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{Model, Roster};

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Placement {
    groups: Vec<GroupPlacement>,
}

#[derive(Clone, Debug, Deserialize)]
struct GroupPlacement {
    voters: BTreeSet<NodeId>,
    moving: Option<IgnoredAny>,
}

impl Roster {
    fn group(&self, group: GroupId) -> Option<&GroupPlacement> {
        self.placement.as_ref()?.groups.get(group.index())
    }

    fn groups(&self) -> impl Iterator<Item = &GroupPlacement> {
        self.placement.iter().flat_map(|placement| &placement.groups)
    }

    /// The machines that are to have the voting replicas of a group; `None` if every node has every group.
    pub(crate) fn voters_of(&self, group: GroupId) -> Option<BTreeSet<u32>> {
        Some(self.group(group)?.voters.iter().map(|node| node.0 as u32).collect())
    }

    pub(crate) fn is_active(&self, id: u32) -> bool {
        let node = self.nodes.get(&NodeId(id.into()));
        node.is_some_and(|node| node.role == Role::Active)
    }

    pub(crate) fn has_open_operation(&self) -> bool {
        self.operations.values().any(|operation| operation.is_open())
    }

    pub(crate) fn has_moves(&self) -> bool {
        self.groups().any(|group| group.moving.is_some())
    }

    /// Whether the last order that concerns replicas has stopped the balancing: a move, or a cancelled `set`.
    pub(crate) fn ends_with_move(&self) -> bool {
        let mut latest = self.operations.values().rev();
        let last = latest.find(|it| it.action != Action::Transfer && it.action != Action::Restart);
        last.is_some_and(|it| {
            it.action == Action::Move || it.action == Action::Set && it.state == OperationState::Cancelled
        })
    }

    pub(super) fn is_storage(&self, node: NodeId) -> bool {
        let node = self.nodes.get(&node);
        node.is_none_or(|node| node.profile.role == NodeRole::Storage)
    }
}

impl Model<'_> {
    /// The reasons that a placement may add to those for rejecting a request.
    pub(super) fn placement_reasons(self, order: &AdminRequest) -> Vec<AdminRequestRefused> {
        let roster = self.0;
        let mut reasons: Vec<AdminRequestRefused> = Vec::new();
        let (replicas, zone, role) = (Vec::new(), String::new(), NodeRole::Edge);
        if let AdminRequest::Drain { node } | AdminRequest::Activate { node } = *order {
            reasons.push(AdminRequestError::NotStorage { node, role }.into());
        }
        match *order {
            AdminRequest::Set { voters } => reasons.push(AdminRequestError::InvalidVoters(voters).into()),
            AdminRequest::Transfer { group, node } => {
                reasons.push(AdminRequestError::NoReplica { node, group, replicas }.into());
                reasons.push(AdminRequestError::NotStorage { node, role }.into());
            }
            AdminRequest::Move { group, from: node, to } => {
                let invalid = [
                    AdminRequestError::NoReplica { node, group, replicas },
                    AdminRequestError::HasReplica { node: to, group },
                    AdminRequestError::NotStorage { node: to, role },
                    AdminRequestError::InactiveTarget(to),
                    AdminRequestError::TooFewReplicas(group),
                    AdminRequestError::SameZone { group, zone },
                ];
                reasons.extend(invalid.map(Into::into));
                reasons.push(Infeasible::Unreachable(to, Duty::Vote).into());
            }
            AdminRequest::Activate { node } if roster.placement.is_some() => {
                reasons.push(Infeasible::Unreachable(node, Duty::Vote).into());
            }
            AdminRequest::Drain { node } | AdminRequest::Remove { node, lost: false } => {
                let groups = roster.groups().filter(|group| group.voters.contains(&node));
                reasons.extend(groups.filter_map(|group| self.obstacle(order, group)).map(Into::into));
            }
            _ => {}
        }
        reasons
    }

    /// Why a group may be unable to do without the node that an order takes out of service.
    fn obstacle(self, order: &AdminRequest, group: &GroupPlacement) -> Option<Infeasible> {
        let remaining = self.remaining(order).into_iter();
        let (staying, free): (Vec<NodeId>, Vec<NodeId>) = remaining.partition(|node| group.voters.contains(node));
        match free.first() {
            None => Some(Infeasible::NoQuorumOfVoters(staying)),
            Some(node) => (self.count_reachable(&free) == 0).then_some(Infeasible::Unreachable(*node, Duty::Vote)),
        }
    }

    /// Whether this is a true reason that concerns the placement.
    pub(super) fn contradicts_placement(self, order: &AdminRequest, reason: &AdminRequestError) -> bool {
        let roster = self.0;
        let lacks = |group: GroupId, node| match (roster.group(group), self.1.voters.get(group.index())) {
            (Some(group), _) => !group.voters.contains(&node),
            // A move creates the placement from the present voters. The second of two nodes counts as one.
            (None, Some(Some(voters))) if matches!(order, AdminRequest::Move { .. }) => {
                roster.nodes.len() > 2 && !voters.contains(&node)
            }
            (None, _) => false,
        };
        let zone_of = |node: NodeId| roster.nodes.get(&node).and_then(|node| node.profile.zone.as_ref());
        match (reason, order) {
            (AdminRequestError::InvalidVoters(_), AdminRequest::Set { voters }) => !VOTER_COUNTS.contains(voters),
            (AdminRequestError::NotStorage { node, .. }, _) => !roster.is_storage(*node),
            (
                AdminRequestError::NoReplica { .. },
                &AdminRequest::Transfer { group, node } | &AdminRequest::Move { group, from: node, .. },
            ) => lacks(group, node),
            (AdminRequestError::HasReplica { .. }, &AdminRequest::Move { group, to, .. }) => !lacks(group, to),
            (AdminRequestError::InactiveTarget(_), AdminRequest::Move { to, .. }) => {
                self.role(*to).is_some_and(|role| role != Role::Active)
            }
            (AdminRequestError::Moving(_), AdminRequest::Move { group, .. }) => {
                roster.group(*group).is_some_and(|it| it.moving.is_some())
            }
            (AdminRequestError::TooFewReplicas(_), AdminRequest::Move { group, .. }) => roster
                .group(*group)
                .is_some_and(|group| group.voters.len() < VOTER_COUNTS[0]),
            (AdminRequestError::SameZone { .. }, &AdminRequest::Move { group, from, to }) => {
                // Without a placement, the move creates one from the present voters.
                let present = || self.1.voters.get(group.index())?.clone();
                let placed = roster.group(group).map(|group| Vec::from_iter(group.voters.clone()));
                placed.or_else(present).is_some_and(|voters| {
                    let neighbours = |node| {
                        let is_near = |other| zone_of(node).is_some() && zone_of(other) == zone_of(node);
                        voters.iter().filter(|it| **it != from && is_near(**it)).count()
                    };
                    neighbours(to) > neighbours(from)
                })
            }
            _ => false,
        }
    }
}
