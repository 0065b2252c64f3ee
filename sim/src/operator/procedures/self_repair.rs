//! Self-repair: the replicas of a node that stays unreachable for `cluster.repair_after` are rebuilt on other nodes.

use std::time::Duration;

use rand::seq::IndexedRandom;

use super::availability::QUORUM_LIVENESS;
use super::{Cluster, Outcome, Target, require};
use crate::cluster::Exemption;
use crate::engine::Down;

/// The property that they are, and not before that time.
const SELF_REPAIR: &str = "self-repair";

/// How long the repair of all groups may take.
const REPAIRS_WITHIN: Duration = Duration::from_secs(30);

impl Cluster {
    /// A node stays down until no group counts on it. Then a second one fails, which a repaired cluster tolerates. Both return.
    pub(crate) async fn await_repair(self, target: Target) -> Outcome {
        let repair_after = Duration::from_millis(self.0.shape.placement.repair_after_ms);
        require(self.repairs_itself(), "no self-repair is due within a run")?;
        self.quiesce().await;
        let wanted = self.wanted_voters().await;
        require(self.storage_nodes().len() > wanted, "every node has every group")?;
        self.wait_for_connections(&self.deployed()).await;
        let id = self.one_of(&self.storage_nodes(), &target);
        let mut others = self.storage_nodes();
        others.retain(|other| *other != id);
        require(self.can_replace(id, &others), "no other node can take the replicas")?;
        self.machine(id).state().is_held = true;
        self.kill(id, Down::PowerLoss);
        if let Err(because) = self.watch_repair(id, repair_after).await {
            self.report(SELF_REPAIR, because);
        }
        let second = others.choose(&mut *self.rng()).copied().unwrap_or(id);
        self.kill(second, Down::PowerLoss);
        let failure = format!("n{second} failed after the repair of the replicas of n{id}");
        self.expect_writes(QUORUM_LIVENESS, &failure, &others).await;
        self.release(second);
        self.release(id);
        Ok(())
    }

    /// A vote of a node that is down for good, if self-repair is due within a run and another node can replace it.
    #[must_use]
    pub fn unreplaced_voter(&self) -> Option<String> {
        let nodes = self.storage_nodes().into_iter();
        let (dead, others): (Vec<u32>, Vec<u32>) = nodes.partition(|id| self.machine(*id).state().removed);
        let is_due = |id: &u32| self.0.shape.placement.repair_after_ms > 0 && self.can_replace(*id, &others);
        dead.into_iter().filter(is_due).find_map(|id| {
            let group = (0..self.0.shape.groups).find(|group| self.voters_of(*group).contains(&id))?;
            Some(format!("n{id} is down, but still votes in group {group}"))
        })
    }

    /// Whether an [unreplaced voter](Self::unreplaced_voter) may stay, because every node has every group.
    /// One of them is a learner if their number is even. Counts the exemption.
    pub async fn exempts_repair(&self) -> bool {
        if self.unreplaced_voter().is_none() {
            return false;
        }
        let applies = self.storage_nodes().len() < self.wanted_voters().await;
        self.exempt_if(applies, Exemption::RepairWithoutFreeNode)
    }

    async fn wanted_voters(&self) -> usize {
        let wanted = self.roster().await.and_then(|roster| roster.voters);
        wanted.unwrap_or(self.0.shape.voters() as usize)
    }

    /// Whether every group can do without a node, and keep its zones.
    fn can_replace(&self, id: u32, others: &[u32]) -> bool {
        let zone = |id: u32| self.0.shape.zone_of(id);
        let has_successor = |group| {
            let voters = self.voters_of(group);
            let mut free = others.iter().filter(|other| !voters.contains(other));
            !voters.contains(&id) || voters.len() > 2 && free.any(|other| zone(*other) == zone(id))
        };
        (0..self.0.shape.groups).all(has_successor)
    }

    async fn watch_repair(&self, id: u32, repair_after: Duration) -> Result<(), String> {
        let groups = || (0..self.0.shape.groups).filter(|group| self.voters_of(*group).contains(&id));
        let (before, began_ns) = (groups().count(), self.engine().now_ns());
        loop {
            let elapsed = Duration::from_nanos(self.engine().now_ns() - began_ns);
            // The last response of the node is up to a second older than its failure.
            if elapsed + Duration::from_secs(1) < repair_after && groups().count() < before {
                return Err(format!("a replica of n{id} was replaced after only {elapsed:?}"));
            }
            let Some(group) = groups().next() else { return Ok(()) };
            let pending = format!("n{id} still votes in group {group}, {elapsed:?} after its failure");
            if elapsed > repair_after + REPAIRS_WITHIN {
                return Err(pending);
            }
            self.wait_for(pending).await;
        }
    }
}
