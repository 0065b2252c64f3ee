//! The body of `/cluster/nodes`: health, nodes, groups and operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use serde::Serialize;

use super::{
    survey::{DiskCondition, Survey, survey},
    verdict::{ClusterHealth, group_tolerance, is_former, total_lag, verdict},
};
use crate::{
    cluster::roster::{Operation, Role, Roster, quorum::has_quorum},
    identity::node_number,
    operations::{Operations, OrderRefused},
};

const ROSTER_UNKNOWN: &str = "this node has not read the roster since its start: roles and operations are unknown";

/// The state of the cluster.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterReport {
    #[serde(flatten)]
    pub(super) health: ClusterHealth,
    nodes: Vec<NodeReport>,
    groups: Vec<GroupReport>,
    operations: BTreeMap<u64, Operation>,
}

#[derive(Debug, Serialize)]
struct NodeReport {
    node: u64,
    member: u64,
    address: String,
    role: Role,
    /// Whether this node reaches it.
    reachable: bool,
    version: Option<String>,
    /// Committed entries that it has not applied, over all groups.
    lag: Option<u64>,
    disk: DiskCondition,
    free_bytes: Option<u64>,
    corrupt_records: Option<u64>,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    group: u32,
    leader: Option<u64>,
    voters: BTreeSet<u64>,
    learners: BTreeSet<u64>,
    /// Voters and learners by member: a node that is being replaced has two.
    members: Vec<GroupMember>,
    tolerated_failures: usize,
    /// Whether these are the members that it is to have.
    as_wanted: bool,
    /// What it waits for, if this node leads it and its members change.
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<String>,
}

#[derive(Debug, Serialize)]
struct GroupMember {
    node: u64,
    member: u64,
    voter: bool,
    /// Whether it was replaced or removed.
    former: bool,
    lag: Option<u64>,
}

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
        let as_wanted = (0..).zip(&survey.groups).map(|(number, group)| {
            let wanted = self.wanted(&roster, number, &reachable);
            wanted.are_met_by(&group.voters, &group.members)
        });
        let as_wanted: Vec<bool> = as_wanted.collect();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let groups = (0..).zip(&as_wanted).map(|(group, as_wanted)| {
            let waits_for = waiting.remove(&group).filter(|_| !as_wanted);
            group_report(&survey, &roster, group, *as_wanted, waits_for)
        });
        let mut health = verdict(&survey, &roster, &as_wanted);
        health.warnings.extend(warning);
        Ok(ClusterReport {
            health,
            nodes: node_reports(&survey, &roster),
            groups: groups.collect(),
            operations: roster.operations,
        })
    }

    /// The last known members, if this node would need a quorum to read the roster and there is none.
    fn roster_without_quorum(&self, survey: &Survey) -> Option<Roster> {
        let service = &self.service;
        let number = self.store.group();
        let group = &survey.groups[number as usize];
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
            role: node.role,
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
    number: u32,
    as_wanted: bool,
    waits_for: Option<String>,
) -> GroupReport {
    let index = number as usize;
    let group = &survey.groups[index];
    let members = group.members.iter().map(|&member| GroupMember {
        node: node_number(member),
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
        leader: group.leader.map(node_number),
        voters: nodes(true),
        learners: nodes(false),
        members,
        tolerated_failures: group_tolerance(survey, index),
        as_wanted,
        waits_for,
    }
}
