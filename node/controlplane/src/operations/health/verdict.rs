//! The verdict on a survey. Pure.
//!
//! A cluster is healthy if it has no problem. Then each group tolerates as many failures as its number of voters allows. Each group is
//! judged by its own members.

use std::collections::BTreeSet;

use crate::admin_api::{DiskCondition, Outage};
use node_membership::cluster::roster::{
    Role, Roster, RosterNode,
    quorum::{has_quorum, tolerated_failures},
};
use node_model::ids::MemberId;
use node_model::stream::Op;
use node_policy::config::NodeRole;

use super::{
    agreement::disagreements,
    audit, duties,
    outage::availability,
    survey::{MemberReport, Survey, groups_where},
};
use crate::operations::error::QuorumError;

/// The health of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterHealth {
    /// Whether there is no problem.
    pub is_healthy: bool,
    /// How many more nodes, whichever they are, may fail before a group loses its quorum.
    pub tolerated_failures: usize,
    /// Whether every group has a leader, and a quorum that can store appends.
    pub writes_available: bool,
    /// The groups that accept no writes through this node.
    pub outage: Option<Outage>,
    /// What is wrong, the most severe first.
    pub problems: Vec<String>,
    /// What an operator should know, although nothing has failed.
    pub warnings: Vec<String>,
}

/// Judges a survey. `as_wanted` says for each group whether it has the members that the roster names.
pub(super) fn verdict(survey: &Survey, roster: &Roster, as_wanted: &[bool]) -> ClusterHealth {
    let availability = availability(survey);
    let (mut problems, writes_available) = (availability.problems, availability.writes_available);
    problems.extend(former_voters(survey, roster));
    for (number, node) in &roster.nodes {
        let defects = defects(survey, roster, node);
        problems.extend(defects.iter().map(|defect| format!("node {number} {defect}")));
    }
    problems.extend(standstill(survey));
    let configurations = survey
        .reports
        .iter()
        .map(|(member, it)| (member.node(), &it.configuration));
    let disagreements = disagreements(&configurations.collect());
    problems.extend(disagreements.problems);
    let duties = survey.duties();
    problems.extend(audit::problems(survey, &duties));
    problems.extend(duties::problems(&duties, |duty| {
        let member = roster.nodes.get(&duty.node)?.member;
        survey.reports.get(&member)?.store_error.as_deref()
    }));
    problems.extend(broken_links(survey).into_iter().map(|(from, to)| {
        let reason = survey.reports[&from].unreachable_reasons.get(&to);
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        format!("node {} cannot reach node {}{reason}", from.node(), to.node())
    }));
    if let Some(groups) = groups_where(survey, |group| !as_wanted[group]) {
        let operation = roster
            .open()
            .map(|(number, operation)| format!(": operation {number} ({})", operation.order));
        let operation = operation.unwrap_or_default();
        problems.push(format!("the membership change of {groups} is not finished{operation}"));
    } else if let Some((number, operation)) = roster.open().filter(|(_, it)| it.order.changes_members()) {
        problems.push(format!("operation {number} ({}) is not finished", operation.order));
    } else if let Some((group, _)) = roster.moves().next() {
        problems.push(format!("the move of group {group} is not finished"));
    }
    let mut reports = survey.reports.iter();
    problems.extend(reports.find_map(|(member, report)| report.routes.problem(member.node(), roster)));
    if let Some((number, _)) = roster.restart() {
        problems.push(format!("operation {number} is restarting nodes"));
    }
    let tolerances = (0..survey.groups.len()).map(|group| group_tolerance(survey, group));
    ClusterHealth {
        is_healthy: problems.is_empty(),
        tolerated_failures: tolerances.min().unwrap_or_default(),
        writes_available,
        problems,
        warnings: [warnings(survey, roster), disagreements.warnings].concat(),
        outage: availability.outage,
    }
}

/// How many more failures a group tolerates.
pub(super) fn group_tolerance(survey: &Survey, group: usize) -> usize {
    tolerated_failures(&survey.groups[group].voters, &healthy_voters(survey, group)).unwrap_or_default()
}

