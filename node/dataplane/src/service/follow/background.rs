//! Work for one stream or group that continues while the follower serves the others.

use std::{task::Waker, time::Duration};

use net::rt::{self, JoinHandle};
use tokio::sync::oneshot;

/// The pause after the first failure. It doubles up to [`DOUBLINGS_MAX`] times.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const DOUBLINGS_MAX: u32 = 4;

/// The pause after a failure that so many others have preceded.
#[must_use]
pub fn retry_pause(earlier_failures: u32) -> Duration {
    RETRY_PAUSE * (1 << earlier_failures.min(DOUBLINGS_MAX))
}

/// A task that is aborted when this is dropped.
///
/// It is a task, because a follower is not polled while its client is slow, and the work may hold permits that other requests need.
pub struct Background<T> {
    task: JoinHandle<()>,
    output: oneshot::Receiver<T>,
}

impl<T: Send + 'static> Background<T> {
    /// Runs `work`, and wakes `waker` when its output can be taken.
    pub(super) fn spawn(waker: Waker, work: impl Future<Output = T> + Send + 'static) -> Self {
        let (sender, output) = oneshot::channel();
        let task = rt::spawn("follow", async move {
            if sender.send(work.await).is_ok() {
                waker.wake();
            }
        });
        Self { task, output }
    }

    /// The output, once the work is done.
    pub fn take(&mut self) -> Option<T> {
        self.output.try_recv().ok()
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
