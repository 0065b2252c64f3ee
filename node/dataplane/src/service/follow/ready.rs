//! The ready queue of a follower: the streams that have changed or have a backlog, in round-robin order.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    task::{Poll, Wake, Waker},
};

use net::rt::{Mutex, MutexGuard};

/// Identifies a stream within its follower.
pub type Key = usize;

#[derive(Default)]
pub(super) struct ReadyQueue(Mutex<State>);

#[derive(Default)]
struct State {
    order: VecDeque<Key>,
    queued: BTreeSet<Key>,
    /// The follower's task.
    task: Option<Waker>,
}

struct StreamWaker {
    queue: Arc<ReadyQueue>,
    key: Key,
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.queue.push(self.key);
    }
}

impl ReadyQueue {
    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.acquire()
    }

    /// A waker that enqueues a stream.
    pub(super) fn waker(self: &Arc<Self>, key: Key) -> Waker {
        let queue = self.clone();
        Arc::new(StreamWaker { queue, key }).into()
    }

    /// Enqueues a stream, unless it is queued already.
    pub(super) fn push(&self, key: Key) {
        let mut state = self.state();
        if state.queued.insert(key) {
            state.order.push_back(key);
        }
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }

    pub(super) fn pop(&self) -> Option<Key> {
        let mut state = self.state();
        let key = state.order.pop_front()?;
        state.queued.remove(&key);
        Some(key)
    }

    pub(super) fn len(&self) -> usize {
        self.state().order.len()
    }

    /// Ready if a stream is queued.
    pub(super) fn poll(&self, task: &Waker) -> Poll<()> {
        let mut state = self.state();
        if !state.order.is_empty() {
            return Poll::Ready(());
        }
        state.task = Some(task.clone());
        Poll::Pending
    }
}
