//! Detection of a client that closes its sending side while its request is being processed.
//!
//! A client may close its sending side after a request and wait for the response. One that has disconnected looks the same
//! until something is written to it. hyper doesn't read while it processes a request, so the connection reads ahead and tells
//! the request. A long poll then writes something at once, which shows whether the client is still connected.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::rt::forward_writes;

/// The most bytes that are read ahead. If more bytes of further requests wait, the end is detected only after those requests.
const AHEAD_BYTES_MAX: usize = 4 * 1024;

/// Whether a client has closed its sending side.
///
/// Requests with a safe method have it in their extensions, over HTTP/1. One request is processed at a time, so there is one
/// waiter at a time.
///
/// A service that has read the body of any request to its end may put a new one into the extensions of the response.
/// The connection then signals that one, and releases its buffers while the response waits.
#[derive(Clone, Debug, Default)]
pub struct InputEnd(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    reached: AtomicBool,
    waiter: AtomicWaker,
    of_response: Mutex<Option<InputEnd>>,
}

impl InputEnd {
    /// Waits until the client has closed its sending side. It may still read, or be disconnected.
    pub async fn reached(&self) {
        poll_fn(|cx| self.poll_reached(cx)).await;
    }

    /// [`InputEnd::reached`] as a poll function.
    pub fn poll_reached(&self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.is_reached() {
            self.0.waiter.register(cx.waker());
            if !self.is_reached() {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn is_reached(&self) -> bool {
        self.0.reached.load(Ordering::Acquire)
    }

    fn set_reached(&self) {
        self.0.reached.store(true, Ordering::Release);
        self.0.waiter.wake();
        let of_response = self.0.of_response.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(end) = of_response {
            end.set_reached();
        }
    }

    /// Signals `end` together with this one. Only the task of the connection calls it.
    pub(super) fn forward_to(&self, end: Self) {
        *self.0.of_response.lock().unwrap_or_else(PoisonError::into_inner) = Some(end);
        if self.is_reached() {
            self.set_reached();
        }
    }
}

/// A server's connection that reads a little ahead while hyper doesn't read.
#[derive(Debug)]
pub(super) struct ReadAheadIo<T> {
    io: T,
    ahead: BytesMut,
    /// hyper has tried to read since the last flush and waits: the next input is for it.
    is_reader_waiting: bool,
    end: InputEnd,
}

impl<T> ReadAheadIo<T> {
    pub(super) fn new(io: T, end: InputEnd) -> Self {
        Self {
            io,
            ahead: BytesMut::new(),
            is_reader_waiting: false,
            end,
        }
    }

    /// Takes back the input that hyper has read and not parsed, when hyper stops reading.
    pub(super) fn unread(&mut self, input: &[u8]) {
        self.is_reader_waiting = false;
        if !input.is_empty() {
            self.ahead = BytesMut::from(&[input, &self.ahead].concat()[..]);
        }
    }
}

impl<T: AsyncRead + Unpin> ReadAheadIo<T> {
    /// Reads all input that is available. It runs before each flush, because hyper flushes whenever it was woken, even with
    /// nothing to write, and after it has read what it needs.
    ///
    /// # Errors
    /// Those of the system, for example when the client has reset the connection.
    fn read_ahead(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if std::mem::take(&mut self.is_reader_waiting) {
            return Ok(());
        }
        while !self.end.is_reached() && self.ahead.len() < AHEAD_BYTES_MAX {
            let mut scratch = [MaybeUninit::<u8>::uninit(); AHEAD_BYTES_MAX];
            let mut read = ReadBuf::uninit(&mut scratch[..AHEAD_BYTES_MAX - self.ahead.len()]);
            match Pin::new(&mut self.io).poll_read(cx, &mut read) {
                Poll::Pending => break,
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Ready(Ok(())) if read.filled().is_empty() => self.end.set_reached(),
                Poll::Ready(Ok(())) => self.ahead.extend_from_slice(read.filled()),
            }
            // hyper may have been waiting for this input since an earlier flush.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ReadAheadIo<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !this.ahead.is_empty() {
            let len = this.ahead.len().min(buf.remaining());
            buf.put_slice(&this.ahead[..len]);
            this.ahead.advance(len);
            if this.ahead.is_empty() {
                // Frees the memory.
                this.ahead = BytesMut::new();
            }
            return Poll::Ready(Ok(()));
        }
        let (before, room) = (buf.filled().len(), buf.remaining());
        let result = Pin::new(&mut this.io).poll_read(cx, buf);
        this.is_reader_waiting = result.is_pending();
        if matches!(result, Poll::Ready(Ok(()))) && buf.filled().len() == before && room > 0 {
            this.end.set_reached();
        }
        result
    }
}

forward_writes!(impl[T: AsyncRead + AsyncWrite + Unpin] for ReadAheadIo<T>, before_flush = read_ahead);
