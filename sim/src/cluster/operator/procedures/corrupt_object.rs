//! A bit of cold data flips, in the local object store or the S3 bucket. The operator returns the object from a copy.

use std::time::Duration;

use bytes::Bytes;
use node::Node;
use node::admin_api::{ClusterScrub, ScrubState};
use node::config::ColdBackend;
use node::ids::GroupId;
use node::objects::key_of;
use node::replication::ColdRunLocation;
use node::stream::Offset;
use storage::cold::ColdStore;

use super::probe::{Probe, WRITE_TIMEOUT};
use crate::cluster::fault::Fault;
use crate::cluster::operator::admin_http::admin;
use crate::cluster::operator::{Operator, Outcome, Skipped, require};
use crate::invariant::damage_reporting::damage_reporting;

/// How long the operator waits for data to be tiered, and for the status to name its stream.
const WAIT: Duration = Duration::from_secs(10);

/// The prefix of the damaged stream. No client reads it.
const STREAM: &str = "corrupt-object";

pub(crate) async fn corrupt_object(operator: Operator) -> Outcome {
    let backend = operator.deployment().backend;
    require(backend != ColdBackend::None, "the cluster has no object store")?;
    operator.quiesce().await;
    let group = GroupId(operator.any_group());
    let id = operator.leaders()[group.index()].ok_or(Skipped("the group has no leader"))?;
    let write = |node| Probe::new(&operator, STREAM, group.0).write(node, 100, WRITE_TIMEOUT);
    let written = operator.on_node(id, "probe", write).await.and_then(Result::ok);
    let incarnation = written.ok_or(Skipped("the leader has changed"))?.incarnation;
    let find_run = async || {
        let inventory = |node: Node| async move { node.groups().inventory(group).await.ok() };
        let runs = operator.on_node(id, "inventory", inventory).await??.runs;
        runs.into_iter().find(|run| run.incarnation == incarnation)
    };
    operator.becomes_true(WAIT, async || find_run().await.is_some()).await;
    let run = find_run().await.ok_or(Skipped("the data is not tiered"))?;

    let local = operator.machine(id).local_store();
    let store = if backend == ColdBackend::Local {
        &local
    } else {
        operator.cold()
    }
    .objects();
    let cluster = operator.state().clusters.id().expect("it has tiered data");
    let key = key_of(cluster, group, run.location.object);
    let replace = async |bytes: Bytes| {
        if store.info(&key).is_some() {
            store.delete(&key).await.expect("memory does not fail");
            store.put_if_absent(&key, vec![bytes]).await.expect("it was deleted");
        }
    };
    let intact = store.get_range(&key, 0..u64::MAX).await.expect("it is referenced");
    let mut flipped = intact.to_vec();
    flipped[run.location.offset as usize] ^= 1;
    replace(flipped.into()).await;
    // For a compaction or an erasure of the object, this is a fault of the store.
    operator.record_action(Fault::ColdOut);
    let reports = observe(&operator, id, group, run).await;
    // A compaction may have read the run before the flip, and the replica may have moved.
    if find_run().await == Some(run) {
        for (when, problems) in reports {
            operator.record(damage_reporting(STREAM, when, &problems));
        }
    }
    replace(intact).await;
    while problems(&operator, id).await.is_some_and(|it| it.contains(STREAM)) {
        operator.retry_later("the status still names a repaired stream").await;
    }
    operator.record_action(Fault::MendCold);
    Ok(())
}

/// Lets a read or a scrub meet the damage, and returns what the node reports from then on.
async fn observe(operator: &Operator, id: u32, group: GroupId, run: ColdRunLocation) -> Vec<(&'static str, String)> {
    let read = |node: Node| async move {
        let (from, to) = (Offset(run.end - 1), Offset(run.end));
        node.groups().view(group).read(run.incarnation, from, to).await.is_err()
    };
    let mut reports = Vec::new();
    // A cache may still have the intact bytes.
    if operator.chance(0.3) || operator.on_node(id, "read", read).await != Some(true) {
        let Some(damage) = scrub(operator, id, group).await else {
            return reports;
        };
        reports.push(("in a scrub", damage));
    }
    for when in ["in the status", "after a restart"] {
        if when == "after a restart" {
            operator.shut_down(id).await;
            operator.start_and_wait(id).await;
        }
        let is_named = async || problems(operator, id).await.is_some_and(|it| it.contains(STREAM));
        operator.becomes_true(WAIT, is_named).await;
        reports.extend(problems(operator, id).await.map(|problems| (when, problems)));
    }
    reports
}

async fn problems(operator: &Operator, id: u32) -> Option<String> {
    let health = |node: Node| async move { node.cluster_health().await.problems.join("; ") };
    operator.on_node(id, "status", health).await
}

/// The damage that a scrub reports of a node; `None` if that has not verified the group.
async fn scrub(operator: &Operator, id: u32, group: GroupId) -> Option<String> {
    admin(operator, id, "POST scrub?s3=true", "").await?;
    loop {
        operator.retry_later("the requested scrub has not finished").await;
        let scrub: ClusterScrub = serde_json::from_str(&admin(operator, id, "GET scrub", "").await?.1).ok()?;
        // The next procedure must not find one running.
        if scrub.nodes.iter().all(|node| node.state != ScrubState::Running) {
            let own = scrub.nodes.into_iter().find(|node| node.node.0 == u64::from(id))?;
            let ScrubState::Finished(report) = own.state else {
                return None;
            };
            let is_skipped = report.skipped_groups.is_some_and(|groups| groups.contains(&group));
            return (!is_skipped).then(|| report.damage.concat());
        }
    }
}
