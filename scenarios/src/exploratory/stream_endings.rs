//! Creates, closes and idle timeouts, while leaders fail, their responses are lost, and the whole cluster is down.

use jepsen::workload::{closers, readers, recreators};
use net::rng::RngSource;
use rand::RngExt;
use sim::cluster::Shape;

use crate::nemesis::{Schedule, faults, millis};
use crate::scenario::Scenario;

/// Sequences of faults, each with the mean time until the next one, in milliseconds.
const EPISODES: [&[(&str, u64)]; 4] = [
    LOST_RESPONSES,
    LOST_RESPONSES,
    &[("power-loss everyone", 4000), ("restart everyone", 6000)],
    &[("freeze leader-of-0", 2500), ("thaw everyone", 1500)],
];

/// The leader commits what a follower forwards, and crashes before that follower learns of it.
const LOST_RESPONSES: &[(&str, u64)] = &[
    ("one-way leader-of-0 to follower-of-0", 900),
    ("crash leader-of-0", 0),
    ("heal", 0),
    ("restart everyone", 3000),
];

pub(super) fn stream_endings(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("stream endings");
    let (mut schedule, mut at_ms) = (Vec::new(), 3000);
    while at_ms < 20_000 {
        for (fault, pause_ms) in EPISODES[rng.random_range(0..EPISODES.len())] {
            let [fault] = faults([*fault]);
            schedule.push((millis(at_ms), fault));
            at_ms += 1 + rng.random_range(pause_ms / 2..=pause_ms * 3 / 2);
        }
    }
    let mut scenario = Scenario {
        shape: Shape::of(3, 1),
        clients: vec![closers(2), recreators(3), readers(1)],
        nemeses: vec![Box::new(Schedule::new(schedule))],
        fault_phase: millis(at_ms),
        has_extended_readers: true,
        ..Scenario::new("stream-endings")
    };
    // Forks must be abandoned within the run.
    scenario.shape.config.http.request_deadline = millis(3000);
    scenario
}
