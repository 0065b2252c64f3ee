//! The clients of a swarm run.

use std::ops::Range;
use std::time::Duration;

use jepsen::workload::{Workload, WorkloadKind};
use net::rng::RngSource;
use node::config::OnSnapshot;
use rand::RngExt;

use crate::exploratory::extended_reads::sample_read_settings;
use crate::nemesis::millis;
use crate::scenario::Scenario;

pub(super) fn clients(rng: &mut impl RngExt) -> Vec<Workload> {
    let writers = [
        WorkloadKind::Appenders,
        WorkloadKind::Producers,
        WorkloadKind::FencedProducers,
        WorkloadKind::Closers,
        WorkloadKind::Conditional,
        WorkloadKind::Sequenced,
        WorkloadKind::Recreators,
    ];
    let think = think_time(rng.random_range(40..1000), 40);
    let mut clients: Vec<Workload> = Vec::new();
    let mut some = |rng: &mut dyn rand::Rng, kind, max| {
        let mut workload = Workload::new(kind, rng.random_range(1..=max)).thinking(think.clone());
        workload.long_one_in = [0, 10, 40, 100][rng.random_range(0..4)];
        clients.push(workload);
    };
    // Without a writer and a reader there is nothing to check.
    let first = [WorkloadKind::Appenders, WorkloadKind::Producers][rng.random_range(0..2)];
    some(rng, first, 4);
    some(rng, WorkloadKind::Readers, 3);
    for kind in writers {
        if rng.random_bool(0.35) {
            some(rng, kind, 3);
        }
    }
    for kind in [WorkloadKind::LocalReaders, WorkloadKind::Heads] {
        if rng.random_bool(0.4) {
            some(rng, kind, 2);
        }
    }
    clients
}

/// Client groups with streams of their own, each in a quarter of the runs. Each kind has random numbers of its own, so that none changes
/// what the others do.
pub(super) fn special_clients(scenario: &mut Scenario, source: &RngSource) {
    let kinds = [
        ("mortals", WorkloadKind::ExpiringStreams, 4),
        ("snapshotters", WorkloadKind::Snapshotters, 3),
        ("mortal snapshotters", WorkloadKind::RecreatingSnapshotters, 3),
        ("forkers", WorkloadKind::Forkers, 4),
        ("bucketeers", WorkloadKind::BucketChurn, 3),
        ("keepers", WorkloadKind::Retention, 4),
        ("sole users", WorkloadKind::ModelClients, 4),
    ];
    for (name, kind, max) in kinds {
        let rng = &mut source.stream(&format!("swarm: {name}"));
        if !rng.random_bool(0.25) {
            continue;
        }
        let think = think_time(rng.random_range(100..500), 100);
        let mut workload = Workload::new(kind, rng.random_range(1..=max)).thinking(think);
        workload.long_one_in = 0;
        scenario.clients.push(workload);
        let http = &mut scenario.shape.config.http;
        match kind {
            WorkloadKind::Snapshotters | WorkloadKind::RecreatingSnapshotters => {
                http.snapshot_part = 1 << rng.random_range(10..14);
                if rng.random_bool(0.5) {
                    http.on_snapshot = OnSnapshot::Trim;
                }
            }
            // Forks must be abandoned within the run.
            WorkloadKind::Forkers => http.request_deadline = Duration::from_secs(3),
            _ => {}
        }
    }
}

/// In some runs a producer has several appends in flight.
pub(super) fn pipelined_producers(scenario: &mut Scenario, source: &RngSource) {
    if source.stream("swarm: pipelined producers").random_bool(0.2) {
        let mut workload = Workload::new(WorkloadKind::PipelinedProducers, 1).thinking(millis(300)..millis(1500));
        // Long records could exhaust the bytes that may wait for their predecessors.
        workload.long_one_in = 0;
        scenario.clients.push(workload);
    }
}

/// In some runs, and in most upgrades, the extended readers run. Call it when the limits are final.
pub(super) fn extended_readers(scenario: &mut Scenario, source: &RngSource) {
    let chance = if scenario.shape.begins_old { 0.6 } else { 0.2 };
    if !source.stream("swarm: extended readers").random_bool(chance) {
        return;
    }
    scenario.has_extended_readers = true;
    sample_read_settings(scenario, source);
    let http = &mut scenario.shape.config.http;
    // Forks must be abandoned within the run.
    http.request_deadline = Duration::from_secs(3);
    // Each followed stream is a waiter. Tight limits must still suffice for all clients.
    if http.max_waiters < 1000 {
        http.max_waiters += 50;
        http.max_connections += 90;
    }
}

/// In some runs the subscribers run, which doubles their CPU time. Call it when the limits are final.
pub(super) fn subscribers(scenario: &mut Scenario, source: &RngSource) {
    if !source.stream("swarm: subscribers").random_bool(0.1) {
        return;
    }
    scenario.has_subscribers = true;
    let http = &mut scenario.shape.config.http;
    // Tight limits must still suffice for all clients.
    if http.max_waiters < 1000 {
        http.max_connections += 50;
    }
}

/// In some runs the writes of all clients share requests. Call it when the limits are final.
pub(super) fn batches(scenario: &mut Scenario, source: &RngSource) {
    scenario.batches_writes = source.stream("swarm: batches").random_bool(0.3);
    let http = &mut scenario.shape.config.http;
    // The clients keep their own connections, too.
    if scenario.batches_writes && http.max_connections < 1000 {
        http.max_connections += 30;
    }
}

/// The time between two calls of a client: the square of the sample, so that clients are busy in a few runs and slow in most. Rare events
/// (a leader fails during an append, a conflict in a log) then happen twice as often in the same CPU time as with busy clients alone.
fn think_time(sampled_ms: u64, busy_ms: u64) -> Range<Duration> {
    let max = (sampled_ms * sampled_ms / busy_ms).min(1500);
    millis(max / 20)..millis(max)
}
