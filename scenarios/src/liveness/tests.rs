//! Three nodes and one group, in which n1 leads until a fault at 10 s.

use jepsen::history::{Ending, Op, Read, Refusal, Timestamp};
use sim::cluster::Exemption::{RequestAcrossGroups, RequestAfterDataLoss, RequestToImpairedNode, RequestWithoutLeader};
use sim::cluster::{Downtime, Exit, NodeState, Term};

use super::timing::OBSERVATION;
use super::*;
use crate::scenario::Scenario;

/// The faults at their times, and when n2 becomes the leader; in milliseconds.
fn liveness(faults: &[(u64, &str)], replaced_ms: Option<u64>) -> Liveness {
    with_health(faults, replaced_ms, |_| ())
}

fn with_health(faults: &[(u64, &str)], replaced_ms: Option<u64>, change: impl FnOnce(&mut Health)) -> Liveness {
    let mut scenario = Scenario::new("any");
    scenario.shape = Shape::of(3, 1);
    let mut health = Health::default();
    for (term, leader, at_ms) in [(1, 1, Some(0)), (2, 2, replaced_ms)] {
        let led = |at_ms: u64| Term {
            began_ns: at_ms * MS,
            elected: Some((leader, at_ms * MS)),
            serving_ns: Some(at_ms * MS),
        };
        health.terms.extend(at_ms.map(|at_ms| ((0, term), led(at_ms))));
    }
    let states = || (0..200).map(|at| (at * OBSERVATION, NodeState::CaughtUp)).collect();
    health.nodes.extend((1..=3).map(|node| (node, states())));
    let parse = |(at_ms, fault): &(u64, &str)| (at_ms * MS, fault.parse().expect("a fault"));
    let faults: Vec<(u64, Fault)> = faults.iter().map(parse).collect();
    health.voters.entry(vec![1, 2, 3]).or_default().push(0..80_000 * MS);
    let restart = faults.iter().find(|(_, fault)| matches!(fault, Fault::Restart(_)));
    for (from_ns, fault) in &faults {
        let (exit, target) = match fault {
            Fault::Stop(target) => (Exit::Shutdown, target),
            Fault::Crash(target) => (Exit::Crash, target),
            Fault::PowerLoss(target) => (Exit::PowerLoss, target),
            _ => continue,
        };
        health.downtimes.extend(target.ids().iter().map(|node| Downtime {
            node: *node,
            exit,
            from_ns: *from_ns,
            exited_ns: Some(*from_ns),
            until_ns: restart.map_or(u64::MAX, |(at_ns, _)| *at_ns),
        }));
    }
    change(&mut health);
    let timing = Timing::of(&scenario, true);
    Liveness::new(&scenario.shape, timing, &faults, health, 80_000 * MS)
}

/// A rollback from 10 s to 20 s, in which n2 becomes the leader.
fn rolled_back(replaced_ms: u64) -> Liveness {
    let rollback = 10_000 * MS..20_000 * MS;
    with_health(&[], Some(replaced_ms), |health| health.rollbacks.push(rollback))
}

/// A `HEAD` to the node with this id.
fn head(node: usize, at_ms: u64, took_ms: u64) -> Event {
    let at = |ms: u64| Timestamp { ns: ms * MS, order: ms };
    Event {
        id: 0,
        client: 1,
        node: node - 1,
        stream: "log-0".into(),
        invoked: at(at_ms),
        returned: Some(at(at_ms + took_ms)),
        op: Op::Head,
        ending: Ending::Refused(Refusal::NotSent),
    }
}

/// Whether a `HEAD` to the node with this id must succeed.
fn must_succeed(liveness: &Liveness, node: usize, at_ms: u64) -> bool {
    liveness.guarantee(&head(node, at_ms, 10)).is_ok()
}

/// The obstacle at this time.
fn obstacle(run: &Liveness, needs: Needs, at_ms: u64) -> Option<Exemption> {
    run.is_due(needs, &(at_ms * MS..at_ms * MS)).err()
}

