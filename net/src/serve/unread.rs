//! A bound on the HTTP/2 request bodies that wait to be read, over all connections.
//!
//! A client may fill the flow-control window of a stream whether or not the service reads it. While the service waits for the body,
//! nothing accumulates. While it waits for anything else, the request is charged with the most that the client can send. If the
//! budget is exhausted, the body is discarded instead.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Version;
use http::request::Parts;
use http_body::{Body, Frame, SizeHint};

/// The memory for unread request bodies, shared by all connections of a server.
#[derive(Debug)]
pub struct UnreadBudget {
    total: u64,
    free: AtomicU64,
    /// The flow-control window of a stream.
    window: u64,
}

impl UnreadBudget {
    /// A budget of `bytes` for streams with a flow-control window of `window` bytes.
    pub fn new(bytes: u64, window: u32) -> Self {
        Self {
            total: bytes,
            free: AtomicU64::new(bytes),
            window: window.into(),
        }
    }

    /// The bytes that are reserved now.
    pub fn reserved(&self) -> u64 {
        self.total.abs_diff(self.free.load(Ordering::Acquire))
    }

    fn take(&self, bytes: u64) -> bool {
        let taken = self
            .free
            .try_update(Ordering::AcqRel, Ordering::Acquire, |free| free.checked_sub(bytes));
        taken.is_ok()
    }
}

/// A request body that counts against an [`UnreadBudget`]. A reference to it is a [`Body`]; run its reader by
/// [`BudgetedBody::supervise`].
#[derive(Debug)]
pub struct BudgetedBody<'a, B> {
    budget: &'a UnreadBudget,
    /// False for HTTP/1, where unread bytes stay in the socket, and for requests without a body.
    is_buffered: bool,
    /// The body of a safe request has no meaning, and must not hold the budget for the length of a live read.
    is_ignored: bool,
    state: Mutex<State<B>>,
}

#[derive(Debug)]
struct State<B> {
    /// `None` after it was discarded.
    body: Option<B>,
    has_ended: bool,
    /// Whether the reader is waiting for the next frame.
    is_awaited: bool,
    /// Whether the reader has asked for a frame after the body was discarded.
    was_missed: bool,
    /// Bytes taken from the budget.
    charge: u64,
}

impl<'a, B> BudgetedBody<'a, B> {
    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State<B>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether reading failed because the budget was exhausted.
    pub fn was_missed(&self) -> bool {
        self.state().was_missed
    }

    fn refund(&self, state: &mut State<B>) {
        if state.charge > 0 {
            self.budget
                .free
                .fetch_add(std::mem::take(&mut state.charge), Ordering::AcqRel);
        }
    }

    /// The body that belongs to this request head.
    pub fn new(head: &Parts, body: B, budget: &'a UnreadBudget) -> Self
    where
        B: Body,
    {
        Self {
            budget,
            is_buffered: head.version == Version::HTTP_2 && !body.is_end_stream(),
            is_ignored: head.method.is_safe(),
            state: Mutex::new(State {
                body: Some(body),
                has_ended: false,
                is_awaited: false,
                was_missed: false,
                charge: 0,
            }),
        }
    }

    /// Runs the future that may read this body.
    pub fn supervise<F: Future>(&self, mut reader: Pin<&mut F>) -> impl Future<Output = F::Output>
    where
        B: Body,
    {
        poll_fn(move |cx| {
            if !self.is_buffered {
                return reader.as_mut().poll(cx);
            }
            self.state().is_awaited = false;
            let polled = reader.as_mut().poll(cx);
            let mut state = self.state();
            match polled {
                Poll::Pending if !state.is_awaited && !state.has_ended => self.charge_or_discard(&mut state),
                _ => self.refund(&mut state),
            }
            polled
        })
    }

    fn charge_or_discard(&self, state: &mut State<B>)
    where
        B: Body,
    {
        let Some(body) = state.body.as_ref().filter(|_| state.charge == 0) else {
            return;
        };
        let bytes = body.size_hint().upper().unwrap_or(u64::MAX).min(self.budget.window);
        if !self.is_ignored && self.budget.take(bytes) {
            state.charge = bytes;
        } else {
            state.body = None;
        }
    }
}

impl<B> Drop for BudgetedBody<'_, B> {
    fn drop(&mut self) {
        self.refund(&mut self.state());
    }
}

