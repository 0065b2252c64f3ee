//! Connection adapters: hyper's I/O, tasks and timers on [`crate::rt`], and wrappers that add timeouts or replay what was read.

mod replayed;
mod timeout_io;

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::rt;

pub use replayed::Replayed;
pub use timeout_io::TimeoutIo;

/// The most bytes of one read. The buffer lies on the stack and isn't initialised.
const READ_MAX: usize = 32 * 1024;

/// Buffers with fewer bytes than this in all are joined: copying them costs less than a vectored write.
const JOINED_MAX: usize = 2 * 1024;

/// A tokio connection for hyper.
#[derive(Debug)]
pub struct HyperIo<T>(T);

impl<T> HyperIo<T> {
    /// Wraps a connection.
    pub fn new(io: T) -> Self {
        Self(io)
    }

    /// The connection.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T: AsyncRead + Unpin> hyper::rt::Read for HyperIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        // Without `unsafe`, hyper's buffer can only be copied into: one copy of the bytes that were read.
        let mut scratch = [MaybeUninit::<u8>::uninit(); READ_MAX];
        let room = buf.remaining().min(READ_MAX);
        let mut read = ReadBuf::uninit(&mut scratch[..room]);
        let result = Pin::new(&mut self.0).poll_read(cx, &mut read);
        if matches!(result, Poll::Ready(Ok(()))) {
            buf.put_slice(read.filled());
        }
        result
    }
}

impl<T: AsyncWrite + Unpin> hyper::rt::Write for HyperIo<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len: usize = bufs.iter().map(|buf| buf.len()).sum();
        if len > JOINED_MAX {
            return Pin::new(&mut self.0).poll_write_vectored(cx, bufs);
        }
        let (mut joined, mut at) = ([0; JOINED_MAX], 0);
        for buf in bufs {
            joined[at..at + buf.len()].copy_from_slice(buf);
            at += buf.len();
        }
        Pin::new(&mut self.0).poll_write(cx, &joined[..len])
    }
}

/// Starts hyper's tasks.
#[derive(Clone, Copy, Debug, Default)]
pub struct HyperExec;

impl<F> hyper::rt::Executor<F> for HyperExec
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        drop(rt::spawn("http", future));
    }
}

/// hyper's timer.
///
/// hyper uses instants of the standard library, which can't be constructed. So the timer keeps one of them together with the
/// [`rt::Instant`] of the same time, and converts by the distance from it.
#[derive(Clone, Copy, Debug)]
pub struct HyperTimer {
    std_origin: std::time::Instant,
    origin: rt::Instant,
}

impl HyperTimer {
    /// A timer whose origin is now.
    #[expect(
        clippy::disallowed_methods,
        reason = "an origin, compared only with instants derived from it"
    )]
    pub fn new() -> Self {
        Self {
            std_origin: std::time::Instant::now(),
            origin: rt::Instant::now(),
        }
    }

    fn convert(&self, instant: std::time::Instant) -> rt::Instant {
        self.origin + instant.saturating_duration_since(self.std_origin)
    }
}

impl Default for HyperTimer {
    fn default() -> Self {
        Self::new()
    }
}

impl hyper::rt::Sleep for rt::Sleep {}

impl hyper::rt::Timer for HyperTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(rt::sleep(duration))
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(rt::sleep_until(self.convert(deadline)))
    }

    fn now(&self) -> std::time::Instant {
        self.std_origin + rt::Instant::now().saturating_duration_since(self.origin)
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn hyper::rt::Sleep>>, deadline: std::time::Instant) {
        match sleep.as_mut().downcast_mut_pin::<rt::Sleep>() {
            Some(sleep) => sleep.get_mut().reset(self.convert(deadline)),
            None => *sleep = self.sleep_until(deadline),
        }
    }
}
