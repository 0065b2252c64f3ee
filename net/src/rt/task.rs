//! Tasks, and threads for work that blocks.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either, FutureExt, TryFutureExt};
use tokio::sync::oneshot;

use super::engine::{self, TaskHandle};
use super::tokio_backend;

/// Starts a task. Traces and panics show its name.
pub fn spawn<T: Send + 'static>(name: &'static str, future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_boxed(name, Box::pin(future))
}

/// Boxed, because the runtime's code would be compiled again for each type of future.
fn spawn_boxed<T: Send + 'static>(name: &'static str, future: BoxFuture<'static, T>) -> JoinHandle<T> {
    match engine::current() {
        Some(engine) => start(future, |task| engine.spawn(name, task)),
        None => JoinHandle(Inner::Tokio(tokio_backend::spawn(future))),
    }
}

/// Runs a future that blocks for long (the journal's commit loop waits in `fdatasync`): in production on an OS thread of its
/// own, in a simulation as a normal task.
pub fn dedicated(name: &'static str, future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let future: BoxFuture<'static, ()> = Box::pin(future);
    match engine::current() {
        Some(_) => spawn_boxed(name, future),
        None => start(future, |task| tokio_backend::spawn_thread(name, task)),
    }
}

/// Runs a function that blocks: in production on the pool of blocking threads, in a simulation in place, after one yield.
///
/// # Errors
/// The function panicked, or the runtime is shutting down.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    match engine::current() {
        Some(_) => Either::Left(yield_now().map(|()| Ok(work()))),
        None => Either::Right(tokio_backend::blocking(work).map_err(JoinError::from)),
    }
}

/// Runs a future that blocks (a call of the trait `Disk`): in production on the pool of blocking threads, in a simulation in
/// place.
///
/// The future may wait only for a disk of this machine: not for the network, nor for another call of `offload`. The pool has
/// some hundred threads, and if all of them wait for one more, none continues.
///
/// # Errors
/// The future panicked, or the runtime is shutting down.
pub fn offload<F>(future: F) -> impl Future<Output = Result<F::Output, JoinError>> + Send
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    offload_boxed(Box::pin(future))
}

fn offload_boxed<T: Send + 'static>(
    future: BoxFuture<'static, T>,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    match engine::current() {
        Some(_) => Either::Left(future.map(Ok)),
        None => Either::Right(tokio_backend::offload(future).map_err(JoinError::from)),
    }
}

/// Whether another task may be ready to run; otherwise a yield is useless. In production this is unknown, so the result is always
/// `true`.
pub fn may_others_run() -> bool {
    engine::with(|engine| engine.is_none_or(|engine| engine.may_others_run()))
}

/// Lets the other tasks run, and those that they wake. In production this ends when the thread has no ready task left, or after some
/// dozens of tasks. In a simulation it is one yield.
pub async fn yield_until_idle() {
    match engine::current() {
        Some(_) => yield_now().await,
        None => tokio_backend::yield_until_idle().await,
    }
}

/// Lets other tasks run once.
pub async fn yield_now() {
    let mut yielded = false;
    poll_fn(|cx| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A started task. Dropping the handle detaches the task, which runs on.
#[must_use = "to detach a task on purpose, write `drop(handle)`"]
pub struct JoinHandle<T>(Inner<T>);

enum Inner<T> {
    Tokio(tokio::task::JoinHandle<T>),
    /// A task of an engine, or a dedicated thread.
    Other {
        result: oneshot::Receiver<Result<T, JoinError>>,
        task: Arc<dyn TaskHandle>,
    },
}

impl<T> JoinHandle<T> {
    /// Ends the task at its next await point. A system call of a [`dedicated`] thread isn't interrupted.
    pub fn abort(&self) {
        match &self.0 {
            Inner::Tokio(handle) => handle.abort(),
            Inner::Other { task, .. } => task.abort(),
        }
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Inner::Tokio(handle) => handle.is_finished(),
            Inner::Other { task, .. } => task.is_finished(),
        }
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Inner::Tokio(handle) => handle.poll_unpin(cx).map_err(JoinError::from),
            Inner::Other { result, .. } => result
                .poll_unpin(cx)
                .map(|result| result.unwrap_or(Err(JoinError { panicked: false }))),
        }
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle")
            .field("finished", &self.is_finished())
            .finish()
    }
}

/// A task ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task {}", if *panicked { "panicked" } else { "was aborted" })]
pub struct JoinError {
    panicked: bool,
}

impl JoinError {
    /// Whether the task panicked; otherwise it was aborted, or its runtime shut down.
    pub fn is_panic(&self) -> bool {
        self.panicked
    }
}

impl From<tokio::task::JoinError> for JoinError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self {
            panicked: error.is_panic(),
        }
    }
}

/// Starts a future whose result, or panic, is sent to the handle.
fn start<T: Send + 'static>(
    future: BoxFuture<'static, T>,
    spawn: impl FnOnce(BoxFuture<'static, ()>) -> Arc<dyn TaskHandle>,
) -> JoinHandle<T> {
    let (sender, result) = oneshot::channel();
    let mut sender = ResultSender(Some(sender));
    let task = spawn(Box::pin(async move {
        let output = future.await;
        sender.send(Ok(output));
    }));
    JoinHandle(Inner::Other { result, task })
}

/// Sends the result of a task; an error if it is dropped before.
struct ResultSender<T>(Option<oneshot::Sender<Result<T, JoinError>>>);

impl<T> ResultSender<T> {
    fn send(&mut self, result: Result<T, JoinError>) {
        if let Some(sender) = self.0.take() {
            // A detached task has no receiver.
            drop(sender.send(result));
        }
    }
}

impl<T> Drop for ResultSender<T> {
    fn drop(&mut self) {
        let panicked = std::thread::panicking();
        self.send(Err(JoinError { panicked }));
    }
}
