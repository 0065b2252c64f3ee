//! The settings of the nodes, the network and the engine in a swarm run.

use std::time::Duration;

use net::rng::RngSource;
use rand::RngExt;

use crate::nemesis::millis;
use crate::scenario::Scenario;

pub(super) fn settings(scenario: &mut Scenario, rng: &mut impl RngExt) {
    let raft = &mut scenario.shape.config.raft;
    if rng.random_bool(0.5) {
        // A follower that is further behind needs a snapshot. The log must keep at least what arrives while one is sent, or the follower
        // needs another one, for as long as clients are busy.
        raft.keep_entries = rng.random_range(50..200);
        raft.snapshot_entries = raft.keep_entries + rng.random_range(10..200);
        raft.snapshot_chunk = 1 << rng.random_range(12..16);
    }
    if rng.random_bool(0.3) {
        scenario.shape.config.cache.tail = 8 << 10;
    }
    if rng.random_bool(0.3) {
        scenario.shape.config.index.flush_interval = millis(rng.random_range(100..5000));
    }
    if rng.random_bool(0.4) {
        scenario.net.link.latency = Duration::from_micros(rng.random_range(50..20_000));
        scenario.net.link.jitter = Duration::from_micros(rng.random_range(1..20_000));
    }
    scenario.net.partial = rng.random_range(0.0..0.3);
    if rng.random_bool(0.5) {
        scenario.engine.defer = rng.random_range(0.0..0.08);
        scenario.engine.defer_max = Duration::from_micros(rng.random_range(10..20_000));
    }
}

/// With slow clients, logs are short: snapshots come after fewer entries.
pub(super) fn scale_snapshots(scenario: &mut Scenario) {
    let raft = &mut scenario.shape.config.raft;
    let slowest = scenario.clients.iter().map(|workload| workload.think.end).max();
    let factor = slowest.map_or(1, |slow| slow.as_millis() as u64 / 250).max(1);
    raft.snapshot_entries = (raft.snapshot_entries / factor).max(10);
    raft.keep_entries = (raft.keep_entries / factor).max(5);
}

/// In some runs tasks lose their core where they take a lock, and others run between two locks.
pub(super) fn suspensions(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: suspensions");
    if rng.random_bool(0.25) {
        scenario.engine.suspend = [0.002, 0.02, 0.1][rng.random_range(0..3)];
    }
}

/// In some runs timers are coarse, as on real machines: far more happens at the same moment.
pub(super) fn ticks(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: ticks");
    if rng.random_bool(0.25) {
        scenario.engine.tick = Duration::from_micros([100, 1_000, 10_000][rng.random_range(0..3)]);
    }
}
