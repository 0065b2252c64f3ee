//! Usage: what a request takes from the limits of its token and its bucket.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::header;
use http_body::{Body, Frame, SizeHint};
use net::rt::{self, Instant, Sleep};
use node_dataplane::service::{ReadFailure, follow::Selection};
use node_policy::access::{Access, Account, Grant, LimitReached, Limits};

use super::{
    errors::{ApiError, ErrorCode},
    headers::retry_after,
    request::ApiRequest,
    response_body::ResponseBody,
};

/// The token and the bucket that pay for a request, until its response has ended.
pub(super) struct Consumer {
    access: Arc<Access>,
    /// Those with limits.
    accounts: Vec<(Account, Limits)>,
    /// The number of live readers that each of them counts for this request.
    readers: usize,
}

impl Consumer {
    /// Takes a request from the limits.
    ///
    /// # Errors
    /// If one is reached.
    pub(super) fn new(access: Arc<Access>, grant: &Grant, request: &ApiRequest) -> Result<Self, LimitReached> {
        let bucket = request.bucket().map(|bucket| Account::Bucket(bucket.to_owned()));
        let mut consumer = Self::of(access, [Some(grant.account.clone()), bucket].into_iter().flatten());
        consumer.admit()?;
        consumer.set_readers(request.live_stream().is_some().into())?;
        Ok(consumer)
    }

    fn of(access: Arc<Access>, accounts: impl IntoIterator<Item = Account>) -> Self {
        let with_limits = |account| access.limits_of(&account).map(|limits| (account, limits));
        Self {
            accounts: accounts.into_iter().filter_map(with_limits).collect(),
            access,
            readers: 0,
        }
    }

    fn admit(&self) -> Result<(), LimitReached> {
        let now = Instant::now();
        let mut accounts = self.accounts.iter();
        accounts.try_for_each(|(account, limits)| self.access.accounts.admit(account, limits, now))
    }

    /// Changes the number of live readers that the request counts as. Lowering it cannot fail.
    fn set_readers(&mut self, readers: usize) -> Result<(), LimitReached> {
        let usage = &self.access.accounts;
        let remove = |accounts: &[(Account, Limits)]| {
            for (account, _) in accounts {
                usage.remove_reader(account);
            }
        };
        while self.readers > readers {
            remove(&self.accounts);
            self.readers -= 1;
        }
        while self.readers < readers {
            for (added, (account, limits)) in self.accounts.iter().enumerate() {
                let result = usage.add_reader(account, limits, Instant::now());
                result.inspect_err(|_| remove(&self.accounts[..added]))?;
            }
            self.readers += 1;
        }
        Ok(())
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
        let released = self.set_readers(0);
        debug_assert!(released.is_ok());
    }
}

/// The usage of a follower beyond that of its [`Consumer`], which charges the token for the request and the whole response.
///
/// Every stream is a live reader of the token and of its bucket. Every bucket is charged one request, and the bytes of its own streams.
pub(super) struct FollowUsage {
    token: Consumer,
    buckets: BTreeMap<String, Consumer>,
    is_prefix: bool,
}

impl FollowUsage {
    /// # Errors
    /// If a limit is reached.
    pub(super) fn new(access: &Arc<Access>, grant: &Grant, selection: &Selection) -> Result<Self, LimitReached> {
        let mut readers = BTreeMap::<&str, usize>::new();
        match selection {
            Selection::Streams(streams) => {
                for stream in streams.iter() {
                    *readers.entry(stream.bucket()).or_default() += 1;
                }
            }
            // The prefix itself counts, so that followers of prefixes without streams are limited, too.
            Selection::Prefix { bucket, .. } => readers.extend([(bucket.as_str(), 1)]),
        }
        let mut token = Consumer::of(access.clone(), [grant.account.clone()]);
        token.set_readers(readers.values().sum())?;
        let mut buckets = BTreeMap::new();
        for (bucket, readers) in readers {
            let mut consumer = Consumer::of(access.clone(), [Account::Bucket(bucket.to_owned())]);
            consumer.admit()?;
            consumer.set_readers(readers)?;
            buckets.insert(bucket.to_owned(), consumer);
        }
        Ok(Self {
            token,
            buckets,
            is_prefix: matches!(selection, Selection::Prefix { .. }),
        })
    }

    /// Updates the number of followed streams, which changes only for a prefix.
    ///
    /// # Errors
    /// If a limit on live readers is reached.
    pub(super) fn set_streams(&mut self, streams: usize) -> Result<(), LimitReached> {
        if !self.is_prefix {
            return Ok(());
        }
        let mut consumers = self.buckets.values_mut().chain([&mut self.token]);
        consumers.try_for_each(|consumer| consumer.set_readers(1 + streams))
    }

    /// Charges a bucket for response bytes. Returns the time until it has bytes again, if it has none left.
    pub(super) fn take_bytes(&self, bucket: &str, bytes: usize) -> Option<Duration> {
        self.buckets.get(bucket)?.take_bytes(bytes as u64)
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
    type Error = ReadFailure;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ReadFailure>>> {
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
