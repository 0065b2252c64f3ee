//! Fatal-error latch: the first error after which the node must end, for everything that waits for it.

use std::sync::atomic::{AtomicBool, Ordering};

use net::rt::Mutex;
use tokio::sync::Notify;

/// Whether the node has failed.
#[derive(Default)]
pub(super) struct FatalLatch {
    reason: Mutex<Option<String>>,
    failed: Notify,
    is_disarmed: AtomicBool,
}

impl FatalLatch {
    /// Notes that the node has failed. Only the first reason counts.
    pub(super) fn fail(&self, reason: String) {
        if self.is_disarmed.load(Ordering::Acquire) {
            return tracing::debug!(reason, "ignoring an error during shutdown");
        }
        let mut first = self.reason.acquire();
        if first.is_none() {
            tracing::error!(reason, "fatal error; the node is exiting");
            *first = Some(reason);
            self.failed.notify_waiters();
        }
    }

    /// Ignores failures from now on.
    pub(super) fn disarm(&self) {
        self.is_disarmed.store(true, Ordering::Release);
    }

    /// Why the node has failed, if it has.
    pub(super) fn reason(&self) -> Option<String> {
        self.reason.acquire().clone()
    }

    /// Waits until the node has failed.
    pub(super) async fn failed(&self) -> String {
        loop {
            let mut failed = std::pin::pin!(self.failed.notified());
            failed.as_mut().enable();
            if let Some(reason) = self.reason() {
                return reason;
            }
            failed.await;
        }
    }
}
