//! Losses that a majority can't repair: damaged disks, and all nodes.

use std::time::Duration;

use jepsen::client::Client;
use jepsen::workload;
use net::rng::RngStream;
use rand::RngExt;
use sim::fault::{Fault, Target};

use super::convergence::{CONVERGES_WITHIN, LOOK};
use super::{Execution, lock};
use crate::scenario::Loss;

impl Execution {
    /// Damages more copies than the others can repair, and restarts every machine. Acknowledged data may be lost then, but never
    /// silently: no read ends early, which checkers see, and a node that does not return says why. Whether all did.
    pub(super) async fn damage_majority(&self, manager: &mut Client) -> bool {
        let cluster = &self.cluster;
        cluster.allow_majority_damage();
        lock(&self.record).has_damaged_majority = true;
        let (rng, nodes) = (&mut self.control.rng().stream("beyond repair"), cluster.shape().nodes);
        let faults = damage(rng, nodes);
        let keeps_disk = |id: &u32| !faults.contains(&Fault::LoseDisk(Target::node(*id)));
        let with_data: Vec<u32> = (1..=nodes).filter(keeps_disk).collect();
        self.inject(faults);
        cluster.inject(Fault::PowerLoss(Target::Everyone));
        // Flipped bits alone are mostly repaired.
        cluster.delete_index(with_data[rng.random_range(0..with_data.len())]);
        cluster.sleep(LOOK).await;
        cluster.inject(Fault::Restart(Target::Everyone));
        // A starting node first waits for its peers to repair its log.
        cluster.sleep(CONVERGES_WITHIN * 2).await;
        self.reconnect();
        workload::final_reads(manager, &self.state).await;
        let down = cluster.down();
        lock(&self.record).stayed_down = down.len() as u64;
        let silent: Vec<u32> = down.into_iter().filter(|(_, told)| !told).map(|(id, _)| id).collect();
        silent.is_empty()
            || self.fail(
                "data-loss-reported",
                format!("the nodes {silent:?} are down without having reported an error"),
            )
    }

    /// A running cluster must not be restored. Then all nodes are lost, and everything must be restored; whether it was.
    pub(super) async fn lose_all_nodes(&self, manager: &mut Client) -> bool {
        if self.cluster.restore_while_running().await.is_ok() {
            return self.fail(ONE_OWNER, "a restore succeeded while the cluster was running");
        }
        if !self.leaves_nothing_behind().await || !self.lose_and_restore(None).await {
            return false;
        }
        workload::final_reads(manager, &self.state).await;
        self.converges("final-convergence").await && self.leaves_nothing_behind().await
    }

    /// Loses all nodes and restores the cluster, to a time if one is given; whether that succeeded.
    pub(super) async fn lose_and_restore(&self, at_ms: Option<u64>) -> bool {
        let cluster = &self.cluster;
        cluster.lose_all();
        cluster.inject(Fault::MendCold);
        self.inject(object_store_faults(&mut self.control.rng().stream("restore")));
        if self.loss == Some(Loss::AllNodesAndTwoRestores)
            && let [Ok(one), Ok(other)] = cluster.restore_twice_at_once().await
            && one == other
        {
            return self.fail(
                ONE_OWNER,
                format!("two concurrent restores both obtained generation {one}"),
            );
        }
        if let Err(because) = cluster.prepare_restore_to(at_ms).await {
            return self.fail("restore-completion", format!("the restore failed: {because}"));
        }
        cluster.restart_restored().await;
        cluster.inject(Fault::Mend);
        cluster.inject(Fault::Restart(Target::Everyone));
        if !self.converges("restore-completion").await {
            return false;
        }
        cluster.finish_restore();
        self.reconnect();
        true
    }

    fn inject(&self, faults: Vec<Fault>) {
        for fault in faults.into_iter().filter(|fault| !self.without.contains(&fault.kind())) {
            self.cluster.inject(fault);
        }
    }
}

/// The property that one cluster at a time owns the objects.
const ONE_OWNER: &str = "single-active-cluster";

/// Damage to more disks than a majority can repair. The first one is never replaced by an empty disk: without any data there is no loss
/// to report, and a new cluster begins.
fn damage(rng: &mut RngStream, nodes: u32) -> Vec<Fault> {
    let damaged = rng.random_range(nodes / 2 + 1..=nodes);
    let first = rng.random_range(0..nodes);
    let faults = (0..damaged).map(|nth| {
        let target = Target::node(1 + (first + nth) % nodes);
        if nth > 0 && rng.random_bool(0.3) {
            return vec![Fault::LoseDisk(target)];
        }
        vec![Fault::RotBit(target); rng.random_range(1..4)]
    });
    faults.flatten().collect()
}

/// Faults of the object store during a restore.
fn object_store_faults(rng: &mut RngStream) -> Vec<Fault> {
    let mut faults = Vec::new();
    if rng.random_bool(0.4) {
        faults.push(Fault::ColdFails {
            before_ppm: rng.random_range(0..200_000),
            after_ppm: rng.random_range(0..200_000),
        });
    }
    if rng.random_bool(0.3) {
        faults.push(Fault::SlowCold {
            by: Duration::from_millis(rng.random_range(20..800)),
        });
    }
    faults
}
