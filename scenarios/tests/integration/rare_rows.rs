//! Directed tests of rows of decision tables that sweeps rarely reach. The procedures check their own outcomes.

use node::decision_row::DecisionRow::{self, *};
use scenarios::directed::DirectedTest;
use sim::cluster::{Placement, Shape};

/// Carries out procedures on a cluster with a stream, which must accept appends afterwards.
fn reach(shape: Shape, procedures: &'static [&str], rows: &[DecisionRow]) {
    DirectedTest::seed(0).set(|it| *it = shape).reach(rows, |t| async move {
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
    reach(
        Shape::of(3, 1).with_cold(),
        &["misconfigure n2", "clone-node n2", "start-stranger"],
        &rows,
    );
}

#[test]
fn a_directory_from_before_a_restore_is_not_recovered() {
    reach(Shape::of(3, 1).with_cold(), &["restore to 3"], &[RecoverySuperseded]);
}

#[test]
fn a_recovery_prefers_a_backup_to_a_stale_survivor() {
    let shape = |shape: &mut Shape| *shape = Shape::of(3, 1).with_cold();
    DirectedTest::seed(0)
        .set(shape)
        .reach(&[RecoveryNewerBackup], |t| async move {
            let log = t.create("log").await;
            let (leader, survivor) = (t.leader(), (t.leader() + 1) % 3);
            let mut acked = vec![t.stores(leader, &log).await];
            t.inject(
                format!("force-recovery n{}", survivor + 1)
                    .parse()
                    .expect("it is a fault"),
            );
            t.inject(
                format!("slow-link n{} by 20000ms jitter 0ms", survivor + 1)
                    .parse()
                    .expect("it is a fault"),
            );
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
    shape.placement = Placement {
        voters: 3,
        ..shape.placement
    };
    let rows = [
        RecoveryOnEdge,
        RecoveryNoSpace,
        RecoveryInterrupted,
        RecoveryLossNotAccepted,
        RecoveryLostGroup,
    ];
    DirectedTest::seed(0)
        .set(|it| *it = shape)
        .reach(&rows, |t| async move {
            for name in ["a", "b", "c", "d", "e", "f"] {
                t.stores(0, &t.create(name).await).await;
            }
            t.carry_out("force-recovery n2").await;
            t.stores(1, &t.create("later").await).await;
        });
}
