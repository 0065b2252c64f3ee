//! Feasibility of an order in a cluster with a placement: the planner is run to its end.

use node_membership::cluster::roster::{AdminRequest, Roster};
use node_model::ids::{GroupId, NodeId};

use super::{Facts, outlook::forecast, shortfalls};
use crate::operations::{
    error::{Duty, Infeasible},
    feasibility::reduced_tolerance,
};

/// Returns the warnings about an order that changes members. `roster` is as it would be once the order is accepted.
///
/// # Errors
/// Why its operation could not finish, and the remedy.
pub(in crate::operations) fn assess(
    order: &AdminRequest,
    roster: &Roster,
    facts: &Facts,
) -> Result<Vec<String>, Infeasible> {
    if !roster.nodes.values().any(|node| node.takes_replicas()) && matches!(order, AdminRequest::Remove { .. }) {
        return Err(Infeasible::NoActiveNode);
    }
    if let Some(group) = facts.group_ids().find(|group| !facts.has_quorum(roster, *group)) {
        return Err(Infeasible::GroupUnavailable(group));
    }
    match *order {
        // The new member is not connected yet, and the number of voters does not fall.
        AdminRequest::Add { .. } | AdminRequest::Replace { .. } => return Ok(Vec::new()),
        AdminRequest::Move { group, to, .. } => {
            check_target(roster, facts, group, to)?;
            check_quorum(roster, facts, group, None)?;
            return Ok(Vec::new());
        }
        AdminRequest::Activate { node } if !facts.is_reachable(roster, node) => {
            return Err(Infeasible::Unreachable(node, Duty::Vote));
        }
        _ => {}
    }
    let (outcome, after) = forecast(roster, facts);
    let mut warnings = Vec::new();
    for group in facts.group_ids() {
        check_outcome(order, &outcome, &after, group)?;
        if let (Some(voters), Some(target)) = (facts.group(group).voters.last(), after.group(group).voters.last()) {
            warnings.extend(reduced_tolerance(order, voters, target));
        }
    }
    warnings.sort_unstable();
    warnings.dedup();
    warnings.extend(shortfalls(roster, facts));
    Ok(warnings)
}

/// Checks that a group ends up as ordered, as far as there are nodes for that.
fn check_outcome(order: &AdminRequest, outcome: &Roster, facts: &Facts, group: GroupId) -> Result<(), Infeasible> {
    let Some(placed) = outcome.placement_of(group) else {
        return Ok(());
    };
    let takers = outcome.nodes.iter().filter(|(_, node)| node.takes_replicas());
    let lacking = takers
        .map(|(number, _)| *number)
        .filter(|node| !placed.voters.contains(node));
    let targets: Vec<_> = lacking.map(|node| check_target(outcome, facts, group, node)).collect();
    // The reason of the first, if none can take the replica.
    let no_target = targets.first().filter(|_| targets.iter().all(Result::is_err));
    let no_target = no_target.cloned().unwrap_or(Ok(()));
    match *order {
        AdminRequest::Drain { node } | AdminRequest::Remove { node, .. } if placed.voters.contains(&node) => {
            no_target?;
            check_quorum(outcome, facts, group, Some(node))?;
            Err(Infeasible::NoSuccessor(vec![node]))
        }
        AdminRequest::Set { voters } if placed.voters.len() < voters => no_target,
        AdminRequest::Set { voters } if placed.voters.len() > voters => {
            Err(Infeasible::NoQuorumOfVoters(placed.voters.iter().copied().collect()))
        }
        _ => Ok(()),
    }
}

/// Checks that a node can receive a replica of a group.
fn check_target(roster: &Roster, facts: &Facts, group: GroupId, node: NodeId) -> Result<(), Infeasible> {
    if !facts.is_reachable(roster, node) {
        return Err(Infeasible::Unreachable(node, Duty::Vote));
    }
    if !facts.has_room(node, group) {
        let bytes = facts.group(group).bytes;
        return Err(Infeasible::NoSpace { node, group, bytes });
    }
    Ok(())
}

/// Checks that a majority of the placed voters of a group is reachable, not counting one.
fn check_quorum(roster: &Roster, facts: &Facts, group: GroupId, without: Option<NodeId>) -> Result<(), Infeasible> {
    let placed = roster.placement_of(group).into_iter().flat_map(|placed| &placed.voters);
    let voters: Vec<NodeId> = placed.copied().filter(|node| Some(*node) != without).collect();
    let reachable = voters.iter().filter(|node| facts.is_reachable(roster, **node)).count();
    if reachable <= voters.len() / 2 {
        return Err(Infeasible::NoQuorumOfVoters(voters));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_membership::cluster::roster::testing::roster;
    use node_model::ids::MemberId;

    #[test]
    fn an_order_whose_forecast_stalls_is_rejected() {
        let mut unchanged = roster(3);
        unchanged.place(&[[1, 2, 3].map(MemberId).into()]);
        let table = [
            (
                AdminRequest::Drain { node: NodeId(1) },
                Infeasible::NoSuccessor(vec![NodeId(1)]),
            ),
            (
                AdminRequest::Set { voters: 1 },
                Infeasible::NoQuorumOfVoters([1, 2, 3].map(NodeId).into()),
            ),
        ];
        for (order, expected) in table {
            assert_eq!(
                check_outcome(&order, &unchanged, &Facts::default(), GroupId(0)),
                Err(expected)
            );
        }
        let facts = Facts {
            away: [(NodeId(2), Default::default())].into(),
            ..Facts::default()
        };
        let drained = check_outcome(&AdminRequest::Drain { node: NodeId(1) }, &unchanged, &facts, GroupId(0));
        assert_eq!(drained, Err(Infeasible::NoQuorumOfVoters([2, 3].map(NodeId).into())));
    }
}
