//! The extended readers, while their data is tiered, sent in Raft snapshots, and replayed after restarts. In half of the runs the cluster
//! is restored from its backup, or recovered from one node.

use jepsen::workload::{Workload, appenders, readers};
use net::rng::RngSource;
use rand::RngExt;

use super::lock_interleaving::hold_at_locks;
use super::tiering::{object_store_faults, sample_reference};
use crate::nemesis::{Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn extended_reads(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("extended reads");
    let outages = faults([
        "crash leader-of-0",
        "isolate leader-of-1",
        "crash follower-of-0",
        "cut-off follower-of-1",
        "isolate follower-of-0",
        "power-loss everyone",
        "reset-connections anyone",
    ]);
    let slow = |workload: Workload| workload.thinking(millis(50)..millis(400));
    let mut scenario = Scenario {
        clients: vec![slow(appenders(1)), slow(readers(1))],
        nemeses: vec![inject_and_heal(outages, 1500..4000, 500..3000)],
        has_extended_readers: true,
        fault_phase: millis(16_000),
        ..Scenario::new("extended-reads")
    };
    if rng.random_bool(0.75) {
        scenario.shape = scenario.shape.with_cold();
        if rng.random_bool(0.3) {
            sample_reference(&mut scenario.shape.config, rng);
        }
        if rng.random_bool(0.5) {
            let faults = object_store_faults(rng);
            scenario.nemeses.push(inject_and_heal(faults, 2000..5000, 300..3000));
        }
    }
    if rng.random_bool(0.5) {
        let [restore, recovery] = faults(["restore to 3", "force-recovery anyone"]);
        let restores = scenario.shape.config.cold.has_backup() && rng.random_bool(0.7);
        let rollback = if restores { restore } else { recovery };
        let at = millis(rng.random_range(4000..9000));
        scenario.nemeses.push(Box::new(Schedule::new([(at, rollback)])));
    }
    if rng.random_bool(0.3) {
        scenario.engine.suspend = 0.002;
        hold_at_locks(&mut scenario);
    }
    let config = &mut scenario.shape.config;
    // Forks must be abandoned within the run.
    config.http.request_deadline = millis(3000);
    (config.raft.snapshot_entries, config.raft.keep_entries) = (20, 5);
    if rng.random_bool(0.5) {
        (config.cache.tail, config.cache.read_piece) = (0, 4 << 10);
    }
    sample_read_settings(&mut scenario, source);
    scenario
}

/// Samples the settings that only the extended readers use.
pub(super) fn sample_read_settings(scenario: &mut Scenario, source: &RngSource) {
    let rng = &mut source.stream("extended reads: settings");
    let http = &mut scenario.shape.config.http;
    http.state_offsets = rng.random_bool(0.6);
    if rng.random_bool(0.5) {
        http.stream_roots = vec!["/db".to_owned(), "/v1/streams".to_owned()];
    }
}
