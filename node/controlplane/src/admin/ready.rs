//! Readiness of a node, with the reasons why it is not ready.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::Instant;
use node_dataplane::service::{Service, peer_reports::Reach};
use node_membership::cluster::protection::RULES_MISSING;
use node_membership::cluster::roster::{AdminRequest, Roster};
use node_membership::peer::NotExecuted;
use node_model::ids::{GroupId, NodeId};
use node_model::stream::{StreamName, group_of};
use serde_json::json;

use super::{
    Report,
    serving::{self, Facts, GroupFacts, Joining},
};

/// How long the leaders have to confirm their leadership.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// `/readyz/local`: whether the node is neither exiting nor waiting for its first key set. A node that responds at all
/// has read its journal and runs its groups.
pub fn ready_local(service: &Service) -> Report {
    report(local_reasons(service))
}

fn shutting_down(service: &Service) -> Vec<String> {
    let is_begun = service.shutdown.is_begun();
    Vec::from_iter(is_begun.then(|| "this node is shutting down".to_owned()))
}

fn local_reasons(service: &Service) -> Vec<String> {
    let mut reasons = shutting_down(service);
    if let Some(reason) = service.groups.journal().poisoned() {
        reasons.push(format!("the journal failed: {reason}"));
    }
    reasons.extend(awaits_keys(service));
    reasons
}

/// Until then, requests with a JSON Web Token get 503.
fn awaits_keys(service: &Service) -> Option<String> {
    let reason = "the keys at access.jwt_keys have not been loaded yet";
    service.access.awaits_keys().then(|| reason.to_owned())
}

/// `/readyz/cluster`: whether every group has a leader that a majority confirms and this node has caught up with it, so that
/// linearizable reads are answered, and no other node was found to have another state than this one.
pub async fn ready_cluster(service: &Service) -> Report {
    let mut reasons = shutting_down(service);
    let membership = service.membership.status();
    reasons.extend(membership.waiting_for);
    if membership.cluster.is_none() && reasons.is_empty() {
        reasons = service.membership.why_not_a_member();
    }
    if reasons.is_empty() {
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        let confirmations = service
            .groups
            .ids()
            .map(|group| service.leaders.confirm_current(group, deadline));
        let answers = join_all(confirmations).await.into_iter().enumerate();
        reasons.extend(answers.filter_map(|(group, answer)| Some(format!("group {group}: {}", answer.err()?))));
    }
    reasons.extend(awaits_keys(service));
    reasons.extend(service.groups.diverged_replicas().iter().map(|differs| {
        let (group, node, index) = (differs.group, differs.node.node(), differs.index);
        format!(
            "group {group}: node {node} has diverged from this node: their states differ after entry {index}; see \
             docs/operations/recovery.md#divergence"
        )
    }));
    report(reasons)
}

/// `/readyz/serving`: whether a load balancer should send clients here. It waits for no other node.
pub fn ready_serving(service: &Service, roster: Option<&Roster>) -> Report {
    report(unready_reasons(service, roster))
}

/// The reasons that `/readyz/serving` gives. `roster` is the one that this node follows.
pub fn unready_reasons(service: &Service, roster: Option<&Roster>) -> Vec<String> {
    if !service.membership.is_member() {
        return [local_reasons(service), service.membership.why_not_a_member()].concat();
    }
    serving::reasons(&facts(service, roster))
}

fn facts(service: &Service, roster: Option<&Roster>) -> Facts {
    let (leaders, member) = (&service.leaders, service.groups.member_id());
    let mut defects = local_reasons(service);
    defects.extend(
        service
            .membership
            .lacks_access_rules()
            .then(|| RULES_MISSING.to_owned()),
    );
    defects.extend(leaders.out_of_space());
    defects.extend(service.store_check.lacks_cold_data());
    defects.extend(service.fitness.unready_reason());
    let peers: BTreeSet<_> = service.peers.known().into_keys().collect();
    // Only the roster tells a member that joined after the bootstrap whether groups wait for its vote.
    let lacks_roster = roster.is_none() && member.epoch() > 0 && !peers.is_empty();
    if lacks_roster && !leaders.is_out_of_reach(group_of(&StreamName::roster(), service.groups.count())) {
        defects.push("this node has not read the cluster membership yet".to_owned());
    }
    let group = |group| GroupFacts {
        contact: leaders.contact(group),
        currency: leaders.currency(group),
        voters: service.groups.applied_members(group).0,
    };
    Facts {
        member,
        defects,
        groups: service.groups.ids().map(group).collect(),
        joining: roster.and_then(|roster| joining(roster, member.node())),
        peers,
        peer_reach: leaders.peer_reach(),
    }
}

fn joining(roster: &Roster, node: NodeId) -> Option<Joining> {
    let (_, operation) = roster.open()?;
    let is_joining = operation.order == AdminRequest::Add { node } && roster.nodes.get(&node)?.takes_replicas();
    let storage_nodes = roster.nodes.values().filter(|node| node.takes_replicas()).count();
    let possible = roster.voters.min(storage_nodes);
    // No membership change aims at an even number.
    is_joining.then(|| Joining {
        voters: possible - usize::from(possible.is_multiple_of(2)),
    })
}

/// Responds to [`Message::Reach`](node_membership::peer::Message::Reach).
///
/// # Errors
/// If the request is malformed.
pub async fn answer_reach(
    service: &Service,
    roster: Option<&Roster>,
    payload: &[u8],
) -> Result<Vec<Bytes>, NotExecuted> {
    let malformed = |error: serde_json::Error| NotExecuted(format!("malformed reach request: {error}"));
    let requested: BTreeSet<GroupId> = serde_json::from_slice(payload).map_err(malformed)?;
    let groups = service.groups.ids().filter(|group| requested.contains(group));
    let confirmations = groups.map(async |group| service.leaders.confirms(group).await.then_some(group));
    let confirmed = join_all(confirmations).await.into_iter().flatten().collect();
    let facts = facts(service, roster);
    let reach = Reach {
        confirmed,
        unreachable: facts.groups_where(GroupFacts::is_unreachable),
        takes_clients: serving::own_reasons(&facts).is_empty(),
    };
    Ok(vec![serde_json::to_vec(&reach).map_err(malformed)?.into()])
}

fn report(mut reasons: Vec<String>) -> Report {
    // Several peers may give the same one.
    reasons.dedup();
    let ok = reasons.is_empty();
    let status = if ok { "ready" } else { "not ready" };
    Report {
        ok,
        body: json!({ "status": status, "reasons": reasons }),
    }
}