/// The voters that a group can count on.
pub(super) fn healthy_voters(survey: &Survey, group: usize) -> BTreeSet<MemberId> {
    let can_store = |report: &MemberReport| report.has_working_disk() && !report.is_shutting_down;
    let mut healthy = &intact_members(survey, group) & &survey.members_where(can_store);
    healthy.retain(|member| survey.groups[group].voters.iter().any(|set| set.contains(member)));
    for (from, to) in broken_links(survey) {
        // The two cannot be in one quorum after an election.
        if healthy.contains(&from) && healthy.contains(&to) {
            healthy.remove(&from.max(to));
        }
    }
    healthy
}

/// Checks that every group has a quorum of intact replicas without `member`.
///
/// # Errors
/// The first group that has none, and why.
pub(super) fn quorum_without(survey: &Survey, member: MemberId) -> Result<(), QuorumError> {
    for (number, group) in survey.groups.iter().enumerate() {
        if group.committed.is_none() {
            return Err(QuorumError::NoLeader { group: number });
        }
        let mut intact = intact_members(survey, number);
        intact.remove(&member);
        if !has_quorum(&group.voters, &intact) {
            let voters: BTreeSet<MemberId> = group.voters.iter().flatten().copied().collect();
            return Err(QuorumError::TooFewIntact {
                group: number,
                node: member.node(),
                intact: voters.intersection(&intact).count(),
                voters: voters.len(),
            });
        }
    }
    Ok(())
}

/// Whether the roster has replaced or removed a member.
pub(super) fn is_former(roster: &Roster, member: MemberId) -> bool {
    let node = roster.nodes.get(&member.node());
    node.is_none_or(|node| node.member != member)
}

/// How many committed entries a node has not applied, over its groups; `None` if that is known of none.
pub(super) fn total_lag(survey: &Survey, roster: &Roster, node: &RosterNode) -> Option<u64> {
    let lags = (0..survey.groups.len()).filter_map(|group| lag_of_node(survey, roster, node, group));
    lags.reduce(u64::saturating_add)
}

/// A node does not lag in a group that it is not meant to have.
fn lag_of_node(survey: &Survey, roster: &Roster, node: &RosterNode, group: usize) -> Option<u64> {
    let lag = survey.lag(node.member, group)?;
    let gets_every_group =
        roster.placement.is_none() && node.role != Role::Leaving && node.profile.role != NodeRole::Edge;
    let has_group = gets_every_group || survey.groups[group].members.contains(&node.member);
    Some(if has_group { lag } else { 0 })
}

/// The members that have every committed entry of a group, and no known corruption.
fn intact_members(survey: &Survey, group: usize) -> BTreeSet<MemberId> {
    let mut members = survey.members_where(|report| report.corrupt_records.unwrap_or_default() == 0);
    members.retain(|member| survey.lag(*member, group) == Some(0));
    members
}

/// The members that still vote, although they were replaced or removed.
fn former_voters(survey: &Survey, roster: &Roster) -> Vec<String> {
    let voters = survey.groups.iter().flat_map(|group| group.voters.iter().flatten());
    let former: BTreeSet<MemberId> = voters.copied().filter(|voter| is_former(roster, *voter)).collect();
    let problem = |member: MemberId| {
        let groups = groups_where(survey, |group| {
            survey.groups[group].voters.iter().any(|set| set.contains(&member))
        })?;
        let number = member.node();
        Some(format!(
            "the old member of node {number} was replaced or removed, but is still a voter of {groups}"
        ))
    };
    former.into_iter().filter_map(problem).collect()
}

