//! A model of the rules by which a node accepts or rejects an admin request (`docs/operations/clusters.md`,
//! `docs/reference/cli.md`). Pure.

mod placement;

use std::collections::{BTreeMap, BTreeSet};

use node::admin_api::{AdminRequest, OperationList, Role};
use node::identity::{Profile, UniqueId};
use node::ids::{GroupId, MemberId, NodeId};
use node::operations::{AdminRequestError, AdminRequestRefused, Duty, Infeasible};
use serde::Deserialize;

use placement::Placement;

/// The parts of the stored roster that the rules depend on.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Roster {
    pub(super) version: u64,
    pub(crate) nodes: BTreeMap<NodeId, RosterNode>,
    pub(super) former: BTreeMap<UniqueId, NodeId>,
    pub(super) operations: OperationList,
    pub(crate) voters: Option<usize>,
    pub(super) placement: Option<Placement>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct RosterNode {
    pub(super) member: MemberId,
    pub(super) data: UniqueId,
    pub(crate) role: Role,
    #[serde(default)]
    pub(super) profile: Profile,
}

impl RosterNode {
    pub(super) fn active(member: MemberId, data: UniqueId) -> Self {
        Self {
            member,
            data,
            role: Role::Active,
            profile: Profile::default(),
        }
    }
}

/// What a node knows about its peers and groups.
#[derive(Clone, Debug)]
pub(crate) struct Connectivity {
    /// The members that it is connected to, and itself.
    pub(super) reachable: BTreeSet<MemberId>,
    /// The voters of each group; `None` while they change.
    pub(super) voters: Vec<Option<Vec<NodeId>>>,
    /// The term and the leader of each group.
    pub(super) leaders: Vec<(u64, Option<MemberId>)>,
    /// The groups with a voter that is no peer any more.
    pub(super) with_former_voters: BTreeSet<GroupId>,
}

/// The state in which a node decides on a request.
#[derive(Clone, Copy)]
pub(crate) struct Model<'a>(pub(crate) &'a Roster, pub(crate) &'a Connectivity);

