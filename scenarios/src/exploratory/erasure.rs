//! Deleted data is erased while clients write, machines lose power, leaders change and replicas move.
//!
//! Critical moments: a power loss after a node has confirmed a phase; a coordinator or a leader that is deposed during
//! its step; an upload, a copy or a Raft snapshot that began before a deletion.

use jepsen::workload::{Workload, appenders, readers, recreators, retention};
use net::rng::RngSource;
use rand::RngExt;
use sim::cluster::Shape;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn erasure(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("erasure");
    let outages = faults([
        "power-loss anyone",
        "power-loss everyone",
        "power-loss leader-of-0",
        "crash leader-of-1",
        "isolate leader-of-0",
        "freeze leader-of-1",
    ]);
    let light = |workload: Workload| Workload {
        long_one_in: 0,
        ..workload.thinking(millis(100)..millis(600))
    };
    let mut scenario = Scenario {
        clients: [appenders(1), readers(1), recreators(1), retention(1)]
            .map(light)
            .into(),
        nemeses: vec![inject_and_heal(outages, 2000..7000, 300..3000)],
        has_eraser: true,
        fault_phase: millis(40_000),
        ..Scenario::new("erasure")
    };
    if rng.random_bool(0.3) {
        scenario.shape = Shape::of(4, 2);
        scenario.shape.placement.voters = 3;
        scenario
            .nemeses
            .push(inject_and_heal(faults(["move-replica anyone"]), 3000..12_000, 100..200));
    }
    if rng.random_bool(0.6) {
        scenario.shape = scenario.shape.with_cold();
        let cold = &mut scenario.shape.config.cold;
        cold.disk_cache = 256 << 10;
        cold.reference = [0, 1 << 10][rng.random_range(0..2)];
    }
    let config = &mut scenario.shape.config;
    config.http.max_body = 16 << 10;
    config.http.request_deadline = millis(3000);
    config.journal.segment = 80 << 10;
    config.raft.keep_entries = [20, 200][rng.random_range(0..2)];
    scenario
}
