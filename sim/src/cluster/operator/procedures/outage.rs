//! A temporary loss of the quorum: "When a leader fails" in `docs/operations/clusters.md`.

use std::time::Duration;

use futures_util::future::join_all;
use node::service::WriteError;

use super::probe::{Probe, ProbeError};
use crate::cluster::Cluster;
use crate::cluster::operator::{Operator, Outcome, require};

/// The property that a node without a quorum rejects writes in time, and with a definite outcome once it knows of the outage.
const OUTAGE_REJECTION: &str = "outage-rejection";

/// The documented limit, with default election timeouts.
const RESPONDS_WITHIN: Duration = Duration::from_secs(5);

/// For message delays and suspended tasks.
const SLACK: Duration = Duration::from_secs(1);

/// A majority of the voters goes down. The other nodes get writes with a deadline far beyond the limit.
pub(crate) async fn stop_majority(operator: Operator) -> Outcome {
    require(operator.voters().len() > 1, "there is only one voter")?;
    operator.quiesce().await;
    let group = operator.any_group();
    let mut stopped = operator.shuffled(operator.voters_of(group));
    stopped.truncate(stopped.len().div_ceil(2));
    stopped.iter().for_each(|id| operator.kill_somehow(*id));
    let election = operator.settings().raft.election_max;
    // Until then the nodes may not have noticed.
    operator.sleep(election * 2).await;
    let limit = RESPONDS_WITHIN.max(election * 3) + SLACK;
    let running = operator.deployed_except(&stopped);
    for is_known in [false, true] {
        let check = |id: &u32| check_rejection(&operator, *id, group, limit, is_known);
        if let Some(failure) = join_all(running.iter().map(check)).await.into_iter().flatten().next() {
            let because = format!("while the voters {stopped:?} were down, {failure}");
            operator.report(OUTAGE_REJECTION, because);
        }
    }
    stopped.iter().for_each(|id| operator.release(*id));
    Ok(())
}

/// Describes what is wrong with the response of a node to a write. `is_known`: an earlier write has met the outage.
async fn check_rejection(cluster: &Cluster, id: u32, group: u32, limit: Duration, is_known: bool) -> Option<String> {
    let began_ns = cluster.now_ns();
    let write = |node| Probe::new(cluster, "probe", group).write(node, 1, limit * 2);
    let written = cluster.on_node(id, "probe", write).await;
    let took = cluster.since(began_ns);
    match written {
        Some(Err(ProbeError::Failed(WriteError::Unknown { because }))) if is_known => Some(format!(
            "n{id} proposed a write although it knew of the outage: {because}"
        )),
        Some(Err(ProbeError::Failed(_))) => {
            (took > limit).then(|| format!("n{id} rejected a write only after {took:?}"))
        }
        None => Some(format!("n{id} exited")),
        Some(other) => Some(format!("a write to n{id} ended with {other:?}")),
    }
}
