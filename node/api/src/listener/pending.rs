//! Pending connections: those that hold no permit, because their protocol is not known yet or they are restricted. They must neither
//! exhaust file descriptors nor lock out peers and probes, and a burst of clients must not be mistaken for them.
//!
//! - Each listener has slots of its own, and all share those of the permits that no client holds. Beyond that the oldest is evicted.
//! - A connection that keeps the node waiting for [`IDLE_AFTER`] is idle. Only a fixed number of those is kept.
//! - An evicted connection still has [`EVICTION_NOTICE`] to read what has arrived. The listener pauses while too many are in that state,
//!   so further connections wait in the kernel's backlog.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use net::{
    rt::{self, Mutex, MutexGuard},
    serve::Shutdown,
};
use node_controlplane::admin::connections::ConnectionCounts;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const IDLE_AFTER: Duration = Duration::from_secs(1);

/// Any timer suffices, because the runtime polls its sockets before it fires one. A longer one slows the listener during a flood.
const EVICTION_NOTICE: Duration = Duration::from_millis(10);

/// The pending connections of all listeners, which are numbered from 0.
pub(super) struct PendingConnections {
    counts: Arc<ConnectionCounts>,
    /// For each listener, its slots for evicted connections that are still open.
    closing_slots: Vec<Arc<Semaphore>>,
    state: Mutex<State>,
}

struct State {
    /// The other slots of a listener.
    own_slots: usize,
    idle_max: usize,
    next_number: u64,
    queues: Vec<Queue>,
    /// The slot of each evicted connection.
    closing: BTreeMap<u64, OwnedSemaphorePermit>,
}

/// The connections of one listener, the oldest first.
#[derive(Default)]
struct Queue {
    evictions: BTreeMap<u64, Shutdown>,
    idle: BTreeSet<u64>,
}

/// Permission to accept a connection: a slot for the one that it may evict.
pub(super) struct Admission {
    all: Arc<PendingConnections>,
    listener: usize,
    closing_slot: OwnedSemaphorePermit,
}

/// A connection is pending until this is dropped.
pub(super) struct PendingConnection {
    all: Arc<PendingConnections>,
    listener: usize,
    number: u64,
    eviction: Shutdown,
}

impl PendingConnections {
    /// Each listener has `slots`, of which a quarter is for evicted connections.
    pub(super) fn new(listeners: usize, slots: usize, counts: Arc<ConnectionCounts>) -> Arc<Self> {
        let closing_slots = slots.div_ceil(4);
        Arc::new(Self {
            counts,
            closing_slots: (0..listeners).map(|_| Semaphore::new(closing_slots).into()).collect(),
            state: Mutex::new(State {
                own_slots: slots - closing_slots,
                idle_max: slots,
                next_number: 0,
                queues: (0..listeners).map(|_| Queue::default()).collect(),
                closing: BTreeMap::new(),
            }),
        })
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.acquire()
    }

    /// How many connections are pending.
    pub(super) fn count(&self) -> u64 {
        let state = self.state();
        let queued: usize = state.queues.iter().map(|queue| queue.evictions.len()).sum();
        (queued + state.closing.len()) as u64
    }

    /// Waits until a listener may accept a connection.
    pub(super) async fn admission(self: &Arc<Self>, listener: usize) -> Admission {
        let closing_slot = self.closing_slots[listener].clone().acquire_owned().await;
        Admission {
            all: self.clone(),
            listener,
            closing_slot: closing_slot.expect("the semaphore is never closed"),
        }
    }
}

impl State {
    /// Removes the oldest connection of the longest queue, if the queues use more than their own slots and the shared ones.
    fn pop_excess(&mut self, shared_slots: usize) -> Option<(u64, Shutdown)> {
        let borrowed = |queue: &Queue| queue.evictions.len().saturating_sub(self.own_slots);
        if self.queues.iter().map(borrowed).sum::<usize>() <= shared_slots {
            return None;
        }
        let longest = self.queues.iter_mut().max_by_key(|queue| queue.evictions.len())?;
        longest.evictions.pop_first()
    }
}

