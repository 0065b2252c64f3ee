//! Upgraded subscriptions: concurrent wakes, failures, and changes by operators.

use super::*;

pub(super) fn limits(concurrency: u32, max_streams: Option<u32>, max_attempts: Option<u32>) -> PoolLimits {
    PoolLimits {
        concurrency,
        max_streams,
        max_attempts,
    }
}

pub(super) fn creation(create: CreateSubscription, limits: PoolLimits) -> Action {
    Action::Pool(PoolAction::Create {
        create,
        limits,
        origin: Origin::default(),
    })
}

pub(super) fn failed(path: &str, delay_ms: Option<u64>) -> StreamFailure {
    StreamFailure {
        stream: Some(name(path)),
        delay_ms,
        error: Some(format!("{path} is broken")),
        disposition: None,
    }
}

impl Cluster {
    /// An upgraded subscription, with four pending bytes in each of these streams.
    pub(super) fn pool(create: CreateSubscription, limits: PoolLimits, paths: &[&str]) -> Self {
        let mut cluster = Self::default();
        cluster.act(creation(create, limits));
        cluster.settle();
        paths.iter().for_each(|path| cluster.append(path, 4));
        cluster
    }

    pub(super) fn operate(&mut self, operation: Operation) -> SubscriptionOutcome {
        let incarnation = self.row().incarnation;
        self.act(Action::Pool(PoolAction::Operate { incarnation, operation }))
    }

    pub(super) fn finish(&mut self, wake: &WakeView, failures: Vec<StreamFailure>) -> SubscriptionOutcome {
        let claims = wake.claims;
        self.act(Action::Pool(PoolAction::Finish {
            claims,
            acks: Vec::new(),
            failures,
        }))
    }

    pub(super) fn seek(&mut self, path: &str, offset: u64) -> SubscriptionOutcome {
        let current = self.streams.current(&name(path)).expect("it exists");
        self.operate(Operation::Seek {
            stream: name(path),
            offset: Offset(offset),
            current,
        })
    }

    /// Lets time pass, and makes the links ready that are due then.
    pub(super) fn wait(&mut self, ms: u64) {
        self.home.now_ms += ms;
        let until_ms = self.home.now_ms;
        self.act(Action::Pool(PoolAction::Requeue { until_ms }));
    }

    fn state(&self) -> Pool {
        *self.row().pool.expect("upgraded")
    }

    pub(super) fn progress(&self, path: &str) -> Progress {
        self.link_row(path).and_then(|link| link.progress).expect("pending")
    }

    fn finds_no_work(&mut self) -> bool {
        self.act(self.claim_action("worker")) == NoPendingWork
    }

    /// Issues one webhook, if one is due.
    pub(super) fn post(&mut self) -> Option<WakeView> {
        let (after_generation, wake_ids) = (self.row().generation, vec![self.fresh_id()]);
        self.act(Action::Pool(PoolAction::Issue {
            after_generation,
            wake_ids,
            observed: Vec::new(),
        }));
        let (row, view) = (self.row(), self.home.view());
        let lease = view.lease(&row, after_generation + 1).expect("readable")?;
        Some(view.granted(&row, &lease).expect("readable"))
    }

    pub(super) fn reject(&mut self, wake: &WakeView, cause: Cause) {
        let (claims, error) = (wake.claims, "no".to_owned());
        assert_eq!(
            self.act(Action::Pool(PoolAction::Rejected { claims, error, cause })),
            Done
        );
    }

    pub(super) fn accept(&mut self, wake: &WakeView) {
        let outcome = self.act(Action::Delivered {
            claims: wake.claims,
            done: true,
        });
        assert!(matches!(outcome, Acked { .. }), "{outcome:?}");
    }
}

fn pull_pool(limits: PoolLimits, paths: &[&str]) -> Cluster {
    Cluster::pool(pull(Some("*"), &[]), limits, paths)
}

/// A webhook subscription with the pending streams `000`, `001`, and so on.
fn webhook_backlog(streams: usize) -> Cluster {
    let mut cluster = Cluster::pool(webhook("*"), PoolLimits::default(), &[]);
    (0..streams).for_each(|number| cluster.streams.append(&format!("{number:03}"), 4));
    cluster.drain();
    cluster
}

