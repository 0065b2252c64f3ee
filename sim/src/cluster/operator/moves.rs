//! Orders that change the placement of replicas. They apply only to a cluster whose groups are spread.

use node::admin_api::AdminRequest;
use node::ids::{GroupId, MemberId, NodeId};

use super::Operator;
use super::operations::{LOOKS_AT_RESTART, rejoin, supervise_operation};
use crate::cluster::machine::Machine;
use crate::cluster::replicas::machine_of;
use crate::cluster::{Cluster, Exemption};

/// Starts a spare machine, which joins by itself.
pub(crate) fn add_node(operator: &Operator) {
    let spare = operator.any_of((1..=operator.shape().nodes).filter(|id| operator.machine(*id).state().is_spare));
    // A smaller cluster has no redundancy while it grows, so that takes a procedure.
    let can_grow = operator.is_spread() && operator.storage_nodes().len() >= 3;
    let Some(machine) = spare.filter(|_| can_grow).map(|id| operator.machine(id)) else {
        return operator.exempt(Exemption::ProcedureSkipped);
    };
    let id = machine.id;
    operator.renew(machine);
    machine.state().is_spare = false;
    operator.state().rejoining.insert(id);
    operator.spawn(|operator| async move { rejoin(&operator, id, false).await });
}

/// Moves a random replica away from a node, or to it if it has none.
pub(crate) fn move_replica(operator: &Operator, machine: &Machine) {
    let nodes = operator.storage_nodes();
    let mut moves = Vec::new();
    for group in (0..operator.shape().groups).filter(|_| operator.is_spread()) {
        let voters = operator.voters_of(group);
        for to in nodes.iter().filter(|id| !voters.contains(id)) {
            moves.extend(voters.iter().map(|from| (GroupId(group), *from, *to)));
        }
    }
    let has_replica = moves.iter().any(|(_, from, _)| *from == machine.id);
    moves.retain(|(_, from, to)| machine.id == if has_replica { *from } else { *to });
    let Some((group, from, to)) = operator.choose(&moves) else {
        return operator.exempt(Exemption::ProcedureSkipped);
    };
    let [from, to] = [from, to].map(|id| NodeId(id.into()));
    supervise_operation(operator, AdminRequest::Move { group, from, to }, LOOKS_AT_RESTART);
}

/// Orders another number of voters.
pub(crate) fn set_voters(operator: &Operator, voters: u32) {
    if !operator.exempt_if(!operator.is_spread(), Exemption::ProcedureSkipped) {
        let voters = voters as usize;
        supervise_operation(operator, AdminRequest::Set { voters }, LOOKS_AT_RESTART);
    }
}

/// Whether the roster has this node as an active one, with no operation open, and no group counts on an earlier directory of it.
pub(super) async fn is_active_in_roster(cluster: &Cluster, id: u32) -> bool {
    let (Some(roster), Some(node)) = (cluster.roster().await, cluster.machine(id).node()) else {
        return false;
    };
    let member = node.member_id();
    let listed = roster.nodes.get(&member.node()).map(|listed| listed.member);
    let is_former = |voter: &u64| *voter != member.0 && machine_of(MemberId(*voter)) == id;
    let has_former = cluster.state().voters.values().flatten().any(is_former);
    listed == Some(member) && roster.is_active(id) && !roster.has_open_operation() && !has_former
}

/// Whether the roster has this node as a drained one, or not at all, with no operation open.
pub(super) async fn is_inactive_in_roster(cluster: &Cluster, id: u32) -> bool {
    let roster = cluster.roster().await;
    roster.is_some_and(|roster| !roster.is_active(id) && !roster.has_open_operation())
}
