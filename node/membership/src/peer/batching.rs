//! Batching by yielding: a task lets other tasks run before it writes, since they may have more to write.
//!
//! Many groups send to one peer, and one sync of the journal gives all of them something to send. The first one wakes
//! the connection, which would run before the others and write for each of them separately. So it yields once to all
//! tasks that are ready. That needs no timer, and costs no time where no other task is ready. A group does the same for
//! its clients, which are answered together and write again together.

use std::task::Context;

use net::rt;

/// Whether a task has yielded.
#[derive(Default)]
pub struct Batching {
    yielded: bool,
}

impl Batching {
    /// Whether to put off the work of this turn; `has_work` tells whether there may be any. If so, the task is woken
    /// again after those that are ready, and does not yield a second time.
    pub fn should_yield(&mut self, has_work: bool, cx: &Context<'_>) -> bool {
        self.yielded = has_work && !self.yielded && rt::may_others_run();
        if self.yielded {
            cx.waker().wake_by_ref();
        }
        self.yielded
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::task::{Wake, Waker};

    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicU32);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_task_yields_once_before_each_piece_of_work_and_never_without_work() {
        let wakes = Arc::new(WakeCount::default());
        let waker = Waker::from(wakes.clone());
        let cx = Context::from_waker(&waker);
        let mut batching = Batching::default();
        let yielded = [false, true, true, true, true, false].map(|has_work| batching.should_yield(has_work, &cx));
        assert_eq!(yielded, [false, true, false, true, false, false]);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 2);
    }
}
