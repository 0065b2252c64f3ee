//! Creation, deletion, watches, limits and restores.

use super::*;
use SubscriptionOutcome::{Created, Exists, Purged, Watched};

fn limit(limit: Limit) -> SubscriptionOutcome {
    Refused(SubscriptionRefusal::Limit(limit))
}

/// Installs watches of other subscriptions.
fn crowd(group: &mut Group, target: &Target, count: usize) -> SubscriptionOutcome {
    let step = |number| WatchStep {
        subscription: SubscriptionRef {
            id: SubscriptionId::parse(&format!("other-{number}")).expect("a valid id"),
            incarnation: 1,
        },
        target: target.clone(),
        version: 1,
        action: WatchAction::Install { excluded: None },
    };
    let outcome = group.apply(SubscriptionOp::Watch((0..count).map(step).collect()));
    let confirmations = group.catalog.unconfirmed().map(|watch| watch.verdict(true)).collect();
    group.apply(SubscriptionOp::Watch(confirmations));
    outcome
}

#[test]
fn ids_are_checked() {
    assert!(SubscriptionId::parse(&"é".repeat(ID_BYTES_MAX / 2)).is_ok());
    let long = "x".repeat(ID_BYTES_MAX + 1);
    for (text, bad) in [
        ("", BadId::Length),
        (long.as_str(), BadId::Length),
        ("a\0", BadId::Control),
        ("..", BadId::Dots),
    ] {
        assert_eq!(SubscriptionId::parse(text), Err(bad));
    }
}

#[test]
fn a_put_is_compared_by_its_normalized_configuration() {
    let mut cluster = Cluster::with(pull(None, &["a", "b"]));
    let mut put = |create| cluster.act(Action::Create(create));
    let incarnation = 1;
    assert_eq!(put(pull(None, &["a", "b"])), Created { incarnation }, "a retry");
    let same = CreateSubscription {
        base_url: "https://elsewhere".to_owned(),
        secret: Secret([8; 32]),
        ..pull(None, &["b", "_default/a", "b"])
    };
    assert_eq!(put(same), Exists { incarnation });
    for other in [pull(None, &["a"]), pull(Some("*"), &["a", "b"]), webhook("*")] {
        assert_eq!(put(other), Refused(SubscriptionRefusal::AlreadyExists));
    }
}

#[test]
fn invalid_configurations_are_refused() {
    let with = |change: fn(&mut CreateSubscription)| {
        let mut create = pull(None, &["a"]);
        change(&mut create);
        create
    };
    for (create, bad) in [
        (pull(None, &[]), BadRequest::NoStreams),
        (pull(None, &["wakes"]), BadRequest::OwnWakeStream),
        (pull(None, &["a"; BATCH_MAX + 1]), BadRequest::TooManyStreams),
        (with(|it| it.config.lease_ttl_ms = 999), BadRequest::LeaseTtl),
        (with(|it| it.config.lease_ttl_ms = 600_001), BadRequest::LeaseTtl),
        (with(|it| it.base_url = "x".repeat(URL_BYTES_MAX + 1)), BadRequest::Url),
        (
            with(|it| {
                let url = "x".repeat(URL_BYTES_MAX + 1);
                it.config.delivery = Delivery::Webhook { url };
            }),
            BadRequest::Url,
        ),
        (
            with(|it| it.config.description = Some("x".repeat(DESCRIPTION_BYTES_MAX + 1))),
            BadRequest::Description,
        ),
    ] {
        let outcome = Cluster::default().act(Action::Create(create));
        assert_eq!(outcome, Refused(SubscriptionRefusal::Invalid(bad)));
    }
}

#[test]
fn a_subscription_is_active_once_all_watches_are_installed() {
    let mut cluster = Cluster::default();
    cluster.act(Action::Create(pull(Some("e/*"), &["a"])));
    let report = cluster.perform(cluster.steps()[1..].to_vec());
    assert_eq!(cluster.act(report), SubscriptionOutcome::Settled { wanted: vec![true] });
    cluster.append("e/1", 3);
    assert_eq!((cluster.row().phase, cluster.row().due_ms()), (Phase::Installing, None));
    cluster.settle();
    assert_eq!(listed(&cluster.claim()), ["e/1 0..3", "a 0..0"]);
}

