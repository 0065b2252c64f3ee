//! Each test makes the groups disagree as if one had lost the end of its log.

use net::entropy::SystemEntropy;
use node_model::stream::subscription::{Notification, SubscriptionOp, SubscriptionRow};

use super::*;
use crate::replication::SubscribedNode;

/// Repairs twice, as after a crash.
async fn repair_twice(node: &SubscribedNode) {
    for _ in 0..2 {
        let plan = Plan::of(&node.groups, &SystemEntropy).unwrap();
        for (group, steps) in plan.subscriptions.into_iter().chain(plan.watches) {
            node.write_to(group, SubscriptionOp::Restore(steps).into_command())
                .await;
        }
    }
}

/// The cursor and the tail of a link.
fn cursor(node: &SubscribedNode, stream: &str) -> Option<(u64, u64)> {
    node.link(stream).map(|link| (link.acked.0, link.tail.0))
}

async fn drain(node: &SubscribedNode) {
    node.notify(node.take_outbox().await).await;
}

#[test]
fn a_cluster_without_subscriptions_gets_no_commands() {
    SubscribedNode::run(async |node| {
        node.put("events/a", b"1").await;
        let plan = Plan::of(&node.groups, &SystemEntropy).unwrap();
        assert_eq!((plan.subscriptions, plan.watches), (Steps::new(), Steps::new()));
    });
}

#[test]
fn appends_whose_notification_is_lost_become_pending() {
    SubscribedNode::run(async |node| {
        for stream in ["events/idle", "events/old", "events/linked", "explicit", "other"] {
            node.put(stream, b"old").await;
        }
        node.pass(2 * CLOCK_SKEW_MS);
        node.subscribe(&["explicit", "missing"]).await;
        node.put("events/linked", b"1").await;
        drain(node).await;
        for stream in [
            "events/old",
            "events/linked",
            "events/new",
            "explicit",
            "missing",
            "other",
        ] {
            node.put(stream, b"23").await;
            node.put(stream, b"4").await;
        }
        assert_eq!(node.take_outbox().await.len(), 5);

        repair_twice(node).await;
        for (stream, expected) in [
            ("events/idle", None),
            ("events/old", Some((3, 6))),
            ("events/linked", Some((3, 7))),
            ("events/new", Some((0, 3))),
            ("explicit", Some((3, 6))),
            ("missing", Some((0, 3))),
            ("other", None),
        ] {
            assert_eq!(cursor(node, stream), expected, "{stream}");
        }
    });
}

#[test]
fn repaired_links_and_watches_skip_inherited_data() {
    SubscribedNode::run(async |node| {
        node.subscribe_to_own_data(&["lost", "later"]).await;
        node.fork("events/idle", Offset(10), b"").await;
        for stream in ["events/lost", "lost"] {
            node.fork(stream, Offset(10), b"12").await;
        }
        node.take_outbox().await;

        repair_twice(node).await;
        for stream in ["events/later", "later"] {
            node.fork(stream, Offset(10), b"12").await;
        }
        drain(node).await;
        for stream in ["events/lost", "lost", "events/later", "later"] {
            assert_eq!(cursor(node, stream), Some((10, 12)), "{stream}");
        }
        assert_eq!(cursor(node, "events/idle"), None);
    });
}

#[test]
fn links_that_are_ahead_of_their_streams_return_and_follow_them_again() {
    SubscribedNode::run(async |node| {
        node.subscribe(&["explicit"]).await;
        let streams = ["events/gone", "events/longer", "events/recreated", "explicit"];
        for stream in streams {
            node.put(stream, b"123").await;
        }
        let lost_future = |mut notification: Notification| {
            notification.from = Offset(50);
            notification.observed.tail = Some(Offset(60));
            if notification.observed.stream.name() != "longer" {
                notification.observed.incarnation += 1_000;
            }
            notification
        };
        let notifications = node.take_outbox().await;
        node.notify(notifications.into_iter().map(lost_future).collect()).await;
        node.delete("events/gone").await;
        node.delete("explicit").await;

        repair_twice(node).await;
        let cursors = streams.map(|stream| cursor(node, stream));
        assert_eq!(cursors, [None, Some((3, 3)), Some((0, 3)), Some((0, 0))]);

        for stream in streams {
            node.put(stream, b"4").await;
        }
        drain(node).await;
        let cursors = streams.map(|stream| cursor(node, stream));
        assert_eq!(cursors, [(0, 1), (3, 4), (0, 4), (0, 1)].map(Some));
    });
}

#[test]
fn watches_are_rebuilt_from_the_registrations() {
    SubscribedNode::run(async |node| {
        node.subscribe(&["explicit"]).await;
        let watches = || {
            let rows = node.groups.subscription_rows().unwrap().into_iter().flatten();
            let watches = rows.filter_map(|row| match row {
                SubscriptionRow::Watch(watch) => Some((watch.subscription, watch.target, watch.version)),
                _ => None,
            });
            watches.collect::<Vec<_>>()
        };
        let registered = watches();
        assert_eq!(registered.len(), 3);
        // Each group lacks its watches, and has that of a subscription whose creation is lost.
        let (mut subscription, target, version) = registered[0].clone();
        subscription.incarnation += 1_000;
        let stale = RestoreStep::PutWatch {
            subscription,
            target,
            version,
            excluded: None,
        };
        for group in node.groups.ids() {
            let steps = vec![RestoreStep::ClearWatches, stale.clone()];
            node.write_to(group, SubscriptionOp::Restore(steps).into_command())
                .await;
        }

        repair_twice(node).await;
        assert_eq!(watches(), registered);
    });
}

#[test]
fn workers_of_the_lost_cluster_are_fenced() {
    SubscribedNode::run(async |node| {
        node.subscribe(&[]).await;
        node.put("events/a", b"1").await;
        drain(node).await;
        node.claim().await;
        let before = node.subscription();

        node.set_restores((3 << 32) | 77);
        repair_twice(node).await;
        let after = node.subscription();
        assert_ne!(after.secret, before.secret);
        assert_eq!((after.wake, after.generation, after.pending_links), (None, 3 << 32, 1));
    });
}
