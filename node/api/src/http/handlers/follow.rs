//! `GET /v1/follow`: many streams in one event stream.

use http::{HeaderValue, Response, header, request::Parts};
use net::serve::InputEnd;

use super::context::Context;
use crate::{
    http::{
        authorization::RequestContext,
        errors::ApiError,
        follow::{self, Client, Format},
        headers::NO_STORE,
        live::sse::X_ACCEL_BUFFERING,
        refusal,
        request::{FollowRequest, too_many_streams},
        response::HttpResult,
        usage::rate_limited,
    },
    service::{
        follow::{FollowError, Follower},
        log_format,
    },
    stream::LOG_FORMAT_HISTORY,
};

pub(super) async fn follow(
    cx: &Context,
    head: &Parts,
    request: FollowRequest,
    context: &mut RequestContext,
) -> HttpResult {
    let node = &cx.node;
    if request.qualified {
        let upgraded = log_format::wait_for(&node.membership, LOG_FORMAT_HISTORY).await;
        upgraded.map_err(|_| refusal::upgrade_unfinished())?;
    }
    let started = Follower::start(node.reader.clone(), node.mirrors.clone(), request.query, cx.deadline()).await;
    let follower = started.map_err(|error| failed(cx, error))?;
    let mut usage = context.follow_usage.take();
    if let Some(usage) = &mut usage {
        usage.set_streams(follower.stream_count()).map_err(rate_limited)?;
    }
    let format = Format {
        paths: request.paths,
        envelope: request.envelope,
        qualified: request.qualified,
    };
    let client = Client {
        usage,
        lease: context.lease.take(),
        input_end: head.extensions.get::<InputEnd>().cloned(),
        lifetime: cx.cursors.jittered(node.config.http.sse_lifetime),
    };
    let mut response = Response::new(follow::body(follower, format, client, &node.config));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    Ok(response)
}

fn failed(cx: &Context, error: FollowError) -> ApiError {
    match error {
        FollowError::TooManyStreams => too_many_streams(cx.node.config.http.follow_streams as usize),
        FollowError::TooManyWaiters => refusal::too_many_wait(),
        FollowError::Stream(stream, error) => refusal::read_failed(error).with_field("stream", stream.to_string()),
        FollowError::Read(error) => refusal::read_failed(error),
    }
}
