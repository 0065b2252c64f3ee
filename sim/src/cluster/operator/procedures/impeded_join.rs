//! Nodes are added when all disks are below their reserve, and the first of them fails while it joins.

use std::time::Duration;

use node::Node;
use node::ids::NodeId;

use super::availability::SPACE_POLL;
use crate::cluster::operator::{Operator, Outcome, require};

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
        let free = operator.settings().journal.reserve / 4 * if operator.chance(0.5) { 3 } else { 1 };
        members.iter().for_each(|id| operator.machine(*id).disk.fill(free));
        operator.sleep(SPACE_POLL).await;
    }
    for (position, id) in joining.iter().enumerate() {
        operator.renew(operator.machine(*id));
        operator.machine(*id).state().is_spare = false;
        operator.start_and_wait(*id).await;
        let lists_it = |node: Node| node.status().membership.members.contains(&NodeId((*id).into()));
        let running = || members.iter().filter_map(|it| operator.machine(*it).node());
        let is_added = async || running().any(lists_it);
        if !operator.becomes_true(ADDED_WITHIN, is_added).await {
            operator.report("join-liveness", format!("n{id} was not added within {ADDED_WITHIN:?}"));
        }
        if position + 1 < joining.len() {
            operator.hold_down(*id);
        }
    }
    operator.repair_all();
    operator.release(joining[0]);
    Ok(())
}
