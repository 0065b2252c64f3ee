//! Losses that a majority can't repair: damaged disks, and all nodes.

use std::time::Duration;

use jepsen::client::Client;
use net::rng::RngStream;
use rand::RngExt;
use sim::cluster::operator::restore::{
    finish_restore, lose_all, prepare_restore_to, record_rollback, restart_restored, restore_twice_at_once,
    restore_while_running,
};
use sim::cluster::{Cluster, Exemption};
use sim::fault::{Fault, Target};

use super::convergence::{CONVERGES_WITHIN, LOOK};
use super::{Execution, lock};
use crate::liveness::Needs;
use crate::scenario::Loss;

impl Execution {
    /// The loss of the scenario, unless the cluster cannot return from it.
    fn applicable_loss(&self) -> Option<Loss> {
        let cluster = &self.cluster;
        let applies = !cluster.may_have_diverged() && (self.loss? == Loss::MajorityOfDisks || cluster.has_backup());
        self.loss
            .filter(|_| !cluster.exempt_if(!applies, Exemption::ProcedureSkipped))
    }

    /// The loss at the end of the fault phase, if there is one; whether the cluster is back.
    pub(super) async fn lose_under_load(&self) -> bool {
        let Some(loss @ (Loss::AllNodesUnderLoad | Loss::WrongTime)) = self.applicable_loss() else {
            return true;
        };
        let groups = (0..self.cluster.shape().groups).map(|group| (group, 0)).collect();
        let unsaved = |cluster: &Cluster| cluster.backup_gap(&groups);
        // An operator would go on with the members of the lost cluster, and a group without a backup cannot be restored.
        let is_ready = self.cluster.operator().unfinished_operation().is_none() && unsaved(&self.cluster).is_none();
        if (loss == Loss::WrongTime || !is_ready) && self.heal().await.is_none()
            || !self
                .completes("backup-completeness", unsaved, CONVERGES_WITHIN * 3, LOOK)
                .await
        {
            return false;
        }
        lock(&self.record).first_fault_ns.get_or_insert(self.control.now_ns());
        match loss {
            Loss::WrongTime => self.restore_to_two_times().await,
            _ => self.lose_and_restore(None).await,
        }
    }

    /// The loss at the end of the run, if there is one; whether the cluster did what it must.
    pub(super) async fn lose_at_rest(&self, manager: &mut Client) -> bool {
        let loss = match self.applicable_loss() {
            None | Some(Loss::AllNodesUnderLoad | Loss::WrongTime) => return true,
            Some(loss) => loss,
        };
        lock(&self.record).before_loss = Some((self.control.now_ns(), manager.recorder.history()));
        match loss {
            Loss::MajorityOfDisks => self.damage_majority(manager).await,
            _ => self.lose_all_nodes(manager).await,
        }
    }

    /// Damages more copies than the others can repair, and restarts every machine. Acknowledged data may be lost then, but never
    /// silently: no read ends early, which checkers see, and a node that does not return says why. Whether all did.
    async fn damage_majority(&self, manager: &mut Client) -> bool {
        let cluster = &self.cluster;
        cluster.allow_majority_damage();
        let rng = &mut self.control.rng().stream("beyond repair");
        let nodes = cluster.storage_members();
        let faults = damage(rng, &nodes);
        let keeps_disk = |id: &u32| !faults.contains(&Fault::LoseDisk(Target::node(*id)));
        let with_data: Vec<u32> = nodes.iter().copied().filter(keeps_disk).collect();
        self.inject(faults);
        cluster.inject(Fault::PowerLoss(Target::Everyone));
        // Flipped bits alone are mostly repaired. One index is rebuilt from the corrupt peers; without any, a purged
        // log has no source.
        let one = with_data[rng.random_range(0..with_data.len())];
        let without_index = if rng.random_bool(0.5) { vec![one] } else { with_data };
        for id in without_index {
            cluster.delete_index(id);
        }
        cluster.sleep(LOOK).await;
        cluster.inject(Fault::Restart(Target::Everyone));
        // A starting node first waits for its peers to repair its log, or to replace its index and then to confirm a quarantine.
        cluster.sleep(CONVERGES_WITHIN * 2 + Duration::from_secs(30)).await;
        self.reconnect();
        self.final_reads(manager).await;
        let mut down = cluster.down();
        down.retain(|(id, _)| nodes.contains(id));
        lock(&self.record).stayed_down = down.len() as u64;
        let silent: Vec<u32> = down.into_iter().filter(|(_, told)| !told).map(|(id, _)| id).collect();
        let because = format!("the nodes {silent:?} are down without having reported an error");
        silent.is_empty() || self.fail("data-loss-reported", because)
    }

    /// A running cluster must not be restored. Then all nodes are lost, and everything must be restored; whether it was.
    async fn lose_all_nodes(&self, manager: &mut Client) -> bool {
        if restore_while_running(&self.cluster).await.is_ok() {
            return self.fail(ONE_OWNER, "a restore succeeded while the cluster was running");
        }
        if !self.leaves_nothing_behind().await {
            return false;
        }
        self.cluster
            .sleep(sim::cluster::operator::restore::WATERMARK_DELAY)
            .await;
        if !self.lose_and_restore(None).await {
            return false;
        }
        // The replicas may have converged before the new nodes have settled, and no request may fail now.
        self.await_due(Needs::SERVICE, self.control.now_ns()).await;
        self.final_reads(manager).await;
        self.converges("final-convergence").await && self.leaves_nothing_behind().await
    }

    /// Loses all nodes and restores the cluster, to a time if one is given; whether that succeeded.
    pub(super) async fn lose_and_restore(&self, at_ms: Option<u64>) -> bool {
        let cluster = &self.cluster;
        // The new machines have none of the faults of the lost ones.
        cluster.inject(Fault::Mend);
        lose_all(cluster);
        self.inject(object_store_faults(&mut self.control.rng().stream("restore")));
        if self.loss == Some(Loss::AllNodesAndTwoRestores)
            && let [Ok(one), Ok(other)] = restore_twice_at_once(cluster).await
            && one == other
        {
            let because = format!("two concurrent restores both obtained generation {one}");
            return self.fail(ONE_OWNER, because);
        }
        if let Err(because) = prepare_restore_to(cluster, at_ms).await {
            return self.fail("restore-completion", format!("the restore failed: {because}"));
        }
        // At rest, the backup has every acknowledged write.
        if !self.state.is_stopped() {
            record_rollback(cluster);
        }
        restart_restored(cluster).await;
        cluster.inject(Fault::Mend);
        cluster.inject(Fault::Restart(Target::Everyone));
        if !self.converges("restore-completion").await {
            return false;
        }
        finish_restore(cluster);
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
fn damage(rng: &mut RngStream, ids: &[u32]) -> Vec<Fault> {
    let nodes = ids.len();
    let damaged = rng.random_range(nodes / 2 + 1..=nodes);
    let first = rng.random_range(0..nodes);
    let faults = (0..damaged).map(|nth| {
        let target = Target::node(ids[(first + nth) % nodes]);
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
