//! Waiting for the cluster to converge, and for background tasks to finish.

use std::time::Duration;

use net::rt::JoinHandle;
use sim::cluster::checks::chunks::{unrepaired_chunk, untiered_chunk};
use sim::cluster::checks::cold::cold_store_problem;
use sim::cluster::checks::compaction::uncompacted_segment;
use sim::cluster::checks::convergence::{self, exempts_repair, pending_up_to, placement_problem, unreplaced_voter};
use sim::cluster::checks::leaks::{leaked_fork_state, leaked_subscription_state, leftover};
use sim::cluster::{Cluster, Exemption, Transfers};
use sim::fault::{Fault, Target};
use sim::invariant::compaction_thresholds;

use super::{Execution, lock};
use crate::liveness::Needs;

/// How long the cluster may take to converge, at the start and after the fault phase. Seconds are promised; this is enough for two
/// elections and a snapshot over a slow link.
pub(super) const CONVERGES_WITHIN: Duration = Duration::from_secs(10);

/// How long a procedure or an operation on the members may take before that.
const OPERATIONS_WITHIN: Duration = Duration::from_secs(150);

/// What a restore adds to the time limit for each object in the store: it takes a request for each backup file.
const REPLAY_PER_OBJECT: Duration = Duration::from_millis(10);

/// How long it may take until nothing is left of abandoned forks: several rounds of cleaning up, after the deadline of a fork.
const CLEAN_WITHIN: Duration = Duration::from_secs(30);

/// How long it may take until everything that requests held is free: more than `http.idle_timeout`, as a client may be lost silently, and more
/// than an unfinished snapshot is kept.
const FREED_WITHIN: Duration = Duration::from_secs(90);

/// After how long at rest background work counts as never done: three times its longest retry interval.
const DUTY_TIMEOUT: Duration = Duration::from_secs(180);

/// Between two checks of background work, which read whole disks.
const DUTY_POLL: Duration = Duration::from_secs(1);

/// Describes work that is not done yet.
type Pending = fn(&Cluster) -> Option<String>;

/// How many transfers of snapshots a replica may receive from the time when the cluster is healthy to the end: one may have been in progress,
/// and a change of leaders interrupts another.
const TRANSFERS_MAX: u64 = 3;

/// Between two looks at the cluster.
pub(super) const LOOK: Duration = Duration::from_millis(100);

impl Execution {
    /// Waits until the cluster has converged; whether it did in time.
    pub(super) async fn converges(&self, property: &'static str) -> bool {
        let looks = CONVERGES_WITHIN.as_millis() / LOOK.as_millis();
        let (mut pending, mut marks) = (None, self.cluster.highest_applied());
        let (mut look, mut looks_at_operations) = (0, 0);
        let mut completed = self.cluster.operator().completed_procedures();
        let (mut looks_at_replay, mut idle_looks) = (0, 0);
        while look < looks + looks_at_replay {
            // Under load over slow links, replicas never end at the same entry at the same time. It is enough that each has what the
            // foremost had a second ago.
            pending = convergence::pending(&self.cluster);
            if pending.is_none()
                || !self.state.is_stopped() && idle_looks >= 10 && pending_up_to(&self.cluster, &marks).is_none()
            {
                self.cluster.exempt_if(pending.is_some(), Exemption::LagUnderLoad);
                return true;
            }
            if self.cluster.is_replaying_backup() {
                let limit = REPLAY_PER_OBJECT * self.cluster.cold_names().len() as u32;
                looks_at_replay += u128::from(looks_at_replay < limit.as_millis() / LOOK.as_millis());
            }
            if idle_looks % 10 == 0 {
                marks = self.cluster.highest_applied();
            }
            // A node that was stopped before everything was healed may have ended after it.
            if idle_looks % 20 == 19 {
                self.cluster.inject(Fault::Restart(Target::Everyone));
            }
            self.cluster.sleep(LOOK).await;
            idle_looks += u32::from(self.cluster.operator().unfinished_operation().is_none());
            // Each procedure has the time of an operation.
            if completed != self.cluster.operator().completed_procedures() {
                completed = self.cluster.operator().completed_procedures();
                looks_at_operations = 0;
                marks = self.cluster.highest_applied();
            }
            // Operations that were ordered during the faults are carried out one after the other.
            let now_ns = self.control.now_ns();
            let due = lock(&self.record).transitions.is_due(Needs::SERVICE, &(now_ns..now_ns));
            match due {
                Err(obstacle) if looks_at_operations < OPERATIONS_WITHIN.as_millis() / LOOK.as_millis() => {
                    self.cluster.exempt_if(looks_at_operations == 0, obstacle);
                    looks_at_operations += 1;
                }
                _ => look += 1,
            }
        }
        let pending = pending.unwrap_or_default();
        self.fail(property, format!("after {CONVERGES_WITHIN:?}: {pending}"))
    }

    /// Waits until the replicas are where they belong; whether they were in time.
    pub(super) async fn reaches_placement(&self) -> bool {
        let began_ns = self.control.now_ns();
        while let Some(problem) = placement_problem(&self.cluster).await {
            if Duration::from_nanos(self.control.now_ns() - began_ns) > OPERATIONS_WITHIN {
                let because = format!("after {OPERATIONS_WITHIN:?}: {problem}");
                return self.fail("placement-is-reached", because);
            }
            self.cluster.sleep(LOOK * 5).await;
        }
        true
    }

