//! Wakes, leases, acknowledgements and tokens.

use super::*;
use crate::stream::subscription::backoff::backoff_ms;

const FINISHED: SubscriptionOutcome = Acked { next_wake: false };
const MORE: SubscriptionOutcome = Acked { next_wake: true };

/// A subscription to `*`, with four pending bytes in the stream `a`.
fn pending(create: CreateSubscription) -> Cluster {
    let mut cluster = Cluster::with(create);
    cluster.append("a", 4);
    cluster
}

fn failure(wake: &WakeView, error: &str) -> Action {
    Action::Failed {
        claims: wake.claims,
        error: error.to_owned(),
        jitter: 0,
    }
}

fn delivery(wake: &WakeView, done: bool) -> Action {
    let claims = wake.claims;
    Action::Delivered { claims, done }
}

#[test]
fn a_pull_wake_is_delivered_once_and_waits_for_its_claim() {
    let mut cluster = pending(pull(Some("*"), &[]));
    assert_eq!(cluster.row().wake_step(0), Some(WakeStep::Issue));
    let issue = cluster.issue_action();
    let issued = cluster.wake(issue.clone());
    assert_eq!(cluster.wake(issue.clone()), issued, "a retry");
    assert_eq!(cluster.row().wake_step(0), Some(WakeStep::Deliver));
    cluster.act(delivery(&issued, false));
    assert_eq!(cluster.row().due_ms(), None);
    assert_eq!(cluster.ack(&issued, &[], true), FENCED, "not claimed yet");
    cluster.append("a", 1);
    let claimed = cluster.claim();
    assert_eq!(claimed.claims, issued.claims);
    assert_eq!(listed(&claimed), ["a 0..5"]);
    assert_eq!(cluster.ack(&claimed, &[("a", 4)], true), MORE);
    assert_eq!(cluster.act(issue), FENCED, "its id must not get a second generation");
}

#[test]
fn a_lease_has_one_holder() {
    let mut cluster = pending(pull(Some("*"), &[]));
    let claim = cluster.claim_action("first");
    let wake = cluster.wake(claim.clone());
    assert_eq!(cluster.wake(claim), wake, "a retry");
    for worker in ["first", "second"] {
        let holder = "first".to_owned();
        let refusal = SubscriptionRefusal::AlreadyClaimed { holder, generation: 1 };
        assert_eq!(cluster.act(cluster.claim_action(worker)), Refused(refusal));
    }
    assert_eq!(cluster.act(Action::Release { claims: wake.claims }), MORE);
    assert_eq!(cluster.claim().claims.generation, 2);
    assert_eq!(cluster.ack(&wake, &[("a", 4)], true), FENCED);
}

#[test]
fn nothing_is_claimable_until_the_lease_expires() {
    let mut cluster = pending(pull(Some("*"), &[]));
    cluster.claim();
    let claimable = |now_ms| {
        let links = cluster
            .home
            .view()
            .claimable(&cluster.home.catalog, &cluster.row(), now_ms);
        links.expect("readable").map(|links| links.len())
    };
    let holder = "worker".to_owned();
    let refusal = SubscriptionRefusal::AlreadyClaimed { holder, generation: 1 };
    assert_eq!([claimable(LEASE_MS - 1), claimable(LEASE_MS)], [Err(refusal), Ok(1)]);
}

#[test]
fn a_lease_is_extended_by_acks_and_fences_at_its_deadline() {
    let mut cluster = pending(pull(Some("*"), &[]));
    let wake = cluster.claim();
    cluster.home.now_ms = LEASE_MS - 1;
    assert_eq!(cluster.ack(&wake, &[("a", 1)], false), FINISHED);
    cluster.home.now_ms += LEASE_MS - 1;
    assert_eq!(cluster.act(Action::Expire { jitter: 0 }), Done);
    cluster.home.now_ms += 1;
    assert_eq!(cluster.ack(&wake, &[("a", 4)], true), FENCED);
    assert_eq!(listed(&cluster.claim()), ["a 1..4"]);
}

