//! Topic: a stream's last change, and the wakers of its readers.

use std::{
    sync::{Arc, atomic::AtomicUsize},
    task::{Poll, Waker},
};

use net::rt::{Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::lock_labels;
use node_model::stream::{StreamName, StreamPosition};
use node_raftstore::replication::ObservedRow;

use super::shared::{Event, EventPlace, Shared};

/// What is known of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamChange {
    /// Nothing: the reader must read the stream.
    Unknown,
    /// The stream is at this position, or ahead of it by now.
    At(StreamPosition),
    /// The stream was deleted. Another of its name may exist by now.
    Gone,
    /// The node is shutting down.
    Shutdown,
}

/// A stream, and its readers.
pub(super) struct Topic {
    pub(super) stream: StreamName,
    pub(super) group: GroupId,
    changes: Mutex<Changes>,
    shared: Mutex<Shared>,
}

#[derive(Default)]
pub(super) struct Changes {
    /// The number of changes.
    count: u64,
    /// The last change, if it is known.
    last_change: Option<StreamChange>,
    /// The waker of each reader, for the next change.
    wakers: Vec<Option<Waker>>,
    free: Vec<usize>,
    /// Set while the changes come from another node.
    pub(super) mirror: Option<Box<Mirror>>,
}

/// A copy of the stream's row on another node.
#[derive(Default)]
pub(super) struct Mirror {
    /// `None` until the first response.
    pub(super) observed_row: Option<ObservedRow>,
    /// The number of applied entries that readers require of it.
    pub(super) wanted: u64,
    /// The number of readers that have entered since it began.
    pub(super) arrivals: u64,
    /// Wakes the task that updates it.
    pub(super) feed: Option<Waker>,
}

impl Changes {
    pub(super) fn readers(&self) -> usize {
        self.wakers.len() - self.free.len()
    }

    fn take_feed(&mut self) -> Option<Waker> {
        self.mirror.as_mut()?.feed.take()
    }
}

