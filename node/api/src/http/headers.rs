//! Header names of the protocol, and the parsing and formatting of header values.

use std::{
    fmt::Display,
    io::{self, Write as _},
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue, header};
use node_model::stream::{
    CONTENT_TYPE_BYTES_MAX, CloseReason, Condition, IncarnationToken, Offset, PRODUCER_NUMBER_MAX, ReadPosition,
};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::errors::{ApiError, ErrorCode};

pub(super) const STREAM_CLOSED: HeaderName = HeaderName::from_static("stream-closed");
pub(super) const STREAM_CLOSE_REASON: HeaderName = HeaderName::from_static("stream-close-reason");
pub(super) const STREAM_IDLE_TIMEOUT: HeaderName = HeaderName::from_static("stream-idle-timeout");
pub(super) const STREAM_KEEP_ALIVE: HeaderName = HeaderName::from_static("stream-keep-alive");
pub(super) const STREAM_CLAIM: HeaderName = HeaderName::from_static("stream-claim");
pub(super) const STREAM_DISCARD: HeaderName = HeaderName::from_static("stream-discard");
pub(super) const STREAM_IF_UNMODIFIED: HeaderName = HeaderName::from_static(node_dataplane::copy_api::IF_UNMODIFIED);
pub(super) const PRODUCER_TRANSIENT: HeaderName = HeaderName::from_static("producer-transient");
pub(super) const PRODUCER_RETRY_AGE: HeaderName = HeaderName::from_static("producer-retry-age");
pub(super) const STREAM_SEQ: HeaderName = HeaderName::from_static("stream-seq");
pub(super) const PRODUCER_ID: HeaderName = HeaderName::from_static("producer-id");
pub(super) const PRODUCER_EPOCH: HeaderName = HeaderName::from_static("producer-epoch");
pub(super) const PRODUCER_SEQ: HeaderName = HeaderName::from_static("producer-seq");
pub(super) const PRODUCER_EXPECTED_SEQ: HeaderName = HeaderName::from_static("producer-expected-seq");
pub(super) const PRODUCER_RECEIVED_SEQ: HeaderName = HeaderName::from_static("producer-received-seq");
pub(super) const STREAM_SNAPSHOT_OFFSET: HeaderName = HeaderName::from_static("stream-snapshot-offset");
pub(super) const STREAM_EARLIEST_OFFSET: HeaderName = HeaderName::from_static("stream-earliest-offset");
pub(super) const STREAM_SNAPSHOT_LOST: HeaderName = HeaderName::from_static("stream-snapshot-lost");
pub(super) const STREAM_START_OFFSET: HeaderName = HeaderName::from_static("stream-start-offset");
pub(super) const STREAM_NEXT_OFFSET: HeaderName = HeaderName::from_static("stream-next-offset");
pub(super) const STREAM_UP_TO_DATE: HeaderName = HeaderName::from_static("stream-up-to-date");
pub(super) const STREAM_OFFSET: HeaderName = HeaderName::from_static("stream-offset");
pub(super) const STREAM_CURSOR: HeaderName = HeaderName::from_static("stream-cursor");
pub(super) const STREAM_INCARNATION: HeaderName = HeaderName::from_static("stream-incarnation");
pub(super) const STREAM_MODE: HeaderName = HeaderName::from_static("stream-mode");
pub(super) const STREAM_CREATE: HeaderName = HeaderName::from_static("stream-create");
/// The `id` of the last event that a browser's event source received, when it reconnects.
pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
pub(super) const FORKED_FROM: HeaderName = HeaderName::from_static("stream-forked-from");
pub(super) const FORK_OFFSET: HeaderName = HeaderName::from_static("stream-fork-offset");
pub(super) const FORK_SUB_OFFSET: HeaderName = HeaderName::from_static("stream-fork-sub-offset");

pub(super) const TRUE: HeaderValue = HeaderValue::from_static("true");
/// The value of `Stream-Mode`.
pub(super) const JSON_MODE: HeaderValue = HeaderValue::from_static("json");
pub(super) const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

/// The default content type of a stream.
pub(super) const DEFAULT_CONTENT_TYPE: &str = "application/octet-stream";