#[test]
fn a_deletion_fences_workers_and_leaves_nothing() {
    let mut cluster = Cluster::with(pull(Some("e/*"), &["a"]));
    cluster.append("e/1", 3);
    let wake = cluster.claim();
    cluster.streams.append("a", 1);
    assert_eq!(cluster.act(Action::Delete), Done);
    assert_eq!(cluster.ack(&wake, &[], true), Refused(SubscriptionRefusal::NotFound));
    let again = Action::Create(pull(Some("e/*"), &["a"]));
    assert_eq!(cluster.act(again), Refused(SubscriptionRefusal::Deleting));
    assert_eq!(cluster.act(Action::Purge), Purged { is_finished: false });
    cluster.settle();
    cluster.drain();
    assert_eq!(cluster.act(Action::Purge), Purged { is_finished: true });
    assert_eq!(cluster.act(Action::Delete), Done);
    assert_eq!((cluster.home.rows(), cluster.streams.rows()), (vec![], vec![]));
}

#[test]
fn links_are_purged_in_pages_also_within_one_batch() {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    (0..BATCH_MAX + 5).for_each(|number| cluster.streams.append(&number.to_string(), 1));
    cluster.drain();
    cluster.act(Action::Delete);
    cluster.settle();
    let purge = SubscriptionOp::Act(id(), Box::new(Action::Purge));
    let outcomes = cluster.home.apply_batch(&[purge.clone(), purge]);
    assert_eq!(outcomes, [false, true].map(|is_finished| Purged { is_finished }));
    assert_eq!(cluster.home.rows(), []);
}

#[test]
fn a_late_installation_is_not_confirmed_and_is_removed_by_the_check() {
    let mut cluster = Cluster::default();
    cluster.act(Action::Create(pull(None, &["a"])));
    let installation = cluster.steps();
    cluster.perform(installation.clone());
    let confirmation = cluster.verdicts();
    cluster.unlink("a");
    cluster.settle();
    cluster.perform(installation);
    cluster.perform(confirmation);
    assert_eq!(cluster.streams.catalog.unconfirmed().count(), 1);
    cluster.settle();
    assert_eq!(cluster.streams.rows(), []);
}

#[test]
fn a_late_removal_spares_a_later_version() {
    let mut cluster = Cluster::with(pull(None, &["a"]));
    cluster.unlink("a");
    let removal = cluster.steps();
    cluster.link(&["a"]);
    cluster.settle();
    let report = cluster.perform(removal);
    cluster.act(report);
    cluster.append("a", 2);
    assert_eq!(cluster.cursor("a"), Some((0, 2)));
}

#[test]
fn a_put_beyond_the_limit_of_patterns_is_rolled_back() {
    let mut cluster = Cluster::default();
    let pattern = Target::Pattern(Pattern::parse("x/*").expect("a valid pattern"));
    let Watched(results) = crowd(&mut cluster.streams, &pattern, PATTERNS_MAX + 1) else {
        panic!("no results");
    };
    assert!(matches!(results[PATTERNS_MAX - 1], WatchResult::Installed { .. }));
    assert_eq!(results[PATTERNS_MAX], WatchResult::Rejected(Limit::Patterns));
    cluster.subscribe(pull(Some("*"), &["a"]));
    let row = cluster.row();
    assert_eq!((row.phase, row.exceeded), (Phase::Deleting, Some(Limit::Patterns)));
    assert_eq!(cluster.streams.catalog.watches(), PATTERNS_MAX as u64);
}