#[test]
fn concurrent_wakes_have_other_streams_up_to_the_concurrency() {
    let mut cluster = pull_pool(limits(2, None, None), &["a", "b", "c"]);
    let claim = cluster.claim_action("first");
    let (first, second) = (cluster.wake(claim.clone()), cluster.claim());
    assert_eq!([listed(&first), listed(&second)], [["a 0..4"], ["b 0..4"]]);
    assert_eq!(cluster.wake(claim), first, "a retry");
    let full = SubscriptionRefusal::AlreadyClaimed {
        holder: "first".to_owned(),
        generation: 1,
    };
    assert_eq!(cluster.act(cluster.claim_action("third")), Refused(full));
    let outside = SubscriptionRefusal::InvalidOffset {
        stream: name("a"),
        reason: BadAck::NotInWake,
    };
    assert_eq!(cluster.ack(&second, &[("a", 4)], false), Refused(outside.clone()));
    assert_eq!(cluster.finish(&second, vec![failed("a", None)]), Refused(outside));

    // A busy stream goes behind those that wait.
    cluster.append("b", 1);
    assert_eq!(cluster.ack(&second, &[("b", 4)], true), Acked { next_wake: true });
    assert_eq!(listed(&cluster.claim()), ["c 0..4"]);
    assert_eq!(cluster.ack(&first, &[("a", 4)], true), Acked { next_wake: true });
    assert_eq!(listed(&cluster.claim()), ["b 4..5"]);
}

#[test]
fn a_stream_stays_in_its_wake_when_it_grows_or_is_recreated() {
    let mut cluster = pull_pool(limits(2, None, None), &["a"]);
    let wake = cluster.claim();
    cluster.append("a", 1);
    assert!(cluster.finds_no_work());
    cluster.streams.delete("a");
    cluster.drain();
    cluster.append("a", 9);
    assert!(cluster.finds_no_work());
    cluster.ack(&wake, &[("a", 4)], true);
    assert_eq!(listed(&cluster.claim()), ["a 0..9"]);
    assert!(!cluster.row().is_failing());
}

#[test]
fn ready_streams_are_divided_among_the_vacancies() {
    let mut cluster = pull_pool(limits(3, Some(10), None), &["a", "b", "c", "d", "e"]);
    assert_eq!([(); 3].map(|()| cluster.claim().streams.len()), [2, 2, 1]);
}

#[test]
fn an_unclaimed_wake_is_announced_again_with_backoff() {
    let mut cluster = pull_pool(PoolLimits::default(), &["a"]);
    let claims = cluster.issue().claims;
    for (round, delay_ms) in [4000, 8000, 16_000, 32_000, 60_000, 60_000].into_iter().enumerate() {
        assert_eq!(cluster.row().wake_step(cluster.home.now_ms), Some(WakeStep::Deliver));
        for _retry in 0..2 {
            cluster.act(Action::Delivered { claims, done: false });
        }
        assert_eq!(cluster.state().lacks_workers(), round > 0);
        cluster.home.now_ms += delay_ms;
        assert_eq!(cluster.row().due_ms(), Some(cluster.home.now_ms));
    }
    assert_eq!(cluster.claim().claims, claims);
    assert!(!cluster.state().lacks_workers());
}

#[test]
fn a_stream_without_progress_backs_off_alone_until_it_is_parked() {
    let mut cluster = pull_pool(limits(1, None, Some(3)), &["bad"]);
    for _ in 0..2 {
        let wake = cluster.claim();
        cluster.ack(&wake, &[], true);
    }
    assert!(cluster.finds_no_work(), "only the first retry is immediate");
    assert_eq!(
        cluster.row().last_error.as_deref(),
        Some("the wake ended without an acknowledgement")
    );
    cluster.append("good", 1);
    let wake = cluster.claim();
    assert_eq!(listed(&wake), ["good 0..1"]);
    cluster.ack(&wake, &[("good", 1)], true);
    assert!(cluster.row().is_failing());

    cluster.wait(1200);
    let wake = cluster.claim();
    assert_eq!(
        cluster.finish(&wake, vec![failed("bad", Some(1))]),
        Acked { next_wake: false }
    );
    cluster.append("bad", 1);
    cluster.wait(DELAY_MS_MAX);
    assert!(cluster.finds_no_work() && cluster.home.catalog.is_idle());
    assert_eq!(cluster.progress("bad").last_error.as_deref(), Some("bad is broken"));
    assert_eq!(cluster.home.catalog.parked_links(), 1);

    let retried = cluster.operate(Operation::Retry(vec![name("bad"), name("good")]));
    assert_eq!(retried, SubscriptionOutcome::Retried { streams: 1 });
    assert_eq!((cluster.row().is_failing(), cluster.row().last_error), (false, None));
    assert_eq!(listed(&cluster.claim()), ["bad 0..5"]);
}

