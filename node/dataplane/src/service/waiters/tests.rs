//! Waiting readers miss no change, and leave nothing behind.

use std::task::{Context, Poll, Waker};

use node_model::ids::GroupId;
use node_model::stream::Offset;

use super::*;

fn waiters() -> Arc<Waiters> {
    Arc::new(Waiters::new(1000))
}

fn name(path: &str) -> StreamName {
    StreamName::flat(path).expect("a name")
}

fn row(incarnation: u64, tail: u64) -> StreamRow {
    StreamRow {
        tail: Offset(tail),
        ..StreamRow::new(incarnation, "text/plain".into(), 0)
    }
}

fn poll(waiter: &mut Waiter) -> Poll<()> {
    waiter.poll_change(&mut Context::from_waker(Waker::noop()))
}

fn topics(waiters: &Waiters) -> usize {
    waiters.shards.iter().map(|shard| shard.lock().unwrap().len()).sum()
}

#[test]
fn a_change_between_the_read_and_the_wait_ends_the_wait() {
    let waiters = waiters();
    let mut waiter = waiters.wait(GroupId(0), &name("a"));
    assert_eq!(waiter.last_change(), StreamChange::Unknown);
    // Here the reader looks at the stream, and finds nothing new.
    waiters.changed(GroupId(0), &name("a"), Some(&row(1, 5)));
    assert_eq!(poll(&mut waiter), Poll::Ready(()));
    assert_eq!(waiter.last_change(), StreamChange::At(row(1, 5).position()));
    assert_eq!(poll(&mut waiter), Poll::Pending);
}

#[test]
fn a_new_reader_ignores_earlier_changes() {
    let waiters = waiters();
    let mut early = waiters.wait(GroupId(0), &name("a"));
    waiters.changed(GroupId(0), &name("a"), None);
    let mut late = waiters.wait(GroupId(0), &name("a"));
    assert_eq!(early.last_change(), StreamChange::Gone);
    // It was created again before the late one looked, and that is yet to be told.
    assert_eq!(late.last_change(), StreamChange::Unknown);
    assert_eq!(late.last_change(), StreamChange::Unknown);
    waiters.changed(GroupId(0), &name("a"), Some(&row(2, 0)));
    assert_eq!(late.last_change(), StreamChange::At(row(2, 0).position()));
}

#[test]
fn only_the_readers_of_that_stream_wake() {
    let waiters = waiters();
    let (mut a, mut b) = (
        waiters.wait(GroupId(0), &name("a")),
        waiters.wait(GroupId(0), &name("b")),
    );
    a.last_change();
    b.last_change();
    waiters.changed(GroupId(0), &name("a"), Some(&row(1, 5)));
    assert_eq!((poll(&mut a), poll(&mut b)), (Poll::Ready(()), Poll::Pending));
}

#[test]
fn a_snapshot_wakes_all_readers_of_its_group() {
    let waiters = waiters();
    let (mut a, mut b) = (
        waiters.wait(GroupId(3), &name("a")),
        waiters.wait(GroupId(4), &name("b")),
    );
    a.last_change();
    b.last_change();
    waiters.changed(GroupId(3), &name("a"), Some(&row(1, 5)));
    waiters.replaced(GroupId(3));
    assert_eq!((poll(&mut a), poll(&mut b)), (Poll::Ready(()), Poll::Pending));
    assert_eq!(a.last_change(), StreamChange::Unknown);
}

#[test]
fn a_shutdown_ends_all_waits() {
    let waiters = waiters();
    let mut waiter = waiters.wait(GroupId(0), &name("a"));
    waiter.last_change();
    waiters.end();
    assert_eq!(poll(&mut waiter), Poll::Ready(()));
    assert_eq!(waiter.last_change(), StreamChange::Shutdown);
    assert_eq!(
        waiters.wait(GroupId(0), &name("a")).last_change(),
        StreamChange::Shutdown
    );
}

