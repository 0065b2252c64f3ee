//! Live readers at the tail while leaders change, nodes fail, and streams are closed or recreated.
//!
//! A reader checks for new data and then waits; what arrives in between must still wake it. And a name is not a stream: a reader of a
//! deleted stream must see nothing of the one recreated under its name.

use jepsen::checker::live_read_freshness;
use jepsen::workload::{appenders, closers, local_readers, recreators, tailers};
use sim::cluster::Shape;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

/// Live readers while leaders change and nodes fail.
pub(super) fn tailing_readers() -> Scenario {
    let outages = faults([
        "isolate leader-of-0",
        "crash anyone",
        "power-loss leader-of-1",
        "freeze a-minority",
        "reset-connections anyone",
        "stop anyone",
    ]);
    Scenario {
        clients: vec![appenders(3).thinking(millis(20)..millis(900)), tailers(5), closers(1)],
        nemeses: vec![inject_and_heal(outages, 500..4000, 500..3000)],
        ..Scenario::new("tailing-readers")
    }
}

/// Streams are quiet for long. In a busy stream, a reader that missed a change is woken by the next one; here it keeps waiting.
pub(super) fn idle_stream_tailing() -> Scenario {
    let leaders = faults(["isolate leader-of-0", "crash leader-of-1"]);
    let mut scenario = Scenario {
        clients: vec![
            appenders(2).thinking(millis(2000)..millis(9000)),
            tailers(10).thinking(millis(1)..millis(100)),
        ],
        nemeses: vec![inject_and_heal(leaders, 500..1500, 300..1000)],
        fault_phase: millis(4000),
        recovery_phase: millis(30_000),
        ..Scenario::new("idle-stream-tailing")
    };
    // Longer than a change may take to arrive: a reader that missed one is still waiting then.
    scenario.shape.config.http.long_poll_timeout = millis(4000);
    scenario
}

/// Readers wait at an isolated follower, which gets the rare appends to their streams only within a snapshot.
pub(super) fn tailing_across_raft_snapshot() -> Scenario {
    let mut scenario = Scenario {
        shape: Shape::of(3, 1),
        clients: vec![
            appenders(2).thinking(millis(1500)..millis(4000)),
            tailers(24).thinking(millis(1)..millis(100)),
            // They show what a node has.
            local_readers(2).thinking(millis(20)..millis(150)),
            // They fill the log with other streams. Many, because one that calls the isolated node waits.
            recreators(6).thinking(millis(50)..millis(200)),
        ],
        nemeses: vec![inject_and_heal(
            faults(["isolate follower-of-0"]),
            1500..3000,
            600..1500,
        )],
        ..Scenario::new("tailing-across-raft-snapshot")
    };
    scenario.properties.push(live_read_freshness::PROPERTY);
    let config = &mut scenario.shape.config;
    (config.raft.snapshot_entries, config.raft.keep_entries) = (10, 5);
    // Nothing else wakes a reader.
    (config.http.long_poll_timeout, config.http.sse_heartbeat) = (millis(5000), millis(6000));
    scenario
}

/// Streams are deleted and recreated while readers wait at their tails.
pub(super) fn recreation_while_tailing() -> Scenario {
    let outages = faults(["isolate leader-of-0", "crash anyone", "freeze anyone"]);
    Scenario {
        // One of each content type.
        streams: 3,
        clients: vec![recreators(5), tailers(6), appenders(1)],
        nemeses: vec![inject_and_heal(outages, 1000..5000, 300..2000)],
        ..Scenario::new("recreation-while-tailing")
    }
}