/// What is wrong with a node, each as the predicate of a sentence.
fn defects(survey: &Survey, roster: &Roster, node: &RosterNode) -> Vec<String> {
    let Some(report) = survey.reports.get(&node.member) else {
        return vec!["is unreachable".to_owned()];
    };
    let disk = match report.disk {
        DiskCondition::Ok | DiskCondition::Unknown => None,
        DiskCondition::NearlyFull => Some("has a nearly full disk"),
        DiskCondition::Full => Some("has a full disk"),
        DiskCondition::Stalled => Some("has a stalled disk"),
    };
    let behind = groups_where(survey, |group| lag_of_node(survey, roster, node, group) > Some(0));
    let lag = total_lag(survey, roster, node).unwrap_or_default();
    let corrupt = report
        .corrupt_records
        .filter(|records| *records > u64::from(report.is_index_corrupt));
    let diverged = report
        .diverged
        .iter()
        .filter(|other| survey.reports.contains_key(other));
    let diverged = diverged.map(|other| {
        let other = other.node();
        format!("has diverged from node {other}: see docs/operations/recovery.md#divergence")
    });
    let defects = [
        report.is_shutting_down.then(|| "is shutting down".to_owned()),
        report
            .store_error
            .as_ref()
            .map(|error| format!("cannot use the object store: {error}")),
        disk.map(str::to_owned),
        report
            .is_index_corrupt
            .then(|| "has a corrupt index: see docs/operations/recovery.md#corruption".to_owned()),
        corrupt.map(|records| format!("has unrepaired corrupt records: {records}")),
        wrong_clock(survey, node.member),
        behind.map(|groups| format!("has not caught up in {groups} (lag {lag})")),
    ];
    let losses = report.losses.iter().map(|loss| format!("has unreadable data: {loss}"));
    defects.into_iter().flatten().chain(losses).chain(diverged).collect()
}

/// The defect of a member whose clock differs from the cluster's time.
fn wrong_clock(survey: &Survey, member: MemberId) -> Option<String> {
    let clocks = survey.clocks.as_ref()?;
    let error_ms = clocks.error_ms(member)?;
    let seconds = (error_ms.unsigned_abs() + 500) / 1000;
    let direction = if error_ms > 0 { "ahead of" } else { "behind" };
    let reference = match clocks.time.is_agreed {
        true => "the majority",
        false => "the cluster's time, on which no majority agrees",
    };
    Some(format!(
        "has a clock that is {seconds}s {direction} {reference}: see docs/operations/clusters.md#clocks"
    ))
}

/// The groups whose time waits for the clocks, as their leaders report it.
fn standstill(survey: &Survey) -> Option<String> {
    let ahead_ms = |group: usize| Some(survey.replica(survey.groups[group].leader?, group)?.time_ahead_ms);
    let groups = groups_where(survey, |group| ahead_ms(group) > Some(Op::AHEAD_MS_MAX))?;
    let seconds = (0..survey.groups.len()).filter_map(ahead_ms).max()? / 1000;
    Some(format!(
        "the time of {groups} is up to {seconds}s ahead of the clocks, so nothing expires there: check the clocks, and run \
         `holdfast cluster reset-time`"
    ))
}

/// Pairs of members that both responded, of which the first cannot reach the second.
fn broken_links(survey: &Survey) -> Vec<(MemberId, MemberId)> {
    let links = survey
        .reports
        .iter()
        .flat_map(|(from, report)| report.unreachable.iter().map(|to| (*from, *to)));
    links.filter(|(_, to)| survey.reports.contains_key(to)).collect()
}

fn warnings(survey: &Survey, roster: &Roster) -> Vec<String> {
    let has_few_voters = |group: usize| matches!(&survey.groups[group].voters[..], [voters] if voters.len() < 3);
    let few_voters = groups_where(survey, has_few_voters).filter(|_| roster.nodes.len() > 1);
    let few_voters =
        few_voters.map(|groups| format!("fewer than three nodes vote in {groups}: writes stop if one of them fails"));
    let impaired = survey.members_where(|report| report.is_impaired && report.store_error.is_none());
    let impaired = impaired.into_iter().map(|member| {
        let number = member.node();
        format!(
            "node {number} avoids leadership: its disk is slow, or its work in the object store has recently stalled"
        )
    });
    few_voters
        .into_iter()
        .chain(impaired)
        .chain(audit::warning(survey))
        .chain(audit::period_warnings(survey))
        .collect()
}