impl Admission {
    /// Adds a connection, and evicts the oldest if there are too many.
    pub(super) fn enter(self) -> PendingConnection {
        let (all, listener, eviction) = (self.all, self.listener, Shutdown::new());
        let mut state = all.state();
        let number = state.next_number;
        state.next_number += 1;
        state.queues[listener].evictions.insert(number, eviction.clone());
        if let Some((oldest, signal)) = state.pop_excess(all.counts.permits.available_permits()) {
            state.closing.insert(oldest, self.closing_slot);
            signal.begin();
        }
        drop(state);
        PendingConnection {
            all,
            listener,
            number,
            eviction,
        }
    }
}

impl PendingConnection {
    /// Waits until this connection must be closed.
    pub(super) async fn evicted(&self) {
        self.eviction.begun().await;
        rt::sleep(EVICTION_NOTICE).await;
    }

    /// Runs `work`, which waits for the other side. The connection is idle while that takes longer than [`IDLE_AFTER`].
    pub(super) async fn await_input<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        if let Ok(output) = rt::timeout(IDLE_AFTER, work.as_mut()).await {
            return output;
        }
        self.become_idle();
        let output = work.await;
        self.all.state().queues[self.listener].idle.remove(&self.number);
        output
    }

    /// Evicts the oldest idle connection if there are too many. That one keeps its slot until it is closed.
    fn become_idle(&self) {
        let mut state = self.all.state();
        let idle_max = state.idle_max;
        let queue = &mut state.queues[self.listener];
        queue.idle.insert(self.number);
        if queue.idle.len() > idle_max
            && let Some(oldest) = queue.idle.pop_first()
            && let Some(signal) = queue.evictions.get(&oldest)
        {
            signal.begin();
        }
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        let mut state = self.all.state();
        state.closing.remove(&self.number);
        let queue = &mut state.queues[self.listener];
        queue.evictions.remove(&self.number);
        queue.idle.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use node_policy::config::Config;

    use super::*;

    /// Two listeners, each with three slots of its own and one for an evicted connection.
    fn with_free_permits(permits: u64) -> Arc<PendingConnections> {
        let mut config = Config::default().http;
        config.max_connections = permits;
        PendingConnections::new(2, 4, Arc::new(ConnectionCounts::new(&config)))
    }

    fn enter(all: &Arc<PendingConnections>, listeners: &[usize]) -> Vec<PendingConnection> {
        let admission = |listener: &usize| all.admission(*listener).now_or_never().expect("a free slot");
        listeners.iter().map(admission).map(Admission::enter).collect()
    }

    fn evicted(connections: &[PendingConnection]) -> Vec<u64> {
        let evicted = connections.iter().filter(|connection| connection.eviction.is_begun());
        evicted.map(|connection| connection.number).collect()
    }

    #[test]
    fn the_oldest_of_the_longest_queue_is_evicted_when_no_slot_is_free() {
        let table: [(u64, &[usize], &[u64]); 6] = [
            // free permits, the listener of each connection, the evicted ones
            (0, &[0, 0, 0, 1, 1, 1], &[]),
            (0, &[0, 0, 0, 0], &[0]),
            (0, &[1, 0, 0, 0, 0], &[1]),
            (2, &[0, 0, 0, 0, 0, 1, 1, 1], &[]),
            (2, &[0, 0, 0, 0, 0, 0], &[0]),
            (2, &[1, 1, 1, 0, 0, 0, 0, 0, 1], &[3]),
        ];
        for (permits, listeners, expected) in table {
            let all = with_free_permits(permits);
            let connections = enter(&all, listeners);
            assert_eq!(evicted(&connections), expected, "{permits} permits, {listeners:?}");
            assert_eq!(all.count(), listeners.len() as u64);
            drop(connections);
            assert_eq!(all.count(), 0);
        }
    }

    #[test]
    fn a_listener_pauses_until_an_evicted_connection_is_closed() {
        let all = with_free_permits(0);
        let mut connections = enter(&all, &[0; 4]);
        assert!(all.admission(0).now_or_never().is_none());
        assert!(all.admission(1).now_or_never().is_some());
        connections.remove(0);
        assert!(all.admission(0).now_or_never().is_some());
    }

    #[test]
    fn idle_connections_are_limited_although_permits_are_free() {
        let all = with_free_permits(100);
        let connections = enter(&all, &[0; 8]);
        connections[2..].iter().for_each(PendingConnection::become_idle);
        assert_eq!(evicted(&connections), [2, 3]);
    }
}
