//! `/v1/follow`: many streams in one event stream.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Response, header, request::Parts};
use http_body::Body;
use net::serve::InputEnd;
use node_dataplane::service::follow::{Claims, FollowError, Follower, Start};
use node_model::stream::StreamName;
use node_policy::budget::Holder;

use super::{context::Context, plus_signs};
use crate::http::{
    authorization::{Lease, RequestContext},
    body,
    errors::ApiError,
    follow::{self, Client, Encoding, Format},
    live::sse::X_ACCEL_BUFFERING,
    refusal,
    request::{FollowMode, FollowOptions, FollowRequest, follow_body, too_many_positions, too_many_streams},
    response::HttpResult,
    usage::rate_limited,
};

pub(super) async fn get(
    cx: &Context,
    head: &Parts,
    context: &RequestContext,
    request: FollowRequest,
    holder: Arc<Holder>,
) -> HttpResult {
    let local = request.query.local;
    let selects = |name: &str, path: String| {
        let is_whole = name == "stream";
        async move {
            let alone = StreamName::flat(&path).ok();
            let alone = alone.as_ref().map(|stream| (stream.bucket(), stream.name()));
            let Some((bucket, text)) = path.split_once('/').or(alone) else {
                return Ok(false);
            };
            plus_signs::has_stream(cx, context, bucket, plus_signs::first(text.to_owned(), local), is_whole).await
        }
    };
    plus_signs::check(&head.uri, &["stream", "prefix"], selects).await?;
    respond(cx, head, context, request, holder).await
}

pub(super) async fn post(
    cx: &Context,
    head: &Parts,
    context: &RequestContext,
    options: FollowOptions,
    body: impl Body<Data = Bytes>,
    holder: Arc<Holder>,
) -> HttpResult {
    let limits = body::Limits {
        max_bytes: follow_body::BYTES_MAX,
        remedy: "split the streams over several requests",
        ..cx.bodies.limits(&head.headers)
    };
    let (body, _held) = cx.collect(body, limits).await?;
    let request = follow_body::request(options, &body, cx.node.config.http.follow_streams as usize)?;
    // The reservation now covers the parsed positions.
    drop(body);
    respond(cx, head, context, request, holder).await
}

async fn respond(
    cx: &Context,
    head: &Parts,
    context: &RequestContext,
    request: FollowRequest,
    holder: Arc<Holder>,
) -> HttpResult {
    let (node, options) = (&cx.node, request.options);
    let admitted = context.admit_follower(&node.access, &cx.clock, head, &request)?;
    let (mut usage, lease) = admitted.unzip();
    let lease = lease.or_else(|| Lease::while_unprotected(&cx.node));
    let has_ids = !matches!(request.query.start, Start::Positions(_));
    let claims = Claims {
        slots: node.waiters.slots.claim(cx.client).held_by(&holder),
        turn: cx.follower_turns.claim(cx.client).held_by(&holder),
        memory: cx.read_memory.claim(cx.client).held_by(&holder),
    };
    let started = Follower::start(
        node.reader.clone(),
        node.mirrors.clone(),
        request.query,
        claims,
        cx.deadline(),
    )
    .await;
    let follower = started.map_err(|error| failed(cx, error))?;
    if let Some(usage) = &mut usage {
        usage.set_streams(follower.stream_count()).map_err(rate_limited)?;
    }
    let format = Format {
        paths: request.paths,
        encoding: Encoding {
            envelope: options.envelope,
            compact: options.compact,
            state_offsets: node.config.http.state_offsets,
        },
        inline_errors: options.inline_errors,
        has_ids,
    };
    let input_end = InputEnd::default();
    let client = Client {
        usage,
        lease,
        input_end: input_end.clone(),
        mode: options.mode,
        lifetime: match options.mode {
            FollowMode::Sse => cx.cursors.jittered(node.config.http.sse_lifetime),
            FollowMode::LongPoll | FollowMode::Once => node.config.http.long_poll_timeout,
        },
    };
    let mut response = Response::new(follow::body(follower, format, client, &node.config));
    response.extensions_mut().insert(input_end);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("no-store, no-transform"),
    );
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
    Ok(response)
}

fn failed(cx: &Context, error: FollowError) -> ApiError {
    match error {
        FollowError::TooManyStreams => too_many_streams(cx.node.config.http.follow_streams as usize),
        FollowError::TooManyPositions => too_many_positions(),
        FollowError::TooManyWaiters => refusal::too_many_wait(),
        FollowError::NoMemory => refusal::no_read_memory(),
        FollowError::Stream(stream, error) => refusal::read_failed(error).with_field("stream", stream.to_string()),
        FollowError::Read(error) => refusal::read_failed(error),
    }
}
