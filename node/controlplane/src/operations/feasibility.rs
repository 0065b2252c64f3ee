//! Feasibility of an order: whether its operation can finish, and what it does to fault tolerance. Pure.
//!
//! Only one operation runs at a time, so one that cannot finish would block all others. Changes of members in a cluster with a placement
//! are assessed by the planner.

use std::collections::BTreeSet;

use node_membership::cluster::roster::{
    AdminRequest, Roster,
    quorum::{has_quorum, tolerated_failures},
};
use node_model::ids::{MemberId, NodeId};
use node_raftstore::replication::WantedMembers;

use super::error::{Duty, Infeasible};

/// The state of the cluster when an order arrives.
#[derive(Debug, Clone)]
pub(super) struct Conditions {
    /// The voters of each group. Empty where this node does not know them.
    pub(super) voters: Vec<BTreeSet<MemberId>>,
    /// The members that this node reaches, itself among them.
    pub(super) reachable: BTreeSet<MemberId>,
    /// The members whose disks are nearly full.
    pub(super) full: BTreeSet<MemberId>,
}

/// Returns the warnings about an order. `roster` and `wanted` are as they would be once it is accepted.
///
/// # Errors
/// Why its operation could not finish, and the remedy.
pub(super) fn assess(
    order: &AdminRequest,
    roster: &Roster,
    wanted: &WantedMembers,
    conditions: &Conditions,
) -> Result<Vec<String>, Infeasible> {
    let member_of = |node: &NodeId| roster.nodes.get(node).map(|node| node.member);
    let mut warnings = Vec::new();
    match order {
        AdminRequest::Transfer { group, node } => {
            let Some(member) = member_of(node) else {
                return Ok(warnings);
            };
            let voters = &conditions.voters[group.index()];
            if !voters.is_empty() && !voters.contains(&member) {
                return Err(Infeasible::Learner {
                    node: *node,
                    group: *group,
                    voters: nodes_of(voters),
                });
            }
            conditions.check_available(member, Duty::Lead)?;
        }
        AdminRequest::Restart { .. } => {
            let mut nodes = roster.nodes.iter();
            if let Some((node, _)) = nodes.find(|(_, node)| !conditions.reachable.contains(&node.member)) {
                return Err(Infeasible::RestartUnreachable(*node));
            }
            let with_space = &conditions.reachable - &conditions.full;
            let is_at_risk = |voters: &BTreeSet<MemberId>| voters.len() > 1 && tolerance(voters, &with_space) == 0;
            if conditions.voters.iter().any(is_at_risk) {
                warnings.push("the cluster tolerates no failure: writes are unavailable while a voter restarts".into());
            }
        }
        AdminRequest::Drain { .. }
        | AdminRequest::Remove { .. }
        | AdminRequest::Activate { .. }
        | AdminRequest::Set { .. } => {
            if wanted.may_vote.is_empty() {
                return Err(Infeasible::NoActiveNode);
            }
            for voters in conditions.voters.iter().filter(|voters| !voters.is_empty()) {
                let target = wanted.voters_after(voters);
                conditions.check_change(voters, &target)?;
                warnings.extend(reduced_tolerance(order, voters, &target));
            }
            warnings.sort_unstable();
            warnings.dedup();
        }
        // The new member is not connected yet, and the number of voters does not fall.
        AdminRequest::Add { .. } | AdminRequest::Replace { .. } => {}
        // It needs a placement.
        AdminRequest::Move { .. } => {}
    }
    Ok(warnings)
}

impl Conditions {
    /// Checks that a member can take on a duty.
    fn check_available(&self, member: MemberId, duty: Duty) -> Result<(), Infeasible> {
        let node = member.node();
        if !self.reachable.contains(&member) {
            return Err(Infeasible::Unreachable(node, duty));
        }
        if self.full.contains(&member) {
            return Err(Infeasible::DiskFull(node, duty));
        }
        Ok(())
    }

    /// Checks that a group can get from one set of voters to another.
    fn check_change(&self, voters: &BTreeSet<MemberId>, target: &BTreeSet<MemberId>) -> Result<(), Infeasible> {
        if voters == target {
            return Ok(());
        }
        // The leader must vote before and after the change.
        if (voters & target).is_disjoint(&self.reachable) {
            return Err(Infeasible::NoSuccessor(nodes_of(voters)));
        }
        for member in target.difference(voters) {
            self.check_available(*member, Duty::Vote)?;
        }
        if !has_quorum(std::slice::from_ref(target), &self.reachable) {
            return Err(Infeasible::NoQuorumOfVoters(nodes_of(target)));
        }
        Ok(())
    }
}

fn tolerance(voters: &BTreeSet<MemberId>, available: &BTreeSet<MemberId>) -> usize {
    tolerated_failures(std::slice::from_ref(voters), available).unwrap_or_default()
}

