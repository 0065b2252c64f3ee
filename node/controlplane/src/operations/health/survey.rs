//! Survey of the cluster: a fresh report from every member.
//!
//! The node that is asked gets a read index for every group, and sends them to all members. Each waits a moment until it has applied
//! them, probes its links to the others, and reports. So a member is caught up if it has everything that was committed when the survey
//! began, however busy the cluster is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::admin_api::{DiskCondition, DutyReport};
use bytes::Bytes;
use futures_util::future::{join_all, join3};
use net::rt::{self, Instant};
use node_coldstorage::backup::corrupt_backup;
use node_dataplane::service::Service;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, MemberId};
use node_raftstore::objects::{Audit, ObjectAudit};
use node_raftstore::replication::{ClockComparison, Leader};
use serde::{Deserialize, Serialize};

use super::agreement::Configuration;
use super::duties::{self, DutiesReport};
use super::routes::Routes;
use crate::operations::Operations;
use crate::operations::unreachable::unreachable_reason;

/// How long the leaders have to confirm their leadership. Longer than a transfer takes.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a member has to apply the read indexes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a member waits for the response to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a member has to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The request for a [`MemberReport`]. Both are JSON, so that fields can be added.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    /// For each group, how many entries are committed. `None`: no leader has confirmed that.
    committed: Vec<Option<u64>>,
}

/// What a member reports of itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MemberReport {
    pub(super) version: String,
    pub(super) disk: DiskCondition,
    pub(super) free_bytes: Option<u64>,
    /// The size of its disk.
    pub(super) disk_bytes: Option<u64>,
    /// Corrupt records that are not repaired yet.
    pub(super) corrupt_records: Option<u64>,
    /// It also counts as one corrupt record.
    pub(super) is_index_corrupt: bool,
    /// The stream data that it cannot read, as clauses. It is no corrupt record: another replica may share the objects.
    pub(super) losses: Vec<String>,
    pub(super) routes: Routes,
    pub(super) is_shutting_down: bool,
    /// Why it cannot use the object store.
    pub(super) store_error: Option<String>,
    /// Whether it avoids leadership, because its peers are fitter.
    pub(super) is_impaired: bool,
    /// The members that did not respond to its probes.
    pub(super) unreachable: BTreeSet<MemberId>,
    /// Why they did not.
    pub(super) unreachable_reasons: BTreeMap<MemberId, String>,
    pub(super) duties: DutiesReport,
    /// What the membership changes of the groups that it leads wait for.
    pub(super) waiting: BTreeMap<GroupId, String>,
    /// The members that reached another state than this one by the same entries.
    pub(super) diverged: BTreeSet<MemberId>,
    pub(super) configuration: Configuration,
    /// By group.
    pub(super) replicas: Vec<ReplicaReport>,
}

impl MemberReport {
    pub(super) fn has_working_disk(&self) -> bool {
        matches!(self.disk, DiskCondition::Ok | DiskCondition::Unknown)
    }
}

/// What a member reports of one group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReplicaReport {
    /// How many entries it has applied. 0 if it has released its replica.
    pub(super) applied: u64,
    /// The stream bytes that it has in the journal.
    pub(super) hot_bytes: Option<u64>,
    /// The stream bytes of the Raft snapshot that it is receiving.
    pub(super) incoming_bytes: u64,
    /// The age of the group's backup, if it leads the group and has completed one since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup_age_ms: Option<u64>,
    /// By how much the group's time is ahead of the cluster's.
    pub(super) time_ahead_ms: u64,
    /// Its findings in the object store, if it leads the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) audit: Option<Audit>,
    /// How many entries are committed, if the request lacked that and a quorum confirms this member as the leader.
    pub(super) committed: Option<u64>,
    /// Another member that it has just confirmed as the leader, and how many entries are committed, if the request lacked that.
    pub(super) relayed: Option<(MemberId, u64)>,
    pub(super) voters: Vec<BTreeSet<MemberId>>,
    pub(super) members: BTreeSet<MemberId>,
}

