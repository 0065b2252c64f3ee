//! Subscriptions that skip inherited data, when a link learns of a fork before or without its notification.

use super::*;

pub(super) const OWN_DATA: Triggers = Triggers {
    existing_data: true,
    closes: true,
    skips_inherited: true,
};

pub(super) fn create_skipping(pattern: Option<&str>, streams: &[&str]) -> Action {
    Action::Control(ControlAction::Create {
        create: pull(pattern, streams),
        limits: PoolLimits::default(),
        origin: Origin::default(),
        triggers: OWN_DATA,
    })
}

impl Group {
    fn fork(&mut self, path: &str, inherited: u64, own: u64) {
        self.stored.forks.insert(self.index + 1, Offset(inherited));
        self.append(path, inherited + own);
    }
}

#[test]
fn a_claim_or_an_acknowledgement_that_finds_a_new_fork_leaves_its_start_to_the_notification() {
    for create in [create_skipping(Some("*"), &[]), create_skipping(None, &["a"])] {
        for is_claimed in [false, true] {
            let mut cluster = Cluster::default();
            cluster.act(create.clone());
            cluster.settle();
            cluster.append("a", 4);
            let wake = is_claimed.then(|| cluster.claim());
            cluster.streams.delete("a");
            cluster.streams.fork("a", 10, 2);
            match wake {
                Some(wake) => assert_eq!(cluster.ack(&wake, &[("a", 4)], true), Acked { next_wake: false }),
                None => assert_eq!(cluster.act(cluster.claim_action("worker")), NoPendingWork),
            }
            cluster.drain();
            assert_eq!(listed(&cluster.claim()), ["a 10..12"]);
        }
    }
}

#[test]
fn an_existing_fork_is_linked_in_any_order_of_settlement_and_notification() {
    for is_notified_first in [false, true] {
        let mut cluster = Cluster::default();
        cluster.streams.fork("a", 10, 2);
        cluster.act(create_skipping(None, &["a"]));
        cluster.perform(cluster.steps());
        if is_notified_first {
            cluster.drain();
        }
        // This repeats the installation.
        cluster.settle();
        cluster.drain();
        assert_eq!(cluster.cursor("a"), Some((10, 12)));
    }
}

#[test]
fn an_append_or_a_close_that_precedes_the_backfill_links_all_own_data() {
    let mut cluster = Cluster::default();
    cluster.streams.fork("a", 10, 2);
    cluster.streams.fork("b", 10, 2);
    cluster.act(create_skipping(Some("*"), &[]));
    cluster.settle();
    cluster.close("a");
    cluster.append("b", 1);
    assert_eq!(listed(&cluster.claim()), ["a 10..12", "b 10..13"]);
}