impl Topic {
    pub(super) fn new(stream: StreamName, group: GroupId, shared_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            stream,
            group,
            changes: Mutex::default(),
            shared: Mutex::new(Shared::new(shared_bytes)),
        }
    }

    #[track_caller]
    pub(super) fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.acquire_as(lock_labels::TOPIC_CHANGE)
    }

    /// Adds a reader, and returns its slot and the number of changes so far.
    pub(super) fn enter(&self) -> (usize, u64) {
        let mut changes = self.changes();
        let slot = match changes.free.pop() {
            Some(slot) => slot,
            None => {
                changes.wakers.push(None);
                changes.wakers.len() - 1
            }
        };
        if let Some(mirror) = &mut changes.mirror {
            mirror.arrivals += 1;
        }
        (slot, changes.count)
    }

    pub(super) fn leave(&self, slot: usize) {
        let mut changes = self.changes();
        let waker = changes.wakers[slot].take();
        changes.free.push(slot);
        let feed = if changes.readers() == 0 {
            changes.take_feed()
        } else {
            None
        };
        drop(changes);
        drop(waker);
        feed.into_iter().for_each(Waker::wake);
    }

    /// Notes a change on this node, with the new position if it is known and the stream still exists. A mirrored topic ignores
    /// positions: the local replica may be behind the mirror.
    pub(super) fn notify(&self, position: Option<Option<StreamPosition>>) {
        let mut changes = self.changes();
        if position.is_some() && changes.mirror.is_some() {
            return;
        }
        let feed = changes.take_feed();
        Self::record(changes, position);
        feed.into_iter().for_each(Waker::wake);
    }

    /// Counts a change, and wakes all readers.
    pub(super) fn record(mut changes: MutexGuard<'_, Changes>, position: Option<Option<StreamPosition>>) {
        debug_assert!(
            !matches!((changes.last_change, position), (Some(StreamChange::At(last)), Some(Some(new))) if new.is_behind(last)),
            "live readers are notified of {position:?} after {:?}",
            changes.last_change
        );
        changes.count += 1;
        changes.last_change = position.map(|position| position.map_or(StreamChange::Gone, StreamChange::At));
        let woken: Vec<Waker> = changes.wakers.iter_mut().filter_map(Option::take).collect();
        drop(changes);
        woken.into_iter().for_each(Waker::wake);
    }

    /// The number of changes, and the last one.
    pub(super) fn last_change(&self) -> (u64, Option<StreamChange>) {
        let changes = self.changes();
        (changes.count, changes.last_change)
    }

    pub(super) fn poll_change(&self, slot: usize, seen: u64, waker: &Waker) -> Poll<()> {
        let mut changes = self.changes();
        if changes.count != seen {
            return Poll::Ready(());
        }
        match &mut changes.wakers[slot] {
            Some(known) => known.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
        Poll::Pending
    }

    /// Whether the reader in this slot still waits, although there was a change after `seen`. For assertions: ignores locked state.
    pub(super) fn visibly_lost_wakeup(&self, slot: usize, seen: u64) -> bool {
        let changes = self.changes.try_lock();
        changes.is_ok_and(|changes| changes.count != seen && changes.wakers[slot].is_some())
    }

    /// Whether change number `count` is the last one, and differs from `change`. For assertions: ignores locked state.
    pub(super) fn visibly_differs(&self, count: u64, change: Option<StreamChange>) -> bool {
        let changes = self.changes.try_lock();
        changes.is_ok_and(|changes| changes.count == count && changes.last_change != change)
    }

    /// See [`super::Waiter::shared`]. The lock is held while the event is encoded, so that this happens once.
    pub(super) fn shared(&self, place: EventPlace, make: impl FnOnce() -> Option<Event>) -> Option<Event> {
        let others = self.changes().readers() > 1;
        if !others {
            return make();
        }
        let mut shared = self.shared.acquire();
        if let Some(event) = shared.find(place) {
            return Some(event);
        }
        let event = make()?;
        shared.keep(place, event.clone());
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        task::Wake,
    };

    use node_model::stream::Offset;

    use super::*;

    const READERS: usize = 5_000;

    /// Counts how often readers are woken, and checks that the lock is free meanwhile.
    struct CountingWaker {
        topic: Arc<Topic>,
        woken: AtomicUsize,
    }

    impl Wake for CountingWaker {
        fn wake(self: Arc<Self>) {
            assert!(self.topic.changes.try_lock().is_ok(), "woken under the lock");
            self.woken.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn at(tail: u64) -> Option<Option<StreamPosition>> {
        Some(Some(StreamPosition {
            token: None,
            close_reason: None,
            idle_timeout_s: None,
            incarnation: 1,
            earliest: Offset(0),
            tail: Offset(tail),
            closed: false,
        }))
    }

    /// Entries are applied on the thread that notifies. There is no runtime here: spawning a task would panic.
    #[test]
    fn an_append_wakes_each_of_many_readers_once_runs_none_of_them_and_spawns_nothing() {
        let stream = StreamName::flat("a").expect("a name");
        let topic = Arc::new(Topic::new(stream, GroupId(0), Arc::default()));
        let counting_waker = Arc::new(CountingWaker {
            topic: topic.clone(),
            woken: AtomicUsize::new(0),
        });
        let (waker, reads) = (Waker::from(counting_waker.clone()), std::cell::Cell::new(0));
        let woken = || counting_waker.woken.swap(0, Ordering::Relaxed);
        let mut readers: Vec<(usize, u64)> = (0..READERS).map(|_| topic.enter()).collect();
        let read = |readers: &mut Vec<(usize, u64)>| {
            for (slot, seen) in readers {
                *seen = topic.last_change().0;
                assert_eq!(topic.poll_change(*slot, *seen, &waker), Poll::Pending);
                reads.set(reads.get() + 1);
            }
        };
        read(&mut readers);
        topic.notify(at(1));
        assert_eq!((woken(), reads.get()), (READERS, READERS));
        // Further appends, before a reader has read, wake none.
        for tail in 2..1_000 {
            topic.notify(at(tail));
        }
        assert_eq!(woken(), 0);
        // A few have read by the next one.
        read(&mut readers[..7].to_vec());
        topic.notify(at(1_000));
        assert_eq!(woken(), 7);
        for (slot, seen) in readers {
            assert_eq!(topic.poll_change(slot, seen, &waker), Poll::Ready(()));
            topic.leave(slot);
        }
        topic.notify(at(1_001));
        assert_eq!(woken(), 0);
        assert_eq!(topic.enter().1, 1_001, "every change was counted");
    }
}