#[test]
fn timers_elapse_while_the_time_of_the_group_stands_still() {
    let mut cluster = pending(webhook("*"));
    let wake = cluster.issue();
    let elapse = |cluster: &Cluster| Action::Elapse {
        timer_index: cluster.row().timer_index,
    };
    let before_heartbeat = elapse(&cluster);
    cluster.ack(&wake, &[], false);
    cluster.act(before_heartbeat);
    assert_eq!(cluster.act(Action::Expire { jitter: 0 }), Done);
    cluster.act(elapse(&cluster));
    assert_eq!(cluster.act(Action::Expire { jitter: 0 }), SubscriptionOutcome::Expired);
    assert_eq!(cluster.row().wake_step(0), None);
    cluster.act(elapse(&cluster));
    assert_eq!(cluster.issue().claims.generation, 2);
}

#[test]
fn an_invalid_ack_changes_nothing() {
    let mut cluster = pending(pull(Some("*"), &[]));
    cluster.append("b", 4);
    let wake = cluster.claim();
    cluster.ack(&wake, &[("b", 2)], false);
    for (path, offset, reason) in [
        ("b", 1, BadAck::Regression),
        ("b", 5, BadAck::BeyondTail),
        ("x/y", 0, BadAck::NotSubscribed),
        ("wakes", 0, BadAck::NotSubscribed),
    ] {
        let stream = name(path);
        let refusal = SubscriptionRefusal::InvalidOffset { stream, reason };
        assert_eq!(cluster.ack(&wake, &[("a", 4), (path, offset)], true), Refused(refusal));
    }
    assert_eq!(cluster.cursor("a"), Some((0, 4)));
}

#[test]
fn an_ack_may_pass_the_tail_that_was_notified() {
    let mut cluster = pending(pull(Some("*"), &[]));
    let wake = cluster.claim();
    cluster.streams.append("a", 2);
    assert_eq!(cluster.ack(&wake, &[("a", 6)], true), FINISHED);
    cluster.drain();
    assert_eq!(cluster.act(cluster.claim_action("worker")), NoPendingWork);
}

#[test]
fn acks_do_not_reach_another_incarnation_or_a_newer_link() {
    for is_notified in [false, true] {
        let mut cluster = pending(webhook("*"));
        let wake = cluster.issue();
        cluster.streams.delete("a");
        cluster.streams.append("a", 9);
        cluster.streams.append("new", 9);
        if is_notified {
            cluster.drain();
        }
        assert_eq!(cluster.ack(&wake, &[("a", 4), ("new", 4)], false), FINISHED);
        assert_eq!(cluster.act(delivery(&wake, true)), MORE);
        cluster.drain();
        assert_eq!([cluster.cursor("a"), cluster.cursor("new")], [Some((0, 9)); 2]);
    }
}

#[test]
fn done_from_a_webhook_acks_only_the_snapshot() {
    let mut cluster = pending(webhook("*"));
    let wake = cluster.issue();
    cluster.append("a", 2);
    assert_eq!(
        cluster.home.view().wake(&cluster.row()),
        Ok(Some(wake.clone())),
        "a redelivery"
    );
    assert_eq!(cluster.act(delivery(&wake, true)), MORE);
    assert_eq!(cluster.cursor("a"), Some((4, 6)));
    assert_eq!(cluster.act(delivery(&wake, true)), FENCED);
}

