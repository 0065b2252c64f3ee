//! Directed tests of elections: which node leads, and how soon.

use std::time::Duration;

use scenarios::directed::{DirectedTest, TestCluster};
use sim::fault::{Fault, Target};

/// Waits until this holds; how long that took, in milliseconds.
async fn until(t: &TestCluster, what: &str, limit_ms: u64, holds: impl Fn() -> bool) -> u64 {
    const STEP_MS: u64 = 10;
    for passed in (0..limit_ms).step_by(STEP_MS as usize) {
        if holds() {
            return passed;
        }
        t.pass_ms(STEP_MS).await;
    }
    panic!("after {limit_ms} ms: {what}");
}

/// How many groups are led by nodes other than this one.
fn led_by_others(t: &TestCluster, place: usize) -> usize {
    let led = t.led().into_iter().enumerate();
    led.filter(|(other, _)| *other != place).map(|(_, led)| led).sum()
}

/// The others see that its connections are closed, so they need not wait as long as for a silent leader.
#[test]
fn a_crashed_leader_is_replaced_once_its_lease_has_expired() {
    for seed in 0..5 {
        DirectedTest::seed(0xe1ec + seed).run(|t| async move {
            let log = t.create("log").await;
            t.pass_ms(5000).await;
            let groups: usize = t.led().iter().sum();
            let leader = t.leader();
            let first = t.stores((leader + 1) % 3, &log).await;
            t.inject(Fault::Crash(t.at(leader)));
            let is_replaced = || led_by_others(&t, leader) == groups;
            let took = until(&t, "groups have no leader", 10_000, is_replaced).await;
            assert!(took < 1500, "{took} ms");
            let second = t.stores((leader + 1) % 3, &log).await;
            t.heal().await;
            assert_eq!(t.read(leader, &log).await, Ok(vec![first, second]));
        });
    }
}

/// The followers receive heartbeats as soon as they have reconnected.
#[test]
fn a_broken_connection_changes_no_leader() {
    DirectedTest::seed(0xb4ea).run(|t| async move {
        t.create("log").await;
        t.pass_ms(8000).await;
        let led = t.led();
        for _ in 0..20 {
            t.inject(Fault::ResetConnections(t.at(t.leader())));
            t.pass_ms(300).await;
            assert_eq!(t.led(), led);
        }
    });
}

/// The partition outlasts the leader's lease, and TCP delivers what it has delayed before the followers time out.
#[test]
fn a_leader_continues_after_a_short_partition() {
    for seed in 0..5 {
        DirectedTest::seed(0xb11b + seed).run(|t| async move {
            let log = t.create("log").await;
            t.pass_ms(8000).await;
            let (led, leader) = (t.led(), t.leader());
            t.inject(Fault::Isolate(t.at(leader)));
            t.pass_ms(1300).await;
            t.inject(Fault::Heal);
            for _ in 0..60 {
                t.pass_ms(100).await;
                assert_eq!(t.led(), led);
            }
            t.stores(leader, &log).await;
        });
    }
}

/// Heartbeats need no disk, but the others take over all the same. The node may lead again once its disk works.
#[test]
fn a_leader_with_a_stalled_disk_hands_over_its_groups_and_may_lead_again() {
    DirectedTest::seed(0xd15c).run(|t| async move {
        let log = t.create("log").await;
        t.pass_ms(5000).await;
        let groups: usize = t.led().iter().sum();
        let leader = t.leader();
        let other = (leader + 1) % 3;
        // Operations that have begun take this long, even if the disk is healed.
        let by = Duration::from_secs(20);
        t.inject(Fault::SlowDisk {
            target: t.at(leader),
            by,
        });
        // Stored or not, this append stalls the disk.
        let stalled = t.record();
        let _either = t.append(other, &log, &stalled).await;
        let is_replaced = || led_by_others(&t, leader) == groups;
        until(&t, "it still leads with a stalled disk", 10_000, is_replaced).await;
        t.stores_many(other, &log, 10).await;

        t.inject(Fault::MendDisk(t.at(leader)));
        t.converge().await;
        // It gets no groups back while its disk may stall again.
        t.pass_ms(20_000).await;
        assert_eq!(t.led()[leader], 0);
        assert_eq!(t.read(leader, &log).await, t.read(other, &log).await);
        until(&t, "it leads nothing", 120_000, || t.led()[leader] > 0).await;
    });
}

/// No node is left to take over.
#[test]
fn nodes_that_are_stopped_together_do_not_wait_for_each_other() {
    DirectedTest::seed(0xa11e).run(|t| async move {
        let log = t.create("log").await;
        t.pass_ms(5000).await;
        let tag = t.stores(0, &log).await;
        t.inject(Fault::Stop(Target::Everyone));
        let ended = || (0..3).all(|place| !t.runs(place));
        let took = until(&t, "nodes still run", 20_000, ended).await;
        assert!(took < 3000, "{took} ms");
        t.heal().await;
        assert_eq!(t.read(1, &log).await, Ok(vec![tag]));
    });
}

/// As in a rolling upgrade.
#[test]
fn a_node_that_is_stopped_alone_hands_over_its_groups_first() {
    DirectedTest::seed(0x011e).run(|t| async move {
        let log = t.create("log").await;
        for place in 0..3 {
            t.pass_ms(8000).await;
            let groups: usize = t.led().iter().sum();
            t.inject(Fault::Stop(t.at(place)));
            until(&t, "it still runs", 20_000, || !t.runs(place)).await;
            assert_eq!(led_by_others(&t, place), groups, "groups are without a leader");
            t.stores((place + 1) % 3, &log).await;
            t.heal().await;
        }
    });
}
