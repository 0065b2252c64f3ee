//! Directed tests of the rebuild of a corrupt index, and of sectors that cannot be read.

use std::sync::Arc;

use jepsen::record::Tag;
use node::ids::GroupId;
use scenarios::directed::{DirectedTest, TestCluster};
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

use crate::shapes::{single, without_logs};

/// Long enough for the index to be flushed, the log to be purged and backed up, or a node to restart twice.
const SETTLE_MS: u64 = 6000;

fn is_purged(t: &TestCluster, node: usize) -> bool {
    let node = t.node(node).expect("it runs");
    node.groups().status_of(GroupId(0)).purged.is_some()
}

async fn assert_serves(t: &TestCluster, node: usize, log: &Arc<str>, acked: &Vec<Tag>) {
    // The first request finds the client's connection dead.
    let _reconnect = t.read(node, &"other".into()).await;
    assert_eq!(t.read(node, log).await.as_ref(), Ok(acked), "node {node}");
    assert_eq!(t.integrity(node).corrupt, 0, "node {node}");
}

#[test]
fn a_single_node_rebuilds_its_index_from_the_backup_and_the_rest_of_its_log() {
    let test = DirectedTest::seed(0xbac4).set(|shape| *shape = shape.clone().with_cold());
    test.set(single).set(without_logs).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = Vec::new();
        for _ in 0..2 {
            acked.extend(t.stores_many(0, &log, 20).await);
            t.pass_ms(SETTLE_MS).await;
        }
        assert!(is_purged(&t, 0) && t.full_backups() > 0);
        acked.extend(t.stores_many(0, &log, 3).await);
        t.inject(Fault::PowerLoss(t.at(0)));
        t.index(0).wipe();
        t.heal().await;
        t.pass_ms(SETTLE_MS).await;
        assert_serves(&t, 0, &log, &acked).await;
        assert_eq!(t.exit_reasons(), [""; 0]);
    });
}

/// The intact node cannot be elected, because the others have longer logs.
#[test]
fn a_majority_rebuilds_its_indexes_from_a_follower_that_lacks_the_last_writes() {
    let keeps_some =
        |shape: &mut Shape| (shape.config.raft.snapshot_entries, shape.config.raft.keep_entries) = (20, 20);
    DirectedTest::seed(0x2bad).set(keeps_some).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = t.stores_many(0, &log, 40).await;
        t.pass_ms(SETTLE_MS).await;
        let leader = t.leader();
        let (other, intact) = ((leader + 1) % 3, (leader + 2) % 3);
        t.inject(Fault::Crash(t.at(intact)));
        acked.extend(t.stores_many(leader, &log, 3).await);
        assert!(is_purged(&t, leader) && is_purged(&t, other));
        let members = || [leader, other].map(|node| t.node(node).unwrap().member_id());
        let before = members();
        t.inject(Fault::PowerLoss(Target::Everyone));
        t.index(leader).wipe();
        t.index(other).wipe();
        t.heal().await;
        t.pass_ms(SETTLE_MS).await;
        for node in 0..3 {
            assert_serves(&t, node, &log, &acked).await;
        }
        assert_eq!(members(), before);
    });
}

/// The group moves on meanwhile, so the state that the node fetches is beyond its log and its term.
#[test]
fn a_power_loss_at_any_step_of_a_rebuild_loses_nothing() {
    DirectedTest::seed(0x57e9).set(without_logs).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = t.stores_many(0, &log, 30).await;
        t.pass_ms(SETTLE_MS).await;
        let node = t.leader();
        let (other, member) = ((node + 1) % 3, t.node(node).unwrap().member_id());
        t.inject(Fault::PowerLoss(t.at(node)));
        t.index(node).wipe();
        t.pass_ms(SETTLE_MS).await;
        acked.extend(t.stores_many(other, &log, 3).await);
        for operations in (0..).step_by(3) {
            t.disk(node).change(|faults| faults.hang_after = Some(operations));
            t.inject(Fault::Restart(t.at(node)));
            t.pass_ms(400).await;
            if t.runs(node) {
                break;
            }
            t.inject(Fault::PowerLoss(t.at(node)));
            t.disk(node).repair();
            assert!(operations < 1000, "the node never starts");
        }
        t.heal().await;
        t.converge().await;
        assert_serves(&t, node, &log, &acked).await;
        assert_eq!(t.node(node).unwrap().member_id(), member);
    });
}

#[test]
fn an_unreadable_page_of_the_journal_is_repaired_in_place() {
    let uncached = |shape: &mut Shape| shape.config.cache.tail = 0;
    DirectedTest::seed(0xe10).set(uncached).run(|t| async move {
        let log = t.create("log").await;
        let acked = t.stores_many(0, &log, 100).await;
        t.pass_ms(SETTLE_MS).await;
        t.allow_majority_damage();
        t.disk(1).make_unreadable("journal/0000000000000001.seg", 8192);
        let report = t.node(1).unwrap().groups().scrub().await.unwrap();
        assert!(report.found > 0, "{report:?}");
        t.pass_ms(SETTLE_MS).await;
        assert_serves(&t, 1, &log, &acked).await;
        assert_eq!(t.exit_reasons(), [""; 0]);
    });
}

/// Zeros in its place would look like the end of the journal.
#[test]
fn an_unreadable_page_at_the_end_of_the_journal_is_not_taken_for_a_torn_write() {
    DirectedTest::seed(0xe11).set(single).run(|t| async move {
        let log = t.create("log").await;
        t.stores_many(0, &log, 100).await;
        let last = t.node(0).unwrap().groups().journal().segments().pop().unwrap();
        t.inject(Fault::PowerLoss(t.at(0)));
        t.allow_majority_damage();
        let path = format!("journal/{:016x}.seg", last.id);
        t.disk(0).make_unreadable(&path, last.bytes - 1);
        t.inject(Fault::Restart(t.at(0)));
        t.pass_ms(500).await;
        let reasons = t.exit_reasons();
        assert!(reasons[0].contains("end of the journal is unreadable"), "{reasons:?}");
    });
}