#[test]
fn a_worker_chooses_the_delay_of_a_failed_stream() {
    let mut cluster = pull_pool(PoolLimits::default(), &["a", "b"]);
    let wake = cluster.claim();
    let too_long = cluster.finish(&wake, vec![failed("a", Some(DELAY_MS_MAX + 1))]);
    assert_eq!(too_long, Refused(SubscriptionRefusal::Invalid(BadRequest::Delay)));
    cluster.finish(&wake, vec![failed("a", Some(500))]);
    cluster.wait(499);
    let wake = cluster.claim();
    assert_eq!(listed(&wake), ["b 0..4"]);
    cluster.ack(&wake, &[("b", 4)], true);
    cluster.wait(1);
    assert_eq!(listed(&cluster.claim()), ["a 0..4"]);
}

#[test]
fn wakes_shrink_to_a_body_limit_at_once_and_grow_again() {
    let mut cluster = webhook_backlog(40);
    let mut sizes = Vec::new();
    while let Some(wake) = cluster.post() {
        sizes.push(wake.streams.len());
        match wake.streams.len() {
            ..=8 => cluster.accept(&wake),
            _ => cluster.reject(&wake, Cause::TooLarge),
        }
    }
    assert_eq!(sizes[..6], [40, 20, 10, 5, 8, 13]);
    assert_eq!((cluster.row().pending_links, cluster.row().is_failing()), (0, false));
}

#[test]
fn a_stream_that_fails_every_wake_is_isolated_without_delaying_the_others() {
    for poison in ["000", "017", "039"].map(name) {
        let mut cluster = webhook_backlog(40);
        while let Some(wake) = cluster.post() {
            match wake.streams.iter().any(|entry| entry.stream == poison) {
                true => cluster.reject(&wake, Cause::Handler),
                false => cluster.accept(&wake),
            }
        }
        assert_eq!((cluster.row().pending_links, cluster.state().failing_links), (1, 1));
        assert_eq!(cluster.progress(&poison.path()).attempts, 1);
    }
}

#[test]
fn a_consumer_that_fails_on_everything_is_paused() {
    let mut cluster = webhook_backlog(40);
    let mut wakes = 0;
    while let Some(wake) = cluster.post() {
        cluster.reject(&wake, Cause::Handler);
        wakes += 1;
    }
    assert_eq!((wakes, cluster.row().failures()), (3, 3));
    assert!((800..=1200).contains(&cluster.row().due_ms().expect("work is ready")));
}

#[test]
fn an_unavailable_receiver_pauses_the_subscription_and_parks_nothing() {
    let mut cluster = Cluster::pool(webhook("*"), limits(3, None, Some(1)), &["a", "b", "c"]);
    let [first, second, third] = [(); 3].map(|()| cluster.post().expect("a wake"));
    cluster.reject(&first, Cause::Unavailable { retry_after_ms: 7000 });
    cluster.reject(&second, Cause::Unavailable { retry_after_ms: 0 });
    assert_eq!((cluster.row().attempts, cluster.state().failing_links), (1, 0));
    cluster.accept(&third);
    assert_eq!(
        cluster.row().due_ms(),
        Some(7000),
        "a success does not shorten Retry-After"
    );
    let url = Some("new".to_owned());
    cluster.operate(Operation::Change(Changes {
        url,
        ..Changes::default()
    }));
    assert!(cluster.post().is_some());
}

#[test]
fn an_expired_lease_halves_the_wake_even_after_progress() {
    let mut cluster = pull_pool(PoolLimits::default(), &["a", "b", "c", "d"]);
    let wake = cluster.claim();
    cluster.ack(&wake, &[("a", 4)], false);
    cluster.home.now_ms += LEASE_MS;
    assert_eq!(listed(&cluster.claim()), ["b 0..4", "c 0..4"]);
    assert_eq!(cluster.ack(&wake, &[], false), FENCED);
    assert!(!cluster.row().is_failing());
}

#[test]
fn the_age_of_the_backlog_follows_its_oldest_data() {
    let mut cluster = pull_pool(limits(2, None, None), &["a"]);
    cluster.home.now_ms = 100;
    cluster.append("b", 4);
    let wake = cluster.claim();
    cluster.append("a", 4);
    let mut ages = Vec::new();
    for offset in [2, 4, 10] {
        cluster.home.now_ms += 100;
        cluster.append("a", 1);
        cluster.ack(&wake, &[("a", offset)], false);
        ages.push(cluster.home.catalog.backlog_since_ms());
    }
    assert_eq!(ages, [Some(0), Some(0), Some(100)]);
    assert_eq!(cluster.progress("a").since_ms, 300);
}

