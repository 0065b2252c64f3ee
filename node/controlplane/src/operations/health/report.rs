//! The body of `/cluster/nodes`: health, nodes, groups, placement and operations.

use crate::admin_api::{
    ClusterReport, Extensible, GroupMember, GroupReport, NodeReport, Operation, PlacementReport, Verdict,
};
use futures_util::future::BoxFuture;
use node_membership::cluster::roster::{Roster, quorum::has_quorum};
use node_model::ids::{GroupId, MemberId};
use storage::disk::Space;

use super::{
    placement::placement_report,
    survey::{Survey, survey},
    verdict::{group_tolerance, is_former, total_lag, verdict},
};
use crate::operations::{AdminRequestRefused, Operations, planner};

const ROSTER_UNKNOWN: &str =
    "this node has not read the cluster membership since it started; roles and operations are unknown";

impl Operations {
    /// Surveys the cluster.
    ///
    /// # Errors
    /// When the roster cannot be read on this node.
    pub fn report(&self) -> BoxFuture<'_, Result<ClusterReport, AdminRequestRefused>> {
        Box::pin(self.survey_and_judge())
    }

    async fn survey_and_judge(&self) -> Result<ClusterReport, AdminRequestRefused> {
        let survey = survey(self).await;
        // After the survey, in which this node has caught up if it can.
        let (roster, warning) = match self.roster_without_quorum(&survey) {
            Some(known) => known,
            None => (self.known_roster().await?, None),
        };
        let reachable = self.reachable();
        let as_wanted = (0..).map(GroupId).zip(&survey.groups).map(|(number, group)| {
            let wanted = self.wanted(&roster, number, &reachable);
            wanted.are_met_by(&group.voters, &group.members)
        });
        let as_wanted: Vec<bool> = as_wanted.collect();
        let groups = (0..).map(GroupId).zip(&as_wanted).map(|(group, as_wanted)| {
            let waits_for = survey.reports.values().find_map(|report| report.waiting.get(&group));
            let waits_for = waits_for.filter(|_| !as_wanted).cloned();
            group_report(&survey, &roster, group, *as_wanted, waits_for)
        });
        let mut health = verdict(&survey, &roster, &as_wanted);
        health.warnings.extend(warning);
        Ok(ClusterReport {
            verdict: Verdict {
                is_healthy: health.is_healthy,
                tolerated_failures: health.tolerated_failures,
                writes_available: health.writes_available,
            },
            outage: health.outage,
            problems: health.problems,
            warnings: health.warnings,
            nodes: node_reports(&survey, &roster),
            groups: groups.collect(),
            placement: self.placement(&survey, &roster),
            operations: Operation::list(roster.operations),
            duties: survey.duties(),
        })
    }

    /// The report on placement, with the planner's view of the surveyed disks and groups.
    fn placement(&self, survey: &Survey, roster: &Roster) -> PlacementReport {
        let mut facts = self.facts(roster);
        for (member, report) in &survey.reports {
            let space = report.free_bytes.zip(report.disk_bytes);
            facts
                .space
                .extend(space.map(|(free, total)| (member.node(), Space { free, total })));
        }
        for (facts, group) in facts.groups.iter_mut().zip(&survey.groups) {
            facts.bytes = group.hot_bytes.unwrap_or_default();
        }
        let report = placement_report(survey, roster);
        PlacementReport {
            balanced: report.balanced && planner::is_at_rest(roster, &facts),
            unsatisfied: planner::shortfalls(roster, &facts),
            ..report
        }
    }

    /// The last known roster and a warning about it, if this node would need a quorum to read the roster and there is none.
    fn roster_without_quorum(&self, survey: &Survey) -> Option<(Roster, Option<String>)> {
        let service = &self.service;
        let number = self.store.group();
        let group = &survey.groups[number.index()];
        let responded = survey.reports.keys().copied().collect();
        let may_have_quorum = group.committed.is_some() || has_quorum(&group.voters, &responded);
        if may_have_quorum || service.groups.is_local(number) && service.groups.serves_local_reads(number) {
            return None;
        }
        Some(match self.followed() {
            Some(followed) => (Roster::clone(&followed), None),
            None => (service.membership.first_roster()?, Some(ROSTER_UNKNOWN.to_owned())),
        })
    }
}

fn node_reports(survey: &Survey, roster: &Roster) -> Vec<NodeReport> {
    let reports = roster.nodes.iter().map(|(number, node)| {
        let report = survey.reports.get(&node.member);
        let groups = || survey.groups.iter();
        NodeReport {
            node: *number,
            member: node.member,
            address: node.address.clone(),
            role: Extensible::Known(node.role),
            reachable: report.is_some(),
            unreachable_reason: survey.unreachable_reasons.get(&node.member).cloned(),
            version: report.map(|report| report.version.clone()),
            lag: total_lag(survey, roster, node),
            disk: report.map(|report| report.disk).unwrap_or_default(),
            free_bytes: report.and_then(|report| report.free_bytes),
            corrupt_records: report.and_then(|report| report.corrupt_records),
            zone: node.profile.zone.clone(),
            kind: Some(Extensible::Known(node.profile.role)),
            replicas: groups().filter(|group| group.members.contains(&node.member)).count(),
            leaders: groups().filter(|group| group.leader == Some(node.member)).count(),
            hot_bytes: report.and_then(|report| report.replicas.iter().map(|replica| replica.hot_bytes).sum()),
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
    let of_leader = group
        .leader
        .and_then(|leader| survey.reports.get(&leader)?.replicas.get(index));
    GroupReport {
        group: number,
        leader: group.leader.map(MemberId::node),
        voters: nodes(true),
        learners: nodes(false),
        members,
        tolerated_failures: group_tolerance(survey, index),
        as_wanted,
        hot_bytes: group.hot_bytes,
        backup_age_ms: of_leader.and_then(|replica| replica.backup_age_ms),
        restorable_since_ms: of_leader.and_then(|replica| replica.audit.as_ref()?.period.as_ref()?.since_ms),
        waits_for,
    }
}
