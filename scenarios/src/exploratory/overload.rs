//! Nodes with small limits are overloaded: they reject readers, bodies and connections, and regain their capacity afterwards.

use jepsen::workload::{appenders, model_clients, producers, readers, tailers};

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn overload() -> Scenario {
    let overloads = faults(["overload leader-of-0", "overload anyone"]);
    let outages = faults(["reset-connections anyone", "stop anyone", "slow-disk anyone by 100ms"]);
    let mut scenario = Scenario {
        clients: vec![appenders(2), producers(1), readers(1), tailers(3), model_clients(1)],
        nemeses: vec![
            inject_and_heal(overloads, 500..2000, 1000..4000),
            inject_and_heal(outages, 2000..6000, 500..2000),
        ],
        fault_phase: millis(10_000),
        ..Scenario::new("overload")
    };
    let http = &mut scenario.shape.config.http;
    http.max_waiters = 12;
    http.max_connections = 50;
    http.max_body = 128 << 10;
    http.max_inflight = 1 << 20;
    // Bodies count as slow after this time, which is longer than clients pause.
    http.stall_timeout = millis(1500);
    scenario
}

pub(super) fn greedy_tenant() -> Scenario {
    let outages = faults(["reset-connections anyone", "crash anyone", "slow-disk anyone by 100ms"]);
    let mut scenario = Scenario {
        clients: vec![producers(1), readers(1), tailers(2)],
        nemeses: vec![
            inject_and_heal(faults(["greedy-tenant anyone"]), 200..600, 1500..4000),
            inject_and_heal(outages, 4000..9000, 500..2000),
        ],
        fault_phase: millis(12_000),
        ..Scenario::new("greedy-tenant")
    };
    let config = &mut scenario.shape.config;
    config.access.rules = Some(sim::cluster::access::rules());
    config.cache.read_piece = 256 << 10;
    config.http.max_read = 1 << 20;
    config.http.max_read_memory = 8 << 20;
    config.http.max_waiters = 24;
    config.http.max_connections = 60;
    config.http.max_body = 128 << 10;
    config.http.max_inflight = 1 << 20;
    scenario
}