#[test]
fn a_dead_member_holds_up_what_needs_every_node_but_no_other_work() {
    let run = liveness(&[(10_000, "crash n3")], None);
    assert_eq!(obstacle(&run, Needs::EVERY_NODE, 70_000), Some(RequestToImpairedNode));
    assert_eq!(obstacle(&run, Needs::SERVICE, 11_000), Some(RequestToImpairedNode));
    assert_eq!(obstacle(&run, Needs::SERVICE, 70_000), None);
}

#[test]
fn progress_is_due_soon_after_a_restore_but_not_at_once() {
    let run = rolled_back(19_900);
    assert_eq!(obstacle(&run, Needs::SERVICE, 20_200), Some(RequestAfterDataLoss));
    assert_eq!(obstacle(&run, Needs::SERVICE, 22_000), Some(RequestAcrossGroups));
    assert_eq!(obstacle(&run, Needs::SERVICE, 26_000), None);
}

#[test]
fn a_drain_postpones_deadlines_but_excuses_no_request() {
    let mut run = liveness(&[(10_000, "drain-and-activate n1")], None);
    run.transitions.observe(10_000 * MS..20_000 * MS, true);
    for (at_ms, is_postponed) in [(9000, false), (15_000, true), (21_000, true), (26_000, false)] {
        let expected = is_postponed.then_some(Exemption::SlowOperation);
        assert_eq!(obstacle(&run, Needs::SERVICE, at_ms), expected, "at {at_ms} ms");
        assert!(must_succeed(&run, 1, at_ms), "at {at_ms} ms");
    }
}

#[test]
fn an_election_without_a_fault_postpones_no_deadline() {
    let run = liveness(&[], Some(10_000));
    assert_eq!(obstacle(&run, Needs::SERVICE, 10_000), None);
    assert_eq!(obstacle(&run, Needs::UNDISTURBED, 10_000), Some(RequestWithoutLeader));
}

#[test]
fn guarantees_resume_after_a_rollback() {
    let run = rolled_back(19_000);
    assert!(!must_succeed(&run, 2, 15_000) && must_succeed(&run, 2, 22_000));
}

#[test]
fn only_a_silent_replica_excuses_a_live_read_in_a_spread_cluster() {
    for (fault, must_deliver) in [("crash n3", true), ("isolate n3", false)] {
        let mut run = liveness(&[(10_000, fault)], None);
        run.shape.placement.edges = 1;
        let conditions = run.read_conditions(&head(2, 12_000, 10));
        assert_eq!(conditions.process, Some((2, 0)), "{fault}");
        assert_eq!(conditions.reaches_leader, must_deliver, "{fault}");
    }
}

#[test]
fn a_fault_of_a_follower_excuses_only_its_own_requests_until_it_has_settled() {
    let run = liveness(&[(10_000, "isolate n3"), (12_000, "heal")], None);
    assert!(must_succeed(&run, 1, 11_000) && must_succeed(&run, 2, 11_000));
    assert!(!must_succeed(&run, 3, 15_000) && must_succeed(&run, 3, 16_000));
}

#[test]
fn a_local_read_on_an_isolated_node_must_succeed_only_from_the_beginning() {
    let run = liveness(&[(10_000, "isolate n3")], None);
    for (from, expected) in [("-1", true), ("5", false)] {
        let (mut read, mut event) = (Read::default(), head(3, 11_000, 10));
        (read.local, read.from) = (true, from.into());
        event.op = Op::Read(read);
        assert_eq!(run.guarantee(&event).is_ok(), expected, "{from}");
    }
}

#[test]
fn a_leader_that_was_frozen_is_not_stable_although_it_keeps_its_term() {
    let run = liveness(&[(10_000, "freeze n1"), (10_900, "thaw n1")], None);
    assert!(run.has_stable_leader(&head(2, 9000, 10)));
    assert!(!run.has_stable_leader(&head(2, 11_000, 10)));
}

