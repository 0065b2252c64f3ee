//! Pending connections: those that hold no permit, because they have sent nothing yet or are restricted. Beyond a limit, the oldest
//! is evicted, so that they can neither exhaust file descriptors nor lock out peers and probes.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError},
};

use net::{
    rt::{Mutex, MutexGuard},
    serve::Shutdown,
};

/// The pending connections of one listener.
pub(super) struct PendingConnections {
    max: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    next_number: u64,
    /// The eviction signal of each connection, the oldest first.
    signals: BTreeMap<u64, Shutdown>,
}

/// A connection is pending until this is dropped.
pub(super) struct PendingConnection {
    all: Arc<PendingConnections>,
    number: u64,
    eviction: Shutdown,
}

impl PendingConnections {
    pub(super) fn new(max: usize) -> Arc<Self> {
        let queue = Mutex::default();
        Arc::new(Self { max, queue })
    }

    #[track_caller]
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many connections are pending.
    pub(super) fn count(&self) -> u64 {
        self.queue().signals.len() as u64
    }

    /// Adds a connection, and evicts the oldest if there are too many.
    pub(super) fn enter(self: &Arc<Self>) -> PendingConnection {
        let eviction = Shutdown::new();
        let mut queue = self.queue();
        let number = queue.next_number;
        queue.next_number += 1;
        queue.signals.insert(number, eviction.clone());
        let oldest = (queue.signals.len() > self.max).then(|| queue.signals.pop_first());
        drop(queue);
        if let Some((_, oldest)) = oldest.flatten() {
            oldest.begin();
        }
        let all = self.clone();
        PendingConnection { all, number, eviction }
    }
}

impl PendingConnection {
    /// Waits until this connection is evicted.
    pub(super) async fn evicted(&self) {
        self.eviction.begun().await;
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.all.queue().signals.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_pending_connection_is_evicted_when_there_are_too_many() {
        let pending = PendingConnections::new(2);
        let (first, second) = (pending.enter(), pending.enter());
        assert!(!first.eviction.is_begun());
        let third = pending.enter();
        assert!(first.eviction.is_begun() && !second.eviction.is_begun() && !third.eviction.is_begun());
        // An admitted connection frees its place.
        drop((first, second));
        let fourth = pending.enter();
        assert!(!third.eviction.is_begun() && !fourth.eviction.is_begun());
        assert_eq!(pending.queue().signals.len(), 2);
        drop((third, fourth));
        assert!(pending.queue().signals.is_empty());
    }
}
