//! A follower was away until the others have purged the log that it lacks, so that it needs a snapshot.
//!
//! The critical fault is a crash while the snapshot is received: an incomplete one must not count.

use jepsen::workload::{
    Workload, appenders, closers, fenced_producers, forkers, model_clients, producers, readers, recreators, retention,
    snapshotters, tailers,
};
use net::rng::RngSource;
use rand::RngExt;

use super::lock_interleaving::hold_at_locks;
use crate::nemesis::{Schedule, faults, inject_and_heal_after, millis};
use crate::scenario::Scenario;

/// For how long only one follower is away.
const AWAY_MS: u64 = 4000;

pub(super) fn snapshot_catch_up(source: &RngSource) -> Scenario {
    // Later, one nemesis heals early what another injected, or both leave no majority to write: by chance the log would never be purged.
    // Once it must be.
    let [freeze, thaw] = faults(["freeze follower-of-0", "thaw everyone"]);
    let long_away = Schedule::new([(millis(200), freeze), (millis(AWAY_MS), thaw)]);
    let rng = &mut source.stream("snapshot catch-up");
    let mut away = faults(["cut-off follower-of-0", "freeze follower-of-1"]).to_vec();
    let mut interruptions = faults(["reset-connections anyone"]).to_vec();
    // A restart hides what a broken transfer has left in memory, or has left to the next start.
    if rng.random_bool(0.6) {
        away.extend(faults(["crash follower-of-0", "power-loss follower-of-1"]));
        interruptions.extend(faults(["power-loss anyone", "crash anyone"]));
    } else {
        interruptions.extend(faults(["cut-off leader-of-0", "cut-off leader-of-1"]));
    }
    // A snapshot must take a while, so that faults fall into it. While the sender's disk stalls, no piece is on its way, and the receiver
    // may restart without any error at the sender.
    let slow = faults([
        "slow-link follower-of-0 by 150ms jitter 50ms",
        "slow-link follower-of-1 by 150ms jitter 50ms",
        "slow-disk follower-of-0 by 150ms",
        "stall-disk leader-of-0 200000ppm by 1500ms",
        "stall-disk leader-of-1 200000ppm by 1500ms",
    ]);
    let busy = |workload: Workload| workload.thinking(millis(5)..millis(150));
    let mut scenario = Scenario {
        clients: vec![
            busy(appenders(3)),
            busy(producers(3)),
            fenced_producers(2),
            readers(2),
            closers(1),
            recreators(1),
        ],
        nemeses: vec![
            Box::new(long_away),
            inject_and_heal_after(AWAY_MS, away, 200..2500, 3000..8000),
            inject_and_heal_after(AWAY_MS, interruptions, 1000..3000, 50..600),
            inject_and_heal_after(AWAY_MS - 1000, slow, 500..2000, 2000..5000),
        ],
        ..Scenario::new("snapshot-catch-up")
    };
    // Every kind of row must arrive, and readers that wait must learn of it.
    if rng.random_bool(0.5) {
        let others = [model_clients(2), retention(1), snapshotters(1), forkers(1), tailers(2)];
        scenario.clients.extend(others);
        // Forks must be abandoned within the run.
        scenario.shape.config.http.request_deadline = millis(3000);
    }
    if rng.random_bool(0.3) {
        (scenario.engine.suspend, scenario.engine.stall_max) = (0.1, millis(100));
    } else if source.stream("snapshot catch-up: holds").random_bool(0.4) {
        scenario.engine.suspend = 0.002;
        hold_at_locks(&mut scenario);
    }
    let raft = &mut scenario.shape.config.raft;
    (raft.snapshot_entries, raft.keep_entries) = (30, 5);
    raft.snapshot_chunk = 4 << 10;
    scenario
}
