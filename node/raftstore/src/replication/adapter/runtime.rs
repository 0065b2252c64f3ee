//! Runtime of openraft on [`net::rt`], so that the same code runs in production and in a simulation.
//!
//! Channels and the mutex are those of tokio, which work in any runtime and are first in, first out. The watch channel is our own.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::ops::{Add, AddAssign, RangeInclusive, Sub, SubAssign};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use net::rt;
use node_membership::peer::Batching;
use openraft::async_runtime::mpsc::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use openraft::async_runtime::mutex::Mutex;
use openraft::async_runtime::oneshot::{Oneshot, OneshotSender};
use openraft::async_runtime::{AsyncRuntime, Instant, Select2, Select4};
use openraft::{OptionalSend, OptionalSync};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::replication::adapter::watch::FifoWatch;

/// [`net::rt`] for openraft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = rt::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = rt::JoinHandle<T>;
    type Sleep = RaftSleep;
    type Instant = RaftInstant;
    type TimeoutError = rt::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = rt::Timeout<T>;
    type ThreadLocalRng = SeededRng;
    type Mpsc = TokioMpsc;
    type Watch = FifoWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> rt::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        rt::spawn("raft", future)
    }

    fn sleep(duration: Duration) -> RaftSleep {
        Self::sleep_until(RaftInstant::now() + duration)
    }

    fn sleep_until(deadline: RaftInstant) -> RaftSleep {
        let short = deadline - RaftInstant::now() < SHORT;
        RaftSleep {
            sleep: rt::sleep_until(deadline.0),
            short,
            yielded: false,
        }
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> rt::Timeout<F> {
        rt::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: RaftInstant, future: F) -> rt::Timeout<F> {
        rt::timeout_at(deadline.0, future)
    }

    /// openraft's core and its replication wait here. A task that is woken first lets all other ready tasks run once: they may have more
    /// work for it, and to do all of it in one turn costs little more than one piece.
    async fn select4<A, B, C, D>(a: A, b: B, c: C, d: D) -> Select4<A::Output, B::Output, C::Output, D::Output>
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
        C: Future + OptionalSend,
        D: Future + OptionalSend,
    {
        let mut selecting = pin!(Self::select2(Self::select2(a, b), Self::select2(c, d)));
        let (mut batching, mut was_polled) = (Batching::default(), false);
        let selected = poll_fn(|cx| {
            if batching.should_yield(was_polled, cx) {
                return Poll::Pending;
            }
            was_polled = true;
            selecting.as_mut().poll(cx)
        });
        match selected.await {
            Select2::First(Select2::First(value)) => Select4::First(value),
            Select2::First(Select2::Second(value)) => Select4::Second(value),
            Select2::Second(Select2::First(value)) => Select4::Third(value),
            Select2::Second(Select2::Second(value)) => Select4::Fourth(value),
        }
    }

    fn is_panic(join_error: &rt::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> SeededRng {
        SeededRng
    }

    fn new(_threads: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        // Only the test suites of openraft call this.
        rt::block_on(future).expect("a test machine gives threads")
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        rt::blocking(work).await.map_err(io::Error::other)
    }
}

/// Shorter sleeps only yield. openraft batches completed IO for a microsecond, which a timer with a resolution of a millisecond would
/// make a thousand.
const SHORT: Duration = Duration::from_micros(100);

/// A sleep, or a yield if it is very short.
#[derive(Debug)]
pub(crate) struct RaftSleep {
    sleep: rt::Sleep,
    short: bool,
    yielded: bool,
}

impl Future for RaftSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if !self.short {
            return Pin::new(&mut self.sleep).poll(cx);
        }
        if self.yielded {
            return Poll::Ready(());
        }
        self.yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// [`rt::Instant`] for openraft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RaftInstant(pub rt::Instant);

impl Instant for RaftInstant {
    fn now() -> Self {
        Self(rt::Instant::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        let nanos = self.0.as_nanos().checked_add(duration.as_nanos().try_into().ok()?)?;
        Some(Self(rt::Instant::from_nanos(nanos)))
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        let nanos = self.0.as_nanos().checked_sub(duration.as_nanos().try_into().ok()?)?;
        Some(Self(rt::Instant::from_nanos(nanos)))
    }
}

impl Add<Duration> for RaftInstant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl Sub for RaftInstant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 = self.0 + duration;
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 = self.0 - duration;
    }
}

