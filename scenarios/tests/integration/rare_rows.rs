//! Directed tests of rows of decision tables that sweeps rarely reach. The procedures check their own outcomes.

use node::decision_row::DecisionRow::{self, *};
use scenarios::directed::DirectedTest;
use sim::cluster::Shape;

fn with_backup() -> DirectedTest {
    DirectedTest::seed(0).shaped(Shape::of(3, 1).with_cold())
}

/// Carries out procedures on a cluster with a stream, which must accept appends afterwards.
fn reach(procedures: &'static [&str], rows: &[DecisionRow]) {
    with_backup().reach(rows, |t| async move {
        let log = t.create("log").await;
        t.stores(0, &log).await;
        for procedure in procedures {
            t.carry_out(procedure).await;
        }
        let node = (0..t.nodes()).find(|node| t.runs(*node)).expect("a node runs");
        t.stores(node, &log).await;
    });
}

#[test]
fn nodes_that_must_not_start_are_rejected() {
    let rows = [
        StartupMismatch,
        StartupClone,
        StartupNameTaken,
        StartupRestoreBesideCluster,
    ];
    reach(&["misconfigure n2", "clone-node n2", "start-stranger"], &rows);
}

#[test]
fn a_directory_from_before_a_restore_is_not_recovered() {
    reach(&["restore to 3"], &[RecoverySuperseded]);
}

#[test]
fn a_recovery_prefers_a_backup_to_a_stale_survivor() {
    with_backup().reach(&[RecoveryNewerBackup], |t| async move {
        let log = t.create("log").await;
        let (leader, survivor) = (t.leader(), (t.leader() + 1) % 3);
        let mut acked = vec![t.stores(leader, &log).await];
        t.inject_written(&format!("force-recovery n{}", survivor + 1));
        t.inject_written(&format!("slow-link n{} by 20000ms jitter 0ms", survivor + 1));
        acked.push(t.stores(leader, &log).await);
        t.pass_ms(3000).await;
        t.heal().await;
        let read = t.read(survivor, &log).await.expect("the survivor serves");
        assert!(
            read == acked || !t.has_reached(RecoveryNewerBackup) && read == acked[..1],
            "{read:?}"
        );
    });
}

#[test]
fn a_recovery_of_a_spread_cluster_survives_mistakes_of_the_operator() {
    let mut shape = Shape::of(5, 4);
    shape.placement.voters = 3;
    let rows = [
        RecoveryOnEdge,
        RecoveryNoSpace,
        RecoveryInterrupted,
        RecoveryLossNotAccepted,
        RecoveryLostGroup,
    ];
    DirectedTest::seed(0).shaped(shape).reach(&rows, |t| async move {
        for name in ["a", "b", "c", "d", "e", "f"] {
            t.stores(0, &t.create(name).await).await;
        }
        t.carry_out("force-recovery n2").await;
        t.stores(1, &t.create("later").await).await;
    });
}
