//! Usage: what a request takes from the limits of its token and its bucket.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::header;
use http_body::{Body, Frame, SizeHint};
use net::rt::{self, Instant, Sleep};

use super::{
    errors::{ApiError, ErrorCode},
    headers::retry_after,
    request::ApiRequest,
    response_body::ResponseBody,
};
use crate::{
    access::{Access, Account, Grant, LimitReached, Limits},
    service::Broken,
};

/// The token and the bucket that pay for a request, until its response has ended.
pub(super) struct Consumer {
    access: Arc<Access>,
    /// Those with limits.
    accounts: Vec<(Account, Limits)>,
    /// How many of them count this as a live reader.
    reads_live: usize,
}

impl Consumer {
    /// Takes a request from the limits.
    ///
    /// # Errors
    /// If one is reached.
    pub(super) fn new(access: Arc<Access>, grant: &Grant, request: &ApiRequest) -> Result<Self, LimitReached> {
        let bucket = request.bucket().map(|bucket| Account::Bucket(bucket.to_owned()));
        let accounts = [Some(grant.account.clone()), bucket].into_iter().flatten();
        let limited = accounts.filter_map(|account| access.limits_of(&account).map(|limits| (account, limits)));
        let mut consumer = Self {
            accounts: limited.collect(),
            access,
            reads_live: 0,
        };
        let (accounts, now) = (&consumer.access.accounts, Instant::now());
        for (account, limits) in &consumer.accounts {
            accounts.admit(account, limits, now)?;
        }
        if request.live_stream().is_some() {
            for (account, limits) in &consumer.accounts {
                // Those that were added are removed when this is dropped.
                accounts.add_reader(account, limits, now)?;
                consumer.reads_live += 1;
            }
        }
        Ok(consumer)
    }

    /// Takes bytes of a body. Returns how long it takes until all accounts have bytes again, if one has none.
    pub(super) fn take_bytes(&self, bytes: u64) -> Option<Duration> {
        let accounts = &self.access.accounts;
        let waits = self
            .accounts
            .iter()
            .filter_map(|(account, limits)| accounts.take_bytes(account, limits, bytes, Instant::now()));
        waits.max()
    }

    /// The body of the response, whose bytes are taken from the limits as they are sent.
    pub(super) fn metered(self, body: ResponseBody) -> ResponseBody {
        if self.accounts.is_empty() {
            return body;
        }
        ResponseBody::Boxed(Box::pin(MeteredResponse {
            body,
            consumer: self,
            pause: None,
        }))
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        for (account, _) in self.accounts.iter().take(self.reads_live) {
            self.access.accounts.remove_reader(account);
        }
    }
}

/// A response body whose bytes count on limits. It pauses when they are used up, or one long read would exceed any limit.
struct MeteredResponse {
    body: ResponseBody,
    consumer: Consumer,
    pause: Option<Sleep>,
}

impl Body for MeteredResponse {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        let this = self.get_mut();
        if let Some(pause) = &mut this.pause {
            ready!(Pin::new(pause).poll(cx));
            this.pause = None;
        }
        let frame = Pin::new(&mut this.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
        {
            let wait = this.consumer.take_bytes(data.len() as u64);
            this.pause = wait.filter(|_| !this.body.is_end_stream()).map(rt::sleep);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A request body whose bytes are counted.
pub(super) struct CountedRequest<'a, B> {
    pub(super) body: B,
    pub(super) received: &'a AtomicU64,
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountedRequest<'_, B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.received.fetch_add(data.len() as u64, Ordering::Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// 429 for a rate limit, or the limit on live readers.
pub(super) fn rate_limited(reached: LimitReached) -> ApiError {
    let LimitReached { what, limit, .. } = reached;
    ErrorCode::RateLimited
        .with_message(format!(
            "limit of {limit} {what} reached; the request was not executed, retry later"
        ))
        .with_field("limit", limit)
        .with_header(header::RETRY_AFTER, retry_after(reached.retry_after))
}