/// Random numbers for openraft, from [`rt::random_u64`], so that a simulation can seed them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SeededRng;

impl rand::TryRng for SeededRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((rt::random_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(rt::random_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for piece in bytes.chunks_mut(8) {
            piece.copy_from_slice(&rt::random_u64().to_le_bytes()[..piece.len()]);
        }
        Ok(())
    }
}

/// tokio's bounded channel.
#[derive(Debug)]
pub(crate) struct TokioMpsc;

/// Receiver of [`TokioMpsc`].
pub(crate) struct MpscRx<T>(mpsc::Receiver<T>);

impl Mpsc for TokioMpsc {
    type Sender<T: OptionalSend> = mpsc::Sender<T>;
    type Receiver<T: OptionalSend> = MpscRx<T>;
    type WeakSender<T: OptionalSend> = mpsc::WeakSender<T>;

    fn channel<T: OptionalSend>(buffer: usize) -> (mpsc::Sender<T>, MpscRx<T>) {
        let (sender, receiver) = mpsc::channel(buffer);
        (sender, MpscRx(receiver))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=Semaphore::MAX_PERMITS
    }
}

impl<T: OptionalSend> MpscSender<TokioMpsc, T> for mpsc::Sender<T> {
    async fn send(&self, message: T) -> Result<(), SendError<T>> {
        let sent = mpsc::Sender::send(self, message).await;
        sent.map_err(|error| SendError(error.0))
    }

    fn downgrade(&self) -> mpsc::WeakSender<T> {
        mpsc::Sender::downgrade(self)
    }
}

impl<T: OptionalSend> MpscReceiver<T> for MpscRx<T> {
    async fn recv(&mut self) -> Option<T> {
        self.0.recv().await
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.try_recv().map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
        })
    }
}

impl<T: OptionalSend> MpscWeakSender<TokioMpsc, T> for mpsc::WeakSender<T> {
    fn upgrade(&self) -> Option<mpsc::Sender<T>> {
        mpsc::WeakSender::upgrade(self)
    }
}

/// tokio's one-shot channel.
#[derive(Debug)]
pub(crate) struct TokioOneshot;

/// Sender of [`TokioOneshot`].
pub(crate) struct OneshotTx<T>(oneshot::Sender<T>);

impl Oneshot for TokioOneshot {
    type Sender<T: OptionalSend> = OneshotTx<T>;
    type Receiver<T: OptionalSend> = oneshot::Receiver<T>;
    type ReceiverError = oneshot::error::RecvError;

    fn channel<T: OptionalSend>() -> (OneshotTx<T>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (OneshotTx(sender), receiver)
    }
}

impl<T: OptionalSend> OneshotSender<T> for OneshotTx<T> {
    fn send(self, message: T) -> Result<(), T> {
        self.0.send(message)
    }
}

/// tokio's mutex.
#[derive(Debug)]
pub(crate) struct TokioMutex<T>(tokio::sync::Mutex<T>);

impl<T: OptionalSend + 'static> Mutex<T> for TokioMutex<T>
where
    Self: OptionalSync,
{
    type Guard<'a> = tokio::sync::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        Self(tokio::sync::Mutex::new(value))
    }

    async fn lock(&self) -> tokio::sync::MutexGuard<'_, T> {
        self.0.lock().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// openraft's own tests of a runtime.
    #[test]
    fn the_runtime_does_what_openraft_asks_of_one() {
        openraft_rt::testing::Suite::<Runtime>::test_all();
    }
}
