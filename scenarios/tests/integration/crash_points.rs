//! Directed tests of power losses in every single disk operation.

use std::sync::Arc;
use std::time::Duration;

use jepsen::history::Ending;
use jepsen::record::Tag;
use scenarios::directed::{DirectedTest, TestCluster};
use sim::cluster::Shape;
use sim::fault::Fault;

/// Appends through a recovered node. All nodes must then have the acknowledged records, and may have the unknown one.
async fn assert_durable(t: &TestCluster, node: usize, log: &Arc<str>, mut acked: Vec<Tag>, unknown: Option<Tag>) {
    acked.push(t.stores(node, log).await);
    for node in 0..3 {
        let mut seen = t.read(node, log).await.expect("the cluster is healthy");
        seen.retain(|tag| Some(*tag) != unknown);
        assert_eq!(seen, acked);
    }
}

/// Power fails in each of the next disk operations of a leader or a follower, during appends and during a start. Acknowledged appends are
/// stored afterwards, once and in order.
#[test]
fn a_machine_may_lose_power_in_any_disk_operation() {
    const OPERATIONS: u32 = 40;
    for (leads, starting) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut died = 0;
        for operation in 0..OPERATIONS {
            println!("operation {operation}, leads: {leads}, starting: {starting}");
            died += DirectedTest::seed(0xd1e0 + u64::from(operation)).run(move |t| async move {
                let log = t.create("log").await;
                let damaged = (t.leader() + usize::from(!leads)) % 3;
                let mut acked = vec![t.stores(damaged, &log).await];
                if starting {
                    t.inject(Fault::Crash(t.at(damaged)));
                }
                let target = t.at(damaged);
                t.inject(Fault::DieInOperation {
                    target,
                    after: operation,
                });
                if starting {
                    t.inject(Fault::Restart(t.at(damaged)));
                    t.pass_ms(1500).await;
                }
                let mut unknown = None;
                for _ in 0..12 {
                    let append = t.record();
                    if !matches!(t.append(damaged, &log, &append).await, Ending::Done(_)) {
                        unknown = append.tag;
                        break;
                    }
                    acked.extend(append.tag);
                }
                let has_died = !t.runs(damaged);
                t.inject(Fault::PowerLoss(t.at(damaged)));
                t.heal().await;
                assert_durable(&t, damaged, &log, acked, unknown).await;
                u32::from(has_died)
            });
        }
        assert!(
            died >= OPERATIONS / 2,
            "only {died} of {OPERATIONS} operations happened"
        );
    }
}

/// The same while a follower installs a snapshot and frees the journal that it replaces; and while a replaced leader truncates entries
/// that no other node has.
#[test]
fn a_machine_may_lose_power_in_any_disk_operation_of_a_snapshot_and_of_a_conflict() {
    for (conflict, operations) in [(false, 60), (true, 12)] {
        let (mut died, mut installed) = (0, 0);
        for operation in 0..operations {
            println!("operation {operation}, conflict: {conflict}");
            let small = |shape: &mut Shape| {
                let config = &mut shape.config;
                (config.raft.snapshot_entries, config.raft.keep_entries) = (10, 5);
                config.raft.snapshot_chunk = 4 << 10;
                config.journal.segment = 80 << 10;
                config.http.max_body = 4 << 10;
                config.index.flush_interval = Duration::from_millis(200);
            };
            let test = DirectedTest::seed(0xd1e5_0000 + u64::from(operation)).set(small);
            let (has_died, has_installed) = test.run(move |t| async move {
                let log = t.create("log").await;
                let leader = t.leader();
                let damaged = (leader + usize::from(!conflict)) % 3;
                let mut acked = vec![t.stores(damaged, &log).await];
                let mut unknown = None;
                if conflict {
                    t.inject(Fault::Split(t.at(damaged)));
                    let append = t.record();
                    unknown = append.tag;
                    let alone = t.append(damaged, &log, &append).await;
                    assert!(!matches!(alone, Ending::Done(_)), "{alone:?}");
                } else {
                    t.inject(Fault::Crash(t.at(damaged)));
                }
                // Large records, and many of them before a snapshot, so that segments are freed.
                let others = (damaged + 1) % 3;
                for _ in 0..if conflict { 3 } else { 40 } {
                    acked.push(t.stores_long(others, &log, 3 << 10).await);
                }
                t.pass_ms(600).await;
                let target = t.at(damaged);
                t.inject(Fault::DieInOperation {
                    target,
                    after: operation,
                });
                let restart = Fault::Restart(t.at(damaged));
                t.inject(if conflict { Fault::Heal } else { restart });
                t.pass_ms(2500).await;
                let has_died = !t.runs(damaged);
                t.inject(Fault::PowerLoss(t.at(damaged)));
                t.heal().await;
                let has_installed = t.snapshots(damaged) > 0;
                assert_durable(&t, damaged, &log, acked, unknown).await;
                (has_died, has_installed)
            });
            died += u32::from(has_died);
            installed += u32::from(has_installed);
        }
        assert!(
            died >= operations / 4 * 3,
            "only {died} of {operations} operations happened"
        );
        assert_eq!(installed, if conflict { 0 } else { died }, "snapshots");
    }
}
