//! Random histories of a pool. After each step, the rows are checked for consistency.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::pool::{failed, limits};
use super::*;

const PATHS: [&str; 5] = ["a", "b", "c", "d", "x/explicit"];

/// A step, with a random stream and a random number.
type Step = (u8, &'static str, u32);

fn run(cluster: &mut Cluster, wakes: &mut Vec<WakeView>, (kind, path, number): Step) {
    let wake = wakes.iter().rev().nth(number as usize).cloned();
    let change = |changes| Operation::Change(changes);
    match (kind, wake) {
        (0..=3, _) => cluster.append(path, 2),
        (4, _) => cluster.streams.delete(path),
        (5..=8, _) => {
            if let SubscriptionOutcome::Wake(wake) = cluster.act(cluster.claim_action("worker")) {
                wakes.push(*wake);
            }
        }
        (9 | 10, Some(wake)) => drop(acknowledge(cluster, &wake, kind == 9)),
        (11, Some(wake)) => drop(cluster.act(Action::Release { claims: wake.claims })),
        (12, Some(wake)) => drop(cluster.finish(&wake, vec![failed(&wake.streams[0].stream.path(), Some(700))])),
        (13, Some(wake)) => drop(cluster.operate(Operation::EndWake(wake.claims.generation))),
        (14, _) => cluster.wait(u64::from(number) * LEASE_MS / 2),
        (15, _) => {
            let (concurrency, max_streams) = (Some(number + 1), Some(Some(3 - number)));
            cluster.operate(change(Changes {
                concurrency,
                max_streams,
                ..Changes::default()
            }));
        }
        (16, _) if cluster.streams.current(&name(path)).is_some() => drop(cluster.seek(path, 0)),
        (17, _) => {
            cluster.unlink(PATHS[4]);
            cluster.link(&PATHS[4..]);
            cluster.settle();
        }
        (18, _) => {
            let reset = RestoreStep::Reset {
                id: id(),
                secret: SECRET,
                generation: 0,
            };
            cluster.home.apply(SubscriptionOp::Restore(vec![reset]));
        }
        _ => drop(cluster.act(cluster.issue_action())),
    }
}

fn acknowledge(cluster: &mut Cluster, wake: &WakeView, done: bool) -> SubscriptionOutcome {
    let paths: Vec<String> = wake.streams.iter().map(|entry| entry.stream.path()).collect();
    let tails = paths
        .iter()
        .zip(&wake.streams)
        .map(|(path, entry)| (path.as_str(), entry.tail.0));
    cluster.ack(wake, &tails.collect::<Vec<_>>(), done)
}

proptest! {
    #[test]
    fn no_stream_is_in_two_wakes_and_all_drain(
        steps in prop::collection::vec((0..20_u8, prop::sample::select(PATHS.to_vec()), 0..3_u32), 0..80),
    ) {
        let mut cluster = Cluster::pool(pull(Some("*"), &PATHS[4..]), limits(3, Some(2), Some(3)), &[]);
        let mut wakes = Vec::new();
        for step in steps {
            run(&mut cluster, &mut wakes, step);
            let (row, view) = (cluster.row(), cluster.home.view());
            let mut held = BTreeSet::new();
            for lease in view.leases(&row).expect("readable") {
                for entry in view.granted(&row, &lease).expect("readable").streams {
                    prop_assert!(held.insert(entry.stream), "after {:?}", step);
                }
            }
        }
        cluster.drain();
        // Each round ends the leases, the delays and the parking.
        for _ in 0..2 {
            cluster.wait(2 * BACKOFF_MS_MAX);
            cluster.operate(Operation::Retry(PATHS.map(name).into()));
            while let SubscriptionOutcome::Wake(wake) = cluster.act(cluster.claim_action("worker")) {
                let outcome = acknowledge(&mut cluster, &wake, true);
                prop_assert!(matches!(outcome, Acked { .. }), "{:?}", outcome);
            }
        }
        prop_assert_eq!((cluster.row().pending_links, cluster.row().is_failing()), (0, false));
        prop_assert!(cluster.home.catalog.is_idle());

        cluster.append("a", 1);
        cluster.claim();
        cluster.act(Action::Delete);
        cluster.settle();
        cluster.act(Action::Purge);
        prop_assert_eq!(cluster.home.rows(), vec![]);
    }
}