/// Adds request headers to `Vary`. It stays one line, because nginx before 1.23 ignores all but the last.
pub(super) fn vary(headers: &mut HeaderMap, names: HeaderValue) {
    let joined =
        |earlier: &HeaderValue| HeaderValue::try_from([earlier.as_bytes(), b", ", names.as_bytes()].concat()).ok();
    let joined = headers.get(header::VARY).and_then(joined);
    headers.insert(header::VARY, joined.unwrap_or(names));
}

/// The headers of a request, or of an item of `POST /v1/append`. Both are parsed by the same functions.
pub(super) trait Headers {
    /// The values of a header, in the order in which they were sent.
    fn values_of(&self, name: &HeaderName) -> impl Iterator<Item = &HeaderValue>;

    fn has(&self, name: &HeaderName) -> bool {
        self.values_of(name).next().is_some()
    }
}

impl Headers for HeaderMap {
    fn values_of(&self, name: &HeaderName) -> impl Iterator<Item = &HeaderValue> {
        // An append looks up over a dozen headers, most of them absent. Comparing names costs less than hashing one.
        let is_sent = self.keys().any(|sent| sent == name);
        is_sent.then(|| self.get_all(name)).into_iter().flatten()
    }
}

/// The value of a header that may be given once.
pub(super) fn single<'a>(headers: &'a impl Headers, name: &HeaderName) -> Result<Option<&'a HeaderValue>, ApiError> {
    let mut values = headers.values_of(name);
    let first = values.next();
    if values.next().is_some() {
        return Err(ErrorCode::BadHeader.with_message(format!("{name} must not be repeated")));
    }
    Ok(first)
}

/// A header that is `true` or `false`, in either case. `label` is its name in errors.
pub(super) fn flag(headers: &impl Headers, name: &HeaderName, label: &str) -> Result<bool, ApiError> {
    match single(headers, name)?.map(HeaderValue::as_bytes) {
        None => Ok(false),
        Some(sent) if sent.eq_ignore_ascii_case(b"false") => Ok(false),
        Some(sent) if sent.eq_ignore_ascii_case(b"true") => Ok(true),
        Some(_) => Err(ErrorCode::BadHeader.with_message(format!("{label} must be true or false"))),
    }
}

/// The response headers for the end of a closed stream.
pub(super) fn closed_headers(reason: Option<CloseReason>) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    let reason = reason.map(|reason| (STREAM_CLOSE_REASON, HeaderValue::from_static(reason.as_str())));
    std::iter::once((STREAM_CLOSED, TRUE)).chain(reason)
}

/// The value of a header as text, of at most `max` bytes.
pub(super) fn text<'a>(
    headers: &'a impl Headers,
    name: &HeaderName,
    code: ErrorCode,
    max: usize,
) -> Result<Option<&'a str>, ApiError> {
    let Some(value) = single(headers, name)? else {
        return Ok(None);
    };
    let value =
        std::str::from_utf8(value.as_bytes()).map_err(|_| code.with_message(format!("{name} is not valid UTF-8")))?;
    if value.len() > max {
        return Err(code.with_message(format!("{name} is {} bytes long; the limit is {max}", value.len())));
    }
    Ok(Some(value))
}

/// `Content-Type`: `type/subtype`, perhaps with parameters. It keeps the client's spelling.
pub(super) fn content_type(headers: &impl Headers) -> Result<Option<String>, ApiError> {
    let Some(value) = text(
        headers,
        &header::CONTENT_TYPE,
        ErrorCode::BadContentType,
        CONTENT_TYPE_BYTES_MAX,
    )?
    else {
        return Ok(None);
    };
    let essence = value.split(';').next().unwrap_or("").trim();
    let is_media_type = essence
        .split_once('/')
        .is_some_and(|(kind, sub)| is_token(kind.as_bytes()) && is_token(sub.as_bytes()));
    // Responses repeat the parameters in a header, so they must be valid there.
    if !is_media_type || !value.bytes().all(|b| b == b'\t' || (b' '..=b'~').contains(&b)) {
        return Err(ErrorCode::BadContentType.with_message("Content-Type must be a media type, such as text/plain"));
    }
    Ok(Some(value.to_owned()))
}

