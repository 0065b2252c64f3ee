//! The steps of a run with `cold.backup_retention`.

use std::time::Duration;

use net::rt::{self, Instant, JoinHandle};
use rand::RngExt;
use sim::cluster::checks::backup_history::{
    check_backup_on_request, check_random_restore, check_restored_to, restorable_time, stop_as_planned,
    wait_for_restorable_period,
};
use sim::invariant::point_in_time_restore::NAME;

use super::convergence::CONVERGES_WITHIN;
use super::{Execution, Task, lock};

const RESTORE_EVERY: Duration = Duration::from_millis(700);
const REQUEST_EVERY: Duration = Duration::from_secs(3);

impl Execution {
    /// Waits for the restorable period, if there is to be one; whether it began in time.
    pub(super) async fn begins_restorable_period(&self) -> bool {
        let shape = self.cluster.shape();
        shape.config.cold.retention().is_none()
            || rt::timeout(CONVERGES_WITHIN, wait_for_restorable_period(&self.cluster))
                .await
                .is_ok()
            || self.fail(NAME, "the restorable period has not begun")
    }

    /// Starts a task that requests backups.
    pub(super) fn spawn_backup_requests(&self) -> Option<JoinHandle<()>> {
        let cluster = self.cluster.retains_backups().then(|| self.cluster.clone())?;
        Some(self.spawn_checked("backup requests", async move {
            loop {
                cluster.sleep(REQUEST_EVERY).await;
                check_backup_on_request(&cluster).await;
            }
        }))
    }

    /// Starts a task that restores copies of the backup until the cluster has recovered.
    pub(super) fn spawn_restores(&self) -> Option<Task> {
        let cluster = self.cluster.retains_backups().then(|| self.cluster.clone())?;
        let (record, state) = (self.record.clone(), self.state.clone());
        let task = self.spawn_checked("restores", async move {
            let began = Instant::now();
            while lock(&record).converged_after.is_none() && !state.is_stopped() {
                // The cost of a restore grows with the data.
                cluster
                    .sleep(RESTORE_EVERY + (began.elapsed() / 8).min(REQUEST_EVERY))
                    .await;
                check_random_restore(&cluster).await;
            }
            Ok(())
        });
        // The last round verifies, clones and replays the whole backup, with the latency of the store for each object.
        Some(("the restore of a copy", task, Duration::from_secs(300)))
    }

    /// Stops a healthy cluster, and restores it to a time of its era and then to another; whether that succeeded.
    pub(super) async fn restore_to_two_times(&self) -> bool {
        let (cluster, mut rng) = (&self.cluster, self.control.rng().stream("restore times"));
        // Until the restarted nodes have verified the object store, they do not write to it.
        cluster.sleep(REQUEST_EVERY).await;
        let (era, end_ms) = (cluster.rollbacks().len(), cluster.true_time_ms());
        stop_as_planned(cluster).await;
        for is_first in [true, false] {
            let Some(at_ms) = restorable_time(cluster, era, end_ms).await else {
                return !is_first || self.lose_and_restore(None).await;
            };
            let lost_ms = cluster.true_time_ms();
            if !self.lose_and_restore(Some(at_ms)).await {
                return false;
            }
            check_restored_to(cluster, at_ms, lost_ms);
            // The restored cluster collects garbage meanwhile.
            cluster.sleep(Duration::from_millis(rng.random_range(0..4000))).await;
        }
        true
    }
}
