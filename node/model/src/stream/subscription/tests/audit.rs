//! The audit reports rows that contradict each other. All other tests check that it accepts valid ones.

use super::*;

/// The inconsistency of a subscription with one pending link, after `damage` was applied to each of its rows.
fn after(damage: fn(&mut SubscriptionRow)) -> String {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    cluster.append("a", 4);
    let mut rows = cluster.home.rows();
    rows.iter_mut().for_each(damage);
    inconsistency(&rows).expect("the damage is found")
}

#[test]
fn a_wrong_count_is_found() {
    let found = after(|row| {
        if let SubscriptionRow::Subscription(subscription) = row {
            subscription.pending_bytes += 1;
        }
    });
    assert!(found.ends_with("are [1, 1, 5], but should be [1, 1, 4]"), "{found}");
}

#[test]
fn a_pending_link_that_is_not_queued_is_found() {
    let found = after(|row| {
        if let SubscriptionRow::Link(link) = row {
            link.queued = None;
        }
    });
    assert!(found.contains("the queue disagrees with its link"), "{found}");
}

#[test]
fn a_wrong_place_in_the_queue_is_found() {
    let found = after(|row| {
        if let SubscriptionRow::Pending { index, .. } = row {
            *index += 1;
        }
    });
    assert!(found.contains("the queue Ready disagrees with its link"), "{found}");
}