#[test]
fn a_follower_must_not_depose_the_leader() {
    let run = liveness(&[(10_000, "isolate n3")], Some(13_000));
    assert!(must_succeed(&run, 2, 12_900));
}

#[test]
fn nothing_is_guaranteed_without_a_healthy_quorum_and_leader() {
    for fault in ["crash n2,n3", "slow-disk n1 by 20ms", "lying-sync n3"] {
        let run = liveness(&[(10_000, fault)], None);
        assert!(must_succeed(&run, 2, 9000), "{fault}");
        assert!((1..=3).all(|node| !must_succeed(&run, node, 11_000)), "{fault}");
    }
}

#[test]
fn faults_that_stop_no_node_excuse_nothing() {
    for fault in [
        "clock-jump n1 by 5000ms",
        "add-node",
        "pause-operation",
        "transfer-leadership n2",
        "drain-and-activate n1",
        "corrupt-record n1",
        "mute n2",
    ] {
        assert!(must_succeed(&liveness(&[(10_000, fault)], None), 1, 11_000), "{fault}");
    }
}

#[test]
fn a_node_that_does_not_catch_up_is_excused_for_a_limited_time() {
    let run = with_health(&[(10_000, "crash n3"), (12_000, "restart n3")], None, |health| {
        let states = health.nodes.get_mut(&3).expect("it is observed");
        states[25..]
            .iter_mut()
            .for_each(|(_, state)| *state = NodeState::Lagging);
    });
    assert!(!must_succeed(&run, 3, 16_000) && must_succeed(&run, 3, 18_000));
    assert!(run.late_catch_up().is_some());
}

#[test]
fn voters_change_only_on_request_or_after_a_long_outage() {
    let is_needless = |faults: &[(u64, &str)], requests: &[(u64, Fault)]| {
        let mut run = with_health(faults, None, |health| health.voter_changes.push((30_000 * MS, 0)));
        run.shape.placement.repair_after_ms = 8000;
        run.needless_membership_change(requests, 0).is_some()
    };
    let twice = [
        (1000, "isolate n3"),
        (4000, "heal"),
        (20_000, "isolate n3"),
        (23_000, "heal"),
    ];
    assert!(is_needless(&twice, &[]));
    assert!(is_needless(&[(25_000, "isolate n3")], &[(31_000 * MS, Fault::AddNode)]));
    assert!(!is_needless(&[(21_000, "isolate n3")], &[]));
    assert!(!is_needless(&[], &[(MS, Fault::AddNode)]));
}

#[test]
fn requests_wait_for_the_successor_of_a_crashed_leader() {
    let run = liveness(&[(10_000, "crash n1")], Some(11_100));
    assert!(!must_succeed(&run, 3, 10_000) && must_succeed(&run, 3, 10_500));
    let run = liveness(&[(10_000, "power-loss n1")], Some(13_500));
    assert!(!must_succeed(&run, 3, 13_000) && must_succeed(&run, 3, 14_500));
}

#[test]
fn a_leader_is_replaced_in_the_documented_time() {
    for (fault, replaced_ms, is_valid) in [
        ("stop n1", Some(10_050), true),
        ("stop n1", Some(11_100), false),
        ("crash n1", Some(11_100), true),
        ("crash n1", Some(13_000), false),
        ("power-loss n1", Some(14_000), true),
        ("power-loss n1", Some(17_000), false),
        ("isolate n1", None, false),
    ] {
        let run = liveness(&[(10_000, fault)], replaced_ms);
        assert_eq!(run.failovers(), 1, "{fault}");
        assert_eq!(run.late_failover().is_none(), is_valid, "{fault} {replaced_ms:?}");
    }
}

#[test]
fn a_failover_has_no_limit_if_the_leader_returns_or_another_node_fails() {
    for second in ["restart n1", "slow-disk n2 by 300ms"] {
        let run = liveness(&[(10_000, "crash n1"), (10_500, second)], Some(15_000));
        assert_eq!(run.failovers(), 0, "{second}");
    }
}
