//! The second authorization of a request, at the end of its body.
//!
//! An upload has no time limit, so its token may expire, be revoked or lose a permission before the request takes
//! effect. The check is part of the body, so that no handler can omit it: a body that fails the check breaks off, and
//! no handler acts on a truncated body.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::request::Parts;
use http_body::{Body, Frame, SizeHint};
use net::clock::Clock;
use node_dataplane::service::Service;
use node_policy::access::Grant;
use node_policy::config::OnSnapshot;
use tokio::sync::OnceCell;

use super::{Credentials, denial, permissions::Requirements};
use crate::http::{errors::ApiError, request};

/// How long the first authorization of a request holds, and the result of the second.
pub(in crate::http) struct Recheck {
    /// The version of the rules, keys and revocations before the first authorization.
    version: u64,
    expires_ms: Option<u64>,
    /// Unset if the first authorization still held.
    result: OnceCell<Result<Arc<Grant>, ApiError>>,
}

impl Recheck {
    pub(super) fn new(version: u64, grant: &Grant) -> Arc<Self> {
        Arc::new(Self {
            version,
            expires_ms: grant.expires_ms,
            result: OnceCell::new(),
        })
    }

    /// The permissions at the end of the body, if they may differ from those at the head.
    pub(super) fn grant(&self) -> Option<&Arc<Grant>> {
        self.result.get()?.as_ref().ok()
    }

    /// The error that a new request would have got at the end of the body.
    pub(in crate::http) fn denial(&self) -> Option<ApiError> {
        self.result.get()?.as_ref().err().cloned()
    }

    fn passes(&self, node: &Service, clock: &dyn Clock, head: &Parts) -> bool {
        // Most requests pay only for these two comparisons.
        let is_unexpired = self.expires_ms.is_none_or(|expires_ms| clock.now_ms() < expires_ms);
        if is_unexpired && node.access.version() == self.version {
            return true;
        }
        // If the end of the body is polled twice, the first result stays.
        drop(self.result.set(authorize_again(node, head, clock.now_ms())));
        self.grant().is_some()
    }
}

/// Checks the token and its permissions under the current rules. Rate limits were charged at the head.
fn authorize_again(node: &Service, head: &Parts, now_ms: u64) -> Result<Arc<Grant>, ApiError> {
    // The handler has consumed the parsed request, and a changed `[policy]` may require other permissions for it.
    let request = request::parse(head, &node.config)?;
    let snapshots_trim = node.config.http.on_snapshot == OnSnapshot::Trim;
    let required = Requirements::of(head, &request, node.access.policy(), snapshots_trim);
    let required = required.expect("no rule makes a route public that required a permission");
    let credentials = Credentials::of(head)?;
    let token = credentials.as_ref().and_then(|sent| sent.token_for(required.right()));
    let grant = node.access.grant(token, now_ms).map_err(denial::unauthenticated)?;
    required
        .check(&grant)
        .map_err(|missing| denial::missing_permission(&missing, token.is_some()))?;
    Ok(grant)
}

/// A request body that ends with an error if its request is no longer authorized.
pub(in crate::http) struct AuthorizedBody<'a, B> {
    pub(in crate::http) body: B,
    /// `None` without access rules, and for batches and wakes: their handlers authorize them after the body.
    pub(in crate::http) recheck: Option<&'a Recheck>,
    pub(in crate::http) node: &'a Service,
    pub(in crate::http) clock: &'a Arc<dyn Clock>,
    pub(in crate::http) head: &'a Parts,
}

/// The connection failed, or there is a [`Recheck::denial`].
pub(in crate::http) struct BrokenOff;

impl<B: Body<Data = Bytes> + Unpin> Body for AuthorizedBody<'_, B> {
    type Data = Bytes;
    type Error = BrokenOff;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BrokenOff>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(match (frame, self.recheck) {
            (Some(frame), _) => Some(frame.map_err(|_| BrokenOff)),
            (None, Some(recheck)) if !recheck.passes(self.node, &**self.clock, self.head) => Some(Err(BrokenOff)),
            (None, _) => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
