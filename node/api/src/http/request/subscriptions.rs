//! Parser of the heads of requests to subscriptions. Their bodies are parsed in `subscription_body`.

use std::borrow::Cow;

use http::{Method, request::Parts};
use node_model::stream::{
    StreamName,
    subscription::{PageCursor, SubscriptionId},
};

use super::subscription_body::{invalid, stream_path};
use crate::http::{
    errors::{ApiError, ErrorCode, not_allowed},
    query::parameters,
    routes::{SubscriptionResource, decoded},
};

/// A request to a subscription, without its body.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) enum SubscriptionRequest {
    /// PUT.
    Create,
    /// GET or HEAD.
    Get {
        /// The page of its streams starts after this one.
        after: Option<PageCursor>,
        /// Whether it is a request for `positions`.
        for_transfer: bool,
    },
    /// DELETE.
    Delete,
    /// POST of `streams`.
    Link,
    /// DELETE of `streams/{path}`.
    Unlink(StreamName),
    /// POST of `claim`.
    Claim,
    /// A POST that a wake token authorizes, instead of the access rules.
    Wake(WakeRequest),
    /// GET or HEAD of `status`.
    Status {
        /// The page of its deferred streams starts after this time and stream.
        after: Option<(u64, StreamName)>,
    },
    /// A change that requires the permissions of the subscription's creation.
    Operator(OperatorRequest),
}

/// A request of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum OperatorRequest {
    /// PATCH.
    Change,
    /// POST of `seek`.
    Seek,
    /// POST of `positions`.
    Positions,
    /// POST of `retry`.
    Retry,
    /// POST of `pause`.
    Pause,
    /// POST of `resume`.
    Resume,
    /// DELETE of `wakes/{generation}`.
    EndWake(u64),
}

/// A request of the worker that was given a wake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum WakeRequest {
    Ack,
    Callback,
    Release,
}

/// Parses a request to the subscription with this percent-encoded id.
pub(super) fn request(
    head: &Parts,
    id: &str,
    resource: SubscriptionResource<'_>,
) -> Result<(SubscriptionId, SubscriptionRequest), ApiError> {
    let request = match (resource, &head.method) {
        (SubscriptionResource::Root, &Method::PUT) => SubscriptionRequest::Create,
        (SubscriptionResource::Root | SubscriptionResource::Positions, &Method::GET | &Method::HEAD) => {
            SubscriptionRequest::Get {
                after: after(head)?,
                for_transfer: resource == SubscriptionResource::Positions,
            }
        }
        (SubscriptionResource::Root, &Method::DELETE) => SubscriptionRequest::Delete,
        (SubscriptionResource::Root, &Method::PATCH) => SubscriptionRequest::Operator(OperatorRequest::Change),
        (SubscriptionResource::Root, _) => return Err(not_allowed("GET, HEAD, PUT, PATCH, DELETE, OPTIONS")),
        (SubscriptionResource::Status, &Method::GET | &Method::HEAD) => SubscriptionRequest::Status {
            after: deferred_after(head)?,
        },
        (SubscriptionResource::Status, _) => return Err(not_allowed("GET, HEAD, OPTIONS")),
        (SubscriptionResource::Positions, &Method::POST) => SubscriptionRequest::Operator(OperatorRequest::Positions),
        (SubscriptionResource::Positions, _) => return Err(not_allowed("GET, HEAD, POST, OPTIONS")),
        (SubscriptionResource::Seek, &Method::POST) => SubscriptionRequest::Operator(OperatorRequest::Seek),
        (SubscriptionResource::Retry, &Method::POST) => SubscriptionRequest::Operator(OperatorRequest::Retry),
        (SubscriptionResource::Pause, &Method::POST) => SubscriptionRequest::Operator(OperatorRequest::Pause),
        (SubscriptionResource::Resume, &Method::POST) => SubscriptionRequest::Operator(OperatorRequest::Resume),
        (SubscriptionResource::Wake(generation), &Method::DELETE) => {
            let generation = generation
                .parse()
                .map_err(|_| invalid("generation must be an integer"))?;
            SubscriptionRequest::Operator(OperatorRequest::EndWake(generation))
        }
        (SubscriptionResource::Stream(path), &Method::DELETE) => {
            SubscriptionRequest::Unlink(stream_path("path", &segment(path)?)?)
        }
        (SubscriptionResource::Stream(_) | SubscriptionResource::Wake(_), _) => {
            return Err(not_allowed("DELETE, OPTIONS"));
        }
        (SubscriptionResource::Streams, &Method::POST) => SubscriptionRequest::Link,
        (SubscriptionResource::Claim, &Method::POST) => SubscriptionRequest::Claim,
        (SubscriptionResource::Ack, &Method::POST) => SubscriptionRequest::Wake(WakeRequest::Ack),
        (SubscriptionResource::Callback, &Method::POST) => SubscriptionRequest::Wake(WakeRequest::Callback),
        (SubscriptionResource::Release, &Method::POST) => SubscriptionRequest::Wake(WakeRequest::Release),
        _ => return Err(not_allowed("POST, OPTIONS")),
    };
    let id = SubscriptionId::parse(&segment(id)?).map_err(invalid)?;
    Ok((id, request))
}

fn segment(text: &str) -> Result<Cow<'_, str>, ApiError> {
    decoded(text).map_err(|error| error.with_code(ErrorCode::InvalidRequest))
}

fn after(head: &Parts) -> Result<Option<PageCursor>, ApiError> {
    let [after] = parameters(&head.uri, ["after"])?;
    let after = after.filter(|after| !after.is_empty());
    let after = after.map(|text| PageCursor::parse(&text)).transpose();
    after.map_err(|bad| ErrorCode::BadQuery.with_message(format!("after: {bad}")))
}

/// The cursor of a page of `status`: `TIME/PATH`.
fn deferred_after(head: &Parts) -> Result<Option<(u64, StreamName)>, ApiError> {
    let [after] = parameters(&head.uri, ["after"])?;
    let position = |text: &str| {
        let (time_ms, path) = text.split_once('/')?;
        Some((time_ms.parse().ok()?, StreamName::flat(path).ok()?))
    };
    let bad = || ErrorCode::BadQuery.with_message("after: expected the next_cursor of an earlier page");
    after
        .filter(|after| !after.is_empty())
        .map(|text| position(&text).ok_or_else(bad))
        .transpose()
}