/// The result of a survey.
#[derive(Debug, Clone)]
pub(super) struct Survey {
    /// By group.
    pub(super) groups: Vec<GroupSurvey>,
    /// The members that responded.
    pub(super) reports: BTreeMap<MemberId, MemberReport>,
    /// The others, except those that are known to have stopped.
    pub(super) silent: BTreeSet<MemberId>,
    /// Why each of the others did not respond.
    pub(super) unreachable_reasons: BTreeMap<MemberId, String>,
    /// The clocks of the members, as this node has compared them.
    pub(super) clocks: Option<Arc<ClockComparison>>,
}

/// One group, as its leader knows it, or else the most advanced member.
#[derive(Debug, Clone)]
pub(super) struct GroupSurvey {
    pub(super) leader: Option<MemberId>,
    /// How many entries were committed when the survey began. `None`: no quorum has confirmed a leader.
    pub(super) committed: Option<u64>,
    /// Whether only other members reach the leader.
    pub(super) is_cut_off: bool,
    /// The sets of voters of which it needs a majority: more than one while they change.
    pub(super) voters: Vec<BTreeSet<MemberId>>,
    /// Voters and learners.
    pub(super) members: BTreeSet<MemberId>,
    /// The stream bytes that a replica has in the journal. `None`: no replica has reported that.
    pub(super) hot_bytes: Option<u64>,
}

impl Survey {
    /// The members that responded with such a report.
    pub(super) fn members_where(&self, holds: impl Fn(&MemberReport) -> bool) -> BTreeSet<MemberId> {
        let reports = self.reports.iter().filter(|(_, report)| holds(report));
        reports.map(|(member, _)| *member).collect()
    }

    /// The duties of the members that responded.
    pub(super) fn duties(&self) -> Vec<DutyReport> {
        let members: Vec<_> = self.reports.values().map(|report| &report.duties).collect();
        duties::merge(&members)
    }

    /// What a member has reported of a group.
    pub(super) fn replica(&self, member: MemberId, group: usize) -> Option<&ReplicaReport> {
        self.reports.get(&member)?.replicas.get(group)
    }

    /// How many committed entries of a group a member has not applied, if that is known.
    pub(super) fn lag(&self, member: MemberId, group: usize) -> Option<u64> {
        let replica = self.replica(member, group)?;
        Some(self.groups[group].committed?.saturating_sub(replica.applied))
    }
}

/// "group 2" or "groups 0, 2". `None`: there is none.
pub(super) fn groups_where(survey: &Survey, holds: impl Fn(usize) -> bool) -> Option<String> {
    let groups = (0..survey.groups.len()).filter(|group| holds(*group));
    let groups: Vec<String> = groups.map(|group| group.to_string()).collect();
    match groups.len() {
        0 => None,
        1 => Some(format!("group {}", groups[0])),
        count if count == survey.groups.len() => Some("all groups".to_owned()),
        _ => Some(format!("groups {}", groups.join(", "))),
    }
}

/// Surveys the cluster. Takes a few seconds at most.
pub(super) async fn survey(operations: &Operations) -> Survey {
    let service = &*operations.service;
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    let indexes = service
        .groups
        .ids()
        .map(|group| service.leaders.commit_index(group, deadline));
    let indexes = join_all(indexes).await.into_iter();
    let request = Request {
        committed: indexes.map(|index| Some(index.ok()? + 1)).collect(),
    };
    let peers = service.peers.known().into_keys();
    let theirs = peers.map(async |member| (member, fetch_report(service, member, &request).await));
    let comparing = rt::timeout(REPORT_TIMEOUT, service.groups.compare_clocks());
    let (own, theirs, _) = join3(own_report(operations, &request), join_all(theirs), comparing).await;
    let (mut reports, mut unreachable_reasons) = (BTreeMap::new(), BTreeMap::new());
    for (member, report) in theirs {
        match report {
            Ok(report) => drop(reports.insert(member, report)),
            Err(reason) => drop(unreachable_reasons.insert(member, reason)),
        }
    }
    let own_id = service.membership.member_id();
    reports.insert(own_id, own);
    let groups = (0..).map(GroupId).zip(request.committed).map(|(group, committed)| {
        let leader = match service.groups.leader(group) {
            Leader::ThisNode => Some(own_id),
            Leader::Other { node } => Some(node),
            Leader::Unknown => None,
        };
        merge(&reports, group.index(), leader, committed)
    });
    let groups = groups.collect();
    let silent = service.leaders.silent(&reports.keys().copied().collect());
    Survey {
        groups,
        reports,
        silent,
        unreachable_reasons,
        clocks: service.groups.clocks(),
    }
}

