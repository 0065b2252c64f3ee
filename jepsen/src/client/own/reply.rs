//! The parts of a response that the single-client model checks.

use std::io::Read as _;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::{HeaderMap, Response};

use crate::client::{error_code, is_true, text};
use crate::history::OwnCall;
use crate::history::extensions::Details;
use crate::history::{Action, OwnReply, Policy};

/// The headers that have a field of their own, and so are not among [`Details::others`].
const PARSED: [&str; 10] = [
    "stream-next-offset",
    "stream-earliest-offset",
    "stream-snapshot-offset",
    "stream-offset",
    "stream-incarnation",
    "stream-mode",
    "stream-cursor",
    "stream-closed",
    "stream-up-to-date",
    "stream-sse-data-encoding",
];

pub(super) fn of_response(call: &OwnCall, response: &Response<Bytes>) -> OwnReply {
    let is_error = response.status().is_client_error();
    let is_compressed = text(response.headers(), "Content-Encoding").is_some();
    let mut reply = of_headers(response.headers());
    reply.status = response.status().as_u16();
    reply.code = match (&call.action, reply.status) {
        // It has no body.
        (Action::Head, 404) => "stream_not_found".into(),
        (Action::Head, 410) => "stream_gone".into(),
        (Action::Head, 412) => "precondition_failed".into(),
        _ if is_error => error_code(response.body()),
        _ => String::new(),
    };
    if is_compressed {
        reply.etag = reply.etag.take().map(|etag| etag.trim_start_matches("W/").to_owned());
    }
    reply.body = match call.action {
        Action::Read { .. } if is_compressed => from_gzip(response.body()),
        Action::Read { .. } | Action::Fetch { .. } if !is_error => response.body().to_vec(),
        _ => Vec::new(),
    };
    reply
}

pub(super) fn of_headers(headers: &HeaderMap) -> OwnReply {
    let number = |name| text(headers, name).and_then(|value| value.parse::<u64>().ok());
    let caching = text(headers, "Cache-Control").unwrap_or_default();
    let others = headers.keys().map(http::HeaderName::as_str);
    let others = others.filter(|name| name.starts_with("stream-") || name.starts_with("producer-"));
    let others = others.filter(|name| !PARSED.contains(name));
    let mut details = Details {
        others: Some(
            others
                .map(|name| (name.to_owned(), normalized(headers, name)))
                .collect(),
        ),
        token: text(headers, "Stream-Incarnation").map(|token| token.parse().unwrap_or(0)),
        json_mode: text(headers, "Stream-Mode").is_some_and(|mode| mode == "json"),
        has_cursor: headers.contains_key("Stream-Cursor"),
        no_store: caching.contains("no-store"),
        ..Details::default()
    };
    let [next, earliest, snapshot, start] = [
        "Stream-Next-Offset",
        "Stream-Earliest-Offset",
        "Stream-Snapshot-Offset",
        "Stream-Offset",
    ]
    .map(|name| offset(&text(headers, name)?, &mut details));
    details.offset = start;
    OwnReply {
        next,
        closed: is_true(headers, "Stream-Closed"),
        up_to_date: is_true(headers, "Stream-Up-To-Date"),
        etag: text(headers, "ETag"),
        content_type: text(headers, "Content-Type"),
        ttl_s: number("Stream-TTL").and_then(|ttl_s| ttl_s.try_into().ok()),
        keeps: Policy {
            age_s: number("Stream-Retention-Age").and_then(|age_s| age_s.try_into().ok()),
            bytes: number("Stream-Retention-Bytes"),
        },
        is_fresh: caching.contains("max-age"),
        earliest,
        snapshot,
        producer: number("Producer-Epoch").zip(number("Producer-Seq")),
        expected: number("Producer-Expected-Seq"),
        details,
        ..OwnReply::default()
    }
}

/// The value of a header. A time has many spellings, so it becomes Unix milliseconds.
fn normalized(headers: &HeaderMap, name: &str) -> String {
    let value = text(headers, name).unwrap_or_default();
    let time = humantime::parse_rfc3339(&value).ok();
    let since_epoch = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since_epoch.map_or(value, |since_epoch| since_epoch.as_millis().to_string())
}

/// Parses a plain or qualified offset, and records its token.
pub(super) fn offset(text: &str, details: &mut Details) -> Option<u64> {
    let (position, token) = match text.split_once('~') {
        Some((position, token)) => (position, Some(token.parse().unwrap_or(0))),
        None => (text, None),
    };
    let position = position.parse().ok()?;
    if !details.qualifiers.contains(&token) {
        details.qualifiers.push(token);
    }
    Some(position)
}

/// Nothing if it is damaged: a compressed response is never empty.
fn from_gzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    let decoded = GzDecoder::new(bytes).read_to_end(&mut plain);
    decoded.map(|_| plain).unwrap_or_default()
}