/// The warning about a change of voters that lowers fault tolerance, or leaves fewer copies in a cluster that has none.
pub(super) fn reduced_tolerance(
    order: &AdminRequest,
    voters: &BTreeSet<MemberId>,
    target: &BTreeSet<MemberId>,
) -> Option<String> {
    let before = tolerance(voters, voters);
    let after = tolerance(target, target);
    let consequence = match after {
        _ if target.len() >= voters.len() => return None,
        0 => "the cluster will tolerate no failure: writes stop if a voter fails or restarts. Add a node first to avoid that"
            .to_owned(),
        _ if after < before => format!("the number of failures that the cluster tolerates falls from {before} to {after}"),
        _ => return None,
    };
    Some(format!(
        "`{order}` reduces the voters from {} to {}, so {consequence}",
        voters.len(),
        target.len()
    ))
}

fn nodes_of(members: &BTreeSet<MemberId>) -> Vec<NodeId> {
    members.iter().copied().map(MemberId::node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_membership::cluster::roster::{
        Role,
        testing::{RESTART, drain, remove, roster},
    };
    use node_model::ids::GroupId;

    /// Assesses an order to a cluster with one letter a node: `v` voter, `l` learner, `d` drained; followed by `-` if it is
    /// unreachable, or by `!` if its disk is full.
    fn assess_in(cluster: &str, order: &AdminRequest) -> Result<Vec<String>, Infeasible> {
        let nodes: Vec<(u64, &str)> = (1..).zip(cluster.split(' ')).collect();
        let having = |mark: char| -> BTreeSet<MemberId> {
            let marked = nodes.iter().filter(|(_, marks)| marks.contains(mark));
            marked.map(|(node, _)| MemberId(*node)).collect()
        };
        let mut roster = roster(nodes.len() as u64);
        roster.voters = having('v').len().max(3);
        for node in having('d') {
            roster.nodes.get_mut(&node.node()).unwrap().role = Role::Drained;
        }
        let conditions = Conditions {
            voters: vec![having('v'); 2],
            reachable: &roster.nodes.values().map(|node| node.member).collect::<BTreeSet<_>>() - &having('-'),
            full: having('!'),
        };
        roster.order(order.clone(), None, 1).unwrap();
        let wanted = crate::operations::wanted::wanted_members(&roster, false, &conditions.reachable);
        assess(order, &roster, &wanted, &conditions)
    }

    fn transfer(node: u64) -> AdminRequest {
        AdminRequest::Transfer {
            group: GroupId(1),
            node: NodeId(node),
        }
    }

    #[test]
    fn an_operation_that_cannot_finish_is_rejected() {
        let table = [
            ("v v v l", transfer(4), "only a voter can lead; choose one of 1, 2, 3"),
            ("v v v-", transfer(3), "node 3 would have to lead, but is unreachable"),
            ("v v v!", transfer(3), "its disk is nearly full"),
            ("v v v l-", RESTART, "node 4 is unreachable"),
            ("v d", remove(1, false), "no active node would remain"),
            ("v l", remove(1, false), "no voter would remain"),
            ("v l", drain(1), "no voter would remain"),
            ("v v v l!", drain(1), "node 4 would have to become a voter"),
            (
                "v v d-",
                AdminRequest::Activate { node: NodeId(3) },
                "become a voter, but is unreachable",
            ),
            ("v v- v", drain(3), "(1, 2) would have no quorum"),
        ];
        for (cluster, order, expected) in table {
            let error = assess_in(cluster, &order).expect_err(cluster).to_string();
            assert!(error.contains(expected), "{cluster}, {order}: {error}");
        }
    }

    #[test]
    fn an_operation_that_reduces_fault_tolerance_has_a_warning() {
        let table = [
            (
                "v v v",
                drain(3),
                Some("from 3 to 2, so the cluster will tolerate no failure"),
            ),
            ("v v v", remove(3, false), Some("from 3 to 2")),
            ("v v v-", remove(3, true), Some("from 3 to 2")),
            ("v v v l-", remove(3, false), Some("from 3 to 2")),
            ("v v d", remove(2, false), Some("from 2 to 1")),
            ("v v v v v", drain(5), Some("falls from 2 to 1")),
            ("v v d", RESTART, Some("writes are unavailable while a voter restarts")),
            ("v v v!", RESTART, Some("writes are unavailable while a voter restarts")),
            ("v v v l", drain(3), None),
            ("v v v l", remove(4, false), None),
            ("v v v v", remove(4, false), None),
            ("v v d", remove(3, false), None),
            ("v v d", AdminRequest::Activate { node: NodeId(3) }, None),
            ("v v v", transfer(3), None),
            ("v v v", RESTART, None),
            ("v", RESTART, None),
        ];
        for (cluster, order, expected) in table {
            let warnings = assess_in(cluster, &order).expect(cluster);
            match (&warnings[..], expected) {
                ([], None) => {}
                ([warning], Some(expected)) if warning.contains(expected) => {}
                _ => panic!("{cluster}, {order}: {warnings:?}"),
            }
        }
    }
}
