//! From an append to a link: the outbox and its notifications.

use super::*;

#[test]
fn links_start_at_the_tail() {
    let mut cluster = Cluster::default();
    cluster.streams.append("a", 5);
    cluster.streams.append("e/old", 7);
    cluster.subscribe(pull(Some("e/*"), &["a", "missing"]));
    let paths = ["a", "missing", "e/old", "e/new", "other"];
    let cursors = paths.map(|path| cluster.cursor(path));
    assert_eq!(cursors, [Some((5, 5)), Some((0, 0)), None, None, None]);
    assert!(cluster.home.catalog.is_idle() && cluster.streams.catalog.is_idle());
    paths.into_iter().for_each(|path| cluster.append(path, 1));
    let cursors = paths.map(|path| cluster.cursor(path));
    assert_eq!(cursors, [Some((5, 6)), Some((0, 1)), Some((7, 8)), Some((0, 1)), None]);
}

#[test]
fn a_change_without_bytes_is_not_recorded() {
    let mut cluster = Cluster::with(pull(Some("*"), &["a"]));
    cluster.streams.append("a", 0);
    cluster.streams.append("a", 0);
    assert_eq!(cluster.outbox(), []);
}

#[test]
fn an_append_during_a_notification_stays_in_the_outbox() {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    cluster.streams.append("a", 1);
    cluster.streams.append("a", 2);
    let first = cluster.outbox();
    cluster.notify(&first);
    cluster.streams.append("a", 4);
    cluster.clear(&first);
    let rest: Vec<_> = cluster
        .outbox()
        .iter()
        .map(|one| (one.from, one.observed.tail))
        .collect();
    assert_eq!(rest, [(Offset(3), Some(Offset(7)))]);
    cluster.drain();
    assert_eq!((cluster.cursor("a"), cluster.outbox()), (Some((0, 7)), vec![]));
}

#[test]
fn a_repeated_notification_changes_nothing() {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    cluster.streams.append("a", 1);
    let first = cluster.outbox();
    cluster.append("a", 2);
    let wake = cluster.claim();
    cluster.ack(&wake, &[("a", 3)], true);
    cluster.notify(&first);
    assert_eq!(cluster.cursor("a"), Some((3, 3)));
}

#[test]
fn messages_about_an_earlier_incarnation_are_ignored() {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    cluster.streams.append("a", 2);
    let old = cluster.outbox();
    cluster.notify(&old);
    cluster.streams.delete("a");
    let deletion = cluster.outbox();
    cluster.streams.append("a", 2);
    cluster.clear(&old);
    cluster.drain();
    cluster.notify(&deletion);
    cluster.notify(&old);
    let incarnation = cluster.streams.current(&name("a")).map(|current| current.incarnation);
    assert_eq!(cluster.link_row("a").map(|link| link.incarnation), incarnation);
    assert_eq!(cluster.cursor("a"), Some((0, 2)));
}

#[test]
fn only_explicit_links_survive_a_deletion() {
    let mut cluster = Cluster::with(pull(Some("*"), &["a"]));
    for path in ["a", "b"] {
        cluster.append(path, 4);
        cluster.streams.delete(path);
    }
    cluster.drain();
    assert_eq!([cluster.cursor("a"), cluster.cursor("b")], [Some((0, 0)), None]);
}

#[test]
fn unlinking_keeps_the_cursor_if_the_pattern_matches() {
    let mut cluster = Cluster::with(pull(Some("e/*"), &["a", "e/1"]));
    for path in ["a", "e/1"] {
        cluster.append(path, 4);
        cluster.unlink(path);
    }
    assert_eq!([cluster.cursor("a"), cluster.cursor("e/1")], [None, Some((0, 4))]);
}

#[test]
fn linking_again_starts_at_the_tail_and_loses_no_append() {
    let mut cluster = Cluster::with(pull(None, &["a"]));
    cluster.streams.append("a", 4);
    let stale = cluster.outbox();
    cluster.unlink("a");
    cluster.link(&["a"]);
    cluster.notify(&stale);
    cluster.settle();
    cluster.append("a", 1);
    assert_eq!(cluster.cursor("a"), Some((4, 5)));
}

#[test]
fn linking_keeps_what_the_pattern_has_not_reported_yet() {
    let mut cluster = Cluster::with(pull(Some("*"), &[]));
    cluster.streams.append("a", 4);
    cluster.link(&["a"]);
    cluster.settle();
    cluster.drain();
    assert_eq!(cluster.cursor("a"), Some((0, 4)));
}

#[test]
fn patterns_ignore_wake_events_and_their_own_wake_stream() {
    let mut cluster = Cluster::with(pull(Some("**"), &["linked"]));
    cluster.streams.append("wakes", 1);
    for path in ["linked", "matched"] {
        let after = cluster.streams.grown(path, 1);
        cluster.streams.change(path, Some(after), true);
    }
    let changed: Vec<_> = cluster.outbox().iter().map(|one| one.observed.stream.path()).collect();
    assert_eq!(changed, ["linked"]);
}
