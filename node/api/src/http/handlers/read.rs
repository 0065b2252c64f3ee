//! GET and HEAD of a stream.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use net::rt;
use node_dataplane::service::{Expected, Query, ReadError, ReadFailure, Window, read::Reading, reader::Framing};
use node_model::stream::{Lifetime, Offset, ReadPlan, ReadPosition, Refusal, StreamName, StreamPosition, StreamRow};

use super::context::Context;
use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{NO_STORE, STREAM_CURSOR, STREAM_OFFSET, value},
    json, lifetime,
    live::event,
    query::cursor::{CATCH_UP_INTERVAL, Cursor, StreamIdentity},
    refusal,
    request::{HeadRequest, ReadRequest},
    response::{self, HttpResult},
    response_body::ResponseBody,
};

/// Delays an empty response from a stale replica: without `Stream-Up-To-Date`, clients repeat the request at once.
const STALE_PAUSE: Duration = Duration::from_millis(500);

/// A read that does not wait for new data.
pub(super) async fn catch_up(cx: &Context, stream: &StreamName, read: &ReadRequest) -> HttpResult {
    let mut reading = begin(cx, stream, read, want_bytes(cx, read)).await?;
    let plan = reading.plan();
    let makes_no_progress = read.read_from == ReadPosition::At(plan.end) && !plan.closed;
    if makes_no_progress && may_lack_data(cx, stream, read) {
        rt::sleep(STALE_PAUSE).await;
        reading = Box::pin(begin(cx, stream, read, want_bytes(cx, read))).await?;
    }
    let identity = cx.cursor_identity(stream, reading.token());
    let next = reading.plan().end;
    let mut response = read_response(cx, stream, read, reading);
    put_cursor(response.headers_mut(), read.cursor, identity, next);
    Ok(response)
}

/// Adds the cursor of a catch-up response. It does not depend on the time, so the next URL is cacheable.
pub(super) fn put_cursor(
    headers: &mut HeaderMap,
    sent: Option<Cursor>,
    identity: Option<StreamIdentity>,
    next: Offset,
) {
    let interval = sent.map_or(CATCH_UP_INTERVAL, |cursor| cursor.interval);
    let cursor = Cursor::new(interval.max(CATCH_UP_INTERVAL), identity, next);
    headers.insert(STREAM_CURSOR, value(cursor));
}

/// Whether this replica may lack committed data that the read asks for. It has all data up to a valid `before`.
fn may_lack_data(cx: &Context, stream: &StreamName, read: &ReadRequest) -> bool {
    read.window.before.is_none() && cx.is_stale(stream, read.local)
}

/// The response to a read that has bytes, or has reached the end.
pub(super) fn read_response(
    cx: &Context,
    stream: &StreamName,
    read: &ReadRequest,
    reading: Reading,
) -> Response<ResponseBody> {
    let lifetime = reading.lifetime();
    let is_stale = may_lack_data(cx, stream, read);
    let mut response = response::of_reading(StatusCode::OK, &reading);
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, caching(cx, read, reading.plan(), lifetime));
    if let Some(tag) = read.tag(&reading) {
        headers.insert(header::ETAG, value(tag));
    }
    lifetime::put_lifetime(headers, lifetime);
    if is_stale {
        response::withhold_up_to_date(headers);
    }
    // A 304 would confirm the `Stream-Up-To-Date` of the cached response.
    if !is_stale && read.has(&reading) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return response;
    }
    headers.insert(header::CONTENT_TYPE, value(reading.content_type()));
    let is_long = reading.left() > cx.node.config.cache.read_piece;
    let kept = is_long.then(|| cx.node.reader.keep_alive(stream, lifetime)).flatten();
    let (is_json, form) = (reading.is_json(), read.form(&reading));
    *response.body_mut() = if form.rewrites() {
        ResponseBody::rewritten(reading.keeping(kept), form)
    } else {
        ResponseBody::read(reading.keeping(kept).pipelined(&cx.node.reader.large_pieces), is_json)
    };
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
        window: read.window,
        expected: read.expected,
        ..Query::new(stream.clone(), read.read_from, read.local, cx.deadline())
    };
    let framing = ResponseFraming { read, want_bytes };
    let begun = cx.node.reader.begin(&query, &framing).await;
    let reading = begun.map_err(refusal::read_failed)?;
    let error = if read.envelope && !reading.is_json() {
        ErrorCode::BadQuery.with_message("envelope requires a JSON stream")
    } else if read.is_from_beginning() && lacks_beginning(cx, reading.row()).await? {
        refusal::beginning_replaced(reading.row())
    } else if !read.allows(&reading) {
        refusal::refused(&Refusal::IfMatch { position: None })
    } else {
        return Ok(reading);
    };
    Err(error.with_token(Some(reading.token())))
}

