//! Streams with random options, each with a single client whose model predicts every response.

use jepsen::workload::{appenders, deadline_clients, model_clients, readers};
use net::rng::RngSource;
use rand::RngExt;
use sim::fault::{Fault, Target};

use crate::nemesis::{DeadlineJumps, Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn stream_options(source: &RngSource) -> Scenario {
    let outages = faults([
        "stop leader-of-0",
        "crash leader-of-1",
        "power-loss anyone",
        "isolate leader-of-0",
    ]);
    let mut users = model_clients(8).thinking(millis(5)..millis(60));
    users.long_one_in = 200;
    let mut scenario = Scenario {
        clients: vec![users, appenders(1), readers(1)],
        nemeses: vec![inject_and_heal(outages, 3000..9000, 500..2000)],
        clock_error: Some(millis(0)),
        ..Scenario::new("stream-options")
    };
    if source.stream("options").random_bool(0.5) {
        scenario.shape = scenario.shape.with_cold();
    }
    scenario
}

/// All clocks go ahead together, by minutes, days and years: streams with long lifetimes must end, too, and not before their time.
/// Then the clocks jump to just before and just after the deadlines of streams. No jump may shorten the grace period of an object.
pub(super) fn long_term_expiry() -> Scenario {
    const DAY_MS: i64 = 86_400_000;
    let steps = [40_000, 300_000, DAY_MS / 2, 4 * DAY_MS, 300 * DAY_MS, 1500 * DAY_MS];
    let jumps = (1..).zip(steps).map(|(step, by_ms)| {
        let whom = Target::Everyone;
        (millis(step * 1000), Fault::ClockJump { whom, by_ms })
    });
    let mut users = model_clients(5).thinking(millis(20)..millis(140));
    users.long_one_in = 200;
    let scenario = Scenario::new("long-term-expiry");
    Scenario {
        shape: scenario.shape.clone().with_cold(),
        clients: vec![users, appenders(1), deadline_clients(3).thinking(millis(5)..millis(60))],
        nemeses: vec![
            Box::new(Schedule::new(jumps)),
            Box::new(DeadlineJumps::new(7000, 20..80)),
        ],
        fault_phase: millis(10_500),
        ..scenario
    }
}
