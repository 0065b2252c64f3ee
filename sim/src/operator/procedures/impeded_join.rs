//! Nodes are added when all disks are below their reserve, and the first of them fails while it joins.

use std::time::Duration;

use node::ids::NodeId;

use super::availability::SPACE_POLL;
use super::{Cluster, Outcome, POLL, require};
use crate::engine::Down;

/// How long a node may take to be added, also behind one that has failed.
const ADDED_WITHIN: Duration = Duration::from_secs(15);

impl Cluster {
    /// Starts one spare machine, or two.
    pub(crate) async fn impede_join(self) -> Outcome {
        let members = self.deployed();
        let spare = (1..=self.0.shape.nodes).filter(|id| !members.contains(id));
        let joining: Vec<u32> = spare.take(2).collect();
        require(!joining.is_empty(), "there is no spare machine")?;
        self.require_redundancy()?;
        self.quiesce().await;
        if joining.len() == 1 || self.chance(0.5) {
            // Below the reserve, or below half of it.
            let free = self.0.shape.config.journal.reserve / 4 * if self.chance(0.5) { 3 } else { 1 };
            members.iter().for_each(|id| self.machine(*id).disk.fill(free));
            self.sleep(SPACE_POLL).await;
        }
        for (position, id) in joining.iter().enumerate() {
            self.renew(self.machine(*id));
            self.machine(*id).state().is_spare = false;
            self.start_and_wait(*id).await;
            if !self.is_added(*id, &members).await {
                self.report("join-liveness", format!("n{id} was not added within {ADDED_WITHIN:?}"));
            }
            if position + 1 < joining.len() {
                self.machine(*id).state().is_held = true;
                self.kill(*id, Down::PowerLoss);
            }
        }
        self.repair_all();
        self.release(joining[0]);
        Ok(())
    }

    /// Whether one of these members soon lists a node.
    async fn is_added(&self, id: u32, members: &[u32]) -> bool {
        for _ in 0..ADDED_WITHIN.as_millis() / POLL.as_millis() {
            let mut nodes = members.iter().filter_map(|member| self.machine(*member).node());
            if nodes.any(|node| node.status().membership.members.contains(&NodeId(id.into()))) {
                return true;
            }
            self.sleep(POLL).await;
        }
        false
    }
}
