//! Whole clusters whose nodes use the AWS SDK against a simulated S3. Tests of single requests are in `sim/tests/s3.rs`.

#[path = "integration/corpus.rs"]
mod corpus;
mod every;

use std::sync::Arc;
use std::time::Duration;

use jepsen::record::Tag;
use scenarios::directed::{DirectedTest, TestCluster};
use scenarios::engine::EngineKind;
use scenarios::exploratory::by_name;
use scenarios::runner::run;
use sim::cluster::ColdLevel;
use sim::fault::{Fault, Target};
use sim::s3::{Outage, RequestFault, S3Faults};

const NAMES: [&str; 3] = ["tiering-sdk", "cluster-restore-sdk", "cluster-loss-under-load-sdk"];

#[test]
fn every_property_holds_in_a_few_seeds_of_each_scenario() {
    for name in NAMES {
        for seed in 100..103 {
            every::holds(EngineKind::Default, name, seed);
        }
    }
}

#[test]
fn a_seed_gives_one_trace_in_two_processes() {
    every::is_deterministic(EngineKind::Default, &NAMES, &["1", "2"]);
}

#[test]
fn a_seed_gives_the_same_run_after_others() {
    let hash = |name, seed| run(by_name(name, seed).expect("it is in the list"), seed, None).hash;
    let first = hash("tiering-sdk", 5);
    let _ = hash("cluster-loss-under-load-sdk", 6);
    assert_eq!(hash("tiering-sdk", 5), first);
}

/// A test on a cluster that moves old data to a simulated S3.
fn cluster(seed: u64) -> DirectedTest {
    DirectedTest::seed(seed).set(|shape| {
        *shape = shape.clone().with_cold();
        shape.cold = ColdLevel::Sdk;
    })
}

/// Appends records of two kilobytes, one after the other.
async fn write(t: &TestCluster, log: &Arc<str>, records: usize, stored: &mut Vec<Tag>) {
    for _ in 0..records {
        stored.push(t.stores_long(t.leader(), log, 2048).await);
    }
}

/// Every node serves what was acknowledged, and the object store is in order.
async fn check_all(t: &TestCluster, log: &Arc<str>, stored: &[Tag]) {
    t.heal().await;
    t.object_store_in_order().await;
    t.assert_all_read(log, stored).await;
}

/// A fault of single requests, and how it is injected.
type Injection = (RequestFault, fn(&mut S3Faults));

#[test]
fn no_fault_of_s3_loses_data_or_leaves_objects_behind() {
    let injections: [Injection; 8] = [
        (RequestFault::InternalErrorAfter, |faults| {
            faults.internal_error_chance = 0.6
        }),
        (RequestFault::SlowDown, |faults| faults.slow_down_chance = 0.6),
        (RequestFault::Expired, |faults| faults.expired_chance = 0.4),
        (RequestFault::ResetBefore, |faults| faults.reset_before_chance = 0.5),
        (RequestFault::ResetAfter, |faults| faults.reset_after_chance = 0.5),
        (RequestFault::Conflict, |faults| faults.conflict_chance = 0.7),
        (RequestFault::Truncated, |faults| faults.truncate_chance = 0.5),
        (RequestFault::Corrupted, |faults| faults.corrupt_chance = 0.5),
    ];
    for (fault, inject) in injections {
        cluster(0x53).run(move |t| async move {
            let (log, mut stored) = (t.create("log").await, Vec::new());
            write(&t, &log, 60, &mut stored).await;
            t.s3().change(inject);
            for round in 0..6 {
                write(&t, &log, 20, &mut stored).await;
                t.pass_ms(1000).await;
                // It may time out; an answer must be right.
                if let Ok(seen) = t.read(round % 3, &log).await {
                    assert_eq!(seen, stored, "{fault:?}");
                }
            }
            let (met, moved) = (t.s3().occurrences(fault), t.uploads());
            assert!(
                met > 0 && moved > 0,
                "{fault:?}: met {met} times, {moved} objects moved"
            );
            check_all(&t, &log, &stored).await;
        });
    }
}

/// The put took effect, its answer was lost, and the SDK's own retry got 412. The node must recognise its object, or it would upload the
/// data again and leave the first object behind.
#[test]
fn a_put_whose_answer_was_lost_is_recognised() {
    cluster(0x412).run(|t| async move {
        let (log, mut stored) = (t.create("log").await, Vec::new());
        write(&t, &log, 40, &mut stored).await;
        t.s3().next([RequestFault::ResetAfter; 3]);
        t.pass_ms(4000).await;
        assert_eq!(t.s3().occurrences(RequestFault::ResetAfter), 3);
        let moved = t.uploads();
        assert!(moved > 0);
        check_all(&t, &log, &stored).await;
    });
}

#[test]
fn the_cluster_survives_outages_of_minutes_with_restarts() {
    for outage in Outage::ALL {
        cluster(0x007).run(move |t| async move {
            let (log, mut stored) = (t.create("log").await, Vec::new());
            write(&t, &log, 40, &mut stored).await;
            t.pass_ms(3000).await;
            let moved = t.uploads();
            t.s3().out(outage);
            for fault in [Fault::Crash(Target::node(2)), Fault::PowerLoss(Target::Everyone)] {
                write(&t, &log, 20, &mut stored).await;
                t.inject(fault);
                t.pass_ms(500).await;
                t.inject(Fault::Restart(Target::Everyone));
                t.converge().await;
                t.pass_ms(60_000).await;
            }
            assert_eq!(t.uploads(), moved, "{outage:?}: nothing is stored during the outage");
            check_all(&t, &log, &stored).await;
            t.pass_ms(5000).await;
            assert!(t.uploads() > moved, "{outage:?}: uploads resume by themselves");
            check_all(&t, &log, &stored).await;
        });
    }
}

#[test]
fn puts_that_take_effect_late_leave_no_objects_behind() {
    cluster(0x510).run(|t| async move {
        let (log, mut stored) = (t.create("log").await, Vec::new());
        write(&t, &log, 40, &mut stored).await;
        t.s3()
            .change(|faults| faults.slow_first_byte = Duration::from_millis(2500));
        for _ in 0..4 {
            write(&t, &log, 20, &mut stored).await;
            t.pass_ms(3000).await;
        }
        assert!(t.s3().requests() > 0);
        check_all(&t, &log, &stored).await;
    });
}

/// A listing may lack new objects and have deleted ones. Garbage collection may be late then, but never collect a referenced object.
#[test]
fn stale_listings_never_make_garbage_collection_delete_referenced_objects() {
    for seed in 0..4 {
        cluster(0x1a6 + seed).run(|t| async move {
            let (log, mut stored) = (t.create("log").await, Vec::new());
            t.s3().change(|faults| {
                faults.list_lag_chance = 0.8;
                faults.list_lag_max = Duration::from_secs(8);
                // Retried puts leave garbage to collect.
                faults.reset_after_chance = 0.2;
            });
            let happened = || t.s3().occurrences(RequestFault::Lags) > 0 && t.uploads() > 0;
            for round in 0..40 {
                // A listing lags at random: some rounds, and then until one has.
                if round >= 6 && happened() {
                    break;
                }
                write(&t, &log, 20, &mut stored).await;
                t.inject(Fault::Crash(t.at(t.leader())));
                t.pass_ms(1500).await;
                t.inject(Fault::Restart(Target::Everyone));
                t.converge().await;
                if let Ok(seen) = t.read(round % 3, &log).await {
                    assert_eq!(seen, stored);
                }
            }
            assert!(happened(), "{} objects moved", t.uploads());
            check_all(&t, &log, &stored).await;
        });
    }
}