#[test]
fn failed_webhooks_back_off_across_generations() {
    let mut cluster = pending(webhook("*"));
    for delay_ms in [800, 1600, 3200] {
        let wake = cluster.issue();
        cluster.act(failure(&wake, &"€".repeat(100)));
        cluster.home.now_ms += delay_ms - 1;
        assert_eq!(cluster.act(cluster.issue_action()), NoPendingWork);
        cluster.home.now_ms += 1;
    }
    assert_eq!(cluster.row().last_error, Some("€".repeat(ERROR_BYTES_MAX / 3)));
    let wake = cluster.issue();
    cluster.act(delivery(&wake, false));
    cluster.act(failure(&wake, "the attempt of a former leader"));
    cluster.home.now_ms += LEASE_MS;
    assert_eq!(cluster.act(Action::Expire { jitter: 0 }), SubscriptionOutcome::Expired);
    assert_eq!((cluster.row().attempts, cluster.row().last_error), (0, None));
    assert_eq!(cluster.issue().claims.generation, 5);
}

#[test]
fn a_failed_wake_event_is_retried_in_the_same_generation() {
    let mut cluster = pending(pull(Some("*"), &[]));
    let wake = cluster.issue();
    cluster.act(failure(&wake, "no wake stream"));
    let row = cluster.row();
    assert_eq!(
        [row.wake_step(799), row.wake_step(800)],
        [None, Some(WakeStep::Deliver)]
    );
    assert_eq!(cluster.claim().claims, wake.claims);
}

#[test]
fn the_backoff_is_bounded() {
    assert_eq!([backoff_ms(1, 0), backoff_ms(1, u16::MAX)], [800, 1200]);
    assert_eq!([backoff_ms(7, 0), backoff_ms(u32::MAX, u16::MAX)], [48_000, 72_000]);
}

#[test]
fn an_unclaimed_wake_ends_with_its_work_so_that_the_next_append_wakes_again() {
    let mut cluster = pending(pull(Some("*"), &[]));
    let wake = cluster.issue();
    cluster.act(delivery(&wake, false));
    cluster.streams.delete("a");
    assert_eq!(cluster.act(cluster.claim_action("worker")), NoPendingWork);
    cluster.append("b", 1);
    assert_eq!(listed(&cluster.issue()), ["b 0..1"]);
}

#[test]
fn snapshots_are_bounded_and_no_link_starves() {
    for (path_bytes, links, fitting) in [(4, BATCH_MAX + 1, BATCH_MAX), (888, 257, 256)] {
        let mut cluster = Cluster::with(pull(Some("*"), &[]));
        let path = |number: usize| format!("{number:0path_bytes$}");
        (0..links).for_each(|number| cluster.streams.append(&path(number), 1));
        cluster.drain();
        let wake = cluster.claim();
        assert_eq!(wake.streams.len(), fitting);
        cluster.act(Action::Release { claims: wake.claims });
        assert_eq!(cluster.claim().streams[0].stream, name(&path(fitting)));
    }
}

#[test]
fn claims_need_a_worker_and_a_pull_wake() {
    let invalid = |bad| Refused(SubscriptionRefusal::Invalid(bad));
    let mut cluster = pending(pull(Some("*"), &[]));
    for worker in [String::new(), "x".repeat(WORKER_BYTES_MAX + 1)] {
        assert_eq!(cluster.act(cluster.claim_action(&worker)), invalid(BadRequest::Worker));
    }
    let mut cluster = pending(webhook("*"));
    let claims = cluster.issue().claims;
    for action in [cluster.claim_action("worker"), Action::Release { claims }] {
        assert_eq!(cluster.act(action), invalid(BadRequest::NotPullWake));
    }
}

#[test]
fn only_an_unchanged_token_of_this_secret_is_valid() {
    let WakeView { claims, token, .. } = pending(webhook("*")).issue();
    assert_eq!(WakeClaims::verify(&token, &SECRET), Some(claims));
    assert_eq!(WakeClaims::verify(&token, &Secret([8; 32])), None);
    for at in 0..token.len() {
        let other = if token[at..].starts_with('A') { 'B' } else { 'A' };
        let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
        assert_eq!(WakeClaims::verify(&changed, &SECRET), None, "changed at {at}");
        assert_eq!(WakeClaims::verify(&token[..at], &SECRET), None, "cut at {at}");
    }
}
