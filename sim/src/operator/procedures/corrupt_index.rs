//! A row of the index becomes unreadable while its node runs.

use rand::RngExt;
use storage::error::media_error;

use super::{Cluster, Outcome, POLL, Target, VOTERS, require};
use crate::invariant::index_repair::{Observation, index_repair, index_replacement};

/// How a corrupt row shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symptom {
    Checksum,
    ReadError,
}

impl Cluster {
    /// A request, a log entry or the operator's scrub meets the corrupt row, and the node replaces its index.
    pub(crate) async fn corrupt_index(self, target: Target) -> Outcome {
        self.corrupt_one_index(target, Symptom::Checksum).await
    }

    /// The same with a sector that the disk cannot read.
    pub(crate) async fn make_index_unreadable(self, target: Target) -> Outcome {
        self.corrupt_one_index(target, Symptom::ReadError).await
    }

    async fn corrupt_one_index(&self, target: Target, symptom: Symptom) -> Outcome {
        self.require_redundancy()?;
        let id = self.one_of(&self.storage_nodes(), &target);
        let is_only_fault = self.chance(0.5);
        if is_only_fault {
            self.quiesce().await;
        }
        self.corrupt_rows(&[(id, symptom)], is_only_fault).await;
        Ok(())
    }

    /// The same on two nodes at once, which may be the majority of a group.
    pub(crate) async fn corrupt_two_indexes(self) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        let has_copies = (0..self.0.shape.groups).all(|group| self.voters_of(group).len() >= VOTERS);
        let is_intact = self.storage_nodes().into_iter().all(|id| !self.is_damaged(id));
        require(has_copies && is_intact, "no third replica may be left")?;
        let ids = self.shuffled(self.storage_nodes());
        let rows = [(ids[0], Symptom::Checksum), (ids[1], Symptom::ReadError)];
        self.corrupt_rows(&rows, true).await;
        Ok(())
    }

    async fn corrupt_rows(&self, rows: &[(u32, Symptom)], is_only_fault: bool) {
        self.scrub().await;
        for (id, _) in rows {
            self.delete_quarantine(*id).await;
        }
        let mut before = Vec::new();
        for &(id, symptom) in rows {
            let machine = self.machine(id);
            before.push((id, machine.incarnation(), machine.state().member));
            match symptom {
                Symptom::Checksum => machine.index.corrupt_row(),
                Symptom::ReadError => machine
                    .index
                    .corrupt_row_with(|| media_error("a sector of the index is unreadable")),
            }
            self.expect_corrupt_data(id);
        }
        self.state().lifecycle.waiting_for = format!("these indexes are corrupt: {rows:?}");
        let polls = self.rng().random_range(0..15);
        self.sleep(POLL * polls).await;
        for &(id, incarnation, _) in &before {
            self.await_index_repair(id, is_only_fault.then_some(incarnation)).await;
        }
        self.settle().await;
        for (id, _, member) in before {
            let after = self.machine(id).state().member;
            if let Err(violation) = index_replacement(id, member.filter(|_| is_only_fault), after) {
                self.record_violation(violation);
            }
            self.delete_quarantine(id).await;
        }
    }

    /// Scrubs a node until its index is no longer corrupt. Its starts are counted from `first_incarnation`.
    async fn await_index_repair(&self, id: u32, first_incarnation: Option<u64>) {
        let machine = self.machine(id);
        loop {
            let mut seen = self.scrub_and_ask_status(id).await.unwrap_or_default();
            if !machine.index.is_corrupt() {
                return;
            }
            seen.starts = first_incarnation.map_or(0, |first| machine.incarnation() - first);
            if let Err(violation) = index_repair(id, seen) {
                self.record_violation(violation);
            }
            self.retry_later(format!("no scrub has found the corrupt row of n{id}"))
                .await;
        }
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
