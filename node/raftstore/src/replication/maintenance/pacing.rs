//! The pauses of background work, which limit its share of the time, and how long it holds the lock of a group.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant, Quantum};

use crate::replication::state_machine::{GroupState, StateMachine};

/// A step under the lock of a group ends after this time, or so many items.
const STEP_TIME: Duration = Duration::from_micros(500);
const STEP_ITEMS: Quantum = Quantum::new(1..=1024);

/// Compaction pauses so many times as long as it works. Each pass scans all chunk rows, so with more rows passes become rarer and larger.
const PAUSE_FACTOR: u32 = 4;

/// The longest pause between two batches, since the disk may run short of space meanwhile. The remainder follows the pass.
const BATCH_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The longest pause of [`paced`]: a stalled disk or process is no work.
const BULK_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The pauses of one pass.
pub(super) struct Pacing {
    paused_until: Instant,
    factor: u32,
}

impl Pacing {
    pub(super) fn starting(now: Instant) -> Self {
        Self::with_factor(now, PAUSE_FACTOR)
    }

    /// Pauses `factor` times as long as it works.
    pub(super) fn with_factor(now: Instant, factor: u32) -> Self {
        Self {
            paused_until: now,
            factor,
        }
    }

    /// Waits until the next batch is due.
    pub(super) async fn pause(&self, is_short_of_space: bool) {
        if let Some(until) = self.pause_until(Instant::now(), is_short_of_space) {
            rt::sleep_until(until).await;
        }
    }

    /// Accounts for a batch that took this long.
    pub(super) fn record_work(&mut self, work: Duration) {
        self.paused_until += work * (1 + self.factor);
    }

    /// The end of the pause before the next batch, if there is one.
    fn pause_until(&self, now: Instant, is_short_of_space: bool) -> Option<Instant> {
        (!self.is_pass_due(now, is_short_of_space)).then(|| self.paused_until.min(now + BATCH_PAUSE_MAX))
    }

    /// Whether the next pass may begin.
    pub(super) fn is_pass_due(&self, now: Instant, is_short_of_space: bool) -> bool {
        is_short_of_space || now >= self.paused_until
    }
}

/// Performs bulk work, and then pauses four times as long, which leaves most of the time to requests.
pub async fn paced<T>(work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = work.await;
    rt::sleep((began.elapsed() * PAUSE_FACTOR).min(BULK_PAUSE_MAX)).await;
    result
}

/// Maps items under the lock of a group, in short steps on a blocking thread. The lock is not fair, so requests get it
/// only because of the pauses in between.
///
/// # Errors
/// The first error of `work`.
pub(super) async fn in_steps<T: Send + 'static, R: Send + 'static>(
    machine: &Arc<StateMachine>,
    items: Vec<T>,
    work: impl Fn(&StateMachine, &mut GroupState, T) -> io::Result<R> + Send + Sync + 'static,
) -> io::Result<Vec<R>> {
    let (work, mut items, mut results) = (Arc::new(work), items.into_iter(), Vec::new());
    let mut pacing = Pacing::with_factor(Instant::now(), 1);
    while items.len() > 0 {
        pacing.pause(false).await;
        let (machine, work) = (machine.clone(), work.clone());
        let step = rt::blocking(move || {
            let (mut state, began) = (machine.state(), Instant::now());
            for item in items.by_ref().take(STEP_ITEMS.get()) {
                results.push(work(&machine, &mut state, item)?);
                if began.elapsed() >= STEP_TIME {
                    break;
                }
            }
            io::Result::Ok((items, results, began.elapsed()))
        });
        let took;
        (items, results, took) = step.await.map_err(io::Error::other)??;
        pacing.record_work(took);
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A pass of three batches: the pause before each, the pacing afterwards, and the time at which the pass ends.
    fn pass(work: Duration, is_short_of_space: bool) -> ([Duration; 3], Pacing, Instant) {
        let mut now = Instant::now();
        let mut pacing = Pacing::starting(now);
        let pauses = [(); 3].map(|()| {
            let until = pacing.pause_until(now, is_short_of_space);
            let pause = until.map_or(Duration::ZERO, |until| until - now);
            now += pause + work;
            pacing.record_work(work);
            pause
        });
        (pauses, pacing, now)
    }

    #[test]
    fn compaction_pauses_four_times_as_long_as_it_works() {
        for (work_ms, pauses_ms, remainder_ms) in [(10, [0, 40, 40], 40), (1000, [0, 500, 500], 11_000)] {
            let (pauses, pacing, end) = pass(work_ms * MS, false);
            assert_eq!(pauses, pauses_ms.map(|ms| ms * MS));
            assert!(!pacing.is_pass_due(end + (remainder_ms - 1) * MS, false));
            assert!(pacing.is_pass_due(end + remainder_ms * MS, false));
        }
    }

    #[test]
    fn compaction_does_not_pause_while_the_disk_is_short_of_space() {
        let (pauses, pacing, end) = pass(10 * MS, true);
        assert_eq!(pauses, [Duration::ZERO; 3]);
        assert!(pacing.is_pass_due(end, true));
    }
}
