//! Responses: status and headers for each outcome.

use std::fmt::Debug;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use node_dataplane::service::read::Reading;
use node_model::stream::{ETag, IncarnationToken, Offset, Outcome, StreamPosition, StreamRow};

use super::{
    cors,
    errors::{ApiError, ErrorCode},
    headers::{
        JSON_MODE, NO_STORE, STREAM_CLOSED, STREAM_EARLIEST_OFFSET, STREAM_IDLE_TIMEOUT, STREAM_INCARNATION,
        STREAM_MODE, STREAM_NEXT_OFFSET, STREAM_OFFSET, STREAM_SNAPSHOT_OFFSET, STREAM_UP_TO_DATE, TRUE,
        closed_headers, value,
    },
    refusal,
    response_body::ResponseBody,
};

/// The result of a handler.
pub(super) type HttpResult = Result<Response<ResponseBody>, ApiError>;

/// Most responses have at most this many headers, so that their map need not grow.
const HEADERS: usize = 12;

/// The same for the response to a read.
const READ_HEADERS: usize = 20;

/// A response without a body.
pub(super) fn empty(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Full(Bytes::new()));
    *response.status_mut() = status;
    response.headers_mut().reserve(HEADERS);
    response
}

/// 204, which no cache keeps.
pub(super) fn no_content() -> Response<ResponseBody> {
    let mut response = empty(StatusCode::NO_CONTENT);
    response.headers_mut().insert(header::CACHE_CONTROL, NO_STORE);
    response
}

/// The response to a preflight with these headers.
pub(super) fn preflight(request: &HeaderMap) -> Response<ResponseBody> {
    let mut response = empty(StatusCode::NO_CONTENT);
    cors::preflight(request, response.headers_mut());
    response
}

/// A response with this text or JSON, which no cache keeps.
pub(super) fn full(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Full(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    response
}

/// An error. Without `no-store` a cache could keep a 404 or 410, although the stream may be created at any time.
pub(super) fn error(error: ApiError) -> Response<ResponseBody> {
    let mut response = full(error.status, "application/json", error.body());
    for (name, value) in error.headers {
        response.headers_mut().insert(name, value);
    }
    response
}

/// The error for a refusal, or for an outcome that the state machine never gives to such a command.
pub(super) fn unexpected_outcome(method: &'static str, outcome: &Outcome) -> ApiError {
    match outcome {
        Outcome::Refused(why) => refusal::refused(why),
        other => internal(method, other),
    }
}

/// The error for an outcome that belongs to another command.
pub(super) fn internal(command: &'static str, outcome: &impl Debug) -> ApiError {
    tracing::error!(command, ?outcome, "unexpected outcome for command");
    ErrorCode::Internal.with_message("internal server error; check whether the request was executed before you retry")
}

/// A response without a body that says where the stream ends.
pub(super) fn at_position(status: StatusCode, position: &StreamPosition) -> Response<ResponseBody> {
    let mut response = empty(status);
    put_position(response.headers_mut(), position);
    response
}

/// A response with the headers that describe a read, and no body yet.
pub(super) fn of_reading(status: StatusCode, reading: &Reading) -> Response<ResponseBody> {
    let mut response = empty(status);
    let headers = response.headers_mut();
    headers.reserve(READ_HEADERS);
    put_start(headers, reading);
    headers.insert(STREAM_NEXT_OFFSET, value(reading.plan().end));
    if reading.reaches_end() {
        headers.insert(STREAM_UP_TO_DATE, TRUE);
    }
    if reading.plan().closed {
        headers.extend(closed_headers(reading.row().close_reason()));
    }
    response
}

/// The response to a live read without new bytes.
pub(super) fn nothing_yet(reading: &Reading) -> Response<ResponseBody> {
    let mut response = of_reading(StatusCode::NO_CONTENT, reading);
    response.headers_mut().insert(header::CACHE_CONTROL, NO_STORE);
    response
}

/// Adds the headers that are known when a read starts.
pub(super) fn put_start(headers: &mut HeaderMap, reading: &Reading) {
    headers.insert(STREAM_OFFSET, value(reading.plan().start));
    put_stream(headers, reading.row(), reading.token());
}

/// Removes `Stream-Up-To-Date` from a response of a stale replica. The end of a closed stream is final, and keeps it.
pub(super) fn withhold_up_to_date(headers: &mut HeaderMap) {
    if !headers.contains_key(STREAM_CLOSED) && headers.remove(STREAM_UP_TO_DATE).is_some() {
        headers.insert(header::CACHE_CONTROL, NO_STORE);
    }
}

/// The response to a HEAD.
pub(super) fn head(row: &StreamRow, token: IncarnationToken, unchanged: bool) -> Response<ResponseBody> {
    let mut response = empty(if unchanged {
        StatusCode::NOT_MODIFIED
    } else {
        StatusCode::OK
    });
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, value(&row.content_type));
    headers.insert(header::CACHE_CONTROL, NO_STORE);
    put_position(headers, &row.position());
    put_stream(headers, row, token);
    if let Some(newest) = &row.snapshot {
        headers.insert(STREAM_SNAPSHOT_OFFSET, value(newest.offset));
    }
    response
}