impl Model<'_> {
    /// The reasons for which this request must be rejected, provided that no node waits with an empty directory.
    pub(super) fn rejections(self, order: &AdminRequest) -> Vec<AdminRequestRefused> {
        let Self(roster, connectivity) = self;
        let (node, groups) = (order.node().unwrap_or_default(), connectivity.voters.len() as u32);
        let mut invalid = vec![
            AdminRequestError::NoNewDirectory(node),
            AdminRequestError::OnlyNode(node),
            AdminRequestError::OnlyActiveNode(node),
            AdminRequestError::AlreadyDrained(node),
            AdminRequestError::AlreadyActive(node),
        ];
        invalid.extend(named(order).into_iter().map(|node| AdminRequestError::NoSuchNode {
            node,
            nodes: roster.nodes.keys().copied().collect(),
        }));
        invalid.extend(roster.operations.keys().map(|number| AdminRequestError::Busy {
            number: *number,
            order: order.clone(),
        }));
        let remaining = self.remaining(order);
        let mut infeasible = vec![
            Infeasible::ManualAdd,
            Infeasible::ReplaceRunning(node),
            Infeasible::LostButRunning(node),
            Infeasible::RemoveUnreachable(node),
            Infeasible::Inactive(node),
            Infeasible::NoActiveNode,
            Infeasible::Unreachable(node, Duty::Lead),
            Infeasible::NoQuorumOfNodes {
                reachable: self.count_reachable(&remaining),
                remaining: remaining.len(),
            },
        ];
        infeasible.extend(roster.nodes.keys().copied().map(Infeasible::RestartUnreachable));
        if roster.placement.is_none() {
            let voters = connectivity.voters.iter().flatten();
            infeasible.extend(voters.cloned().map(Infeasible::NoSuccessor));
        }
        if let AdminRequest::Transfer { group, .. } = *order {
            infeasible.push(Infeasible::NoSuchGroup { group, groups });
            let voters = connectivity.voters.get(group.index()).cloned().flatten();
            infeasible.extend(voters.map(|voters| Infeasible::Learner { node, group, voters }));
        }
        let all = invalid.into_iter().map(AdminRequestRefused::from);
        let all = all.chain(infeasible.into_iter().map(AdminRequestRefused::from));
        let all = all.chain(self.placement_reasons(order));
        all.filter(|reason| self.justifies(order, reason)).collect()
    }

    /// Whether this is a true reason to reject the request. A full disk and an unavailable roster are outside of the model.
    pub(super) fn justifies(self, order: &AdminRequest, reason: &AdminRequestRefused) -> bool {
        match reason {
            AdminRequestRefused::Invalid(reason) => self.is_invalid(order, reason),
            AdminRequestRefused::Harmful(reason) => self.is_infeasible(order, reason),
            AdminRequestRefused::Unavailable(_) => false,
        }
    }

    fn is_invalid(self, order: &AdminRequest, reason: &AdminRequestError) -> bool {
        let Self(roster, _) = self;
        match (reason, order) {
            (AdminRequestError::Busy { number, .. }, _) => roster.operations.get(number).is_some_and(|it| it.is_open()),
            (AdminRequestError::NoSuchNode { node, .. }, _) => {
                named(order).contains(node) && self.role(*node).is_none()
            }
            (AdminRequestError::NoNewDirectory(_), AdminRequest::Replace { node }) => self.role(*node).is_some(),
            (AdminRequestError::OnlyNode(_), AdminRequest::Remove { node, .. }) => roster.nodes.keys().eq([node]),
            (AdminRequestError::OnlyActiveNode(_), AdminRequest::Drain { .. }) => self.remaining(order).is_empty(),
            (AdminRequestError::AlreadyDrained(_), AdminRequest::Drain { node }) => {
                self.role(*node) == Some(Role::Drained)
            }
            (AdminRequestError::AlreadyActive(_), AdminRequest::Activate { node }) => {
                self.role(*node) == Some(Role::Active)
            }
            _ => self.contradicts_placement(order, reason),
        }
    }

    fn is_infeasible(self, order: &AdminRequest, reason: &Infeasible) -> bool {
        let Self(_, connectivity) = self;
        let remaining = self.remaining(order);
        let is_unreachable = |node: &NodeId| self.role(*node).is_some() && !self.reaches(*node);
        let lacks_quorum = |nodes: &[NodeId]| !nodes.is_empty() && self.count_reachable(nodes) * 2 <= nodes.len();
        let changes_voters = matches!(
            order,
            AdminRequest::Drain { .. }
                | AdminRequest::Remove { .. }
                | AdminRequest::Activate { .. }
                | AdminRequest::Move { .. }
                | AdminRequest::Set { .. }
        );
        match (reason, order) {
            (Infeasible::ManualAdd, AdminRequest::Add { .. }) => true,
            (Infeasible::ReplaceRunning(_), AdminRequest::Replace { node })
            | (Infeasible::LostButRunning(_), AdminRequest::Remove { node, lost: true }) => self.reaches(*node),
            (Infeasible::RemoveUnreachable(_), AdminRequest::Remove { node, lost: false })
            | (Infeasible::Unreachable(_, Duty::Lead), AdminRequest::Transfer { node, .. })
            | (Infeasible::RestartUnreachable(node), AdminRequest::Restart { .. }) => is_unreachable(node),
            (
                Infeasible::NoSuchGroup { .. },
                AdminRequest::Transfer { group, .. } | AdminRequest::Move { group, .. },
            ) => group.index() >= connectivity.voters.len(),
            (Infeasible::Inactive(_), AdminRequest::Transfer { node, .. }) => {
                self.role(*node).is_some_and(|role| role != Role::Active)
            }
            (Infeasible::Learner { .. }, AdminRequest::Transfer { group, node }) => {
                let voters = connectivity.voters.get(group.index());
                voters.is_some_and(|voters| voters.as_ref().is_none_or(|voters| !voters.contains(node)))
            }
            (Infeasible::Unreachable(node, Duty::Vote), _) => changes_voters && is_unreachable(node),
            (Infeasible::NoActiveNode, AdminRequest::Drain { .. } | AdminRequest::Remove { .. }) => {
                remaining.is_empty()
            }
            (Infeasible::NoSuccessor(voters), _) => {
                changes_voters && !voters.iter().any(|it| remaining.contains(it) && self.reaches(*it))
            }
            (Infeasible::NoQuorumOfVoters(voters), _) => changes_voters && lacks_quorum(voters),
            (Infeasible::NoQuorumOfNodes { .. }, _) => self.0.placement.is_none() && lacks_quorum(&remaining),
            (Infeasible::GroupUnavailable(group), _) => {
                connectivity.voters[group.index()].as_ref().is_none_or(|voters| {
                    // A voter may be an earlier directory of a node that is reachable.
                    lacks_quorum(voters) || voters.is_empty() || connectivity.with_former_voters.contains(group)
                })
            }
            _ => false,
        }
    }

    fn role(self, node: NodeId) -> Option<Role> {
        self.0.nodes.get(&node).map(|node| node.role)
    }

    pub(super) fn reaches(self, node: NodeId) -> bool {
        let known = self.0.nodes.get(&node);
        known.is_some_and(|node| self.1.reachable.contains(&node.member))
    }

    fn count_reachable(self, nodes: &[NodeId]) -> usize {
        nodes.iter().filter(|node| self.reaches(**node)).count()
    }

    /// The active storage nodes, without the one that the request takes out of service.
    fn remaining(self, order: &AdminRequest) -> Vec<NodeId> {
        let leaves = matches!(
            order,
            AdminRequest::Drain { .. } | AdminRequest::Remove { .. } | AdminRequest::Replace { .. }
        );
        let leaving = order.node().filter(|_| leaves);
        let stays = |node: &NodeId| self.role(*node) == Some(Role::Active) && Some(*node) != leaving;
        let nodes = self.0.nodes.keys().copied().filter(|node| self.0.is_storage(*node));
        nodes.filter(stays).collect()
    }
}