/// See [`Reader::lacks_beginning`](node_dataplane::service::reader::Reader::lacks_beginning).
pub(super) async fn lacks_beginning(cx: &Context, row: &StreamRow) -> Result<bool, ApiError> {
    let lacks = Box::pin(cx.node.reader.lacks_beginning(row, cx.deadline())).await;
    lacks.map_err(refusal::read_failed)
}

/// Refuses an offset inside a message of a JSON stream. An offset outside the stream is left to the state machine.
pub(super) async fn check_boundary(
    cx: &Context,
    stream: &StreamName,
    row: &StreamRow,
    offset: Offset,
) -> Result<(), ApiError> {
    if !row.is_json() || offset <= row.earliest || offset >= row.tail {
        return Ok(());
    }
    let query = Query::new(stream.clone(), ReadPosition::At(offset), true, cx.deadline());
    // This node has applied at least `row`, so its own state suffices.
    match cx.node.reader.begin(&query, &BetweenMessages).await {
        Ok(_) | Err(ReadError::Refused { .. } | ReadError::NotFound) => Ok(()),
        Err(error) => Err(refusal::read_failed(error)),
    }
}

/// Only checks that a read starts between two messages.
struct BetweenMessages;

impl Framing for BetweenMessages {
    async fn limit(&self, reading: &mut Reading) -> Result<bool, ReadFailure> {
        reading.limit(0);
        reading.align(json::END).await
    }

    fn sends_data(&self, _: &Reading) -> bool {
        false
    }
}

pub(super) async fn head(cx: &Context, stream: StreamName, request: HeadRequest) -> HttpResult {
    let query = Query {
        window: Window {
            since_ms: request.since_ms,
            ..Window::default()
        },
        expected: Expected::of(request.incarnation),
        ..Query::new(stream, ReadPosition::Start, request.local, cx.deadline())
    };
    let head = cx.node.reader.head(&query).await;
    let head = head.map_err(refusal::read_failed)?;
    let row = head.row;
    let position = StreamPosition {
        token: Some(head.token),
        ..row.position()
    };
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
    let mut response = response::head(&row, head.token, unchanged);
    if let Some(start) = head.start {
        response.headers_mut().insert(STREAM_OFFSET, value(start));
    }
    lifetime::put_lifetime(response.headers_mut(), row.lifetime);
    lifetime::put_retention(response.headers_mut(), row.retention);
    Ok(response)
}

/// The `Cache-Control` of the response to a read.
fn caching(cx: &Context, read: &ReadRequest, plan: &ReadPlan, lifetime: Lifetime) -> HeaderValue {
    let window = read.window;
    let start_may_move = window.since_ms.is_some() || (window.tail.is_some() && window.before.is_none());
    if read.read_from == ReadPosition::Now || read.from_snapshot {
        NO_STORE
    } else if !start_may_move && stays_true(read, plan, lifetime) {
        cx.cache_for_a_minute.clone()
    } else {
        cx.cache_and_revalidate.clone()
    }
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
pub(super) async fn limited(reading: &mut Reading, want_bytes: u64) -> Result<bool, ReadFailure> {
    let least = event::first_character(reading, want_bytes).await?;
    reading.limit(want_bytes.max(least));
    if reading.is_json() {
        reading.align(json::END).await
    } else {
        event::end_between_characters(reading).await.map(|()| true)
    }
}

/// The part of a read that the response to a request contains.
struct ResponseFraming<'a> {
    read: &'a ReadRequest,
    want_bytes: u64,
}

impl Framing for ResponseFraming<'_> {
    async fn limit(&self, reading: &mut Reading) -> Result<bool, ReadFailure> {
        // A page is within its limit already. Only events divide it further.
        if reading.is_page() && !self.read.is_sse() {
            return Ok(true);
        }
        limited(reading, self.want_bytes).await
    }

    fn sends_data(&self, reading: &Reading) -> bool {
        self.read.allows(reading) && !self.read.has(reading)
    }
}
