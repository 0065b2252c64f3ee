//! Timeouts for unread responses on healthy HTTP/2 connections.
//!
//! An HTTP/2 client may keep its connection and never open the flow-control window of a response. hyper then waits for ever,
//! without polling the body again. So each stream records since when it holds a chunk that it can't send. After the timeout its
//! task is dropped, which resets the stream and frees its memory. The other streams of the connection continue.
//!
//! Chunks are small, so that a slow client can take one within the timeout. The last chunk is smaller still: a stream whose body
//! has ended has no task to drop, so what doesn't fit into the window stays in memory.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

use super::abort::AbortSlot;
use crate::rt;

/// The most bytes of a chunk.
const CHUNK_BYTES_MAX: usize = 16 * 1024;

/// The most bytes of the last chunk.
const LAST_CHUNK_BYTES_MAX: usize = 512;

/// Executor for the streams of one HTTP/2 connection. It drops those that stall.
#[derive(Clone, Debug)]
pub(super) struct Streams {
    timeout: Duration,
    /// The watch of the next stream: hyper first calls the service, then passes the stream to the executor.
    next: Arc<Mutex<Option<Arc<Watch>>>>,
    counter: Arc<StreamCounter>,
}

/// How many streams there are, and since when there has been none, in nanoseconds.
#[derive(Debug, Default)]
struct StreamCounter {
    streams: AtomicUsize,
    none_since: AtomicU64,
}

/// One stream in a [`StreamCounter`].
struct StreamCount(Arc<StreamCounter>);

impl Drop for StreamCount {
    fn drop(&mut self) {
        self.0
            .none_since
            .store(rt::Instant::now().as_nanos(), Ordering::Relaxed);
        self.0.streams.fetch_sub(1, Ordering::Release);
    }
}

/// Since when a stream has been holding a chunk that isn't sent, in nanoseconds; 0 if it holds none.
#[derive(Debug, Default)]
pub(super) struct Watch {
    holds_since: AtomicU64,
    pub(super) abort: AbortSlot,
}

impl Streams {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            next: Arc::default(),
            counter: Arc::default(),
        }
    }

    /// Waits until there has been no stream for this duration, counted from now at the earliest.
    pub(super) async fn idle_for(&self, duration: Duration) {
        let mut since = rt::Instant::now();
        loop {
            rt::sleep_until(since + duration).await;
            let now = rt::Instant::now();
            if self.counter.streams.load(Ordering::Acquire) > 0 {
                since = now;
                continue;
            }
            since = since.max(rt::Instant::from_nanos(self.counter.none_since.load(Ordering::Relaxed)));
            if since + duration <= now {
                return;
            }
        }
    }

    /// The watch of the response to the next request, which the service is called for.
    pub(super) fn watch_next(&self) -> Arc<Watch> {
        let watch = Arc::new(Watch::default());
        self.replace_next(Some(watch.clone()));
        watch
    }

    fn replace_next(&self, watch: Option<Arc<Watch>>) -> Option<Arc<Watch>> {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut next, watch)
    }
}

impl<F> hyper::rt::Executor<F> for Streams
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        let watch = self.replace_next(None);
        debug_assert!(watch.is_some(), "a stream without a request");
        self.counter.streams.fetch_add(1, Ordering::Relaxed);
        drop(rt::spawn(
            "http",
            Stream {
                future,
                watch: watch.unwrap_or_default(),
                timeout: self.timeout,
                sleep: None,
                _count: StreamCount(self.counter.clone()),
            },
        ));
    }
}

pin_project! {
    /// The task of a stream. It ends when the response was sent or has stalled.
    struct Stream<F> {
        #[pin]
        future: F,
        watch: Arc<Watch>,
        timeout: Duration,
        sleep: Option<rt::Sleep>,
        _count: StreamCount,
    }
}

impl<F: Future<Output = ()>> Future for Stream<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        if this.future.poll(cx).is_ready() || this.watch.abort.is_aborted(cx) {
            return Poll::Ready(());
        }
        loop {
            let since = match this.watch.holds_since.load(Ordering::Relaxed) {
                0 => return Poll::Pending,
                since => rt::Instant::from_nanos(since),
            };
            // Not reset for each chunk: after a timeout it checks which chunk is held by then.
            let sleep = this.sleep.get_or_insert_with(|| rt::sleep_until(since + *this.timeout));
            ready!(Pin::new(&mut *sleep).poll(cx));
            if since + *this.timeout <= rt::Instant::now() {
                tracing::debug!(timeout = ?this.timeout, "resetting HTTP/2 stream: the client is not reading the response");
                return Poll::Ready(());
            }
            sleep.reset(since + *this.timeout);
        }
    }
}

pin_project! {
    /// The body of a response, in small chunks.
    pub(super) struct WatchedBody<B> {
        #[pin]
        body: B,
        // Bytes that `body` has returned and that aren't passed on yet.
        rest: Bytes,
        watch: Arc<Watch>,
    }
}

impl<B> WatchedBody<B> {
    pub(super) fn new(body: B, watch: Arc<Watch>) -> Self {
        let rest = Bytes::new();
        Self { body, rest, watch }
    }
}

impl<B: Body<Data = Bytes>> Body for WatchedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let mut this = self.project();
        // hyper polls again when it has sent the previous chunk.
        this.watch.holds_since.store(0, Ordering::Relaxed);
        let is_new_frame = this.rest.is_empty();
        if is_new_frame {
            let frame = match ready!(this.body.as_mut().poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            match frame.into_data() {
                Ok(data) => *this.rest = data,
                Err(other) => return Poll::Ready(Some(Ok(other))),
            }
        }
        let last = this.body.is_end_stream();
        let mut chunk = this.rest.split_to(chunk_len(this.rest.len(), last));
        if this.rest.is_empty() && !is_new_frame {
            // This chunk may outlive the task, and must not keep the whole frame in memory.
            (chunk, *this.rest) = (Bytes::copy_from_slice(&chunk), Bytes::new());
        }
        this.watch
            .holds_since
            .store(rt::Instant::now().as_nanos().max(1), Ordering::Relaxed);
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (mut hint, rest) = (self.body.size_hint(), self.rest.len() as u64);
        if let Some(upper) = hint.upper() {
            hint.set_upper(upper.saturating_add(rest));
        }
        hint.set_lower(hint.lower().saturating_add(rest));
        hint
    }
}

/// The length of the next chunk of `len` bytes, which are the `last` ones of a body or not.
fn chunk_len(len: usize, last: bool) -> usize {
    match len {
        _ if len > CHUNK_BYTES_MAX => CHUNK_BYTES_MAX,
        _ if last && len > LAST_CHUNK_BYTES_MAX => len - 1,
        _ => len,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_small_and_the_last_one_is_smaller() {
        for (len, last, expected) in [
            (0, true, 0),
            (1, true, 1),
            (LAST_CHUNK_BYTES_MAX, true, LAST_CHUNK_BYTES_MAX),
            (LAST_CHUNK_BYTES_MAX + 1, true, LAST_CHUNK_BYTES_MAX),
            (CHUNK_BYTES_MAX, true, CHUNK_BYTES_MAX - 1),
            (CHUNK_BYTES_MAX, false, CHUNK_BYTES_MAX),
            (CHUNK_BYTES_MAX + 1, true, CHUNK_BYTES_MAX),
            (1 << 20, false, CHUNK_BYTES_MAX),
        ] {
            assert_eq!(chunk_len(len, last), expected, "{len} {last}");
        }
    }
}
