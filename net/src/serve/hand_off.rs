//! Hand-off of a response body from hyper to a [small writer](super::chunked).
//!
//! An HTTP/1 connection of hyper has two buffers of 8 KiB, and cannot release them. A response of unknown length may wait for minutes,
//! as server-sent events do. So its body leaves hyper when it first waits, and hyper's connection is dropped as soon as it has
//! written what it holds. Another one serves the next request.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::abort::AbortSlot;
use super::chunked::{Framing, Rest};
use crate::rt::forward_writes;

/// Where the body of a connection is left for its task.
pub(super) struct HandOff<B>(Arc<Shared<B>>);

struct Shared<B> {
    rest: Mutex<Option<Rest<B>>>,
    /// Whether hyper has flushed the connection since the body was left. It does so only when its own buffer is empty.
    is_flushed: AtomicBool,
    is_left: AtomicBool,
    abort: AbortSlot,
}

impl<B> Clone for HandOff<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<B> HandOff<B> {
    pub(super) fn new() -> Self {
        Self(Arc::new(Shared {
            rest: Mutex::new(None),
            is_flushed: AtomicBool::new(false),
            is_left: AtomicBool::new(false),
            abort: AbortSlot::default(),
        }))
    }

    pub(super) fn abort(&self) -> &AbortSlot {
        &self.0.abort
    }

    /// The connection for hyper.
    pub(super) fn watch<T>(&self, io: T) -> WatchedIo<T, B> {
        let hand_off = self.clone();
        WatchedIo { io, hand_off }
    }

    /// The body for hyper.
    pub(super) fn offer(self, body: B, framing: Framing) -> OfferedBody<B> {
        let body = Box::pin(body);
        OfferedBody::Offered {
            rest: Some(Rest { body, framing }),
            hand_off: self,
        }
    }

    /// Runs hyper's connection until it ends, is aborted, or has nothing left to do for a body that it has handed off.
    pub(super) fn run<C>(&self, connection: &mut C) -> impl Future<Output = Result<Option<Rest<B>>, hyper::Error>>
    where
        C: Future<Output = Result<(), hyper::Error>> + Unpin,
    {
        poll_fn(move |cx| match Pin::new(&mut *connection).poll(cx) {
            Poll::Ready(ended) => Poll::Ready(ended.map(|()| None)),
            Poll::Pending if self.0.is_flushed.load(Ordering::Relaxed) => Poll::Ready(Ok(self.replace(None))),
            Poll::Pending if self.0.abort.is_aborted(cx) => Poll::Ready(Ok(None)),
            Poll::Pending => Poll::Pending,
        })
    }

    /// One task does all of this, so the flags need no order.
    fn replace(&self, rest: Option<Rest<B>>) -> Option<Rest<B>> {
        self.0.is_flushed.store(false, Ordering::Relaxed);
        self.0.is_left.store(rest.is_some(), Ordering::Relaxed);
        let mut slot = self.0.rest.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut slot, rest)
    }
}

/// A connection that records when hyper flushes it.
pub(super) struct WatchedIo<T, B> {
    io: T,
    hand_off: HandOff<B>,
}

impl<T, B> WatchedIo<T, B> {
    pub(super) fn into_inner(self) -> T {
        self.io
    }

    #[expect(clippy::unnecessary_wraps, reason = "the signature that `forward_writes` calls")]
    fn record_flush(&self, _: &mut Context<'_>) -> io::Result<()> {
        let shared = &self.hand_off.0;
        shared
            .is_flushed
            .store(shared.is_left.load(Ordering::Relaxed), Ordering::Relaxed);
        Ok(())
    }
}

impl<T: AsyncRead + Unpin, B> AsyncRead for WatchedIo<T, B> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

forward_writes!(impl[T: AsyncWrite + Unpin, B] for WatchedIo<T, B>, before_flush = record_flush);

pin_project! {
    /// The body of a response, as hyper has it.
    #[project = Projection]
    pub(super) enum OfferedBody<B> {
        /// hyper sends all of it.
        Kept { #[pin] body: B },
        /// hyper sends it until it waits. After that it never yields again.
        Offered { rest: Option<Rest<B>>, hand_off: HandOff<B> },
    }
}

impl<B: Body<Data = Bytes>> Body for OfferedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let (rest, hand_off) = match self.project() {
            Projection::Kept { body } => return body.poll_frame(cx),
            Projection::Offered { rest, hand_off } => (rest, hand_off),
        };
        let Some(Rest { body, .. }) = rest else {
            return Poll::Pending;
        };
        let polled = body.as_mut().poll_frame(cx);
        if polled.is_pending() {
            hand_off.replace(rest.take());
            // hyper does not always flush before it returns.
            cx.waker().wake_by_ref();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Kept { body } => body.is_end_stream(),
            Self::Offered { rest, .. } => rest.as_ref().is_some_and(|rest| rest.body.is_end_stream()),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Kept { body } => body.size_hint(),
            Self::Offered { .. } => SizeHint::default(),
        }
    }
}