/// RFC 9110, 5.6.2.
pub(super) fn is_token(text: &[u8]) -> bool {
    let is_allowed = |b: &u8| b.is_ascii_alphanumeric() || *b == b'-' || b"!#$%&'*+.^_`|~".contains(b);
    !text.is_empty() && text.iter().all(is_allowed)
}

/// Digits only, up to [`PRODUCER_NUMBER_MAX`].
pub(super) fn integer(value: &HeaderValue) -> Option<u64> {
    let text = value.to_str().ok()?;
    let is_number = text.len() <= 16 && text.bytes().all(|byte| byte.is_ascii_digit());
    let number = is_number.then(|| text.parse().ok()).flatten();
    number.filter(|number| *number <= PRODUCER_NUMBER_MAX)
}

/// The same without leading zeros.
pub(super) fn plain_integer(value: &HeaderValue) -> Option<u64> {
    let is_plain = value == "0" || !value.as_bytes().starts_with(b"0");
    integer(value).filter(|_| is_plain)
}

/// `If-Match` or `If-None-Match`; given several times they are one list (RFC 9110, 5.3).
pub(super) fn condition(headers: &impl Headers, name: &HeaderName) -> Result<Option<Condition>, ApiError> {
    let bad = |message: String| ErrorCode::BadCondition.with_message(format!("{name}: {message}"));
    let values = headers.values_of(name).map(HeaderValue::to_str);
    let values: Vec<&str> = values
        .collect::<Result<_, _>>()
        .map_err(|_| bad("must be printable ASCII".to_owned()))?;
    if values.is_empty() {
        return Ok(None);
    }
    Condition::parse(&values.join(","))
        .map(Some)
        .map_err(|e| bad(e.to_string()))
}

/// `If-Match` of a write. An [offset](if_match_offset) in it matches nothing until it is resolved.
pub(super) fn if_match(headers: &impl Headers) -> Result<Option<Condition>, ApiError> {
    Ok(condition(headers, &header::IF_MATCH)?.map(Condition::strengthened))
}

/// The offset that `If-Match` has instead of entity tags.
pub(super) fn if_match_offset(headers: &impl Headers) -> Option<(Offset, Option<IncarnationToken>)> {
    let value = single(headers, &header::IF_MATCH).ok()??.to_str().ok()?;
    match Offset::parse_qualified(value.strip_prefix('"')?.strip_suffix('"')?) {
        Ok((ReadPosition::At(offset), token)) => Some((offset, token)),
        // The beginning, at which the reader of an empty stream still stands.
        Ok((ReadPosition::Start, _)) => Some((Offset(0), None)),
        _ => None,
    }
}

/// `Stream-Incarnation` of a request.
pub(super) fn incarnation(headers: &impl Headers) -> Result<Option<IncarnationToken>, ApiError> {
    let parse = |value: &HeaderValue| {
        let token = value.to_str().ok().and_then(|text| text.parse().ok());
        token.ok_or_else(|| {
            ErrorCode::BadHeader.with_message("Stream-Incarnation must be a token returned by this server (16 digits)")
        })
    };
    single(headers, &STREAM_INCARNATION)?.map(parse).transpose()
}

/// A header value from visible ASCII. (Content types are checked in requests.)
pub(super) fn value(text: impl Display) -> HeaderValue {
    // Offsets and tags are formatted on the stack: a `String` would be allocated up to three times.
    let mut short = io::Cursor::new([0; 96]);
    let value = match write!(short, "{text}") {
        Ok(()) => HeaderValue::from_bytes(&short.get_ref()[..short.position() as usize]),
        Err(_) => HeaderValue::try_from(text.to_string()),
    };
    value.unwrap_or(HeaderValue::from_static("application/octet-stream"))
}

/// A `Retry-After` value: whole seconds, rounded up, and at least 1.
pub(super) fn retry_after(wait: Duration) -> HeaderValue {
    let millis = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
    millis.div_ceil(1000).max(1).into()
}

/// A path in characters that a header may hold: a client may have sent others raw.
pub(super) fn in_ascii(path: &str) -> impl Display + '_ {
    utf8_percent_encode(path, CONTROLS)
}
