//! Production backend of the runtime: the only module that uses OS threads, and tokio's tasks, timers and sockets.
#![expect(clippy::disallowed_methods, reason = "the implementation that the lint points to")]

use std::io;
use std::net::SocketAddr;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::engine::TaskHandle;

/// The longest sleep passed to tokio's timer: far longer than any deadline, and far below the timer's limit.
const SLEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Runs a future on a new multi-threaded runtime, for `main` and for tests.
///
/// # Errors
/// The system can't start a thread.
pub fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let output = runtime.block_on(boxed(future));
    // Threads that hang in a system call must not delay the return.
    runtime.shutdown_background();
    Ok(output)
}

/// As [`block_on`], and then waits until all tasks and threads of the runtime have ended, at most for `timeout`, so that their
/// files and sockets are closed. A process that exits while a thread runs native code may be aborted by that library's
/// destructors.
///
/// # Errors
/// The system can't start a thread.
pub fn block_on_and_shut_down<F: Future>(future: F, timeout: Duration) -> io::Result<F::Output> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // tokio reads this variable only if no number is set.
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(worker_threads());
    }
    let runtime = builder.enable_all().build()?;
    tracing::debug!(workers = runtime.metrics().num_workers(), "started the runtime");
    let output = runtime.block_on(boxed(future));
    runtime.shutdown_timeout(timeout);
    Ok(output)
}

/// One less than there are processors, because every append waits for the journal's dedicated thread. With two workers on two
/// processors an append took a sixth more CPU, and throughput was lower.
fn worker_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    processors.saturating_sub(1).max(1)
}

/// Boxed, because the runtime's code would be compiled again for each type of future, and hundreds of tests call this.
fn boxed<'a, T>(future: impl Future<Output = T> + 'a) -> Pin<Box<dyn Future<Output = T> + 'a>> {
    Box::pin(future)
}

/// A clock that runs on while the machine is suspended, because leases expire then, too.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
/// On macOS, this one includes the time of a suspension.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

pub(super) fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(CLOCK);
    // Neither part is negative, because the clock starts at boot.
    now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
}

pub(super) fn sleep_until(deadline_ns: u64) -> tokio::time::Sleep {
    tokio::time::sleep(duration_until(deadline_ns))
}

pub(super) fn reset(sleep: Pin<&mut tokio::time::Sleep>, deadline_ns: u64) {
    sleep.reset(tokio::time::Instant::now() + duration_until(deadline_ns));
}

fn duration_until(deadline_ns: u64) -> Duration {
    Duration::from_nanos(deadline_ns.saturating_sub(now_ns())).min(SLEEP_MAX)
}

pub(super) fn spawn<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    tokio::spawn(future)
}

/// tokio defers the wake-up until the worker next polls its I/O driver.
pub(super) async fn yield_until_idle() {
    tokio::task::yield_now().await;
}

pub(super) fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(work)
}

/// Runs a call that blocks, in place. If this is a worker of the runtime, another thread takes over its other tasks first.
///
/// For synchronous code that only rarely waits for a disk. Other code uses [`blocking`](super::blocking).
pub fn stand_aside<T>(work: impl FnOnce() -> T) -> T {
    match tokio::runtime::Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(tokio::runtime::RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

pub(super) fn offload<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    let runtime = tokio::runtime::Handle::current();
    tokio::task::spawn_blocking(move || runtime.block_on(future))
}

pub(super) async fn listen(addr: &str) -> io::Result<TcpListener> {
    let lacks_ipv6 = || socket2::Socket::new(socket2::Domain::IPV6, socket2::Type::STREAM, None).is_err();
    let listener = match addr.strip_prefix("[::]:") {
        // It stands for all addresses of both families, also on a kernel without IPv6.
        Some(port) if lacks_ipv6() => TcpListener::bind(format!("0.0.0.0:{port}").as_str()).await?,
        _ => TcpListener::bind(addr).await?,
    };
    // tokio lets 128 connections wait, and further clients for seconds. The kernel reduces this to the most that it allows.
    socket2::SockRef::from(&listener).listen(i32::MAX)?;
    Ok(listener)
}

pub(super) async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host(addr).await?.collect())
}

pub(super) async fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
    TcpStream::connect(addr).await
}

/// The state that an OS thread, which runs one future, shares with its handle.
struct Thread {
    abort: Notify,
    finished: AtomicBool,
}

impl TaskHandle for Thread {
    fn abort(&self) {
        // The notification is kept if the thread doesn't wait for it yet.
        self.abort.notify_one();
    }

    fn is_finished(&self) -> bool {
        self.finished.load(Ordering::Acquire)
    }
}

/// Starts a thread for a future. If the system has none left, the future is dropped, which reports the error to the caller.
pub(super) fn spawn_thread(name: &'static str, future: BoxFuture<'static, ()>) -> Arc<dyn TaskHandle> {
    let thread = Arc::new(Thread {
        abort: Notify::new(),
        finished: AtomicBool::new(false),
    });
    let runtime = tokio::runtime::Handle::current();
    let finish = FinishOnDrop(Arc::clone(&thread));
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                () = finish.0.abort.notified() => {}
                () = future => {}
            }
        });
        drop(finish);
    });
    if let Err(error) = started {
        tracing::error!(%error, name, "cannot start a thread");
    }
    thread
}

/// Marks a thread as finished, also when its future panics.
struct FinishOnDrop(Arc<Thread>);

impl Drop for FinishOnDrop {
    fn drop(&mut self) {
        self.0.finished.store(true, Ordering::Release);
    }
}