/// Combines what the members report of a group with the leader and the commit index that this node knows.
fn merge(
    reports: &BTreeMap<MemberId, MemberReport>,
    group: usize,
    leader: Option<MemberId>,
    committed: Option<u64>,
) -> GroupSurvey {
    let replicas = || {
        reports
            .iter()
            .filter_map(|(member, report)| Some((*member, report.replicas.get(group)?)))
    };
    // A node that is not a member of the group, or not yet, does not know its leader.
    let confirmed = replicas().find(|(_, replica)| replica.committed.is_some());
    let committed = committed.or(confirmed.and_then(|(_, replica)| replica.committed));
    let leader = confirmed.map(|(member, _)| member).or(leader);
    let relayed = replicas().find_map(|(_, replica)| replica.relayed);
    let relayed = relayed.filter(|_| committed.is_none());
    let leader = leader
        .filter(|_| committed.is_some())
        .or(relayed.map(|(leader, _)| leader));
    // If no replica has responded, the other nodes may still know the members from an announcement.
    let best = replicas()
        .max_by_key(|(member, replica)| (Some(*member) == leader, replica.applied, !replica.voters.is_empty()));
    let best = best.map(|(_, replica)| replica.clone()).unwrap_or_default();
    GroupSurvey {
        leader,
        committed: committed.or(relayed.map(|(_, entries)| entries)),
        is_cut_off: relayed.is_some_and(|(leader, _)| !reports.contains_key(&leader)),
        voters: best.voters,
        members: best.members,
        hot_bytes: best.hot_bytes.filter(|_| best.applied > 0),
    }
}

/// The report of another member, or why it is unreachable.
async fn fetch_report(service: &Service, member: MemberId, request: &Request) -> Result<MemberReport, String> {
    let payload = vec![serde_json::to_vec(request).map_err(|error| error.to_string())?.into()];
    let response = service
        .peers
        .request(member, Message::Health, GroupId(0), payload, REPORT_TIMEOUT);
    match response.await {
        Ok(report) => serde_json::from_slice(&report).map_err(|error| format!("malformed report: {error}")),
        Err(error) => Err(unreachable_reason(service, member, error)),
    }
}

/// Responds to [`Message::Health`].
///
/// # Errors
/// If the request is malformed.
pub async fn answer_health(operations: &Operations, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
    if payload.is_empty() {
        return Ok(Vec::new());
    }
    let malformed = |error: serde_json::Error| NotExecuted(format!("malformed health request: {error}"));
    let request = serde_json::from_slice(payload).map_err(malformed)?;
    let report = serde_json::to_vec(&own_report(operations, &request).await).map_err(malformed)?;
    Ok(vec![report.into()])
}

async fn own_report(operations: &Operations, request: &Request) -> MemberReport {
    let service = &*operations.service;
    let groups = &service.groups;
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let replicas = groups.ids().map(|group| {
        let committed = request.committed.get(group.index()).copied().flatten();
        own_replica(service, group, committed, deadline)
    });
    let routes = Routes::probe(service, PROBE_TIMEOUT);
    let (replicas, unreachable, routes) = join3(join_all(replicas), unreachable_peers(service), routes).await;
    let integrity = groups.integrity();
    let journal = groups.journal();
    let disk = if journal.is_out_of_space() || journal.is_full() {
        DiskCondition::Full
    } else if journal.stalled_for() >= service.config.raft.election_min.max(CATCH_UP_TIMEOUT) {
        DiskCondition::Stalled
    } else if journal.is_short_of_space() {
        DiskCondition::NearlyFull
    } else {
        DiskCondition::Ok
    };
    let waiting = operations.waiting.acquire().clone();
    MemberReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        disk,
        free_bytes: journal.space().map(|space| space.free),
        disk_bytes: journal.space().map(|space| space.total),
        corrupt_records: Some(integrity.corrupt),
        is_index_corrupt: integrity.is_index_corrupt,
        losses: [
            groups.losses().descriptions,
            Vec::from_iter(service.cold.as_deref().and_then(corrupt_backup)),
        ]
        .concat(),
        routes,
        is_shutting_down: service.shutdown.is_begun() || journal.poisoned().is_some(),
        store_error: service.fitness.store_error(),
        is_impaired: service.fitness.verdict().is_impaired,
        unreachable: unreachable.keys().copied().collect(),
        unreachable_reasons: unreachable,
        duties: DutiesReport::of(service),
        waiting,
        configuration: Configuration::of(service),
        diverged: groups.diverged_replicas().iter().map(|replica| replica.node).collect(),
        replicas,
    }
}