#[test]
fn a_dropped_reader_leaves_nothing_behind() {
    let waiters = Arc::new(Waiters::new(3));
    let mut waiting: Vec<Waiter> = (0..3)
        .map(|n| waiters.wait(GroupId(0), &name(["a", "b"][n % 2])))
        .collect();
    assert_eq!(topics(&waiters), 2);
    waiting.clear();
    assert_eq!(topics(&waiters), 0);
    for _ in 0..10 {
        drop(waiters.wait(GroupId(0), &name("c")));
    }
    assert_eq!((topics(&waiters), waiters.count.load(Ordering::Relaxed)), (0, 0));
}

#[test]
fn an_event_is_encoded_once_for_all_readers_and_not_kept_for_a_single_one() {
    let waiters = waiters();
    let place = EventPlace {
        incarnation: 1,
        from: Offset(0),
        encoding: 0,
    };
    let made = std::cell::Cell::new(0);
    let make = || {
        made.set(made.get() + 1);
        Some(Event {
            whole: "event".into(),
            data_len: 0,
            next: Offset(5),
            seen: Offset(5),
            cursor: 0,
            last: false,
        })
    };
    let one = waiters.wait(GroupId(0), &name("a"));
    one.shared(place, make).unwrap();
    one.shared(place, make).unwrap();
    assert_eq!(made.get(), 2);
    let other = waiters.wait(GroupId(0), &name("a"));
    one.shared(place, make).unwrap();
    other.shared(place, make).unwrap();
    assert_eq!(made.get(), 3);
    assert_eq!(waiters.shared_bytes.load(Ordering::Relaxed), 5);
    drop((one, other));
    assert_eq!(waiters.shared_bytes.load(Ordering::Relaxed), 0);
}

fn observed_row(row: Option<StreamRow>, applied_next: u64) -> node_raftstore::replication::ObservedRow {
    node_raftstore::replication::ObservedRow {
        row: row.map(Arc::new),
        applied_next,
        now_ms: 0,
    }
}

#[test]
fn a_mirrored_topic_ignores_the_local_replica_until_its_feed_ends() {
    let waiters = waiters();
    let mut waiter = waiters.wait(GroupId(0), &name("a"));
    let feed = waiter.start_feed(0).unwrap();
    assert!(waiter.start_feed(0).is_none());
    feed.publish(observed_row(Some(row(1, 9)), 5));
    waiters.changed(GroupId(0), &name("a"), Some(&row(1, 5)));
    assert_eq!(waiter.last_change(), StreamChange::At(row(1, 9).position()));
    feed.publish(observed_row(Some(row(1, 9)), 6));
    assert_eq!(poll(&mut waiter), Poll::Pending);
    drop(feed);
    assert_eq!(poll(&mut waiter), Poll::Ready(()));
    assert_eq!(waiter.last_change(), StreamChange::Unknown);
    waiters.changed(GroupId(0), &name("a"), Some(&row(1, 12)));
    assert_eq!(waiter.last_change(), StreamChange::At(row(1, 12).position()));
}

#[test]
fn a_reader_that_is_ahead_of_the_mirror_is_woken_when_that_catches_up() {
    let waiters = waiters();
    let mut waiter = waiters.wait(GroupId(0), &name("a"));
    let feed = waiter.start_feed(0).unwrap();
    feed.publish(observed_row(None, 5));
    waiter.last_change();
    // The reader has seen incarnation 7, which is deleted again before the mirror does.
    assert!(matches!(waiter.mirrored(8), Mirrored::Pending));
    assert_eq!(feed.wanted(), 8);
    feed.publish(observed_row(None, 9));
    assert_eq!(poll(&mut waiter), Poll::Ready(()));
    assert!(matches!(waiter.mirrored(8), Mirrored::Current(seen) if seen.row.is_none()));
}

#[test]
fn a_feed_keeps_the_mirror_between_two_readers() {
    let waiters = waiters();
    let feed = waiters.wait(GroupId(0), &name("a")).start_feed(0).unwrap();
    feed.publish(observed_row(Some(row(1, 9)), 5));
    assert_eq!((topics(&waiters), waiters.count()), (1, 0));
    let next = waiters.wait(GroupId(0), &name("a"));
    assert!(matches!(next.mirrored(2), Mirrored::Current(_)));
    assert_eq!(feed.arrivals(), 1);
    drop((next, feed));
    assert_eq!(topics(&waiters), 0);
}
