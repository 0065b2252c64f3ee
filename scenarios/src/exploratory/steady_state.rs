//! An ordinary minute: about five hundred calls, records of some hundred bytes, now and then a fault. What `cargo sim bench` measures.

use jepsen::workload::{Workload, appenders, heads, producers, readers};
use node::config::{Config, Raft};

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn steady_state() -> Scenario {
    let leaders = faults([
        "isolate leader-of-0",
        "crash leader-of-1",
        "power-loss leader-of-0",
        "freeze leader-of-1",
    ]);
    let steady = |workload: Workload| Workload {
        think: millis(20)..millis(1200),
        long_one_in: 0,
        ..workload
    };
    let mut scenario = Scenario {
        clients: [appenders(2), producers(1), readers(2), heads(1)].map(steady).into(),
        nemeses: vec![inject_and_heal(leaders, 5000..10_000, 1500..4000)],
        fault_phase: millis(52_000),
        ..Scenario::new("steady-state")
    };
    // The defaults of a node: other scenarios have shorter elections and flushes, to have more of them.
    let (config, defaults) = (&mut scenario.shape.config, Config::default());
    config.index.flush_interval = defaults.index.flush_interval;
    config.raft = Raft {
        heartbeat: defaults.raft.heartbeat,
        election_min: defaults.raft.election_min,
        election_max: defaults.raft.election_max,
        lease: defaults.raft.lease,
        rpc_deadline: defaults.raft.rpc_deadline,
        ..config.raft
    };
    scenario
}
