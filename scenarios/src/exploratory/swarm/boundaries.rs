//! Events that short runs with random faults rarely reach: freed journal segments, interrupted Raft snapshot transfers, and requests at
//! deadlines.

use jepsen::workload::{deadline_clients, recreators};
use net::rng::RngSource;
use rand::RngExt;

use crate::nemesis::{DeadlineJumps, SnapshotInterruptions, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

/// Applies the options that the seed chooses.
pub(super) fn boundaries(scenario: &mut Scenario, source: &RngSource) {
    segment_turnover(scenario, source);
    // Some runs are meant to have no faults.
    let has_faults = !scenario.nemeses.is_empty();
    if has_faults && scenario.shape.nodes > 1 {
        snapshot_interruptions(scenario, source);
    }
    deadlines(scenario, source, has_faults);
}

/// In some runs a client fills small segments with data that it soon deletes, and the log does not retain them.
fn segment_turnover(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: segment turnover");
    // Bit flips are placed on the assumption that all records are short.
    let may_rot = scenario.clients.iter().all(|workload| workload.long_one_in == 0);
    if !rng.random_bool(0.45) || may_rot {
        return;
    }
    let mut writer = recreators(1).thinking(millis(20)..millis(200));
    (writer.len, writer.long_one_in) = (8_000..24_000, 0);
    scenario.clients.push(writer);
    let config = &mut scenario.shape.config;
    config.http.max_body = config.http.max_body.min(128 << 10);
    config.journal.segment = 192 << 10;
    config.raft.keep_bytes = rng.random_range(0..64 << 10);
    config.index.flush_interval = config.index.flush_interval.min(millis(700));
}

/// In some runs a follower falls behind a short log, and the transfers that follow are interrupted.
fn snapshot_interruptions(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("swarm: snapshot interruptions");
    if !rng.random_bool(0.4) {
        return;
    }
    let config = &mut scenario.shape.config;
    config.raft.keep_entries = 5;
    config.raft.snapshot_entries = rng.random_range(10..30);
    config.raft.snapshot_chunk = 4 << 10;
    config.index.flush_interval = config.index.flush_interval.min(millis(rng.random_range(200..700)));
    let absences = faults(["crash follower-of-0", "isolate follower-of-0"]);
    scenario.nemeses.push(inject_and_heal(absences, 200..2000, 1200..2500));
    scenario.nemeses.push(Box::new(SnapshotInterruptions::default()));
}

/// In some runs clients send requests at the deadlines of their streams, and in most of these the clocks jump there.
fn deadlines(scenario: &mut Scenario, source: &RngSource, has_faults: bool) {
    let rng = &mut source.stream("swarm: deadlines");
    if !rng.random_bool(0.15) {
        return;
    }
    let clients = deadline_clients(rng.random_range(1..=2));
    scenario.clients.push(clients.thinking(millis(10)..millis(150)));
    if has_faults && rng.random_bool(0.85) {
        scenario.nemeses.push(Box::new(DeadlineJumps::new(0, 50..300)));
    }
}
