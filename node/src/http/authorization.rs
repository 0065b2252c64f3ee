//! Authorization: which right a request needs, and whether its token gives it. Without rules nothing here runs.
//!
//! A request is refused before anything is looked up, so a refusal doesn't tell whether a stream exists.

use std::borrow::Cow;

use http::{HeaderValue, Method, header, request::Parts};
use percent_encoding::percent_decode_str;

use super::{
    Http,
    buckets::BucketRequest,
    errors::{ApiError, ErrorCode},
    request::{ApiRequest, parameters, single},
    routes::AdminEndpoint,
    snapshots::SnapshotRequest,
    usage::{Consumer, limit_reached},
};
use crate::{
    access::{Denied, Right, Target},
    stream::StreamName,
};

/// The query parameter with a token, for clients that can't send headers, such as a browser's `EventSource`.
const TOKEN_PARAMETER: &str = "access_token";

/// The cookie with a token.
const TOKEN_COOKIE: &str = "holdfast_token";

/// A right, and what it is needed for.
type Need<'a> = (Right, Target<'a>);

/// What a request needs; nothing if it is open to all.
fn needs<'a>(method: &Method, request: &'a ApiRequest) -> [Option<Need<'a>>; 2] {
    let on = |right, stream: &'a StreamName| Some((right, Target::stream(stream)));
    let in_bucket = |right, bucket, prefix| Some((right, Target::Streams { bucket, prefix }));
    let first = match request {
        ApiRequest::Preflight | ApiRequest::Console(_) => None,
        ApiRequest::Admin(endpoint) => match endpoint {
            AdminEndpoint::Status | AdminEndpoint::TierSizes | AdminEndpoint::Metrics => {
                Some((Right::Metrics, Target::Any))
            }
            AdminEndpoint::Health
            | AdminEndpoint::ReadyLocal
            | AdminEndpoint::ReadyCluster
            | AdminEndpoint::ReadyServing
            | AdminEndpoint::OpenApi => None,
        },
        ApiRequest::Cluster(_) if method == Method::POST => Some((Right::Operate, Target::Any)),
        ApiRequest::Cluster(_) => Some((Right::Metrics, Target::Any)),
        // The list has only buckets that the token may read.
        ApiRequest::ListBuckets(_) => Some((Right::Read, Target::Any)),
        ApiRequest::Bucket(bucket, request) => {
            let right = match request {
                BucketRequest::Create { .. } => Right::Create,
                BucketRequest::Get { .. } => Right::Read,
                BucketRequest::Delete => Right::Delete,
            };
            in_bucket(right, bucket, "")
        }
        ApiRequest::List(bucket, listing) => in_bucket(Right::Read, bucket, &listing.prefix),
        ApiRequest::Create(stream, _) => on(Right::Create, stream),
        ApiRequest::Fork(stream, fork) => return [on(Right::Create, stream), on(Right::Read, &fork.source)],
        ApiRequest::Append(stream, _) => on(Right::Append, stream),
        ApiRequest::Delete(stream, _) => on(Right::Delete, stream),
        ApiRequest::Read(stream, _) | ApiRequest::Head(stream, _) => on(Right::Read, stream),
        ApiRequest::Snapshots(stream, request) => {
            let right = match request {
                SnapshotRequest::Publish { .. } => Right::Append,
                SnapshotRequest::Remove { .. } | SnapshotRequest::Trim { .. } => Right::Delete,
                SnapshotRequest::Newest { .. } | SnapshotRequest::Fetch { .. } | SnapshotRequest::Bootstrap { .. } => {
                    Right::Read
                }
            };
            on(right, stream)
        }
    };
    [first, None]
}

impl Http {
    /// Checks that a request may be executed, takes it from the limits of its token and its bucket, and adds their quotas to its head.
    ///
    /// # Errors
    /// 401 without a valid token, 403 without the right, 429 at a limit.
    pub(super) fn authorize(&self, head: &mut Parts, request: &mut ApiRequest) -> Result<Option<Consumer>, ApiError> {
        let access = &self.node.access;
        if access.is_open() {
            return Ok(None);
        }
        let needs = needs(&head.method, request);
        let Some((right, _)) = needs[0] else { return Ok(None) };
        let token = token(head, right)?;
        let grant = access
            .grant(token.as_deref(), self.clock.now_ms())
            .map_err(unauthorized)?;
        for (right, target) in needs.into_iter().flatten() {
            if !grant.allows(right, target) {
                return Err(forbidden(right, token.is_some()));
            }
        }
        if let ApiRequest::ListBuckets(listing) = request {
            listing.only = grant
                .buckets(right)
                .map(|buckets| buckets.into_iter().map(str::to_owned).collect());
        }
        let consumer = Consumer::new(access.clone(), &grant, token.is_some(), request).map_err(limit_reached)?;
        if let ApiRequest::Create(stream, _) | ApiRequest::Fork(stream, _) | ApiRequest::Append(stream, _) = request {
            let quotas = access.quotas(&grant, stream.bucket());
            if !quotas.is_empty() {
                head.extensions.insert(quotas);
            }
        }
        Ok(Some(consumer))
    }
}

/// The token of a request: in the header `Authorization`, or, for reads, in the query or a cookie.
fn token(head: &Parts, right: Right) -> Result<Option<Cow<'_, str>>, ApiError> {
    if let Some(value) = single(&head.headers, &header::AUTHORIZATION)? {
        let words = value.to_str().ok().and_then(|value| value.split_once(' '));
        // Other schemes are for a proxy in front of this server.
        if let Some((_, token)) = words.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
            return Ok(Some(token.trim().into()));
        }
    }
    if !matches!(head.method, Method::GET | Method::HEAD) {
        return Ok(None);
    }
    if right == Right::Read {
        let [token] = parameters(&head.uri, [TOKEN_PARAMETER])?;
        if token.is_some() {
            return Ok(token);
        }
    }
    let cookies = head.headers.get_all(header::COOKIE).iter();
    let mut cookies = cookies
        .filter_map(|cookie| cookie.to_str().ok())
        .flat_map(|cookie| cookie.split(';'));
    let token = cookies.find_map(|cookie| {
        let (name, value) = cookie.split_once('=')?;
        (name.trim() == TOKEN_COOKIE).then(|| value.trim())
    });
    Ok(token.and_then(|token| percent_decode_str(token).decode_utf8().ok()))
}

fn unauthorized(denied: Denied) -> ApiError {
    let challenge = match denied {
        Denied::NoToken => HeaderValue::from_static("Bearer realm=\"holdfast\""),
        _ => HeaderValue::from_static("Bearer realm=\"holdfast\", error=\"invalid_token\""),
    };
    ErrorCode::Unauthorized
        .with_message(denied.to_string())
        .with_header(header::WWW_AUTHENTICATE, challenge)
}

fn forbidden(right: Right, has_token: bool) -> ApiError {
    if !has_token {
        return unauthorized(Denied::NoToken);
    }
    ErrorCode::Forbidden.with_message(format!("the token lacks the right to {} here", right.verb()))
}
