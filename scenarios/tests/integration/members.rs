//! Directed tests of changes of members.

use node::config::ColdBackend;
use scenarios::directed::DirectedTest;
use sim::cluster::{Exemption, Shape};
use sim::fault::{Fault, Target};

/// Neither of the lost members can say that it reads the format that a replacement needs.
#[test]
fn two_disks_that_are_lost_before_an_upgrade_are_replaced() {
    let shape = |shape: &mut Shape| {
        *shape = Shape::of(5, 1);
        shape.begins_old = true;
    };
    DirectedTest::seed(0x2d15c).set(shape).run(|t| async move {
        let log = t.create("log").await;
        let acked = [t.stores(t.leader(), &log).await];
        t.inject(Fault::Upgrade(Target::Everyone));
        t.inject(Fault::ReplaceDisk(Target::node(4)));
        t.inject(Fault::ReplaceDisk(Target::node(5)));
        t.heal().await;
        t.assert_all_read(&log, &acked).await;
    });
}

/// A list of nodes that lacks this node is also what a restored cluster finds, whose former nodes must stay away.
#[test]
fn a_new_member_that_catches_up_sends_no_other_node_away() {
    let shape = |shape: &mut Shape| {
        shape.config.raft.keep_entries = 200;
        shape.config.raft.batch_entries = 1;
        shape.config.raft.appends_in_flight = 1;
    };
    DirectedTest::seed(0x0ca7c4).set(shape).run(|t| async move {
        // The log begins with lists of nodes from before the new member, and is long.
        t.inject(Fault::DrainAndActivate(Target::node(2)));
        t.heal().await;
        let log = t.create("log").await;
        t.stores_many(t.leader(), &log, 60).await;
        t.inject_written("slow-link n3 by 50ms jitter 0ms");
        t.inject(Fault::ReplaceDisk(Target::node(3)));
        // After a restart it reads its own copy, however far that has come.
        t.pass_ms(5000).await;
        t.inject(Fault::Crash(Target::node(3)));
        t.inject(Fault::Restart(Target::node(3)));
        for _ in 0..4 {
            t.pass_ms(1000).await;
            t.inject(Fault::ResetConnections(Target::node(3)));
        }
        let ended = t.exit_reasons();
        assert!(ended.iter().all(|why| why.starts_with("n3")), "{ended:?}");
        t.heal().await;
    });
}

/// The other nodes cannot read the first one's object store, and must not depend on it.
#[test]
fn tiered_data_of_a_single_node_survives_growth_and_the_loss_of_that_node() {
    for seed in 0..4 {
        let shape = |shape: &mut Shape| {
            *shape = Shape::of(3, 1).with_cold();
            shape.begins_alone = true;
            shape.config.cold.backend = ColdBackend::Local;
        };
        DirectedTest::seed(0x6207 + seed).set(shape).run(|t| async move {
            let log = t.create("log").await;
            let acked = [t.stores(0, &log).await, t.stores(0, &log).await];
            t.pass_ms(5000).await;
            t.carry_out("grow to 3").await;
            t.carry_out("replace-node n1").await;
            t.assert_all_read(&log, &acked).await;
        });
    }
}

#[test]
fn different_corrupt_records_on_all_nodes_survive_a_power_loss_and_a_replacement() {
    DirectedTest::seed(0xc022).run(|t| async move {
        let log = t.create("log").await;
        let acked = t.stores_many(t.leader(), &log, 120).await;
        t.pass_ms(2000).await;
        t.inject(Fault::CorruptRecord(Target::Everyone));
        assert_eq!(t.corrupted_records(), 3);
        t.inject(Fault::PowerLoss(Target::Everyone));
        t.heal().await;
        t.carry_out("replace-node follower-of-0").await;
        t.assert_all_read(&log, &acked).await;
    });
}

#[test]
fn a_forced_recovery_keeps_the_data_of_the_survivor_and_fences_the_others() {
    DirectedTest::seed(0xf02c).run(|t| async move {
        let log = t.create("log").await;
        let mut acked = vec![t.stores(t.leader(), &log).await];
        t.carry_out("force-recovery n2").await;
        acked.push(t.stores(1, &log).await);
        t.carry_out("start-former-member").await;
        t.carry_out("grow to 3").await;
        t.assert_all_read(&log, &acked).await;
    });
}

/// The procedure itself checks that the quorum accepts writes.
#[test]
fn a_connected_quorum_replaces_a_leader_that_reaches_only_one_of_its_members() {
    let test = DirectedTest::seed(0x57a4d).shaped(Shape::of(5, 1));
    test.run(|t| async move { t.carry_out("strand-leader").await });
}

/// Edge nodes poll the roster, so they still see their own turn when the next one has begun.
#[test]
fn a_rolling_restart_restarts_every_node_once() {
    let with_edges = |shape: &mut Shape| {
        *shape = Shape::of(6, 1);
        shape.placement.voters = 3;
        shape.placement.edges = 3;
    };
    for seed in 0..3 {
        DirectedTest::seed(seed).set(with_edges).run(|t| async move {
            t.inject(Fault::RestartInTurn);
            let mut stopped = Vec::new();
            let mut previous = Vec::new();
            for _ in 0..300 {
                t.pass_ms(100).await;
                let down: Vec<usize> = (0..t.nodes()).filter(|node| !t.runs(*node)).collect();
                assert!(down.len() <= 1, "{down:?} are down together");
                if down != previous {
                    stopped.extend_from_slice(&down);
                }
                previous = down;
            }
            stopped.sort_unstable();
            assert_eq!(stopped, [0, 1, 2, 3, 4, 5]);
            assert!(t.node(0).expect("it runs").open_operation().is_none());
        });
    }
}

/// Seed 119441 of `swarm` waited forever for that recovery.
#[test]
fn no_damaged_directory_is_recovered_without_a_replica() {
    let mut shape = Shape::of(4, 1);
    shape.placement.voters = 3;
    DirectedTest::seed(0).shaped(shape).run(|t| async move {
        let log = t.create("log").await;
        let acked = [t.stores(t.leader(), &log).await];
        t.inject_written("recover-damaged n4");
        t.converge().await;
        assert!(t.was_exempt(Exemption::ProcedureSkipped));
        t.assert_all_read(&log, &acked).await;
    });
}
