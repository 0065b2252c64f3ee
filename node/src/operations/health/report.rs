//! The body of `/cluster/nodes`: health, nodes, groups and operations.

use std::sync::PoisonError;

use super::{
    survey::{Survey, survey},
    verdict::{group_tolerance, is_former, total_lag, verdict},
};
use crate::ids::{GroupId, MemberId};
use crate::{
    admin_api::{ClusterReport, Extensible, GroupMember, GroupReport, NodeReport, Operation, Verdict},
    cluster::roster::{Roster, quorum::has_quorum},
    operations::{Operations, OrderRefused},
};

const ROSTER_UNKNOWN: &str =
    "this node has not read the cluster membership since it started; roles and operations are unknown";

impl Operations {
    /// Surveys the cluster.
    ///
    /// # Errors
    /// When the roster cannot be read on this node.
    pub(crate) async fn report(&self) -> Result<ClusterReport, OrderRefused> {
        let survey = survey(&self.service).await;
        // After the survey, in which this node has caught up if it can.
        let (roster, warning) = match self.roster_without_quorum(&survey) {
            Some(roster) => (roster, Some(ROSTER_UNKNOWN.to_owned())),
            None => (self.store.read(true, self.deadline()).await?, None),
        };
        let reachable = self.reachable();
        let as_wanted = (0..).map(GroupId).zip(&survey.groups).map(|(number, group)| {
            let wanted = self.wanted(&roster, number, &reachable);
            wanted.are_met_by(&group.voters, &group.members)
        });
        let as_wanted: Vec<bool> = as_wanted.collect();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let groups = (0..).map(GroupId).zip(&as_wanted).map(|(group, as_wanted)| {
            let waits_for = waiting.remove(&group).filter(|_| !as_wanted);
            group_report(&survey, &roster, group, *as_wanted, waits_for)
        });
        let mut health = verdict(&survey, &roster, &as_wanted);
        health.warnings.extend(warning);
        Ok(ClusterReport {
            verdict: Some(Verdict {
                is_healthy: health.is_healthy,
                tolerated_failures: health.tolerated_failures,
                writes_available: health.writes_available,
            }),
            problems: health.problems,
            warnings: health.warnings,
            nodes: node_reports(&survey, &roster),
            groups: groups.collect(),
            operations: Operation::list(roster.operations),
        })
    }

    /// The last known members, if this node would need a quorum to read the roster and there is none.
    fn roster_without_quorum(&self, survey: &Survey) -> Option<Roster> {
        let service = &self.service;
        let number = self.store.group();
        let group = &survey.groups[number.index()];
        let responded = survey.reports.keys().copied().collect();
        let may_have_quorum = group.committed.is_some() || has_quorum(&group.voters, &responded);
        if may_have_quorum || service.groups.serves_local_reads(number) {
            return None;
        }
        Some(Roster::of_bootstrap(&service.membership.bootstrap_record()?))
    }
}

fn node_reports(survey: &Survey, roster: &Roster) -> Vec<NodeReport> {
    let reports = roster.nodes.iter().map(|(number, node)| {
        let report = survey.reports.get(&node.member);
        NodeReport {
            node: *number,
            member: node.member,
            address: node.address.clone(),
            role: Extensible::Known(node.role),
            reachable: report.is_some(),
            version: report.and_then(|report| report.version.clone()),
            lag: total_lag(survey, node.member, node.role),
            disk: report.map(|report| report.disk).unwrap_or_default(),
            free_bytes: report.and_then(|report| report.free_bytes),
            corrupt_records: report.and_then(|report| report.corrupt_records),
        }
    });
    reports.collect()
}

fn group_report(
    survey: &Survey,
    roster: &Roster,
    number: GroupId,
    as_wanted: bool,
    waits_for: Option<String>,
) -> GroupReport {
    let index = number.index();
    let group = &survey.groups[index];
    let members = group.members.iter().map(|&member| GroupMember {
        node: member.node(),
        member,
        voter: group.voters.iter().any(|set| set.contains(&member)),
        former: is_former(roster, member),
        lag: survey.lag(member, index),
    });
    let mut members: Vec<GroupMember> = members.collect();
    members.sort_by_key(|member| member.node);
    let nodes = |voter: bool| {
        let members = members.iter().filter(|member| member.voter == voter);
        members.map(|member| member.node).collect()
    };
    GroupReport {
        group: number,
        leader: group.leader.map(MemberId::node),
        voters: nodes(true),
        learners: nodes(false),
        members,
        tolerated_failures: group_tolerance(survey, index),
        as_wanted,
        waits_for,
    }
}
