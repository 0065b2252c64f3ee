//! Nemeses: which fault comes next, and when. Pure, so that a schedule can also be a list read from a file.
//!
//! A nemesis names a role, such as the leader of group 0; the simulator resolves it to nodes when it injects the fault. A nemesis
//! may also [aim](Nemesis::aim) a planned fault at an event of the run; the run records the fault as it was injected.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use jepsen::workload::RunState;
use net::rng::{RngSource, RngStream};
use rand::{Rng, RngExt};
use sim::cluster::Cluster;
use sim::fault::Fault;

mod deadline_jumps;
mod fault_cycle;
mod meeting;
mod procedures;
mod rolling_restart;
mod schedule;
mod sequence;
mod snapshot_interruptions;

pub use deadline_jumps::DeadlineJumps;
pub use fault_cycle::{inject_and_heal, inject_and_heal_after};
pub use meeting::MeetingFaults;
pub(crate) use meeting::{any_fault, log_uniform};
pub use procedures::Procedures;
pub use rolling_restart::RollingRestart;
pub use schedule::Schedule;
pub use sequence::Sequence;
pub use snapshot_interruptions::SnapshotInterruptions;

/// A fault, and how long to wait before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Injection {
    /// Since the injection before.
    pub after: Duration,
    /// What is injected.
    pub fault: Fault,
}

/// A source of faults.
pub trait Nemesis: Send + Sync {
    /// The next fault; `None` when there are no more.
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection>;

    /// Waits for the moment to inject the fault that [`next`](Self::next) returned last, and adjusts it to the state of the run. By default
    /// it is injected at once, as planned.
    fn aim<'a>(&'a self, fault: Fault, _cluster: &'a Cluster, _clients: &'a RunState) -> BoxFuture<'a, Fault> {
        Box::pin(async { fault })
    }

    /// Whether a fault [waits](Cluster::defer) while a procedure is in its way, instead of being skipped.
    fn may_defer(&self) -> bool {
        true
    }

    /// Whether the fault phase lasts until it has ended, and its procedures are complete.
    fn is_finite(&self) -> bool {
        false
    }

    /// What it does, for the report of a run.
    fn describe(&self) -> String;
}

/// The random numbers of a run's nemesis.
pub(crate) fn rng_of(source: &RngSource, number: u32) -> RngStream {
    source.stream(&format!("nemesis-{number}"))
}

/// Faults from their written form, see [`sim::fault`].
///
/// # Panics
/// When one of them is no fault. A test builds each scenario.
pub(crate) fn faults<const N: usize>(words: [&str; N]) -> [Fault; N] {
    words.map(|words| words.parse().unwrap_or_else(|why| panic!("{why}")))
}

/// Faults of which one is chosen at random.
fn one_of(faults: &[Fault]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ")
}

fn describe_range(range: &Range<Duration>) -> String {
    format!("{}..{} ms", range.start.as_millis(), range.end.as_millis())
}

/// A random time in this range.
fn sample(rng: &mut dyn Rng, range: &Range<Duration>) -> Duration {
    let (min, max) = (range.start.as_micros() as u64, range.end.as_micros() as u64);
    Duration::from_micros(if min < max { rng.random_range(min..max) } else { min })
}

/// Milliseconds, for schedules.
pub(crate) const fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn range_ms(range: Range<u64>) -> Range<Duration> {
    millis(range.start)..millis(range.end)
}
