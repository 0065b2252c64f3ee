//! Parser of the headers for idle timeouts, keep-alives, claims, discards, close reasons and transient producers.

use std::num::NonZeroU32;

use http::{HeaderValue, header};
use node_model::stream::{CloseReason, LifecycleOptions};

use super::write_headers::closed;
use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{
        Headers, PRODUCER_ID, PRODUCER_RETRY_AGE, PRODUCER_TRANSIENT, STREAM_CLAIM, STREAM_CLOSE_REASON, STREAM_CLOSED,
        STREAM_CREATE, STREAM_DISCARD, STREAM_IDLE_TIMEOUT, STREAM_INCARNATION, STREAM_KEEP_ALIVE, STREAM_SEQ,
        STREAM_SNAPSHOT_LOST, STREAM_START_OFFSET, flag, plain_integer, single,
    },
};

/// One year, in seconds.
const IDLE_TIMEOUT_MAX: u32 = 365 * 24 * 3600;

/// The options of a PUT or POST. `may_create`: whether the request creates a missing stream.
pub(super) fn lifecycle(headers: &impl Headers, may_create: bool) -> Result<LifecycleOptions, ApiError> {
    let options = LifecycleOptions {
        idle_timeout_s: single(headers, &STREAM_IDLE_TIMEOUT)?.map(idle_timeout).transpose()?,
        close_reason: close_reason(headers)?,
        is_transient: flag(headers, &PRODUCER_TRANSIENT, "Producer-Transient")?,
        retry_age_s: single(headers, &PRODUCER_RETRY_AGE)?.map(retry_age).transpose()?,
        records_snapshot: flag(headers, &STREAM_SNAPSHOT_LOST, "Stream-Snapshot-Lost")?,
        ..LifecycleOptions::default()
    };
    let message = if options.idle_timeout_s.is_some() && !may_create {
        "Stream-Idle-Timeout is set when a stream is created; send it with PUT, or with Stream-Create: true"
    } else if may_create && is_keep_alive(headers)? {
        "Stream-Keep-Alive requires POST"
    } else if may_create && is_claim(headers)? {
        "Stream-Claim requires an existing stream; send it with POST, and without Stream-Create"
    } else if options.is_transient && !headers.has(&PRODUCER_ID) {
        "Producer-Transient requires Producer-Id, Producer-Epoch and Producer-Seq"
    } else if options.retry_age_s.is_some() && !options.is_transient {
        "Producer-Retry-Age requires Producer-Transient: true"
    } else if options.records_snapshot && !headers.has(&STREAM_START_OFFSET) {
        "Stream-Snapshot-Lost requires Stream-Start-Offset"
    } else {
        return Ok(options);
    };
    Err(ErrorCode::BadHeader.with_message(message))
}

/// Whether a request has `Stream-Keep-Alive: true`.
pub(super) fn is_keep_alive(headers: &impl Headers) -> Result<bool, ApiError> {
    if !flag(headers, &STREAM_KEEP_ALIVE, "Stream-Keep-Alive")? {
        return Ok(false);
    }
    let excluded = [STREAM_CLOSED, STREAM_CREATE, STREAM_SEQ, PRODUCER_ID, header::IF_MATCH];
    match excluded.iter().find(|name| headers.has(name)) {
        Some(name) => {
            Err(ErrorCode::BadHeader.with_message(format!("Stream-Keep-Alive cannot be combined with {name}")))
        }
        None => Ok(true),
    }
}

/// Whether a request has `Stream-Claim: true`.
pub(super) fn is_claim(headers: &impl Headers) -> Result<bool, ApiError> {
    let is_claim = flag(headers, &STREAM_CLAIM, "Stream-Claim")?;
    if is_claim && (!headers.has(&STREAM_SEQ) || closed(headers)?) {
        let message = "Stream-Claim requires Stream-Seq, and cannot be combined with Stream-Closed";
        return Err(ErrorCode::BadHeader.with_message(message));
    }
    Ok(is_claim)
}

/// Whether a DELETE has `Stream-Discard: true`.
pub(super) fn is_discard(headers: &impl Headers) -> Result<bool, ApiError> {
    let is_discard = flag(headers, &STREAM_DISCARD, "Stream-Discard")?;
    // Without the incarnation, a delayed or repeated request would delete the output of the next attempt.
    if is_discard && (!headers.has(&STREAM_INCARNATION) || headers.has(&header::IF_MATCH)) {
        let message = "Stream-Discard requires Stream-Incarnation, and cannot be combined with If-Match";
        return Err(ErrorCode::BadHeader.with_message(message));
    }
    Ok(is_discard)
}

fn seconds(value: &HeaderValue) -> Option<u32> {
    plain_integer(value)?.try_into().ok()
}

fn idle_timeout(value: &HeaderValue) -> Result<NonZeroU32, ApiError> {
    let timeout = seconds(value).filter(|seconds| *seconds <= IDLE_TIMEOUT_MAX);
    timeout.and_then(NonZeroU32::new).ok_or_else(|| {
        ErrorCode::BadHeader.with_message(format!(
            "Stream-Idle-Timeout must be a whole number of seconds from 1 to {IDLE_TIMEOUT_MAX}"
        ))
    })
}

fn retry_age(value: &HeaderValue) -> Result<u32, ApiError> {
    let message = "Producer-Retry-Age must be a whole number of seconds from 0 to 2^32-1";
    seconds(value).ok_or_else(|| ErrorCode::BadHeader.with_message(message))
}

fn close_reason(headers: &impl Headers) -> Result<Option<CloseReason>, ApiError> {
    let Some(sent) = single(headers, &STREAM_CLOSE_REASON)? else {
        return Ok(None);
    };
    if !closed(headers)? {
        return Err(ErrorCode::BadHeader.with_message("Stream-Close-Reason requires Stream-Closed: true"));
    }
    let is_sent = |reason: &Option<CloseReason>| {
        let name = reason.map_or("complete", CloseReason::as_str);
        sent.as_bytes().eq_ignore_ascii_case(name.as_bytes())
    };
    let found = [
        None,
        Some(CloseReason::Failed),
        Some(CloseReason::Cancelled),
        Some(CloseReason::Abandoned),
    ]
    .into_iter()
    .find(is_sent);
    found.ok_or_else(|| {
        ErrorCode::BadHeader.with_message("Stream-Close-Reason must be complete, failed, cancelled or abandoned")
    })
}
