//! Write signal: a counter of writes that tasks can wait for.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Counts writes, and wakes the tasks that wait for the next one.
#[derive(Default)]
pub(crate) struct WriteSignal {
    count: AtomicU64,
    raised: Notify,
}

impl WriteSignal {
    /// To be called once the write can be read.
    pub(crate) fn raise(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.raised.notify_waiters();
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until the count differs from `seen`.
    pub(crate) async fn wait(&self, seen: u64) {
        loop {
            let mut raised = pin!(self.raised.notified());
            raised.as_mut().enable();
            if self.count() != seen {
                return;
            }
            raised.await;
        }
    }
}