#[test]
fn a_seek_replays_or_skips_and_is_not_undone_by_a_wake_in_flight() {
    let mut cluster = pull_pool(limits(2, None, None), &["a"]);
    let wake = cluster.claim();
    cluster.ack(&wake, &[("a", 2)], false);
    assert_eq!(cluster.seek("a", 1), Done);
    assert!(cluster.finds_no_work());
    cluster.ack(&wake, &[("a", 4)], false);
    assert_eq!(cluster.operate(Operation::EndWake(1)), Done);
    assert_eq!(cluster.operate(Operation::EndWake(1)), FENCED);
    assert_eq!(listed(&cluster.claim()), ["a 1..4"]);
    cluster.seek("a", 4);
    assert_eq!(cluster.row().pending_links, 0);

    cluster.streams.append("x/y", 1);
    for (path, offset, reason) in [("a", 5, BadAck::BeyondTail), ("x/y", 0, BadAck::NotSubscribed)] {
        let stream = name(path);
        assert_eq!(
            cluster.seek(path, offset),
            Refused(SubscriptionRefusal::InvalidOffset { stream, reason })
        );
    }
}

#[test]
fn a_changed_subscription_is_confirmed_with_its_first_or_its_present_configuration() {
    let create = |lease_ttl_ms, concurrency| {
        let mut create = pull(Some("*"), &[]);
        (create.config.lease_ttl_ms, create.secret) = (lease_ttl_ms, Secret([8; 32]));
        creation(create, limits(concurrency, None, None))
    };
    let mut cluster = pull_pool(limits(2, None, None), &[]);
    for concurrency in [3, 4] {
        let changes = Changes {
            lease_ttl_ms: Some(1000),
            concurrency: Some(concurrency),
            ..Changes::default()
        };
        assert_eq!(cluster.operate(Operation::Change(changes)), Done);
    }
    for (lease_ttl_ms, concurrency, exists) in [
        (LEASE_MS, 2, true),
        (1000, 4, true),
        (1000, 3, false),
        (LEASE_MS, 4, false),
    ] {
        let outcome = cluster.act(create(lease_ttl_ms, concurrency));
        assert_eq!(
            matches!(outcome, SubscriptionOutcome::Exists { .. }),
            exists,
            "{lease_ttl_ms} {concurrency}"
        );
    }
}

#[test]
fn an_upgrade_keeps_the_cursors_and_the_wake_in_flight() {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    cluster.append("a", 4);
    cluster.append("b", 4);
    let wake = cluster.claim();
    cluster.ack(&wake, &[("a", 2)], false);
    cluster.append("c", 4);
    cluster.home.now_ms = 50;
    cluster.operate(Operation::Change(Changes {
        concurrency: Some(3),
        ..Changes::default()
    }));
    assert_eq!(cluster.home.catalog.backlog_since_ms(), Some(50));
    assert!(matches!(
        cluster.act(cluster.claim_action("other")),
        Refused(SubscriptionRefusal::AlreadyClaimed { .. })
    ));
    assert_eq!(cluster.ack(&wake, &[("b", 4)], true), Acked { next_wake: true });
    assert_eq!(
        [listed(&cluster.claim()), listed(&cluster.claim())],
        [["c 0..4"], ["a 2..4"]]
    );
}

#[test]
fn a_pattern_that_names_the_default_bucket_matches_its_short_paths() {
    for (pattern, expected) in [
        ("_default/**", [true, true, false]),
        ("_default/**/b", [true, true, false]),
    ] {
        let cluster = Cluster::pool(
            pull(Some(pattern), &[]),
            PoolLimits::default(),
            &["b", "_default/a/b", "a/b"],
        );
        assert_eq!(
            ["b", "_default/a/b", "a/b"].map(|path| cluster.cursor(path).is_some()),
            expected,
            "{pattern}"
        );
    }
    // Replicas of an earlier version must agree on the subscriptions that they know.
    let mut cluster = Cluster::with(pull(Some("_default/**"), &[]));
    cluster.append("b", 1);
    assert_eq!(cluster.cursor("b"), None);
}

#[test]
fn a_token_with_a_credential_hides_it_and_needs_its_secret() {
    let WakeView { claims, token, .. } = pull_pool(PoolLimits::default(), &["a"]).claim();
    let claimant = Claimant {
        client: None,
        token: Some("access".to_owned()),
        is_reader: true,
    };
    let bound = claimant.bind(&token, &SECRET);
    assert!(!bound.contains(&token[..30]));
    assert_eq!(Claimant::verify(&bound, &SECRET), Some((claims, Some(claimant))));
    assert_eq!(Claimant::verify(&token, &SECRET), Some((claims, None)));
    assert_eq!(Claimant::verify(&bound, &Secret([8; 32])), None);
    assert!((1..bound.len()).all(|at| {
        Claimant::verify(&bound[..at], &SECRET)
            .or(Claimant::verify(&bound[at..], &SECRET))
            .is_none()
    }));
}
