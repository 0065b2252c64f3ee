//! Streams drop their oldest bytes, by size and by age, while clocks are a little wrong and leaders change.
//!
//! Every node applies retention with the leader's time. Critical are a new leader with another clock, a node that applies entries again,
//! and a reader in the range that is dropped.

use jepsen::workload::{Workload, appenders, forkers, producers, readers, recreators, retention};
use net::rng::RngSource;
use rand::RngExt;
use sim::fault::Fault;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn retention_policies() -> Scenario {
    let clocks = faults([
        "clock-skew leader-of-0 by 100ms",
        "clock-skew leader-of-1 by -100ms",
        "clock-skew a-minority by 100ms",
    ]);
    let outages = faults([
        "isolate leader-of-0",
        "crash leader-of-1",
        "power-loss anyone",
        "power-loss everyone",
        "freeze leader-of-0",
        "stop follower-of-1",
    ]);
    Scenario {
        clients: vec![retention(6).thinking(millis(10)..millis(250)), appenders(1)],
        nemeses: vec![
            inject_and_heal(clocks, 200..2000, 1000..4000),
            inject_and_heal(outages, 1000..4000, 500..3000),
        ],
        clock_error: Some(millis(100)),
        ..Scenario::new("retention")
    }
}

/// Short appends are joined all the time, at different moments on each replica.
///
/// Critical are a trim, a deletion or tiering during the sync of a copy, a tiered run that ends within a joined chunk,
/// and corruption of its parts.
pub(super) fn joining(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("joining");
    let outages = faults(["power-loss anyone", "power-loss everyone", "cut-off follower-of-0"]);
    let disks = faults(["slow-disk anyone by 100ms", "corrupt-record everyone"]);
    let short = |workload: Workload| Workload {
        long_one_in: 0,
        ..workload.thinking(millis(10)..millis(200))
    };
    let mut scenario = Scenario {
        clients: [appenders(2), retention(3), recreators(1), readers(1)]
            .map(short)
            .into(),
        nemeses: vec![
            inject_and_heal(outages, 2000..4000, 300..2000),
            inject_and_heal(disks, 100..500, 500..1500),
        ],
        fault_phase: millis(10_000),
        ..Scenario::new("joining")
    };
    if rng.random_bool(0.5) {
        scenario.shape = scenario.shape.with_cold();
        // Chunks are joined with later ones during their upload.
        let slow_store = [Fault::SlowCold { by: millis(600) }];
        scenario
            .nemeses
            .push(inject_and_heal(slow_store, 100..1000, 2000..4000));
    }
    let config = &mut scenario.shape.config;
    config.cache.tail = [0, 8 << 10][rng.random_range(0..2)];
    config.journal.join_after = millis(rng.random_range(20..150));
    config.journal.join_min = rng.random_range(2..5);
    scenario
}

/// A few bytes that stay are scattered among many that are deleted, in small segments, so that nodes compact their journals all the time.
///
/// Critical are a power loss between a copy and its sync, a reader or a snapshot that has looked up the old location, and a chunk that is
/// deleted or tiered during its copy. Snapshots are read in pages of a few rows, while the state changes.
pub(super) fn journal_compaction(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("journal compaction");
    let outages = faults([
        "power-loss anyone",
        "power-loss everyone",
        "crash anyone",
        "cut-off follower-of-0",
        "cut-off follower-of-1",
    ]);
    let delays = faults([
        "slow-disk anyone by 150ms",
        "slow-link follower-of-0 by 100ms jitter 50ms",
        "slow-link follower-of-1 by 100ms jitter 50ms",
    ]);
    let sized = |workload: Workload, len_max| Workload {
        len: workload.len.start..len_max,
        long_one_in: 0,
        ..workload.thinking(millis(10)..millis(200))
    };
    let mut scenario = Scenario {
        clients: vec![
            sized(appenders(1), 200),
            sized(producers(1), 200),
            sized(retention(3), 14_000),
            sized(recreators(2), 14_000),
            sized(forkers(1), 200),
            readers(2),
        ],
        nemeses: vec![
            inject_and_heal(outages, 1000..3000, 300..3000),
            inject_and_heal(delays, 200..1500, 1000..4000),
        ],
        ..Scenario::new("journal-compaction")
    };
    if rng.random_bool(0.3) {
        scenario.shape = scenario.shape.with_cold();
    }
    if rng.random_bool(0.3) {
        (scenario.engine.suspend, scenario.engine.stall_max) = (0.1, millis(100));
    }
    let config = &mut scenario.shape.config;
    config.http.max_body = 16 << 10;
    // Forks must be abandoned within the run.
    config.http.request_deadline = millis(3000);
    config.journal.segment = 80 << 10;
    config.index.flush_interval = millis(rng.random_range(150..700));
    config.cache.tail = 0;
    config.raft.keep_bytes = rng.random_range(0..64 << 10);
    config.raft.keep_entries = rng.random_range(10..30);
    if rng.random_bool(0.5) {
        // Followers that were cut off need snapshots.
        config.raft.hold_bytes = config.journal.segment;
    }
    config.raft.snapshot_chunk = 4 << 10;
    scenario
}