/// The value of a response header, before it is formatted.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field<'a> {
    Offset(Offset),
    Tag(ETag),
    Number(u64),
    Value(&'a HeaderValue),
}

impl From<Field<'_>> for HeaderValue {
    fn from(field: Field<'_>) -> Self {
        match field {
            Field::Offset(offset) => value(offset),
            Field::Tag(tag) => value(tag),
            Field::Number(number) => number.into(),
            Field::Value(value) => value.clone(),
        }
    }
}

/// Passes the headers that describe a position to `put`.
pub(super) fn visit_position(position: &StreamPosition, put: &mut impl FnMut(&HeaderName, Field<'_>)) {
    put(&STREAM_NEXT_OFFSET, Field::Offset(position.tail));
    put(&header::ETAG, Field::Tag(position.etag()));
    if let Some(token) = position.token {
        put(&STREAM_INCARNATION, Field::Number(token.into()));
    }
    if let Some(seconds) = position.idle_timeout_s {
        put(&STREAM_IDLE_TIMEOUT, Field::Number(seconds.get().into()));
    }
    if position.closed {
        for (name, value) in closed_headers(position.close_reason) {
            put(&name, Field::Value(&value));
        }
    }
}

fn put_position(headers: &mut HeaderMap, position: &StreamPosition) {
    visit_position(position, &mut |name, field| drop(headers.insert(name, field.into())));
}

fn put_stream(headers: &mut HeaderMap, row: &StreamRow, token: IncarnationToken) {
    headers.insert(STREAM_INCARNATION, u64::from(token).into());
    headers.insert(STREAM_EARLIEST_OFFSET, value(row.earliest));
    if let Some(seconds) = row.lifecycle.idle_timeout_s {
        headers.insert(STREAM_IDLE_TIMEOUT, seconds.get().into());
    }
    if row.json_mode {
        headers.insert(STREAM_MODE, JSON_MODE);
    }
}

/// The OpenAPI description of all routes.
pub(super) fn openapi() -> Response<ResponseBody> {
    let description = Bytes::from_static(include_bytes!("openapi.json"));
    let mut response = full(StatusCode::OK, "application/json", description);
    let caching = HeaderValue::from_static("public, max-age=60");
    response.headers_mut().insert(header::CACHE_CONTROL, caching);
    response
}

/// A page of metrics for Prometheus.
pub(super) fn metrics(page: String) -> Response<ResponseBody> {
    full(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", page.into())
}

/// The response of a health or status endpoint: 200, or 503 if it is not `ok`.
pub(super) fn report(ok: bool, body: &serde_json::Value) -> Response<ResponseBody> {
    let status = if ok {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    json(status, body)
}

/// A response of formatted JSON, for people and programs.
pub(super) fn json(status: StatusCode, body: &serde_json::Value) -> Response<ResponseBody> {
    full(status, "application/json", format!("{body:#}\n").into())
}
