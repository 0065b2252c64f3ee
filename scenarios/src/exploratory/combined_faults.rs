//! Simultaneous faults on one node: a slow link and then a freeze, a slow disk and then a power loss.

use jepsen::workload::{Workload, appenders, heads, producers, readers};
use net::rng::RngSource;
use rand::RngExt;

use crate::nemesis::{MeetingFaults, Sequence, faults, millis};
use crate::scenario::Scenario;

pub(super) fn combined_faults(source: &RngSource) -> Scenario {
    let aimed = Sequence::default()
        // Answers are in progress when the leader is frozen, and it reads them when the promises in them have ended.
        .then(500..2000, faults(["slow-link leader-of-0 by 60ms jitter 1ms"]))
        .then(300..900, faults(["freeze leader-of-0"]))
        .then(100..200, faults(["cut-off leader-of-0"]))
        .then(1000..2500, faults(["thaw everyone"]))
        .then(400..800, faults(["heal"]))
        // Votes are not yet synced when the power fails, and the index is not yet flushed.
        .then(0..1, faults(["slow-index-flush everyone by 900ms"]))
        .then(500..1000, faults(["slow-disk everyone by 700ms"]))
        .then(0..1, faults(["crash leader-of-0"]))
        .then(1500..4500, faults(["power-loss everyone"]))
        .then(0..1, faults(["mend-disk everyone"]))
        .then(0..1, faults(["restart everyone"]));
    let busy = |workload: Workload| workload.thinking(millis(10)..millis(150));
    let mut scenario = Scenario {
        clients: [appenders(2), producers(1), readers(2), heads(3)].map(busy).into(),
        fault_phase: millis(16_000),
        ..Scenario::new("combined-faults")
    };
    // Answers must still count after the freeze.
    scenario.shape.config.raft.rpc_deadline = millis(3000);
    // One nemesis would heal what the other has aimed.
    scenario.nemeses = vec![if source.stream("faults meet").random_bool(0.5) {
        Box::new(aimed)
    } else {
        Box::new(MeetingFaults::of(scenario.shape.nodes))
    }];
    scenario
}
