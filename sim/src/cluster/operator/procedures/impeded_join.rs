//! Nodes are added when all disks are below their reserve, and the first of them fails while it joins.

use std::time::Duration;

use node::ids::NodeId;

use super::availability::SPACE_POLL;
use crate::cluster::Cluster;
use crate::cluster::operator::{Operator, Outcome, POLL, require};
use crate::engine::Down;

/// How long a node may take to be added, also behind one that has failed.
const ADDED_WITHIN: Duration = Duration::from_secs(15);

/// Starts one spare machine, or two.
pub(crate) async fn impede_join(operator: Operator) -> Outcome {
    let members = operator.deployed();
    let spare = (1..=operator.shape().nodes).filter(|id| !members.contains(id));
    let joining: Vec<u32> = spare.take(2).collect();
    require(!joining.is_empty(), "there is no spare machine")?;
    operator.require_redundancy()?;
    operator.quiesce().await;
    if joining.len() == 1 || operator.chance(0.5) {
        // Below the reserve, or below half of it.
        let free = operator.shape().config.journal.reserve / 4 * if operator.chance(0.5) { 3 } else { 1 };
        members.iter().for_each(|id| operator.machine(*id).disk.fill(free));
        operator.sleep(SPACE_POLL).await;
    }
    for (position, id) in joining.iter().enumerate() {
        operator.renew(operator.machine(*id));
        operator.machine(*id).state().is_spare = false;
        operator.start_and_wait(*id).await;
        if !is_added(&operator, *id, &members).await {
            operator.report("join-liveness", format!("n{id} was not added within {ADDED_WITHIN:?}"));
        }
        if position + 1 < joining.len() {
            operator.machine(*id).state().is_held = true;
            operator.kill(*id, Down::PowerLoss);
        }
    }
    operator.repair_all();
    operator.release(joining[0]);
    Ok(())
}

/// Whether one of these members soon lists a node.
async fn is_added(cluster: &Cluster, id: u32, members: &[u32]) -> bool {
    for _ in 0..ADDED_WITHIN.as_millis() / POLL.as_millis() {
        let mut nodes = members.iter().filter_map(|member| cluster.machine(*member).node());
        if nodes.any(|node| node.status().membership.members.contains(&NodeId(id.into()))) {
            return true;
        }
        cluster.sleep(POLL).await;
    }
    false
}
