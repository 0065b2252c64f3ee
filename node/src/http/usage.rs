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
use http::{HeaderMap, HeaderValue, Method, header, request::Parts};
use http_body::{Body, Frame, SizeHint};
use net::rt::{self, Instant, Sleep};

use super::{
    Http,
    errors::{ApiError, ErrorCode},
    request::ApiRequest,
    response_body::ResponseBody,
};
use crate::{
    access::{Access, Account, Grant, LimitReached, Limits, Quota},
    service::{
        Broken,
        quotas::{Amount, NoRoom, Room},
    },
    stream::StreamName,
};

/// The token and the bucket that pay for a request, until its response has ended.
pub(super) struct Consumer {
    access: Arc<Access>,
    /// Those with limits.
    accounts: Vec<(Account, Limits)>,
    /// How many of them count this as a live reader.
    reads_live: usize,
    /// Whether the response is for this token only.
    has_token: bool,
}

impl Consumer {
    /// Takes a request from the limits.
    ///
    /// # Errors
    /// If one is reached.
    pub(super) fn new(
        access: Arc<Access>,
        grant: &Grant,
        has_token: bool,
        request: &ApiRequest,
    ) -> Result<Self, LimitReached> {
        let bucket = request.bucket().map(|bucket| Account::Bucket(bucket.to_owned()));
        let accounts = [Some(grant.account.clone()), bucket].into_iter().flatten();
        let limited = accounts.filter_map(|account| access.limits_of(&account).map(|limits| (account, limits)));
        let mut consumer = Self {
            accounts: limited.collect(),
            access,
            reads_live: 0,
            has_token,
        };
        let (accounts, now) = (&consumer.access.accounts, Instant::now());
        for (account, limits) in &consumer.accounts {
            accounts.admit(account, limits, now)?;
        }
        if matches!(request, ApiRequest::Read(_, read) if read.live.is_some()) {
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

    /// Keeps caches that others share from storing the response to a token.
    pub(super) fn protect(&self, headers: &mut HeaderMap) {
        if !self.has_token {
            return;
        }
        let caching = headers.get(header::CACHE_CONTROL).and_then(|value| value.to_str().ok());
        if let Some(rest) = caching.and_then(|value| value.strip_prefix("public"))
            && let Ok(private) = HeaderValue::try_from(format!("private{rest}"))
        {
            headers.insert(header::CACHE_CONTROL, private);
            headers.append(header::VARY, HeaderValue::from_static("authorization, cookie"));
        }
    }

    /// The body of the response, whose bytes are taken from the limits as they are sent.
    pub(super) fn metered(self, body: ResponseBody) -> ResponseBody {
        if self.accounts.is_empty() {
            return body;
        }
        ResponseBody::Metered(Box::new(MeteredResponse {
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

impl Http {
    /// Reserves room for a write in the quotas that [`Http::authorize`] has found. Only once its body is here: then its size is known,
    /// and a slow client holds up no other.
    ///
    /// # Errors
    /// 429 if there is none, 503 if the write's deadline passes, 500 if the streams can't be counted.
    pub(super) async fn reserve_room(
        &self,
        head: &Parts,
        stream: &StreamName,
        body: &[u8],
    ) -> Result<Option<Room>, ApiError> {
        let creates = head.method == Method::PUT;
        let quotas = head.extensions.get::<Vec<Quota>>();
        let Some(quotas) = quotas.filter(|_| creates || !body.is_empty()) else {
            return Ok(None);
        };
        let write = Amount {
            streams: creates.into(),
            stored: body.len() as u64,
        };
        // Boxed: most writes have no quota.
        let reserving = Box::pin(async {
            let deadline = self.deadline();
            match self.node.quotas.reserve(quotas, write, deadline).await {
                Ok(room) => Ok(Some(room)),
                // A PUT of a stream that exists stores nothing.
                Err(NoRoom::Full(_)) if creates && self.node.reader.look(stream, false, deadline).await.is_ok() => {
                    Ok(None)
                }
                Err(NoRoom::Full(reached)) => Err(limit_reached(reached)),
                Err(NoRoom::Busy) => Err(ErrorCode::Backpressure.with_message(
                    "nothing was stored, too many writes wait for room under the same limit: send it again soon",
                )),
                Err(NoRoom::Uncounted(error)) => Err(ErrorCode::ReadFailed.with_message(format!(
                    "nothing was stored, this node cannot count the streams of a limit ({error}): ask another node"
                ))),
            }
        });
        reserving.await
    }
}

/// A response body whose bytes count on limits. It pauses when they are used up, or one long read would exceed any limit.
pub(crate) struct MeteredResponse {
    body: ResponseBody,
    consumer: Consumer,
    pause: Option<Sleep>,
}

impl MeteredResponse {
    pub(super) fn body(&self) -> &ResponseBody {
        &self.body
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        if let Some(pause) = &mut self.pause {
            ready!(Pin::new(pause).poll(cx));
            self.pause = None;
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
        {
            let wait = self.consumer.take_bytes(data.len() as u64);
            self.pause = wait.filter(|_| !self.body.is_end_stream()).map(rt::sleep);
        }
        frame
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

/// 429 with the time after which a request may succeed.
pub(super) fn limit_reached(reached: LimitReached) -> ApiError {
    let LimitReached {
        what,
        limit,
        retry_after,
    } = reached;
    // Whole seconds, rounded up.
    let seconds = u64::try_from(retry_after.as_millis())
        .unwrap_or(u64::MAX)
        .div_ceil(1000)
        .max(1);
    ErrorCode::RateLimited
        .with_message(format!("the limit of {limit} {what} is reached: nothing was stored"))
        .with_field("limit", limit)
        .with_header(header::RETRY_AFTER, seconds.into())
}
