//! Tasks are suspended at lock acquisitions, so that others run in between. A single thread shows such races in no other way.

use jepsen::workload::{
    appenders, closers, forkers, heads, model_clients, pipelined_producers, producers, recreators, snapshotters,
    tailers,
};
use net::rng::RngSource;
use node::config::OnSnapshot;
use rand::RngExt;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn lock_interleaving(source: &RngSource) -> Scenario {
    let outages = faults(["isolate leader-of-0", "stop leader-of-1", "power-loss anyone"]);
    let rng = &mut source.stream("between locks");
    // Where appends are rare, a reader that missed one is not woken by the next.
    let is_quiet = rng.random_bool(0.5);
    let clients = if is_quiet {
        vec![
            appenders(1).thinking(millis(2000)..millis(6000)),
            // The second append of a burst comes just when the readers of the first begin to wait again.
            pipelined_producers(1).thinking(millis(1500)..millis(3000)),
            tailers(12).thinking(millis(0)..millis(5)),
        ]
    } else {
        vec![
            appenders(3).thinking(millis(1)..millis(60)),
            producers(1),
            tailers(4),
            heads(2).thinking(millis(1)..millis(30)),
            closers(1),
            recreators(1),
            snapshotters(1),
            forkers(1),
            model_clients(2),
        ]
    };
    let mut scenario = Scenario {
        clients,
        nemeses: vec![inject_and_heal(outages, 1000..5000, 300..2000)],
        fault_phase: millis(10_000),
        ..Scenario::new("lock-interleaving")
    };
    // Many short suspensions, or few and long ones.
    if rng.random_bool(0.5) {
        (scenario.engine.suspend, scenario.engine.defer_max) = (0.2, millis(10));
    } else {
        (scenario.engine.suspend, scenario.engine.stall_max) = (0.02, millis(100));
    }
    // More streams than are cached, so that they are read from the index again and again.
    scenario.shape.config.cache.tail = 8 << 10;
    scenario.shape.config.cache.streams = 16;
    scenario.streams = if is_quiet { 2 } else { 50 };
    scenario.shape.config.http.request_deadline = millis(3000);
    if is_quiet {
        // Longer than a change may take to arrive.
        scenario.shape.config.http.long_poll_timeout = millis(4000);
        // A heartbeat would wake a reader that was not told.
        scenario.shape.config.http.sse_heartbeat = millis(5000);
        scenario.recovery_phase = millis(15_000);
    }
    let rng = &mut source.stream("between locks: holds");
    if rng.random_bool(0.5) {
        (scenario.engine.suspend, scenario.engine.stall_max) = (0.002, millis(0));
        hold_at_locks(&mut scenario);
        if !is_quiet {
            contend_for_views(&mut scenario, rng);
        }
    }
    scenario
}

/// Holds tasks at lock sites, if the scenario suspends tasks. Two holds in a row do not cause an election.
pub(super) fn hold_at_locks(scenario: &mut Scenario) {
    if scenario.engine.suspend > 0.0 {
        let election_ms = scenario.shape.config.raft.election_min.as_millis() as u64;
        scenario.engine.hold_max = millis((election_ms / 5).min(200));
    }
}

/// Makes the state change under the views: streams are trimmed while they are read, and followers need Raft snapshots.
fn contend_for_views(scenario: &mut Scenario, rng: &mut impl RngExt) {
    if rng.random_bool(0.5) {
        scenario.streams = 3;
    }
    scenario.clients.push(snapshotters(3).thinking(millis(5)..millis(60)));
    let config = &mut scenario.shape.config;
    config.http.on_snapshot = OnSnapshot::Trim;
    (config.raft.snapshot_entries, config.raft.keep_entries) = (30, 5);
    let away = faults(["crash follower-of-0", "cut-off follower-of-1"]);
    scenario.nemeses = vec![inject_and_heal(away, 500..1500, 2500..4000)];
}
