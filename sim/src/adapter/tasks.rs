//! Tasks: tokio runs them, and each checks first whether its host is running.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use net::rt::engine::TaskHandle;

use super::hosts::{HostIncarnation, Shared};
use crate::engine::step::message;

/// State shared by a task and its handle.
#[derive(Debug, Default)]
pub(super) struct TaskRef {
    aborted: AtomicBool,
    finished: AtomicBool,
    waker: AtomicWaker,
}

impl TaskRef {
    /// The handle of a task that never ran.
    pub(super) fn never() -> Arc<Self> {
        let task = Self::default();
        task.finished.store(true, Ordering::Relaxed);
        Arc::new(task)
    }
}

impl TaskHandle for TaskRef {
    fn abort(&self) {
        self.aborted.store(true, Ordering::Relaxed);
        self.waker.wake();
    }

    fn is_finished(&self) -> bool {
        self.finished.load(Ordering::Relaxed)
    }
}

/// A task as tokio runs it, on behalf of one incarnation of a host.
pub(super) struct Task {
    pub(super) shared: Arc<Shared>,
    pub(super) incarnation: HostIncarnation,
    pub(super) number: u64,
    pub(super) name: &'static str,
    pub(super) task: Arc<TaskRef>,
    /// `None` once it has ended.
    pub(super) future: Option<BoxFuture<'static, ()>>,
}

impl Task {
    /// Drops the future, as code of the host.
    fn finish(&mut self) {
        if let Some(future) = self.future.take() {
            self.catch_panic(move |_| drop(future));
        }
        self.task.finished.store(true, Ordering::Relaxed);
    }

    /// Runs foreign code as code of the host. A panic ends the run.
    fn catch_panic<T>(&mut self, code: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let before = self.shared.enter(self.incarnation);
        let ended = catch_unwind(AssertUnwindSafe(|| code(self)));
        self.shared.leave(before);
        let report = |panic: Box<dyn Any + Send>| self.shared.panicked(self.incarnation, self.name, message(&*panic));
        ended.map_err(report).ok()
    }
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        if !this.shared.may_run(this.incarnation, this.number, cx.waker()) {
            return Poll::Pending;
        }
        if this.task.aborted.load(Ordering::Relaxed) {
            this.finish();
            return Poll::Ready(());
        }
        this.task.waker.register(cx.waker());
        let polled = this.catch_panic(|this| this.future.as_mut().map(|future| future.as_mut().poll(cx)));
        if let Some(Some(Poll::Pending)) = polled {
            return Poll::Pending;
        }
        this.finish();
        Poll::Ready(())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.finish();
        drop(self.task.waker.take());
    }
}
