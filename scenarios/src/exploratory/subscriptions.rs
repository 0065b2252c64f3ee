//! The subscribers, while leaders fail and subscription state is sent in Raft snapshots. In some runs the members change, and in others the
//! cluster is restored from its backup, or recovered from one node.

use jepsen::workload::{Workload, appenders, readers};
use net::rng::RngSource;
use rand::RngExt;
use sim::cluster::{Shape, access};

use super::lock_interleaving::hold_at_locks;
use crate::nemesis::{Schedule, faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn subscriptions(source: &RngSource) -> Scenario {
    let rng = &mut source.stream("subscriptions");
    let outages = faults([
        "crash leader-of-0",
        "power-loss leader-of-1",
        "isolate leader-of-0",
        "isolate leader-of-1",
        "freeze leader-of-0",
        "cut-off follower-of-1",
        "power-loss everyone",
        "reset-connections anyone",
    ]);
    let slow = |workload: Workload| workload.thinking(millis(50)..millis(400));
    let mut scenario = Scenario {
        shape: Shape::of(3, rng.random_range(2..=3)),
        clients: vec![slow(appenders(1)), slow(readers(1))],
        nemeses: vec![inject_and_heal(outages, 1500..4000, 500..3000)],
        has_subscribers: true,
        fault_phase: millis(16_000),
        ..Scenario::new("subscriptions")
    };
    if rng.random_bool(0.6) {
        // They widen the time between a proposal and its commit, and let messages between groups overtake each other.
        let delays = faults([
            "slow-disk everyone by 100ms",
            "slow-link leader-of-0 by 100ms jitter 200ms",
            "clog leader-of-0 to leader-of-1",
            "clog leader-of-1 to leader-of-0",
        ]);
        scenario.nemeses.push(inject_and_heal(delays, 500..3000, 1000..4000));
    }
    let at = millis(rng.random_range(4000..9000));
    let [restore, recovery, replacement, rejoining] = faults([
        "restore to 3",
        "force-recovery anyone",
        "replace-disk leader-of-0",
        "leave-and-rejoin leader-of-1",
    ]);
    let procedure = match rng.random_range(0..10) {
        0 | 1 => {
            scenario.shape = scenario.shape.with_cold();
            Some(restore)
        }
        2 => Some(recovery),
        3 => Some(replacement),
        4 => Some(rejoining),
        _ => None,
    };
    if let Some(procedure) = procedure {
        scenario.nemeses.push(Box::new(Schedule::new([(at, procedure)])));
    }
    if rng.random_bool(0.25) {
        scenario.engine.suspend = 0.002;
        hold_at_locks(&mut scenario);
    }
    let config = &mut scenario.shape.config;
    if rng.random_bool(0.25) {
        config.access.rules = Some(access::rules());
    }
    if rng.random_bool(0.5) {
        config.raft.snapshot_entries = 20;
        config.raft.keep_entries = 5;
    }
    scenario
}