impl<B> Body for &BudgetedBody<'_, B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut state = self.state();
        let Some(body) = &mut state.body else {
            state.was_missed = true;
            return Poll::Ready(Some(Err(io::ErrorKind::OutOfMemory.into())));
        };
        let polled = Pin::new(body).poll_frame(cx);
        state.is_awaited = polled.is_pending();
        state.has_ended |= matches!(polled, Poll::Ready(None | Some(Err(_))));
        polled.map_err(io::Error::other)
    }

    fn is_end_stream(&self) -> bool {
        self.state().body.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.state().body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;
    use std::pin::pin;

    use futures_util::{FutureExt, stream};
    use http::Request;
    use http_body_util::{BodyExt, Full, StreamBody};

    use super::*;

    fn head(method: &str, version: Version) -> Parts {
        let request = Request::builder().method(method).version(version).body(());
        request.unwrap().into_parts().0
    }

    fn body<'a>(method: &str, bytes: usize, budget: &'a UnreadBudget) -> BudgetedBody<'a, Full<Bytes>> {
        BudgetedBody::new(&head(method, Version::HTTP_2), vec![0; bytes].into(), budget)
    }

    /// Suspends a reader that waits for something other than the body.
    fn suspend<B: Body>(body: &BudgetedBody<'_, B>) {
        assert!(body.supervise(pin!(pending::<()>())).now_or_never().is_none());
    }

    fn is_readable(body: &BudgetedBody<'_, Full<Bytes>>) -> bool {
        let read = body.supervise(pin!(body.collect())).now_or_never();
        read.expect("the body has arrived").is_ok()
    }

    fn free(budget: &UnreadBudget) -> u64 {
        budget.free.load(Ordering::Relaxed)
    }

    #[test]
    fn an_unread_body_is_charged_up_to_the_window_and_discarded_beyond_the_budget() {
        let budget = UnreadBudget::new(150, 100);
        let [large, small, excess] = [1000, 30, 30].map(|bytes| body("POST", bytes, &budget));
        for body in [&large, &large, &small, &excess] {
            suspend(body);
        }
        assert_eq!(free(&budget), 20);
        assert!(!is_readable(&excess) && excess.was_missed());
        assert!(is_readable(&large) && !large.was_missed());
        assert_eq!(free(&budget), 120);
        drop(small);
        assert_eq!(free(&budget), 150);
    }

    #[test]
    fn a_body_that_is_awaited_or_read_or_sent_over_http1_needs_no_budget() {
        let budget = UnreadBudget::new(0, 100);
        let silent = StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>());
        let awaited = BudgetedBody::new(&head("POST", Version::HTTP_2), silent, &budget);
        assert!(awaited.supervise(pin!((&awaited).collect())).now_or_never().is_none());
        assert!(awaited.state().body.is_some());

        let read = body("POST", 10, &budget);
        assert!(is_readable(&read));
        suspend(&read);
        assert!(read.state().body.is_some());

        let http1 = BudgetedBody::new(&head("POST", Version::HTTP_11), Full::from("body"), &budget);
        suspend(&http1);
        assert!(is_readable(&http1));
    }

    #[test]
    fn the_body_of_a_waiting_read_is_discarded() {
        let budget = UnreadBudget::new(100, 100);
        let ignored = body("GET", 10, &budget);
        suspend(&ignored);
        assert!(ignored.state().body.is_none() && !ignored.was_missed());
        assert_eq!(free(&budget), 100);
    }
}
