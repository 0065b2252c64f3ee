//! GET and HEAD of a stream.

use std::time::Duration;

use http::Response;
use net::rt;

use super::context::Context;
use crate::{
    http::{
        errors::ApiError,
        json, lifetime,
        live::event,
        refusal,
        request::{HeadRequest, ReadRequest},
        response::{self, HttpResult},
        response_body::ResponseBody,
    },
    service::{Broken, Query, ReadError, read::Reading, reader::Framing},
    stream::{Lifetime, Offset, ReadPlan, ReadPosition, Refusal, StreamName, StreamRow, is_json},
};

/// Delays an empty response from a stale replica: without `Stream-Up-To-Date`, clients repeat the request at once.
const STALE_PAUSE: Duration = Duration::from_millis(500);

/// A read that does not wait for new data.
pub(super) async fn catch_up(cx: &Context, stream: &StreamName, read: &ReadRequest) -> HttpResult {
    let reading = begin(cx, stream, read, want_bytes(cx, read)).await?;
    let plan = reading.plan();
    let makes_no_progress = read.read_from == ReadPosition::At(plan.end) && !plan.closed;
    if makes_no_progress && cx.is_stale(stream, read.local) {
        rt::sleep(STALE_PAUSE).await;
        let reading = Box::pin(begin(cx, stream, read, want_bytes(cx, read))).await?;
        return Ok(read_response(cx, stream, read, reading));
    }
    Ok(read_response(cx, stream, read, reading))
}

/// The response to a read that has bytes, or has reached the end.
pub(super) fn read_response(
    cx: &Context,
    stream: &StreamName,
    read: &ReadRequest,
    reading: Reading,
) -> Response<ResponseBody> {
    let lifetime = reading.lifetime();
    let caching = if stays_true(read, reading.plan(), lifetime) {
        &cx.cache_for_a_minute
    } else {
        &cx.cache_and_revalidate
    };
    let is_stale = cx.is_stale(stream, read.local);
    // A 304 would confirm the `Stream-Up-To-Date` of the cached response.
    let mut response = if !is_stale && read.has(reading.plan()) {
        response::not_modified(reading.plan(), caching)
    } else {
        let is_long = reading.left() > cx.node.config.cache.read_piece;
        let kept = is_long.then(|| cx.node.reader.keep_alive(stream, lifetime)).flatten();
        response::read(reading.keeping(kept), read.read_from, caching)
    };
    lifetime::put_lifetime(response.headers_mut(), lifetime);
    if is_stale {
        response::withhold_up_to_date(response.headers_mut());
    }
    response
}

/// About how many bytes a response that ends may have.
pub(super) fn want_bytes(cx: &Context, read: &ReadRequest) -> u64 {
    let most = cx.node.config.http.max_read;
    read.max_bytes.map_or(most, |max| max.min(most))
}

/// Begins to read at most about `want_bytes`.
pub(super) async fn begin(
    cx: &Context,
    stream: &StreamName,
    read: &ReadRequest,
    want_bytes: u64,
) -> Result<Reading, ApiError> {
    let query = Query {
        stream: stream.clone(),
        read_from: read.read_from,
        local: read.local,
        deadline: cx.deadline(),
    };
    let begun = cx
        .node
        .reader
        .begin(&query, &ResponseFraming { read, want_bytes })
        .await;
    let reading = begun
        .map_err(refusal::read_failed)?
        .ok_or_else(refusal::not_a_boundary)?;
    if !read.allows(reading.plan()) {
        return Err(refusal::refused(&Refusal::IfMatch { position: None }));
    }
    Ok(reading)
}

/// Refuses an offset inside a message of a JSON stream. An offset outside the stream is left to the state machine.
pub(super) async fn check_boundary(
    cx: &Context,
    stream: &StreamName,
    row: &StreamRow,
    offset: Offset,
) -> Result<(), ApiError> {
    if !is_json(&row.content_type) || offset <= row.earliest || offset >= row.tail {
        return Ok(());
    }
    let query = Query {
        stream: stream.clone(),
        read_from: ReadPosition::At(offset),
        local: true,
        deadline: cx.deadline(),
    };
    let failed = |broken| refusal::read_failed(ReadError::Broken(broken));
    // This node has applied at least `row`, so its own state suffices.
    let mut reading: Reading = match cx.node.reader.read(query).await {
        Ok(reading) => reading,
        Err(ReadError::Refused(_) | ReadError::NotFound) => return Ok(()),
        Err(error) => return Err(refusal::read_failed(error)),
    };
    if reading.align(json::END).await.map_err(failed)? {
        Ok(())
    } else {
        Err(refusal::not_a_boundary())
    }
}

pub(super) async fn head(cx: &Context, stream: StreamName, request: HeadRequest) -> HttpResult {
    let row = cx.row(&stream, request.local).await?;
    let position = row.position();
    let HeadRequest {
        if_match,
        if_none_match,
        ..
    } = request;
    if if_match.is_some_and(|condition| !condition.allows_write(Some(&position))) {
        let position = Some(position);
        return Err(refusal::refused(&Refusal::IfMatch { position }));
    }
    let unchanged = if_none_match.is_some_and(|condition| condition.has(&position.etag()));
    let mut response = response::head(&row, unchanged);
    lifetime::put_lifetime(response.headers_mut(), row.lifetime);
    lifetime::put_retention(response.headers_mut(), row.retention);
    Ok(response)
}

/// Whether this response will still be true in a minute, so that a cache may reuse it without asking.
///
/// A response that reached the tail says that nothing is newer, which the next append or close makes untrue; but a long-poll goes
/// on after its response anyway. Reads of a stream that expires must reach the server: they renew its lifetime, and a cached
/// response must not outlive it.
fn stays_true(read: &ReadRequest, plan: &ReadPlan, lifetime: Lifetime) -> bool {
    lifetime == Lifetime::Forever && (!plan.at_tail || plan.closed || read.live.is_some())
}

/// Limits a response to about `want_bytes`, between two messages of a JSON stream or two characters of a text; `false` if it would
/// begin inside a message.
async fn limited(reading: &mut Reading, want_bytes: u64) -> Result<bool, Broken> {
    let least = event::first_character(reading, want_bytes).await?;
    reading.limit(want_bytes.max(least));
    if is_json(reading.content_type()) {
        reading.align(json::END).await
    } else {
        event::end_between_characters(reading).await.map(|()| true)
    }
}

/// Limits a response to about `want_bytes`.
///
/// # Errors
/// 400 if it would begin inside a message; the error of the read.
pub(super) async fn limit(reading: &mut Reading, want_bytes: u64) -> Result<(), ApiError> {
    match limited(reading, want_bytes).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(refusal::not_a_boundary()),
        Err(broken) => Err(refusal::read_failed(ReadError::Broken(broken))),
    }
}

/// The part of a read that the response to a request contains.
struct ResponseFraming<'a> {
    read: &'a ReadRequest,
    want_bytes: u64,
}

impl Framing for ResponseFraming<'_> {
    fn limit(&self, reading: &mut Reading) -> impl Future<Output = Result<bool, Broken>> + Send {
        limited(reading, self.want_bytes)
    }

    fn sends_data(&self, plan: &ReadPlan) -> bool {
        self.read.allows(plan) && !self.read.has(plan)
    }
}
