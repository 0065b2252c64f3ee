//! Readiness of a node, with the reasons why it is not ready.

use std::time::Duration;

use futures_util::future::join_all;
use net::rt::Instant;
use serde_json::json;

use super::Report;
use crate::service::Service;

/// How long the leaders have to confirm their leadership.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// `/readyz/local`: whether the node is neither exiting nor waiting for its first key set. A node that responds at all
/// has read its journal and runs its groups.
pub(crate) fn ready_local(service: &Service) -> Report {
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
pub(crate) async fn ready_cluster(service: &Service) -> Report {
    let mut reasons = shutting_down(service);
    let membership = service.membership.status();
    reasons.extend(membership.waiting_for);
    if membership.cluster.is_none() && reasons.is_empty() {
        reasons.push("this node has not joined a cluster yet".to_owned());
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
             docs/operations.md#two-histories"
        )
    }));
    report(reasons)
}

/// `/readyz/serving`: whether a load balancer should send clients here. It asks no other node, and doesn't change during an
/// election: a node is not ready once requests no longer wait for a leader or a majority that it cannot reach, while it is
/// far behind or has not caught up since its start, and while its disk is full.
pub(crate) fn ready_serving(service: &Service) -> Report {
    let mut reasons = local_reasons(service);
    reasons.extend(service.leaders.cut_off());
    reasons.extend(service.leaders.out_of_space());
    reasons.extend(service.leaders.lagging());
    report(reasons)
}

fn report(reasons: Vec<String>) -> Report {
    let ok = reasons.is_empty();
    let status = if ok { "ready" } else { "not ready" };
    Report {
        ok,
        body: json!({ "status": status, "reasons": reasons }),
    }
}
