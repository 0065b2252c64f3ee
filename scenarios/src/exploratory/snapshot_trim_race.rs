//! Stream snapshots are published while other clients append, read from them, read below them and delete their streams.
//!
//! A publish takes many steps: an upload of many parts, whose leader may fail between any two, into a stream that may be deleted and
//! recreated before it is complete. A reader that begins with a snapshot must see the whole stream, even if the snapshot is replaced and
//! the stream trimmed meanwhile.

use jepsen::workload::{Workload, appenders, recreating_snapshotters, snapshotters};
use net::rng::RngSource;
use node::config::OnSnapshot;
use rand::RngExt;

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn snapshot_trim_race(rng: &RngSource) -> Scenario {
    let outages = faults([
        "isolate leader-of-0",
        "isolate leader-of-1",
        "crash leader-of-0",
        "power-loss leader-of-1",
        "power-loss follower-of-0",
        "freeze leader-of-0",
        "stop follower-of-1",
    ]);
    let busy = |workload: Workload| workload.thinking(millis(10)..millis(200));
    let mut scenario = Scenario {
        clients: vec![busy(snapshotters(5)), busy(recreating_snapshotters(5)), appenders(1)],
        nemeses: vec![inject_and_heal(outages, 500..3000, 500..3000)],
        ..Scenario::new("snapshot-trim-race")
    };
    let http = &mut scenario.shape.config.http;
    http.snapshot_part = 1 << 10;
    http.stall_timeout = millis(1000);
    if rng.stream("snapshots").random_bool(0.7) {
        http.on_snapshot = OnSnapshot::Trim;
    }
    scenario
}
