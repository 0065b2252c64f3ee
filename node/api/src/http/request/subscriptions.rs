//! Parser of the heads of requests to subscriptions. Their bodies are parsed in `subscription_body`.

use std::borrow::Cow;

use http::{Method, request::Parts};

use super::subscription_body::{invalid, stream_path};
use crate::{
    http::{
        errors::{ApiError, ErrorCode, not_allowed},
        query::parameters,
        routes::{SubscriptionResource, decoded},
    },
    stream::{
        StreamName,
        subscription::{PageCursor, SubscriptionId},
    },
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
        (SubscriptionResource::Root, &Method::GET | &Method::HEAD) => SubscriptionRequest::Get { after: after(head)? },
        (SubscriptionResource::Root, &Method::DELETE) => SubscriptionRequest::Delete,
        (SubscriptionResource::Root, _) => return Err(not_allowed("GET, HEAD, PUT, DELETE, OPTIONS")),
        (SubscriptionResource::Stream(path), &Method::DELETE) => {
            SubscriptionRequest::Unlink(stream_path("path", &segment(path)?)?)
        }
        (SubscriptionResource::Stream(_), _) => return Err(not_allowed("DELETE, OPTIONS")),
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
