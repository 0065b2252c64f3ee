//! Server side of a connection, with a write timeout and a graceful close.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::rt;

/// The server side of a connection.
///
/// Writes fail with [`io::ErrorKind::TimedOut`] after they have made no progress for the timeout: a client that doesn't read
/// its response must not hold memory for ever.
///
/// After a shutdown the connection discards input for a moment. A kernel that closes a socket with unread input resets the
/// connection, and a client that is still sending a body would lose the response that refuses it.
#[derive(Debug)]
pub struct TimeoutIo<T> {
    io: T,
    timeout: Duration,
    /// The timer runs, for a blocked write or for the close.
    is_waiting: bool,
    sleep: Option<rt::Sleep>,
    close: Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Close {
    NotBegun,
    /// The sending side is closed, and so many bytes of input were discarded since.
    Draining(usize),
    Done,
}

/// How long a close may take, and how many bytes it may discard.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN_BYTES_MAX: usize = 4 << 20;

impl<T> TimeoutIo<T> {
    /// Adds a write timeout to a connection.
    pub fn new(io: T, timeout: Duration) -> Self {
        Self {
            io,
            timeout,
            is_waiting: false,
            sleep: None,
            close: Close::NotBegun,
        }
    }

    /// Ready after an uninterrupted wait of this length.
    fn poll_wait(&mut self, cx: &mut Context<'_>, timeout: Duration) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| rt::sleep(timeout));
        if !self.is_waiting {
            sleep.reset(rt::Instant::now() + timeout);
            self.is_waiting = true;
        }
        Pin::new(sleep).poll(cx)
    }

    /// Returns the result of an operation, or an error if it has been pending for too long.
    fn or_timeout<R>(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if result.is_ready() {
            return result;
        }
        ready!(self.poll_wait(cx, self.timeout));
        let stalled = format!("write timed out: the client has not read for {:?}", self.timeout);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, stalled)))
    }

    /// The same for a write. One that completes is progress and stops the timer, unlike a flush.
    fn write_or_timeout(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.is_waiting &= result.is_pending();
        self.or_timeout(cx, result)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TimeoutIo<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimeoutIo<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(cx, buf);
        self.write_or_timeout(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.write_or_timeout(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(cx);
        self.or_timeout(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.close == Close::NotBegun {
            let result = Pin::new(&mut this.io).poll_shutdown(cx);
            ready!(this.or_timeout(cx, result))?;
            this.close = Close::Draining(0);
            this.is_waiting = false;
        }
        while let Close::Draining(discarded) = this.close {
            let mut scratch = [MaybeUninit::<u8>::uninit(); 8 * 1024];
            let mut read = ReadBuf::uninit(&mut scratch);
            this.close = match Pin::new(&mut this.io).poll_read(cx, &mut read) {
                Poll::Ready(Ok(())) if !read.filled().is_empty() && discarded < DRAIN_BYTES_MAX => {
                    Close::Draining(discarded + read.filled().len())
                }
                Poll::Pending => {
                    ready!(this.poll_wait(cx, DRAIN_TIMEOUT));
                    Close::Done
                }
                // The client has closed its side, or sent too much.
                Poll::Ready(_) => Close::Done,
            };
        }
        Poll::Ready(Ok(()))
    }
}
