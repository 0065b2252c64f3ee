//! Monotonic time: instants, sleeps and timeouts.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use super::engine::{self, Engine};
use super::tokio_backend;

/// A point of the monotonic clock, in nanoseconds since an arbitrary origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The current time.
    pub fn now() -> Self {
        engine::with(|engine| match engine {
            Some(engine) => Self(engine.now_ns()),
            None => Self(tokio_backend::now_ns()),
        })
    }

    /// The instant `ns` nanoseconds after the origin.
    pub fn from_nanos(ns: u64) -> Self {
        Self(ns)
    }

    /// Nanoseconds since the origin.
    pub fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time since an earlier instant; zero if `earlier` is later.
    pub fn saturating_duration_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The time since this instant.
    pub fn elapsed(self) -> Duration {
        Self::now().saturating_duration_since(self)
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(nanos(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(duration)))
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

/// Waits for this duration.
pub fn sleep(duration: Duration) -> Sleep {
    sleep_until(Instant::now() + duration)
}

/// Waits until this instant.
pub fn sleep_until(deadline: Instant) -> Sleep {
    Sleep {
        deadline,
        timer: Timer::Unarmed,
    }
}

/// A wait until an instant. The timer is armed at the first poll, so a sleep that is never polled costs nothing.
pub struct Sleep {
    deadline: Instant,
    timer: Timer,
}

enum Timer {
    Unarmed,
    Tokio(Pin<Box<tokio::time::Sleep>>),
    Engine {
        engine: Arc<dyn Engine>,
        timer: Option<u64>,
    },
}

impl Sleep {
    /// Changes the instant, also after it has elapsed.
    pub fn reset(&mut self, deadline: Instant) {
        self.deadline = deadline;
        match &mut self.timer {
            Timer::Tokio(sleep) => tokio_backend::reset(sleep.as_mut(), deadline.as_nanos()),
            _ => self.cancel(),
        }
    }

    fn cancel(&mut self) {
        if let Timer::Engine { engine, timer } = &mut self.timer
            && let Some(timer) = timer.take()
        {
            engine.cancel_timer(timer);
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        if let Timer::Unarmed = this.timer {
            this.timer = match engine::current() {
                Some(engine) => Timer::Engine { engine, timer: None },
                None if tokio_backend::now_ns() >= this.deadline.as_nanos() => return Poll::Ready(()),
                None => Timer::Tokio(Box::pin(tokio_backend::sleep_until(this.deadline.as_nanos()))),
            };
        }
        match &mut this.timer {
            Timer::Unarmed => Poll::Ready(()),
            Timer::Tokio(sleep) => sleep.as_mut().poll(cx),
            Timer::Engine { engine, timer } => engine.poll_timer(timer, this.deadline.as_nanos(), cx.waker()),
        }
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl fmt::Debug for Sleep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sleep")
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}

/// Limits how long a future may take.
pub fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    timeout_at(Instant::now() + duration, future)
}

/// Limits until when a future may take.
pub fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    Timeout {
        future,
        sleep: sleep_until(deadline),
    }
}

pin_project! {
    /// A future with a deadline. The future is polled first: an output that is ready is never dropped.
    #[derive(Debug)]
    pub struct Timeout<F> {
        #[pin]
        future: F,
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(this.sleep).poll(cx).map(|()| Err(Elapsed))
    }
}

/// The deadline passed before the future was ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadline exceeded")]
pub struct Elapsed;

impl From<Elapsed> for std::io::Error {
    fn from(elapsed: Elapsed) -> Self {
        Self::new(std::io::ErrorKind::TimedOut, elapsed)
    }
}
