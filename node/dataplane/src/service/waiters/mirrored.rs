//! Mirrored topics: the changes come from a replica on another node, through one [`Feed`].
//!
//! A topic has one source at a time, so that an old change never hides a newer one: it ignores the local replica while it has a feed.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

use node_model::ids::GroupId;
use node_model::stream::StreamName;
use node_raftstore::replication::ObservedRow;

use super::{
    Waiter, Waiters,
    topic::{Mirror, Topic},
};

/// The source of a mirrored topic. It keeps the topic without counting as a reader. Dropping it makes all readers look again.
pub(crate) struct Feed {
    waiters: Arc<Waiters>,
    topic: Arc<Topic>,
}

/// What a reader finds in the mirror of its topic.
pub(crate) enum Mirrored {
    /// The topic has no feed.
    No,
    /// The mirror is older than the reader requires. The reader is woken when it is not.
    Pending,
    Current(ObservedRow),
}

impl Waiter {
    pub(crate) fn is_mirrored(&self) -> bool {
        self.topic.changes().mirror.is_some()
    }

    /// The mirror, if it has applied at least `minimum` entries.
    pub(crate) fn mirrored(&self, minimum: u64) -> Mirrored {
        let mut changes = self.topic.changes();
        let Some(mirror) = &mut changes.mirror else {
            return Mirrored::No;
        };
        if let Some(observed_row) = mirror.observed_row.as_ref().filter(|seen| seen.applied_next >= minimum) {
            return Mirrored::Current(observed_row.clone());
        }
        mirror.wanted = mirror.wanted.max(minimum);
        let feed = mirror.feed.take();
        drop(changes);
        feed.into_iter().for_each(Waker::wake);
        Mirrored::Pending
    }

    /// Makes the topic mirrored, unless it is. The first observed row must have applied at least `minimum` entries.
    pub(crate) fn start_feed(&self, minimum: u64) -> Option<Feed> {
        let mut changes = self.topic.changes();
        if changes.mirror.is_some() {
            return None;
        }
        changes.mirror = Some(Box::new(Mirror {
            wanted: minimum,
            ..Mirror::default()
        }));
        Topic::record(changes, None);
        // The entry exists as long as this reader does.
        if let Some(watched) = self.waiters.shard(&self.topic.stream).get_mut(&self.topic.stream) {
            watched.waiters += 1;
        }
        Some(Feed {
            waiters: self.waiters.clone(),
            topic: self.topic.clone(),
        })
    }
}

impl Feed {
    pub(crate) fn stream(&self) -> &StreamName {
        &self.topic.stream
    }

    pub(crate) fn group(&self) -> GroupId {
        self.topic.group
    }

    /// The number of applied entries that readers require of the mirror.
    pub(crate) fn wanted(&self) -> u64 {
        self.topic.changes().mirror.as_ref().map_or(0, |mirror| mirror.wanted)
    }

    /// The number of readers that have entered since the feed began.
    pub(crate) fn arrivals(&self) -> u64 {
        self.topic.changes().mirror.as_ref().map_or(0, |mirror| mirror.arrivals)
    }

    /// Replaces the mirror with an observed row that is at least as new, and wakes the readers if that concerns them.
    pub(crate) fn publish(&self, observed_row: ObservedRow) {
        let mut changes = self.topic.changes();
        let Some(mirror) = &mut changes.mirror else { return };
        let position = observed_row.position();
        let previous = mirror.observed_row.replace(observed_row);
        if previous.is_none_or(|previous| previous.position() != position || previous.applied_next < mirror.wanted) {
            Topic::record(changes, Some(position));
        }
    }

    /// Waits until a reader requires more than `applied_next` entries.
    pub(crate) async fn wanted_beyond(&self, applied_next: u64) {
        self.until(|mirror, _| mirror.wanted > applied_next).await;
    }

    /// Waits until the topic has no reader.
    pub(crate) async fn deserted(&self) {
        self.until(|_, readers| readers == 0).await;
    }

    /// Waits until the node shuts down.
    pub(crate) async fn shutdown(&self) {
        self.until(|_, _| self.waiters.is_over()).await;
    }

    /// Waits for a condition on the mirror and the number of readers. One task must make all of these calls: the topic keeps one waker.
    async fn until(&self, condition: impl Fn(&Mirror, usize) -> bool) {
        poll_fn(|cx| {
            let mut changes = self.topic.changes();
            let readers = changes.readers();
            match &mut changes.mirror {
                Some(mirror) if !condition(mirror, readers) => {
                    mirror.feed = Some(cx.waker().clone());
                    Poll::Pending
                }
                _ => Poll::Ready(()),
            }
        })
        .await;
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let mut changes = self.topic.changes();
        let mirror = changes.mirror.take();
        Topic::record(changes, None);
        drop(mirror);
        let mut shard = self.waiters.shard(&self.topic.stream);
        if let Some(watched) = shard.get_mut(&self.topic.stream) {
            watched.waiters -= 1;
            if watched.waiters == 0 {
                shard.remove(&self.topic.stream);
            }
        }
    }
}