async fn own_replica(service: &Service, group: GroupId, committed: Option<u64>, deadline: Instant) -> ReplicaReport {
    let groups = &service.groups;
    let leader = groups.leader(group);
    let confirmed = match committed {
        None => service.leaders.read_index(group, deadline).await.ok(),
        Some(_) => None,
    };
    let confirmed = confirmed.map(|read| read.index);
    let is_member = || groups.applied_members(group).1.contains(&groups.member_id());
    if let Some(index) = committed.map(|entries| entries.saturating_sub(1)).or(confirmed)
        && (groups.is_local(group) || is_member())
    {
        // If this fails, the report shows the lag.
        let _applied = rt::timeout_at(deadline, groups.wait_applied(group, index)).await;
    }
    // Until a change of voters is committed, the next leader may use the sets before or after it.
    let (mut voters, mut members) = groups.applied_members(group);
    for set in groups.voter_sets(group) {
        if !voters.contains(&set) {
            members.extend(&set);
            voters.push(set);
        }
    }
    let view = groups.view(group);
    let applied = view.applied_next();
    let status = groups.status_of(group);
    let backed_up_until = service
        .cold
        .as_ref()
        .and_then(|store| store.report(group)?.backed_up_until);
    let mut audit = service
        .cold
        .as_ref()
        .filter(|_| leader == Leader::ThisNode)
        .map(|store| store.audit(group));
    if let Some(audit) = audit.as_mut().filter(|_| view.tier_sizes().objects == 0) {
        audit.objects = ObjectAudit::Complete;
    }
    // The period may have advanced since the audit.
    if let Some(since_ms) = audit
        .as_mut()
        .and_then(|audit| audit.period.as_mut()?.since_ms.as_mut())
    {
        let retention_ms = node_coldstorage::backup::retention_of(service, group).as_millis() as u64;
        *since_ms = groups.wall_clock_ms().saturating_sub(retention_ms).max(*since_ms);
    }
    let lacks_objects = audit
        .as_ref()
        .is_some_and(|audit| matches!(audit.objects, ObjectAudit::Missing { .. }));
    let backed_up_until = backed_up_until.filter(|_| !lacks_objects);
    ReplicaReport {
        // A released replica has a position, but none of the data.
        applied: if status.is_released { 0 } else { applied },
        hot_bytes: Some(view.tier_sizes().hot_bytes),
        incoming_bytes: status.incoming_bytes,
        backup_age_ms: backed_up_until.map(|until| until.elapsed().as_millis() as u64),
        time_ahead_ms: groups.time_ahead_ms(group),
        audit,
        committed: confirmed.filter(|_| leader == Leader::ThisNode).map(|index| index + 1),
        relayed: match leader {
            Leader::Other { node } => confirmed.map(|index| (node, index + 1)),
            Leader::ThisNode | Leader::Unknown => None,
        },
        voters,
        members,
    }
}

/// Probes all peers. The state of a connection would not do: a partition takes a while to close it.
async fn unreachable_peers(service: &Service) -> BTreeMap<MemberId, String> {
    let probe = async |member: MemberId| {
        let response = service
            .peers
            .request(member, Message::Health, GroupId(0), Vec::new(), PROBE_TIMEOUT);
        let error = response.await.err()?;
        // A rejection is a response too.
        (!error.is_rejection()).then(|| (member, unreachable_reason(service, member, error)))
    };
    let probes = join_all(service.peers.known().into_keys().map(probe)).await;
    probes.into_iter().flatten().collect()
}
