//! Creates, closes and idle timeouts, while leaders fail, their responses are lost, and the whole cluster is down.

use jepsen::workload::{closers, readers, recreators};

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn stream_endings() -> Scenario {
    let outages = faults([
        "one-way leader-of-0 to follower-of-0",
        "one-way leader-of-1 to follower-of-1",
        "freeze leader-of-0",
        "crash leader-of-1",
        "power-loss everyone",
    ]);
    let mut scenario = Scenario {
        clients: vec![closers(2), recreators(3), readers(1)],
        nemeses: vec![
            inject_and_heal(outages, 1000..3000, 500..3000),
            inject_and_heal(faults(["reset-connections everyone"]), 1000..3000, 10..20),
        ],
        has_extended_readers: true,
        ..Scenario::new("stream-endings")
    };
    // Forks must be abandoned within the run.
    scenario.shape.config.http.request_deadline = millis(3000);
    scenario
}
