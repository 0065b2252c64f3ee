//! The members that the roster wants a group to have. Pure.

use std::collections::BTreeSet;

use node_membership::cluster::roster::{GroupPlacement, OperationState, Roster};
use node_model::ids::MemberId;
use node_raftstore::replication::WantedMembers;

/// The members of a group while every node has every group. `has_roster`: it is the group that stores the roster.
pub(super) fn wanted_members(roster: &Roster, has_roster: bool, reachable: &BTreeSet<MemberId>) -> WantedMembers {
    let (may_vote, all) = roster.wanted(has_roster);
    let open = roster.open();
    let is_paused = open.is_some_and(|(_, operation)| operation.state == OperationState::Paused);
    // An operation waits for its own node.
    let joins = open.and_then(|(_, operation)| operation.order.node());
    let is_absent = |member: &&MemberId| !reachable.contains(member) && Some(member.node()) != joins;
    WantedMembers {
        absent: may_vote.iter().filter(is_absent).copied().collect(),
        all,
        may_vote,
        voters: roster.voters,
        may_begin: !is_paused,
    }
}

/// The members of a placed group.
pub(super) fn placed_members(roster: &Roster, group: &GroupPlacement) -> WantedMembers {
    let (may_vote, all) = roster.placed_members(group);
    WantedMembers {
        // A move waits for its target. Otherwise the group would lose a voter and get none.
        absent: BTreeSet::new(),
        all,
        voters: may_vote.len(),
        may_vote,
        may_begin: !roster.holds_moves(),
    }
}
