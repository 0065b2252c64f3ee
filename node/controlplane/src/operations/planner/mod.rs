//! The planner: decides which replicas move, and which node leads each group. Pure.
//!
//! The leader of the roster's group calls [`plan`] with every heartbeat, and stores the roster if that has changed. The planner has no
//! state of its own, so any node can take over. `docs/internals/membership.md` lists its rules.
//!
//! | file | contents |
//! |---|---|
//! | `facts` | what the planner knows of nodes and groups |
//! | `round` | the rules by which moves begin |
//! | `leaders` | preferred leaders |
//! | `outlook` | where the plan leads, and what it cannot satisfy |
//! | `feasibility` | whether an order can be carried out |

mod facts;
mod feasibility;
mod leaders;
mod outlook;
mod round;
#[cfg(test)]
mod tests;

pub(super) use facts::{Facts, GroupFacts};
pub(super) use feasibility::assess;
pub(super) use outlook::{is_at_rest, shortfalls};

use facts::is_settled;
use node_membership::cluster::roster::{AdminRequest, GroupPlacement, Move, MoveReason, OperationState, Role, Roster};
use node_model::ids::{GroupId, NodeId};
use node_policy::decision_row::DecisionRow;
use round::{Pace, Round};

/// Ends the moves that are finished or have failed, and begins the next ones. Does nothing without a placement.
pub(super) fn plan(roster: &mut Roster, facts: &Facts) {
    plan_at(roster, facts, Pace::OnePerNode);
}

fn plan_at(roster: &mut Roster, facts: &Facts, pace: Pace) {
    for (number, moving) in roster.moves().collect::<Vec<_>>() {
        review_move(roster, facts, number, moving);
    }
    if roster.placement.is_none() || roster.holds_moves() {
        return;
    }
    Round::new(roster, facts, pace).run();
    leaders::assign(roster, facts);
    forget_emptied(roster, facts);
}

/// Ends a move that the group has followed, or undoes one that cannot finish.
fn review_move(roster: &mut Roster, facts: &Facts, number: GroupId, moving: Move) {
    let Some(mut placed) = roster.placement_of(number).cloned() else {
        return;
    };
    let is_orphaned = moving.to.is_some_and(|to| !roster.nodes.contains_key(&to));
    if !is_orphaned && is_settled(roster, facts, number) {
        placed.moving = None;
        return roster.set_placement(number, placed);
    }
    if !facts.is_available(roster, number) || roster.holds_moves() {
        return;
    }
    let votes = |node: &NodeId| facts.votes(roster, number, *node);
    if is_orphaned || has_failed(roster, facts, number, &placed, moving) {
        DecisionRow::PlacementUndo.record();
        let can_return = |node: &NodeId| votes(node) || facts.is_reachable(roster, *node);
        placed.begin(Move {
            from: moving.to,
            to: moving.from.filter(can_return),
            reason: MoveReason::Undo,
        });
        roster.set_placement(number, placed);
        if moving.reason == MoveReason::Ordered {
            cancel_ordered_move(roster, facts);
        }
        return;
    }
    // The move also waits for any other replica that is to be promoted with it.
    placed
        .voters
        .retain(|node| votes(node) || !facts.is_lost(roster, *node));
    roster.set_placement(number, placed);
}

/// Whether a move waits for nodes that are not expected back, or for a full disk.
fn has_failed(roster: &Roster, facts: &Facts, number: GroupId, placed: &GroupPlacement, moving: Move) -> bool {
    // An operator has chosen the target, so the planner gives up on it later than on its own choice.
    let is_gone = |node: NodeId| match moving.reason {
        MoveReason::Ordered => facts.is_lost(roster, node),
        _ => facts.is_overdue(roster, node),
    };
    let is_stuck = |to: NodeId| !facts.votes(roster, number, to) && (is_gone(to) || facts.full.contains(&to));
    let will_vote = |node: &NodeId| Some(*node) == moving.to || facts.votes(roster, number, *node);
    let voters = || placed.voters.iter().copied().filter(will_vote);
    let present = voters().filter(|node| !is_gone(*node)).count();
    let lacks_quorum = moving.reason != MoveReason::Undo && present <= voters().count() / 2;
    moving.to.is_some_and(is_stuck) || lacks_quorum
}

fn cancel_ordered_move(roster: &mut Roster, facts: &Facts) {
    let mut operations = roster.operations.values_mut();
    if let Some(operation) = operations.find(|it| it.state.is_open() && matches!(it.order, AdminRequest::Move { .. })) {
        operation.state = OperationState::Cancelled;
        operation.changed_ms = facts.now_ms;
        operation.note = Some("the move was undone: a node that it needs is unreachable, or its disk is full".into());
    }
}

/// Removes the nodes whose addition was cancelled, once their replicas have moved away. An open removal removes its node itself.
fn forget_emptied(roster: &mut Roster, facts: &Facts) {
    let in_operation = roster.open().and_then(|(_, operation)| operation.order.node());
    let emptied = roster.nodes.iter().filter(|(number, node)| {
        node.role == Role::Leaving
            && Some(**number) != in_operation
            && !roster.is_named_by_placement(**number)
            && facts.groups.iter().all(|group| !group.members.contains(&node.member))
    });
    for number in emptied.map(|(number, _)| *number).collect::<Vec<_>>() {
        roster.forget(number);
    }
}