#[test]
fn a_link_beyond_the_limit_of_its_stream_undoes_its_whole_request() {
    let mut cluster = Cluster::with(pull(None, &["old"]));
    crowd(
        &mut cluster.streams,
        &Target::Stream(name("full")),
        LINKS_PER_STREAM_MAX,
    );
    cluster.link(&["a", "full", "old", "z"]);
    let report = cluster.perform(cluster.steps());
    let wanted = vec![false; 3];
    assert_eq!(cluster.act(report), SubscriptionOutcome::Settled { wanted });
    cluster.settle();
    assert_eq!((cluster.row().links, cluster.cursor("old")), (1, Some((0, 0))));
    assert_eq!(cluster.streams.catalog.watches(), LINKS_PER_STREAM_MAX as u64 + 1);
}

#[test]
fn explicit_links_are_limited() {
    let mut cluster = Cluster::with(pull(None, &["0"]));
    let streams: Vec<_> = (0..EXPLICIT_LINKS_MAX)
        .map(|number| name(&number.to_string()))
        .collect();
    for page in streams.chunks(BATCH_MAX) {
        cluster.act(Action::Link { streams: page.to_vec() });
    }
    assert_eq!(cluster.row().explicit_links, EXPLICIT_LINKS_MAX);
    assert_eq!(cluster.link(&["one-more"]), limit(Limit::ExplicitLinks));
}

#[test]
fn subscriptions_are_limited() {
    let other = SubscriptionRow::Subscription(Box::new(Cluster::with(webhook("*")).row()));
    let mut catalog = SubscriptionCatalog::default();
    (1..SUBSCRIPTIONS_MAX).for_each(|_| catalog.record(&other, catalog::Direction::Add));
    let mut create = |id: &str| {
        let id = SubscriptionId::parse(id).expect("a valid id");
        let op = SubscriptionOp::Act(id, Box::new(Action::Create(webhook("*"))));
        Transaction::new(&Stored::default(), &mut catalog, &mut RowWrites::default(), 1, 0).apply(&op)
    };
    assert_eq!(create("last"), Ok(Created { incarnation: 1 }));
    assert_eq!(create("one-more"), Ok(limit(Limit::Subscriptions)));
}

#[test]
fn a_restore_ends_the_wake_and_moves_links_back() {
    let mut cluster = Cluster::with(pull(Some("e/*"), &["a"]));
    for path in ["a", "e/short", "e/lost"] {
        cluster.append(path, 9);
    }
    let wake = cluster.claim();
    cluster.ack(&wake, &[("e/short", 8)], false);
    let set_link = |path, tail: Option<u64>, acked| RestoreStep::SetLink {
        id: id(),
        stream: name(path),
        current: tail.map(|tail| StreamTail {
            incarnation: 1,
            tail: Offset(tail),
        }),
        acked: Offset(acked),
    };
    let secret = Secret([8; 32]);
    cluster.home.apply(SubscriptionOp::Restore(vec![
        RestoreStep::Reset {
            id: id(),
            secret,
            generation: 1 << 32,
        },
        set_link("a", None, 0),
        set_link("e/lost", None, 0),
        set_link("e/short", Some(5), 8),
        set_link("e/new", Some(5), 2),
        set_link("unrelated", Some(5), 2),
    ]));
    let cursors = ["a", "e/lost", "e/short", "e/new", "unrelated"].map(|path| cluster.cursor(path));
    assert_eq!(cursors, [Some((0, 0)), None, Some((5, 5)), Some((2, 5)), None]);
    assert_eq!(cluster.ack(&wake, &[], true), FENCED);
    assert_eq!((cluster.row().secret, cluster.row().generation), (secret, 1 << 32));
}

#[test]
fn a_restore_replaces_the_watches_and_the_outbox() {
    let mut cluster = Cluster::with(pull(Some("e/*"), &["a"]));
    cluster.streams.append("e/1", 1);
    let watch = RestoreStep::PutWatch {
        subscription: cluster.row().reference(),
        target: Target::Stream(name("a")),
        version: cluster.row().incarnation,
        excluded: None,
    };
    cluster
        .streams
        .apply(SubscriptionOp::Restore(vec![RestoreStep::ClearWatches, watch]));
    assert!(cluster.streams.catalog.is_idle());
    cluster.append("e/1", 1);
    cluster.append("a", 1);
    assert_eq!([cluster.cursor("e/1"), cluster.cursor("a")], [None, Some((0, 1))]);
}