/// The nodes that a request names, and that must be members.
fn named(order: &AdminRequest) -> Vec<NodeId> {
    match order {
        AdminRequest::Add { .. } => Vec::new(),
        AdminRequest::Restart { nodes, .. } => nodes.clone(),
        AdminRequest::Move { from, to, .. } => vec![*from, *to],
        order => order.node().into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three active voters, of which the third is unreachable.
    fn degraded() -> (Roster, Connectivity) {
        let node = |id| (NodeId(id), RosterNode::active(MemberId(id), UniqueId(id.into())));
        let roster = Roster {
            nodes: [1, 2, 3].map(node).into(),
            ..Roster::default()
        };
        let connectivity = Connectivity {
            reachable: [1, 2].map(MemberId).into(),
            voters: vec![Some([1, 2, 3].map(NodeId).into())],
            leaders: Vec::new(),
            with_former_voters: BTreeSet::new(),
        };
        (roster, connectivity)
    }

    fn remove(node: u64, lost: bool) -> AdminRequest {
        let node = NodeId(node);
        AdminRequest::Remove { node, lost }
    }

    /// As in `swarm-spread-rocks`, seed 3: four nodes have three voters, and no placement if five are wanted.
    #[test]
    fn without_a_placement_a_replica_may_move_to_a_node_that_does_not_vote() {
        let (mut roster, connectivity) = degraded();
        roster.nodes.insert(NodeId(4), roster.nodes[&NodeId(1)].clone());
        let has_replica = |to| {
            let (group, from, to) = (GroupId(0), NodeId(1), NodeId(to));
            let reason = AdminRequestError::HasReplica { node: to, group }.into();
            Model(&roster, &connectivity).justifies(&AdminRequest::Move { group, from, to }, &reason)
        };
        assert_eq!([2, 4].map(has_replica), [true, false]);
    }

    #[test]
    fn only_the_unreachable_node_may_be_removed_and_only_as_lost() {
        let (roster, connectivity) = degraded();
        let rejections = |order| Model(&roster, &connectivity).rejections(&order);
        let no_quorum = Infeasible::NoQuorumOfNodes {
            reachable: 1,
            remaining: 2,
        };
        assert!(rejections(remove(3, true)).is_empty());
        assert_eq!(rejections(remove(2, false)), [AdminRequestRefused::from(no_quorum)]);
        let unreachable = Infeasible::RemoveUnreachable(NodeId(3));
        assert_eq!(rejections(remove(3, false)), [AdminRequestRefused::from(unreachable)]);
    }

    #[test]
    fn a_false_reason_justifies_no_rejection() {
        let (roster, connectivity) = degraded();
        let running = Infeasible::LostButRunning(NodeId(3)).into();
        assert!(!Model(&roster, &connectivity).justifies(&remove(3, true), &running));
    }
}
