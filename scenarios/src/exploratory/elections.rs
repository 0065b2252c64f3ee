//! Power fails at critical moments of an election: after a vote, and after a replaced leader has returned.
//!
//! A forgotten vote can be given twice. The uncommitted tail of a replaced leader is truncated; if the truncation is forgotten, the tail
//! returns.

use jepsen::workload::{Workload, appenders, heads, producers, readers};

use crate::nemesis::{Sequence, faults, millis};
use crate::scenario::Scenario;

pub(super) fn election_power_loss() -> Scenario {
    let leader_fails = faults([
        "crash leader-of-0",
        "isolate leader-of-0",
        "freeze leader-of-0",
        "cut-off leader-of-1",
    ]);
    let power_fails = faults([
        "power-loss a-minority",
        "power-loss follower-of-0",
        "power-loss everyone",
    ]);
    // The second fault falls into the election; the restart is quick enough for a second vote in the same term.
    let nemesis = Sequence::default()
        .then(800..3000, leader_fails)
        .then(900..2600, power_fails.clone())
        .then(10..300, faults(["restart everyone"]))
        .then(10..900, power_fails)
        .then(10..300, faults(["restart everyone"]))
        .then(200..3000, faults(["heal"]))
        .then(0..1, faults(["thaw everyone"]));
    Scenario {
        clients: vec![appenders(3), producers(2), readers(2), heads(1)],
        nemeses: vec![Box::new(nemesis)],
        ..Scenario::new("election-power-loss")
    }
}

/// The others restart while an isolated leader may still answer reads from its lease.
pub(super) fn restart_within_a_lease() -> Scenario {
    let nemesis = Sequence::default()
        .then(500..2000, faults(["isolate leader-of-0", "isolate leader-of-1"]))
        .then(0..30, faults(["crash follower-of-0", "power-loss follower-of-0"]))
        .then(0..30, faults(["crash follower-of-0", "power-loss follower-of-0"]))
        .then(1..60, faults(["restart everyone"]))
        .then(1000..3000, faults(["heal"]));
    let busy = |workload: Workload| workload.thinking(millis(1)..millis(25));
    Scenario {
        clients: vec![busy(appenders(2)), busy(readers(2)), busy(heads(2))],
        nemeses: vec![Box::new(nemesis)],
        fault_phase: millis(8000),
        ..Scenario::new("restart-within-a-lease")
    }
}

pub(super) fn deposed_leader() -> Scenario {
    let power_fails = faults([
        "power-loss everyone",
        "power-loss everyone",
        "crash everyone",
        "power-loss follower-of-0",
    ]);
    // The leader is isolated for long enough to be replaced; power fails soon after its tail was truncated, before anything is flushed.
    // Slow disks and small batches stretch the time between the truncation and the end of the new tail.
    let nemesis = Sequence::default()
        .then(500..2000, faults(["isolate leader-of-0", "isolate leader-of-1"]))
        .then(2500..4500, faults(["slow-disk everyone by 40ms"]))
        .then(0..1, faults(["heal"]))
        .then(300..1500, power_fails)
        .then(0..1, faults(["mend-disk everyone"]))
        .then(50..800, faults(["restart everyone"]));
    let busy = |workload: Workload| workload.thinking(millis(10)..millis(200));
    let mut scenario = Scenario {
        clients: vec![busy(appenders(8)), busy(producers(2)), readers(3)],
        nemeses: vec![Box::new(nemesis)],
        ..Scenario::new("deposed-leader")
    };
    let raft = &mut scenario.shape.config.raft;
    (raft.batch_entries, raft.appends_in_flight) = (2, 1);
    scenario
}
