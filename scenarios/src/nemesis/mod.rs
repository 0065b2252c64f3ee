//! Nemeses: which fault comes next, and when. Pure, so that a schedule can also be a list read from a file.
//!
//! A nemesis names a role, such as the leader of group 0; the simulator resolves it to nodes when it injects the fault. A nemesis
//! may also [aim](Nemesis::aim) a planned fault at an event of the run; the run records the fault as it was injected.

use std::collections::VecDeque;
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
pub(crate) use meeting::{log_uniform, meeting_faults};
pub(crate) use procedures::procedures;
pub(crate) use rolling_restart::rolling_restart;
pub use schedule::Schedule;
pub(crate) use sequence::sequence;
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

/// Faults in their order, each with the range of the pause before it, in milliseconds.
type Round = Vec<(Range<u64>, Fault)>;

/// A nemesis that plans a round whenever the last one is over. An empty round ends it.
struct Rounds<P> {
    description: String,
    plan: P,
    left: VecDeque<(Range<u64>, Fault)>,
}

fn in_rounds(description: String, plan: impl FnMut(&mut dyn Rng) -> Round + Send + Sync + 'static) -> Box<dyn Nemesis> {
    let left = VecDeque::new();
    Box::new(Rounds {
        description,
        plan,
        left,
    })
}

impl<P: FnMut(&mut dyn Rng) -> Round + Send + Sync> Nemesis for Rounds<P> {
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
        if self.left.is_empty() {
            self.left = (self.plan)(rng).into();
        }
        let (pause_ms, fault) = self.left.pop_front()?;
        let after = sample(rng, &pause_ms);
        Some(Injection { after, fault })
    }

    fn describe(&self) -> String {
        self.description.clone()
    }
}

/// The random numbers of a run's nemesis.
pub(crate) fn rng_of(source: &RngSource, number: u32) -> RngStream {
    source.stream(&format!("nemesis-{number}"))
}

/// Faults of which one is chosen at random.
fn one_of(faults: &[Fault]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ")
}

/// A random time in this range of milliseconds.
fn sample(rng: &mut dyn Rng, range_ms: &Range<u64>) -> Duration {
    let (min, max) = (range_ms.start * 1000, range_ms.end * 1000);
    Duration::from_micros(if min < max { rng.random_range(min..max) } else { min })
}

/// Milliseconds, for schedules.
pub(crate) const fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The first faults of a nemesis, with a fixed seed.
#[cfg(test)]
fn first(count: usize, mut nemesis: Box<dyn Nemesis>) -> Vec<Injection> {
    let mut rng = RngSource::from_seed(1).stream("test");
    (0..count).map_while(|_| nemesis.next(&mut rng)).collect()
}
