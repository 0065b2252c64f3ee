//! Applies the [rule of liveness](crate::liveness) while a run goes on: deadlines and retries count only the time and
//! the attempts in which progress is due.

use std::time::Duration;

use net::rt;
use sim::actor::Violation;
use sim::cluster::Exemption;

use super::{Context, Execution, LOOK, lock};
use crate::finding::nanos;
use crate::liveness::{Liveness, Needs};

/// How long the longest effect of a healed fault lasts, with a margin. An obstacle that is still there stays.
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(20);

/// Between two evaluations of the rule, each of which reads the whole run.
const POLL: Duration = Duration::from_secs(2);

/// How often a check may fail while progress is due: a connection may have died during the faults.
const ATTEMPTS: u32 = 3;

impl Execution {
    /// Records operations. It never returns.
    pub(super) async fn observe_transitions(self) {
        let mut previous_ns = 0;
        loop {
            self.cluster.sleep(LOOK).await;
            let now_ns = self.control.now_ns();
            let has_operation = self.cluster.operator().unfinished_operation().is_some();
            let transitions = &mut lock(&self.record).transitions;
            transitions.observe(previous_ns..now_ns, has_operation);
            previous_ns = now_ns;
        }
    }

    fn is_due_since(&self, needs: Needs, since_ns: u64) -> Result<(), Exemption> {
        let transitions = lock(&self.record).transitions.clone();
        let liveness = Liveness::of(&self.cluster, self.timing.clone(), transitions, u64::MAX);
        liveness.is_due(needs, &(since_ns..self.control.now_ns()))
    }

    /// Whether an obstacle will stay, given that there was no fault since `healed_ns`. If so, it is counted.
    fn stays(&self, obstacle: Exemption, healed_ns: u64) -> bool {
        let has_settled = self.control.now_ns() > healed_ns.saturating_add(nanos(SETTLES_WITHIN));
        self.cluster.exempt_if(has_settled, obstacle)
    }

    /// Waits until progress is due, after the faults have ended at `healed_ns`. Returns false if it never will be.
    pub(super) async fn await_due(&self, needs: Needs, healed_ns: u64) -> bool {
        while let Err(obstacle) = self.is_due_since(needs, self.control.now_ns()) {
            if self.stays(obstacle, healed_ns) {
                return false;
            }
            self.cluster.sleep(POLL).await;
        }
        true
    }

    /// When the run was stopped; `u64::MAX` before that.
    fn stopped_ns(&self) -> u64 {
        lock(&self.record).stopped_ns.unwrap_or(u64::MAX)
    }
}

impl Context {
    /// Whether an obstacle excuses work that is still not done. If so, it is counted.
    pub(crate) fn excuses(&self, needs: Needs) -> bool {
        let due = self.execution.is_due_since(needs, self.now_ns());
        due.inspect_err(|obstacle| self.cluster.exempt(*obstacle)).is_err()
    }

    /// Runs work that must end once the run is stopped, and progress has been due for `limit`. It is dropped if an
    /// obstacle stays.
    ///
    /// # Errors
    /// That of the work, or else the result of `overdue`.
    pub(crate) async fn complete(
        &self,
        needs: Needs,
        limit: Duration,
        work: impl Future<Output = Result<(), Violation>>,
        overdue: impl AsyncFnOnce() -> Violation,
    ) -> Result<(), Violation> {
        let execution = &self.execution;
        let deadline = async {
            let mut due = Duration::ZERO;
            while due < limit {
                let since_ns = self.now_ns();
                self.cluster.sleep(POLL).await;
                if since_ns < execution.stopped_ns() {
                    continue;
                }
                match execution.is_due_since(needs, since_ns) {
                    Ok(()) => due += POLL,
                    Err(obstacle) if execution.stays(obstacle, execution.stopped_ns()) => return Ok(()),
                    Err(_) => {}
                }
            }
            Err(overdue().await)
        };
        rt::race(Box::pin(work), deadline).await.into_inner()
    }

    /// Begins a final check.
    pub(crate) fn attempts(&self) -> Attempts {
        Attempts {
            execution: self.execution.clone(),
            began_ns: self.now_ns(),
            failed: 0,
        }
    }

    /// The number of restores and forced recoveries so far.
    pub(crate) fn era(&self) -> usize {
        self.cluster.rollbacks().len()
    }

    /// Runs a check that assumes that nothing acknowledged in this era is lost. A rollback drops it, or its result.
    pub(crate) async fn within_era<T>(&self, era: usize, check: impl Future<Output = T>) -> Option<T> {
        let has_ended = || self.era() != era || self.cluster.is_restoring();
        let watch = async {
            while !has_ended() {
                self.cluster.sleep(LOOK).await;
            }
            None
        };
        let result = rt::race(watch, Box::pin(async { Some(check.await) }))
            .await
            .into_inner();
        if !self.cluster.exempt_if(has_ended(), Exemption::CheckAcrossRollback) {
            return result;
        }
        // The next check would be dropped, too.
        while self.cluster.is_restoring() {
            self.cluster.sleep(LOOK).await;
        }
        None
    }
}

/// The attempts of a check that must be conclusive at the end of the run.
pub(crate) struct Attempts {
    execution: Execution,
    /// Of the current one.
    began_ns: u64,
    /// How many have failed while progress was due.
    failed: u32,
}

impl Attempts {
    /// Takes a failed attempt, and waits until the next may succeed. Returns false if an obstacle stays.
    ///
    /// # Errors
    /// `failure`, if too many attempts have failed while progress was due.
    pub(crate) async fn retry(&mut self, needs: Needs, failure: Violation) -> Result<bool, Violation> {
        let execution = &self.execution;
        match execution.is_due_since(needs, self.began_ns) {
            Ok(()) => self.failed += 1,
            Err(obstacle) if execution.await_due(needs, execution.stopped_ns()).await => {
                execution.cluster.exempt(obstacle);
                execution.cluster.sleep(LOOK).await;
            }
            Err(_) => return Ok(false),
        }
        self.began_ns = execution.control.now_ns();
        if self.failed < ATTEMPTS { Ok(true) } else { Err(failure) }
    }
}
