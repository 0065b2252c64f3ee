//! A row of the index becomes unreadable while its node runs.

use rand::RngExt;

use super::{Cluster, Outcome, POLL, Target};
use crate::invariant::index_repair::{Observation, index_repair};

impl Cluster {
    /// A request, a log entry or the operator's scrub meets the corrupt row, and the node is rebuilt from its peers.
    pub(crate) async fn corrupt_index(self, target: Target) -> Outcome {
        self.require_redundancy()?;
        let id = self.one_of(&self.storage_nodes(), &target);
        let is_only_fault = self.chance(0.5);
        if is_only_fault {
            self.quiesce().await;
        }
        self.scrub().await;
        self.delete_quarantine(id).await;
        let machine = self.machine(id);
        let first_incarnation = machine.incarnation();
        machine.index.corrupt_row();
        self.expect_corrupt_data(id);
        self.state().lifecycle.waiting_for = format!("the index of n{id} is corrupt");
        let polls = self.rng().random_range(0..15);
        self.sleep(POLL * polls).await;
        loop {
            let mut seen = self.scrub_and_ask_status(id).await.unwrap_or_default();
            if !machine.index.is_corrupt() {
                break;
            }
            if is_only_fault {
                seen.starts = machine.incarnation() - first_incarnation;
            }
            if let Err(violation) = index_repair(id, seen) {
                self.record_violation(violation);
            }
            self.retry_later(format!("no scrub has found the corrupt row of n{id}"))
                .await;
        }
        self.settle().await;
        self.delete_quarantine(id).await;
        Ok(())
    }

    /// `None`: the node does not run, or has stopped meanwhile.
    async fn scrub_and_ask_status(&self, id: u32) -> Option<Observation> {
        let machine = self.machine(id);
        let node = machine.node()?;
        let observing = async move {
            let is_scrub_clean = !node.groups().scrub().await.ok()?.index_corrupt;
            let is_healthy = node.cluster_health().await.is_healthy;
            Some(Observation {
                is_scrub_clean,
                is_healthy,
                starts: 0,
            })
        };
        self.engine().spawn_on(machine.host, "scrub", observing).await.ok()?
    }
}
