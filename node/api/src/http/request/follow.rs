//! Parser of `GET /v1/follow`.

use std::collections::BTreeSet;

use http::{Method, Uri, request::Parts};
use percent_encoding::percent_decode_str;

use crate::{
    http::{
        errors::{ApiError, ErrorCode, not_allowed},
        headers::{LAST_EVENT_ID, STREAM_INCARNATION, single},
        query,
    },
    service::{
        Window,
        follow::{Checkpoint, FollowQuery, Selection, Start, StartOffset},
    },
    stream::{NAME_BYTES_MAX, ReadPosition, StreamName},
};

/// A request to follow many streams.
#[derive(Debug)]
pub(in crate::http) struct FollowRequest {
    pub(in crate::http) query: FollowQuery,
    /// The listed streams as the client spelled them; empty for a prefix.
    pub(in crate::http) paths: Vec<String>,
    /// `?envelope=true`
    pub(in crate::http) envelope: bool,
    /// `?offsets=qualified`
    pub(in crate::http) qualified: bool,
}

/// Parses a request that may list up to `streams_max` streams.
pub(super) fn request(head: &Parts, streams_max: usize) -> Result<FollowRequest, ApiError> {
    if head.method != Method::GET {
        return Err(not_allowed("GET, OPTIONS"));
    }
    if head.headers.contains_key(STREAM_INCARNATION) {
        return Err(ErrorCode::BadHeader
            .with_message("Stream-Incarnation does not apply to /v1/follow; use qualified offsets or an event id"));
    }
    let names = ["prefix", "offset", "tail", "since", "envelope", "last_event_id"];
    let [prefix, offset, tail, since, envelope, last_event_id] = query::parameters(&head.uri, names)?;
    let paths = paths(&head.uri, streams_max)?;
    let selection = match prefix {
        None if !paths.is_empty() => listed(&paths)?,
        Some(prefix) if paths.is_empty() => with_prefix(&prefix)?,
        _ => {
            return Err(bad_query(
                "either stream, which may be repeated, or prefix is required, but not both",
            ));
        }
    };
    let window = Window {
        tail: tail.as_deref().map(query::tail).transpose()?,
        since_ms: since.as_deref().map(query::since).transpose()?,
        ..Window::default()
    };
    let offsets = offset.map(|list| offsets(&list, paths.len())).transpose()?;
    let start = match (checkpoint(head, last_event_id.as_deref())?, offsets) {
        (Some(checkpoint), _) => Start::Resume(checkpoint),
        (None, Some(offsets)) => Start::Offsets(offsets, window),
        (None, None) if window != Window::default() => Start::Offsets(vec![(ReadPosition::Start, None)], window),
        (None, None) => {
            return Err(ErrorCode::MissingOffset.with_message(
                "/v1/follow requires the offset parameter (-1, now, or one offset per stream), tail, since or an \
                 event id",
            ));
        }
    };
    Ok(FollowRequest {
        query: FollowQuery {
            selection,
            start,
            local: query::is_local(&head.uri)?,
        },
        paths,
        envelope: query::envelope(envelope.as_deref())?,
        qualified: query::is_qualified(&head.uri)?,
    })
}

/// 400 for a request that lists or matches more than `limit` streams.
pub(in crate::http) fn too_many_streams(limit: usize) -> ApiError {
    let message = format!("more than {limit} streams (http.follow_streams); split them over several requests");
    ErrorCode::TooManyStreams
        .with_message(message)
        .with_field("limit", limit)
}

fn bad_query(message: impl Into<String>) -> ApiError {
    ErrorCode::BadQuery.with_message(message.into())
}

/// The values of the repeated parameter `stream`.
fn paths(uri: &Uri, streams_max: usize) -> Result<Vec<String>, ApiError> {
    let pairs = uri.query().unwrap_or("").split('&');
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let values = pairs.filter(|(name, _)| *name == "stream").map(|(_, value)| value);
    if values.clone().count() > streams_max {
        return Err(too_many_streams(streams_max));
    }
    let decode = |value| match percent_decode_str(value).decode_utf8() {
        Ok(path) => Ok(path.into_owned()),
        Err(_) => Err(bad_query("stream is not valid UTF-8 after percent-decoding")),
    };
    values.map(decode).collect()
}

fn listed(paths: &[String]) -> Result<Selection, ApiError> {
    let parse = |path: &String| StreamName::flat(path).map_err(|bad| bad_query(format!("invalid stream: {bad}")));
    let streams = paths.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut distinct = BTreeSet::new();
    if let Some(repeated) = streams.iter().find(|stream| !distinct.insert(*stream)) {
        return Err(bad_query(format!("stream lists {repeated} more than once")));
    }
    Ok(Selection::Streams(streams.into()))
}

fn with_prefix(text: &str) -> Result<Selection, ApiError> {
    if text.len() > NAME_BYTES_MAX || text.chars().any(char::is_control) {
        return Err(bad_query(format!(
            "prefix must be at most {NAME_BYTES_MAX} bytes long, and must not contain control characters"
        )));
    }
    match text.split_once('/') {
        Some((bucket, prefix)) if StreamName::flat(bucket).is_ok() => Ok(Selection::Prefix {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        }),
        _ => Err(bad_query(
            "prefix must start with a bucket and a slash, as in chat/ or inbox/ann/",
        )),
    }
}

/// The value of `offset` for this many listed streams, which is 0 for a prefix.
fn offsets(list: &str, streams: usize) -> Result<Vec<StartOffset>, ApiError> {
    let count = list.split(',').count();
    if count != 1 && count != streams {
        return Err(ErrorCode::BadOffset.with_message(format!(
            "offset has {count} values; give one for all streams, or one per stream parameter"
        )));
    }
    let offsets = list.split(',').map(|text| query::offset("offset", text));
    let offsets = offsets.collect::<Result<Vec<_>, _>>()?;
    if count != streams && offsets.iter().any(|(_, token)| token.is_some()) {
        return Err(ErrorCode::BadOffset
            .with_message("a qualified offset belongs to one stream; give one offset per stream parameter"));
    }
    Ok(offsets)
}

/// `Last-Event-ID`, or else the parameter. An empty value means that there was no event.
fn checkpoint(head: &Parts, parameter: Option<&str>) -> Result<Option<Checkpoint>, ApiError> {
    let header = single(&head.headers, &LAST_EVENT_ID)?.filter(|id| !id.is_empty());
    let (text, code, name) = match (header, parameter) {
        (Some(id), _) => (id.to_str().unwrap_or(""), ErrorCode::BadHeader, "Last-Event-ID"),
        (None, None | Some("")) => return Ok(None),
        (None, Some(id)) => (id, ErrorCode::BadQuery, "last_event_id"),
    };
    text.parse().map(Some).map_err(|_| {
        code.with_message(format!(
            "{name} must be the id of an event of /v1/follow; send it unchanged, or omit it to start at offset"
        ))
    })
}
