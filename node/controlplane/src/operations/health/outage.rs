//! The verdict on availability: which groups accept no writes, and whether the cluster or only this node is affected. Pure.

use std::collections::BTreeSet;

use crate::admin_api::{Extensible, Outage, OutageScope};
use node_dataplane::service::quorum_loss::QuorumLoss;
use node_membership::cluster::roster::quorum::has_quorum;
use node_model::ids::{GroupId, MemberId};

use super::survey::{GroupSurvey, MemberReport, Survey};

/// Whether the groups accept writes.
pub(super) struct Availability {
    pub(super) writes_available: bool,
    pub(super) outage: Option<Outage>,
    /// One for each cause.
    pub(super) problems: Vec<String>,
}

/// Why writes to a group through this node fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    NoQuorum,
    NoLeader,
    NoDisks,
    /// Other nodes reach its leader.
    CutOff,
}

pub(super) fn availability(survey: &Survey) -> Availability {
    let responding = survey.members_where(|_| true);
    let storing = survey.members_where(MemberReport::has_working_disk);
    let causes = survey.groups.iter().map(|group| cause(group, &responding, &storing));
    let causes: Vec<Option<Cause>> = causes.collect();
    let groups = survey.groups.iter().zip(&causes);
    let groups = groups.map(|(group, cause)| (group.voters.clone(), *cause == Some(Cause::NoQuorum)));
    let loss = QuorumLoss::of(&groups.collect::<Vec<_>>(), &responding, &survey.silent);
    let outage = |scope, holds: &dyn Fn(Cause) -> bool| {
        let groups = (0..).map(GroupId).zip(&causes);
        let groups = groups.filter_map(|(group, cause)| cause.is_some_and(holds).then_some(group));
        let groups: Vec<GroupId> = groups.collect();
        (!groups.is_empty()).then(|| Outage {
            scope: Extensible::Known(scope),
            streams_percent: (100 * groups.len()).div_ceil(causes.len()),
            groups,
        })
    };
    let is_of_cluster = |cause| cause != Cause::CutOff;
    let writes_available = !causes.iter().flatten().copied().any(is_of_cluster);
    let overall = if writes_available || loss == QuorumLoss::Isolated {
        outage(OutageScope::Isolated, &|_| true)
    } else if causes.iter().all(|cause| cause.is_some_and(is_of_cluster)) {
        outage(OutageScope::Total, &is_of_cluster)
    } else {
        outage(OutageScope::Partial, &is_of_cluster)
    };
    let present: BTreeSet<Cause> = causes.iter().flatten().copied().collect();
    let problems = present.into_iter().filter_map(|cause| {
        let affected = outage(OutageScope::Partial, &|other| other == cause)?;
        Some(problem(cause, &affected.describe_groups(causes.len()), loss))
    });
    Availability {
        writes_available,
        outage: overall,
        problems: problems.collect(),
    }
}

fn cause(group: &GroupSurvey, responding: &BTreeSet<MemberId>, storing: &BTreeSet<MemberId>) -> Option<Cause> {
    match (group.committed.is_some(), has_quorum(&group.voters, responding)) {
        (false, false) => Some(Cause::NoQuorum),
        (false, true) => Some(Cause::NoLeader),
        _ if group.is_cut_off => Some(Cause::CutOff),
        (true, true) if !has_quorum(&group.voters, storing) => Some(Cause::NoDisks),
        (true, _) => None,
    }
}

fn problem(cause: Cause, groups: &str, loss: QuorumLoss) -> String {
    let remedy = loss.remedy();
    match cause {
        Cause::NoQuorum if loss == QuorumLoss::Isolated => {
            format!("this node is isolated: it reaches no quorum in {groups}. {remedy}")
        }
        Cause::NoQuorum => format!("writes are unavailable: no quorum in {groups}. {remedy}"),
        Cause::NoLeader => format!("writes are unavailable: no leader in {groups}"),
        Cause::NoDisks => {
            format!("writes are unavailable: too few voters of {groups} have a working disk with free space")
        }
        Cause::CutOff => {
            format!(
                "this node is isolated from the leader of {groups}. Other nodes reach it: check this node's network"
            )
        }
    }
}
