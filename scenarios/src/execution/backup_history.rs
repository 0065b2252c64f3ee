//! The steps of a run with `cold.backup_retention`.

use std::time::Duration;

use net::rt::{self, Instant, JoinHandle};
use rand::RngExt;
use sim::fault::{Fault, Target};
use sim::invariant::point_in_time_restore::NAME;

use super::Execution;
use super::convergence::CONVERGES_WITHIN;

const RESTORE_EVERY: Duration = Duration::from_millis(700);
const REQUEST_EVERY: Duration = Duration::from_secs(3);

impl Execution {
    /// Waits for the restorable period, if there is to be one; whether it began in time.
    pub(super) async fn begins_restorable_period(&self) -> bool {
        self.cluster.shape().config.cold.retention().is_none()
            || rt::timeout(CONVERGES_WITHIN, self.cluster.wait_for_restorable_period())
                .await
                .is_ok()
            || self.fail(NAME, "the restorable period has not begun")
    }

    /// Starts a task that requests backups, and one that restores copies of the backup for this long.
    pub(super) fn spawn_backup_checks(&self, lasts: Duration) -> Option<(JoinHandle<()>, JoinHandle<()>)> {
        self.cluster.shape().config.cold.retention()?;
        let (cluster, host) = (self.cluster.clone(), self.cluster.clients()[0]);
        let requests = self.control.spawn_on(host, "backup requests", async move {
            loop {
                cluster.sleep(REQUEST_EVERY).await;
                cluster.check_backup_on_request().await;
            }
        });
        let cluster = self.cluster.clone();
        let restores = self.control.spawn_on(host, "restores", async move {
            let began = Instant::now();
            while began.elapsed() + RESTORE_EVERY < lasts {
                cluster.sleep(RESTORE_EVERY).await;
                cluster.check_random_restore().await;
            }
        });
        Some((requests, restores))
    }

    /// Restores the cluster to a time of the fault phase, and then to another; whether both succeeded.
    pub(super) async fn restore_to_two_times(&self, fault_phase: Duration) -> bool {
        let (cluster, end_ms) = (&self.cluster, self.cluster.true_time_ms());
        let mut rng = self.control.rng().stream("restore times");
        cluster.inject(Fault::Mend);
        cluster.inject(Fault::Restart(Target::Everyone));
        if !self.converges("convergence").await {
            return false;
        }
        // Until the restarted nodes have verified the object store, they do not write to it.
        cluster.sleep(REQUEST_EVERY).await;
        cluster.stop_as_planned().await;
        for _ in 0..2 {
            let at_ms = end_ms - rng.random_range(0..fault_phase.as_millis() as u64);
            let lost_ms = cluster.true_time_ms();
            if !self.lose_and_restore(Some(at_ms)).await {
                return false;
            }
            cluster.check_restored_to(at_ms, lost_ms);
            // The restored cluster collects garbage meanwhile.
            cluster.sleep(Duration::from_millis(rng.random_range(0..4000))).await;
        }
        true
    }
}
