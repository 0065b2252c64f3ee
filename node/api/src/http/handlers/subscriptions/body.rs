//! The body of a request to a subscription.

use bytes::Bytes;
use http::request::Parts;
use http_body::Body;

use super::super::context::Context;
use crate::http::{body::Reservation, errors::ApiError, request::subscription_body};

/// Reads it within the limit for such bodies. The reservation accounts for its memory.
pub(super) async fn read_body(
    cx: &Context,
    head: &Parts,
    body: impl Body<Data = Bytes>,
) -> Result<(Bytes, Reservation), ApiError> {
    let mut limits = cx.bodies.limits(&head.headers);
    limits.max_bytes = limits.max_bytes.min(subscription_body::BYTES_MAX);
    limits.remedy = "list fewer streams in one request";
    cx.collect(body, limits).await
}
