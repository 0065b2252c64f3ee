//! Readers that wait for a stream to change.
//!
//! Every change applied on this node, leader or follower, wakes the readers of that stream and no others. A stream
//! without waiting readers takes no memory. No change is lost between a read and the wait after it, because a
//! [`Waiter`] exists before its reader reads, and counts the changes from then on.
//!
//! | file | holds |
//! |---|---|
//! | `topic` | one stream: its last change, and its waiting readers |
//! | `mirrored` | topics whose changes come from another node |
//! | `prefixes` | readers that wait for streams to be created |
//! | `shared` | events that were encoded once for all readers at the same offset |

mod mirrored;
mod prefixes;
mod shared;
mod topic;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Poll, Waker},
    time::Duration,
};

use net::rt::{Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::lock_labels;
use node_model::stream::{StreamName, StreamRow, group_of};
use node_policy::budget::Budget;
use node_raftstore::replication::Observer;

pub(crate) use mirrored::{Feed, Mirrored};
pub(crate) use prefixes::Created;
pub use shared::{Event, EventPlace};
pub use topic::StreamChange;

use prefixes::{PrefixWatch, Prefixes};
use topic::Topic;

/// Shards of the topics, so that two groups that apply at once seldom contend for a lock.
const SHARDS: u32 = 64;

/// A reader that takes nothing of its response for this long is idle. A slow link needs seconds for one piece.
pub const READER_IDLE_AFTER: Duration = Duration::from_secs(3);

/// All waiting readers of a node.
pub struct Waiters {
    /// `http.max_waiters`. A request claims a slot for each of its waiters.
    pub slots: Arc<Budget>,
    shards: Vec<Mutex<BTreeMap<StreamName, Watched>>>,
    prefixes: Prefixes,
    count: AtomicUsize,
    /// The waiters of clients' streams, by group modulo [`SHARDS`].
    by_group: Vec<AtomicUsize>,
    /// Bytes of shared events, over all streams.
    shared_bytes: Arc<AtomicUsize>,
    /// The node is shutting down: no reader waits any more.
    over: AtomicBool,
}

/// A stream with waiting readers.
struct Watched {
    topic: Arc<Topic>,
    /// How many, and one for a [`Feed`]. The entry is removed with the last one.
    waiters: usize,
}

/// A reader that waits for a stream, until it is dropped.
pub(crate) struct Waiter {
    waiters: Arc<Waiters>,
    topic: Arc<Topic>,
    /// Its slot among the topic's wakers.
    slot: usize,
    /// The last change it has seen.
    seen: u64,
    /// Whether `seen` came after it was added. An earlier change may be older than what its reader has read.
    listening: bool,
}

/// A reader that waits for streams with a prefix to be created, until it is dropped.
pub(crate) struct PrefixWaiter {
    waiters: Arc<Waiters>,
    watch: Arc<PrefixWatch>,
}

impl Waiters {
    pub fn new(waiters_max: usize) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            prefixes: Prefixes::default(),
            count: AtomicUsize::new(0),
            slots: Budget::new(waiters_max as u64, READER_IDLE_AFTER),
            by_group: (0..SHARDS).map(|_| AtomicUsize::new(0)).collect(),
            shared_bytes: Arc::default(),
            over: AtomicBool::new(false),
        }
    }

    /// How many readers wait.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// How many streams and prefixes have waiting readers.
    pub(crate) fn topics(&self) -> usize {
        let topics = |shard: &Mutex<BTreeMap<StreamName, Watched>>| shard.acquire().len();
        self.shards.iter().map(topics).sum::<usize>() + self.prefixes.len()
    }

    /// Bytes of events that several readers share.
    pub(crate) fn shared_bytes(&self) -> usize {
        self.shared_bytes.load(Ordering::Relaxed)
    }

    /// Adds a reader of a stream. It reads the stream after this, or it could wait for a change that has happened
    /// already.
    pub(crate) fn wait(self: &Arc<Self>, group: GroupId, stream: &StreamName) -> Waiter {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.of_group(group)
            .fetch_add(usize::from(!stream.is_reserved()), Ordering::Relaxed);
        let mut shard = self.shard(stream);
        let watched = shard.entry(stream.clone()).or_insert_with(|| Watched {
            topic: Arc::new(Topic::new(stream.clone(), group, self.shared_bytes.clone())),
            waiters: 0,
        });
        watched.waiters += 1;
        let topic = watched.topic.clone();
        drop(shard);
        let (slot, seen) = topic.enter();
        Waiter {
            waiters: self.clone(),
            topic,
            slot,
            seen,
            listening: false,
        }
    }

    /// Adds a reader of a prefix, which buffers up to `capacity` names. It must list the streams afterwards, or it could miss one.
    pub(crate) fn wait_for_prefix(self: &Arc<Self>, bucket: &str, prefix: &str, capacity: usize) -> PrefixWaiter {
        self.count.fetch_add(1, Ordering::Relaxed);
        PrefixWaiter {
            waiters: self.clone(),
            watch: self.prefixes.add(bucket, prefix, capacity),
        }
    }

    fn of_group(&self, group: GroupId) -> &AtomicUsize {
        &self.by_group[group.index() % self.by_group.len()]
    }

    /// Whether the node is shutting down.
    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Makes the readers of one prefix list its streams again.
    pub(crate) fn invalidate_prefix(&self, bucket: &str, prefix: &str) {
        self.prefixes.invalidate_one(bucket, prefix);
    }

    /// Ends all waits, now and later.
    pub fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
        self.wake(|_| true);
    }

    /// Makes the readers of some groups, and those of all prefixes, look again.
    pub(super) fn wake(&self, is_affected: impl Fn(GroupId) -> bool) {
        self.each(|topic| {
            if is_affected(topic.group) {
                topic.notify(None);
            }
        });
        self.prefixes.invalidate();
    }

    /// Whether a topic is not the one that its stream has here. For assertions: ignores locked state.
    fn visibly_lacks(&self, topic: &Arc<Topic>) -> bool {
        let is_other = |watched: &Watched| !Arc::ptr_eq(&watched.topic, topic);
        let shard = self.shards[group_of(&topic.stream, SHARDS).index()].try_lock();
        shard.is_ok_and(|shard| shard.get(&topic.stream).is_none_or(is_other))
    }

    fn each(&self, mut visit: impl FnMut(&Topic)) {
        for shard in &self.shards {
            let topics: Vec<_> = {
                let shard = shard.acquire_as(lock_labels::TOPIC_LOOKUP);
                shard.values().map(|watched| watched.topic.clone()).collect()
            };
            topics.iter().for_each(|topic| visit(topic));
        }
    }

    #[track_caller]
    fn shard(&self, stream: &StreamName) -> MutexGuard<'_, BTreeMap<StreamName, Watched>> {
        let shard = &self.shards[group_of(stream, SHARDS).index()];
        shard.acquire_as(lock_labels::TOPIC_LOOKUP)
    }

    fn leave(&self, topic: &Topic, slot: usize) {
        topic.leave(slot);
        self.of_group(topic.group)
            .fetch_sub(usize::from(!topic.stream.is_reserved()), Ordering::Relaxed);
        let mut shard = self.shard(&topic.stream);
        if let Some(watched) = shard.get_mut(&topic.stream) {
            watched.waiters -= 1;
            if watched.waiters == 0 {
                shard.remove(&topic.stream);
            }
        }
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Observer for Waiters {
    fn changed(&self, _group: GroupId, stream: &StreamName, row: Option<&StreamRow>) {
        let topic = self.shard(stream).get(stream).map(|watched| watched.topic.clone());
        if let Some(topic) = topic {
            topic.notify(Some(row.map(StreamRow::position)));
        }
    }

    fn created(&self, stream: &StreamName) {
        self.prefixes.created(stream);
    }

    fn has_waiters(&self, group: GroupId) -> bool {
        self.of_group(group).load(Ordering::Relaxed) > 0
    }

    fn replaced(&self, group: GroupId) {
        self.prefixes.invalidate();
        self.each(|topic| {
            if topic.group == group {
                topic.notify(None);
            }
        });
    }
}

impl Waiter {
    /// The last change, if it is known. A later one ends the next wait.
    pub(crate) fn last_change(&mut self) -> StreamChange {
        let (seen, last_change) = self.topic.last_change();
        debug_assert!(
            !self.topic.visibly_differs(seen, last_change),
            "a live reader takes {last_change:?} for change {seen}"
        );
        // A change before it was added may be older than what its reader has read.
        let listened = self.listening || seen != self.seen;
        self.listening = listened;
        self.seen = seen;
        match last_change {
            _ if self.waiters.over.load(Ordering::SeqCst) => StreamChange::Shutdown,
            Some(last_change) if listened => last_change,
            _ => StreamChange::Unknown,
        }
    }

    /// Ready if anything changed since [`Waiter::last_change`].
    pub(crate) fn poll_change(&mut self, cx: &mut std::task::Context<'_>) -> std::task::Poll<()> {
        let changed = self.topic.poll_change(self.slot, self.seen, cx.waker());
        debug_assert!(
            changed.is_ready() || !self.topic.visibly_lost_wakeup(self.slot, self.seen),
            "a live reader waits for a change that has already happened"
        );
        debug_assert!(
            !self.waiters.visibly_lacks(&self.topic),
            "a live reader waits on a topic that receives no notifications"
        );
        changed
    }

    /// Waits until something changes after the last [`Waiter::last_change`].
    pub(crate) async fn change(&mut self) {
        std::future::poll_fn(|cx| self.poll_change(cx)).await;
    }

    /// The stream.
    pub(crate) fn stream(&self) -> &StreamName {
        &self.topic.stream
    }

    /// The event for a place, encoded if it isn't shared yet; kept if others wait for the same stream.
    pub(crate) fn shared(&self, place: EventPlace, make: impl FnOnce() -> Option<Event>) -> Option<Event> {
        self.topic.shared(place, make)
    }
}

impl PrefixWaiter {
    /// Ready if [`PrefixWaiter::take`] has something to return.
    pub(crate) fn poll_created(&self, waker: &Waker) -> Poll<()> {
        self.watch.poll(waker)
    }

    /// The streams that were created since the last call.
    pub(crate) fn take(&self) -> Created {
        self.watch.take()
    }
}

impl Drop for PrefixWaiter {
    fn drop(&mut self) {
        self.waiters.prefixes.remove(&self.watch);
        self.waiters.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.waiters.leave(&self.topic, self.slot);
    }
}

#[cfg(test)]
mod tests;
