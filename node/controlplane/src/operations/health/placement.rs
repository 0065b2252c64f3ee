//! The verdict on placement: tolerated zone failures, and the progress of moves. Pure.
//!
//! As for the planner, a node without a zone is a zone of its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::admin_api::{Extensible, MoveReport, PlacementReport};
use node_membership::cluster::roster::{Move, Roster, RosterNode, quorum::tolerated_failures};
use node_model::ids::{GroupId, MemberId, NodeId};

use super::{survey::Survey, verdict::healthy_voters};

/// The report, except for what only the planner can tell: whether it has moves to begin, and what it cannot achieve.
pub(super) fn placement_report(survey: &Survey, roster: &Roster) -> PlacementReport {
    let moves = roster
        .moves()
        .map(|(group, step)| move_report(survey, roster, group, step));
    let moves: Vec<MoveReport> = moves.collect();
    let groups = survey.groups.iter().enumerate();
    let groups = groups.map(|(number, group)| (group.voters.clone(), healthy_voters(survey, number)));
    PlacementReport {
        placed: roster.placement.is_some(),
        voters: roster.voters,
        balanced: moves.is_empty(),
        tolerated_zone_failures: tolerated_zone_failures(roster, groups),
        moves,
        unsatisfied: Vec::new(),
    }
}

fn move_report(survey: &Survey, roster: &Roster, group: GroupId, step: Move) -> MoveReport {
    let bytes = survey.groups.get(group.index()).and_then(|group| group.hot_bytes);
    let remaining = |target: NodeId| {
        let member = roster.nodes.get(&target)?.member;
        if survey.lag(member, group.index()) == Some(0) {
            return Some(0);
        }
        let replica = survey.replica(member, group.index())?;
        Some(bytes?.saturating_sub(received_bytes(replica.hot_bytes?, replica.incoming_bytes)))
    };
    MoveReport {
        group,
        from: step.from,
        to: step.to,
        reason: Extensible::Known(step.reason),
        bytes,
        bytes_remaining: step.to.map_or(Some(0), remaining).filter(|_| bytes.is_some()),
    }
}

/// How much of a group a new replica has. It is filled from the log, or by a Raft snapshot that replaces what it had.
pub(super) fn received_bytes(hot_bytes: u64, incoming_bytes: u64) -> u64 {
    if incoming_bytes > 0 { incoming_bytes } else { hot_bytes }
}

/// How many more zones may fail before a group loses its quorum, given the sets of voters and the available members of each group.
/// `None`: no storage node has a zone.
pub(super) fn tolerated_zone_failures(
    roster: &Roster,
    groups: impl Iterator<Item = (Vec<BTreeSet<MemberId>>, BTreeSet<MemberId>)>,
) -> Option<usize> {
    let has_zone = |node: &RosterNode| node.profile.role.is_storage() && node.profile.zone.is_some();
    if !roster.nodes.values().any(has_zone) {
        return None;
    }
    let of_set = |voters: &BTreeSet<MemberId>, available: &BTreeSet<MemberId>| {
        let mut spare = tolerated_failures(std::slice::from_ref(voters), available)?;
        let nodes = voters.intersection(available).map(|member| member.node());
        let lost = zone_sizes(roster, nodes).into_iter().map_while(|size| {
            spare = spare.checked_sub(size)?;
            Some(())
        });
        Some(lost.count())
    };
    let tolerances = groups.map(|(voters, available)| voters.iter().map(|set| of_set(set, &available)).min().flatten());
    Some(tolerances.min().flatten().unwrap_or_default())
}

/// How many of these nodes each zone has, the largest first.
fn zone_sizes(roster: &Roster, nodes: impl Iterator<Item = NodeId>) -> Vec<usize> {
    let mut sizes: BTreeMap<Result<&str, NodeId>, usize> = BTreeMap::new();
    for number in nodes {
        let zone = roster.nodes.get(&number).and_then(|node| node.profile.zone.as_deref());
        *sizes.entry(zone.ok_or(number)).or_default() += 1;
    }
    let mut sizes: Vec<usize> = sizes.into_values().collect();
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    sizes
}
