//! Where the plan leads, and what it cannot satisfy.

use std::collections::BTreeSet;

use node_membership::cluster::roster::{Roster, list};
use node_model::ids::{GroupId, NodeId};
use node_policy::config::VOTERS_DEFAULT;

use super::{
    Facts,
    facts::{TARGET_TIMEOUT, is_settled},
    plan, plan_at,
    round::Pace,
};
use crate::operations::wanted::placed_members;

/// Each round of a forecast changes one voter of every group, so few are needed.
const ROUNDS_MAX: usize = 64;

/// Whether every group has the members that the placement names, and the planner has no move to begin.
pub(in crate::operations) fn is_at_rest(roster: &Roster, facts: &Facts) -> bool {
    if roster.placement.is_none() {
        return true;
    }
    let mut next = roster.clone();
    plan(&mut next, facts);
    next.moves().next().is_none() && facts.group_ids().all(|group| is_settled(roster, facts, group))
}

/// The roster and the facts after all moves other than those for balance, if no node fails or returns.
pub(in crate::operations) fn forecast(roster: &Roster, facts: &Facts) -> (Roster, Facts) {
    let mut roster = roster.clone();
    let mut facts = facts.clone();
    facts
        .away
        .values_mut()
        .for_each(|away| *away = TARGET_TIMEOUT.max(*away));
    // Otherwise the above would make nodes lost.
    facts.repair_after = None;
    facts.groups.iter_mut().for_each(|group| group.has_leader = true);
    for _ in 0..ROUNDS_MAX {
        follow(&roster, &mut facts);
        let before = roster.clone();
        plan_at(&mut roster, &facts, Pace::AtOnce);
        if roster == before {
            break;
        }
    }
    (roster, facts)
}

/// Gives each group that has a quorum the members that the roster names, unless it would wait for an unreachable node.
pub(super) fn follow(roster: &Roster, facts: &mut Facts) {
    for number in facts.group_ids() {
        let Some(placed) = roster.placement_of(number).filter(|_| facts.has_quorum(roster, number)) else {
            continue;
        };
        let wanted = placed_members(roster, placed);
        let group = &mut facts.groups[number.index()];
        let present = group.voters.last().cloned().unwrap_or_default();
        let voters = wanted.voters_after(&present);
        if (&voters - &present)
            .iter()
            .any(|new| facts.away.contains_key(&new.node()))
        {
            continue;
        }
        for new in wanted.all.keys().filter(|member| !group.members.contains(member)) {
            let space = facts.space.entry(new.node());
            space.and_modify(|space| space.free = space.free.saturating_sub(group.bytes));
        }
        group.voters = vec![voters];
        group.members = wanted.all.into_keys().collect();
    }
}

/// What the cluster lacks to place its replicas as wanted, each with the remedy.
pub(in crate::operations) fn shortfalls(roster: &Roster, facts: &Facts) -> Vec<String> {
    let takers = roster.nodes.iter().filter(|(_, node)| node.takes_replicas());
    let takers: BTreeSet<NodeId> = takers.map(|(number, _)| *number).collect();
    let mut found = Vec::new();
    let is_small_by_choice = roster.placement.is_none() && roster.voters <= VOTERS_DEFAULT;
    if takers.len() < roster.voters && !is_small_by_choice {
        found.push(format!(
            "{} voters are wanted, but the number of active storage nodes is {}; add or activate nodes",
            roster.voters,
            takers.len()
        ));
    }
    let (outcome, after) = forecast(roster, facts);
    let voters = |group| outcome.placement_of(group).map_or(&takers, |placed| &placed.voters);
    let is_exposed = |group: &GroupId| {
        let voters = after.group(*group).voters.last().into_iter().flatten();
        let voters: BTreeSet<NodeId> = voters.map(|member| member.node()).collect();
        let in_zone = voters.iter().map(|node| roster.zone_peers(*node, &voters, None));
        in_zone.max().is_some_and(|most| most > 1 && 2 * most >= voters.len())
    };
    let exposed = facts.group_ids().filter(is_exposed).count();
    if exposed > 0 {
        found.push(format!(
            "{exposed} of {} groups would lose their quorum with one zone; add storage nodes in other zones",
            facts.groups.len()
        ));
    }
    if roster.placement.is_none() {
        return found;
    }
    let holders: BTreeSet<NodeId> = facts.group_ids().flat_map(voters).copied().collect();
    let is_stranded = |node: &&NodeId| !takers.contains(node) || facts.is_lost(roster, **node);
    for node in holders.iter().filter(is_stranded) {
        let is_stuck = |group: &GroupId| {
            let can_take = |to: &NodeId| facts.is_reachable(roster, *to) && facts.has_room(*to, *group);
            let has_target = takers.difference(voters(*group)).any(can_take);
            voters(*group).contains(node) && !(has_target && facts.has_quorum(roster, *group))
        };
        if let Some(group) = facts.group_ids().find(is_stuck) {
            found.push(format!(
                "the replica of group {group} on node {node} cannot be rebuilt elsewhere: that needs a quorum of the group, and another \
                 reachable storage node with free space"
            ));
        }
    }
    let is_cramped = |node: &NodeId| {
        let mut lacked = facts.group_ids().filter(|group| !voters(*group).contains(node));
        lacked
            .next()
            .is_some_and(|first| lacked.chain([first]).all(|group| !facts.has_room(*node, group)))
    };
    let cramped: Vec<NodeId> = takers.iter().copied().filter(is_cramped).collect();
    if !cramped.is_empty() {
        found.push(format!(
            "too little free disk space for another replica on nodes: {}; free space or add nodes",
            list(&cramped)
        ));
    }
    let replicas = facts.groups.len() * roster.voters;
    if takers.len() > replicas {
        found.push(format!(
            "the groups have {replicas} replicas in all, so some of the {} storage nodes hold none; `cluster.groups` limits the size \
             of a cluster",
            takers.len()
        ));
    }
    found
}
