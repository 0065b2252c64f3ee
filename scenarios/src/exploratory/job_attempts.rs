//! Leases expire and a webhook receiver has outages, while the leader of their subscriptions fails again and again.

use jepsen::workload::appenders;
use net::rng::RngSource;
use sim::cluster::Shape;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn job_attempts(_: &RngSource) -> Scenario {
    let failovers = faults([
        "crash leader-of-0",
        "power-loss leader-of-0",
        "isolate leader-of-0",
        "freeze leader-of-0",
    ]);
    Scenario {
        shape: Shape::of(3, 1),
        clients: vec![appenders(1).thinking(millis(200)..millis(800))],
        nemeses: vec![inject_and_heal(failovers, 2000..6000, 1500..2500)],
        has_subscribers: true,
        checks_attempts: true,
        fault_phase: millis(60_000),
        ..Scenario::new("job-attempts")
    }
}