    /// Checks that no replica was sent snapshots again and again since `before`.
    pub(super) fn check_transfers(&self, before: &Transfers) -> bool {
        let begun = self.cluster.transfers().into_iter();
        let since = begun.map(|(replica, begun)| (replica, begun - before.get(&replica).copied().unwrap_or(0)));
        match since.max_by_key(|(_, begun)| *begun) {
            Some(((id, _, group), begun)) if begun > TRANSFERS_MAX => {
                let because = format!(
                    "group {group}: {begun} Raft snapshot transfers to n{id} began while the cluster was healthy"
                );
                self.fail("bounded-snapshot-transfers", because)
            }
            _ => true,
        }
    }

    /// Waits until nothing is left of abandoned forks and deleted subscriptions, nor unreferenced in the object store; whether that was so in time.
    pub(super) async fn leaves_nothing_behind(&self) -> bool {
        let retention = self.cluster.shape().config.cold.backup_retention.unwrap_or_default();
        let checks: [(_, Pending, _); 4] = [
            ("no-storage-leaks", leftover, FREED_WITHIN),
            ("no-fork-leaks", leaked_fork_state, CLEAN_WITHIN),
            ("subscriptions-leak-nothing", leaked_subscription_state, CLEAN_WITHIN),
            (
                "object-reference-integrity",
                cold_store_problem,
                CLEAN_WITHIN + retention,
            ),
        ];
        for (property, pending, within) in checks {
            if !self.completes(property, pending, within, LOOK).await {
                return false;
            }
        }
        true
    }

    /// Waits until the background scrubber has repaired what no client has read.
    pub(super) async fn await_scrubbing(&self) {
        let has_converged = lock(&self.record).converged_after.is_some();
        if has_converged && unrepaired_chunk(&self.cluster).is_some() {
            self.completes("scrub-accuracy", unrepaired_chunk, DUTY_TIMEOUT, DUTY_POLL)
                .await;
            // The nodes may have closed idle connections meanwhile.
            self.reconnect();
        }
    }

    /// Waits for self-repair, tiering and compaction, each of which leaves work for the next.
    pub(super) async fn await_maintenance(&self) {
        let cluster = &self.cluster;
        // Age is measured by the time of a group, which does not go back with its leader's clock.
        let ages = cluster.has_right_clocks() && cluster.shape().config.cold.hot_age < DUTY_TIMEOUT / 4;
        let (repairs, tiers) = (!exempts_repair(cluster).await, cluster.has_backup() && ages);
        let duties: [(_, Pending, _); 3] = [
            ("self-repair", unreplaced_voter, repairs),
            ("tiering-thresholds", untiered_chunk, tiers),
            (compaction_thresholds::NAME, uncompacted_segment, true),
        ];
        for (property, pending, is_due) in duties {
            if is_due && !self.completes(property, pending, DUTY_TIMEOUT, DUTY_POLL).await {
                return;
            }
        }
    }

    /// Polls until nothing is pending; whether that was so in time.
    pub(super) async fn completes(
        &self,
        property: &'static str,
        mut pending: impl FnMut(&Cluster) -> Option<String>,
        within: Duration,
        poll: Duration,
    ) -> bool {
        let mut waited = Duration::ZERO;
        while let Some(work) = pending(&self.cluster) {
            if waited >= within {
                return self.fail(property, format!("after {within:?}: {work}"));
            }
            self.cluster.sleep(poll).await;
            waited += poll;
        }
        true
    }

    /// Waits until everything that requests held is free again; whether that was so in time.
    pub(super) async fn frees_reservations(&self) -> bool {
        let history_reader = lock(&self.record).history_reader.take();
        history_reader.iter().for_each(JoinHandle::abort);
        let mut reserved = self.cluster.reserved();
        let held = |cluster: &Cluster| {
            // The cluster itself may use some now and then.
            let still = cluster.reserved();
            reserved.retain(|kind| still.contains(kind));
            let kinds = Vec::from_iter(reserved.iter().map(|(id, kind)| format!("{kind} on n{id}")));
            (!kinds.is_empty()).then(|| format!("these resources are still held: {}", kinds.join(", ")))
        };
        self.completes("no-resource-leaks", held, FREED_WITHIN, LOOK).await
    }

    /// Nothing may be read or written without the right to it.
    pub(super) fn check_rights(&self) {
        let transports = lock(&self.record).transports.clone();
        if let Some(request) = transports.iter().find_map(|transport| transport.granted()) {
            self.fail("no-unauthorized-access", request);
        }
    }

    /// A node may end by itself, or refuse to start, only because its own disk has failed. The others would compensate for it, so that
    /// no client shows it.
    pub(super) fn check_exits(&self) {
        if let Some(id) = self.cluster.gave_up() {
            let because = format!("n{id} exited or failed to start, although its disk had not failed");
            self.fail("no-unexpected-exit", because);
        }
    }
}
