//! Parser of the head of a request to `/v1/follow`.

use std::collections::BTreeMap;

use http::{Uri, request::Parts};
use net::serve::Limits;
use node_dataplane::service::{
    Window,
    follow::{Checkpoint, FollowQuery, POSITIONS_BYTES_MAX, Selection, Start, StartOffset},
};
use node_model::stream::{NAME_BYTES_MAX, ReadPosition, StreamName};

use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{LAST_EVENT_ID, STREAM_INCARNATION, single},
    query,
};

/// A request to follow many streams.
#[derive(Debug)]
pub(in crate::http) struct FollowRequest {
    pub(in crate::http) query: FollowQuery,
    /// The listed streams as the client spelled them; empty for a prefix.
    pub(in crate::http) paths: BTreeMap<StreamName, String>,
    pub(in crate::http) options: FollowOptions,
}

/// `?live`: when the response ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum FollowMode {
    /// After `http.sse_lifetime`.
    Sse,
    /// After the first event with news.
    LongPoll,
    /// After the first event.
    Once,
}

/// The query, except for the selection of streams.
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
#[derive(Debug, Clone, Copy)]
pub(in crate::http) struct FollowOptions {
    /// The start in the streams without a position, with `window`.
    pub(super) from: ReadPosition,
    pub(super) window: Window,
    pub(super) local: bool,
    /// `?envelope=true`
    pub(in crate::http) envelope: bool,
    /// `?compact=true`
    pub(in crate::http) compact: bool,
    /// `?errors=inline`
    pub(in crate::http) inline_errors: bool,
    pub(super) from_snapshot: bool,
    pub(in crate::http) mode: FollowMode,
}

/// What a reconnection may add to a request besides its id, such as `Cache-Control`.
const RECONNECTION_BYTES: usize = 256;

/// What HTTP/2 counts for each header besides its name and value (RFC 9113, 6.5.2).
const HEADER_OVERHEAD: usize = 32;

/// Parses the parameters that both methods have, except `offset`.
fn options(head: &Parts) -> Result<FollowOptions, ApiError> {
    if head.headers.contains_key(STREAM_INCARNATION) {
        return Err(ErrorCode::BadHeader.with_message(
            "Stream-Incarnation does not apply to /v1/follow; its offsets and event ids name their incarnations",
        ));
    }
    let [tail, since, envelope, compact, errors] =
        query::parameters(&head.uri, ["tail", "since", "envelope", "compact", "errors"])?;
    let envelope = query::flag("envelope", envelope.as_deref())?;
    Ok(FollowOptions {
        from: ReadPosition::Start,
        window: Window {
            tail: tail.as_deref().map(query::tail).transpose()?,
            since_ms: since.as_deref().map(query::since).transpose()?,
            ..Window::default()
        },
        local: query::is_local(&head.uri)?,
        envelope,
        compact: match query::flag("compact", compact.as_deref())? {
            true if !envelope => return Err(bad_query("compact=true requires envelope=true")),
            compact => compact,
        },
        inline_errors: match errors.as_deref() {
            None => false,
            Some("inline") => true,
            Some(_) => return Err(bad_query("errors must be inline, or be omitted")),
        },
        from_snapshot: false,
        mode: FollowMode::Sse,
    })
}

/// Parses the head of a `POST`.
pub(super) fn post(head: &Parts) -> Result<FollowOptions, ApiError> {
    let mut options = options(head)?;
    let is_misplaced = |(name, _): &(&str, _)| ["stream", "prefix", "last_event_id"].contains(name);
    if let Some((name, _)) = query::pairs(&head.uri).find(is_misplaced) {
        return Err(bad_query(format!(
            "{name} applies only to GET; a POST has its streams, prefix and positions in the body"
        )));
    }
    let [offset, live] = query::parameters(&head.uri, ["offset", "live"])?;
    options.mode = match live.as_deref() {
        None | Some("sse") => FollowMode::Sse,
        Some("long-poll") => FollowMode::LongPoll,
        Some("false") => FollowMode::Once,
        Some(_) => return Err(ErrorCode::BadLive.with_message("live must be long-poll, sse or false")),
    };
    match offset.as_deref() {
        None | Some("-1") => {}
        Some("now") => options.from = ReadPosition::Now,
        Some("snapshot") if options.window == Window::default() => options.from_snapshot = true,
        Some("snapshot") => return Err(bad_query("offset=snapshot cannot be combined with tail or since")),
        Some(_) => {
            let message = "offset must be -1, now or snapshot; a POST has its positions in the body";
            return Err(ErrorCode::BadOffset.with_message(message));
        }
    }
    Ok(options)
}

/// Parses a `GET` that may list up to `streams_max` streams.
pub(super) fn get(head: &Parts, streams_max: usize) -> Result<FollowRequest, ApiError> {
    let options @ FollowOptions { window, .. } = options(head)?;
    let [prefix, offset, last_event_id] = query::parameters(&head.uri, ["prefix", "offset", "last_event_id"])?;
    let (streams, paths) = listed(&head.uri, streams_max)?;
    let selection = match prefix {
        None if !paths.is_empty() => Selection::Streams(streams.into()),
        Some(prefix) if paths.is_empty() => with_prefix(&prefix).map_err(bad_query)?,
        _ => {
            return Err(bad_query(
                "either stream, which may be repeated, or prefix is required, but not both",
            ));
        }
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
    if !start.may_resume() {
        check_room_for_id(head, if paths.is_empty() { streams_max } else { paths.len() })?;
    }
    Ok(FollowRequest {
        query: FollowQuery {
            selection,
            start,
            local: options.local,
            may_defer: false,
        },
        paths,
        options,
    })
}

/// Rejects a request that would be too long with the id of this many streams: an event source gives up after any error.
fn check_room_for_id(head: &Parts, streams: usize) -> Result<(), ApiError> {
    let headers = head.headers.iter();
    let headers = headers.map(|(name, value)| name.as_str().len() + value.len() + HEADER_OVERHEAD);
    // The method, the scheme, the authority and the path are headers in HTTP/2.
    let bytes = head.uri.to_string().len() + 4 * (":authority".len() + HEADER_OVERHEAD) + headers.sum::<usize>();
    let (id_bytes, limit) = (Checkpoint::len_max(streams), Limits::default().head_bytes_max);
    if bytes + RECONNECTION_BYTES + id_bytes <= limit {
        return Ok(());
    }
    Err(bad_query(format!(
        "this request could not be resumed: it has {bytes} bytes, an event id adds up to {id_bytes}, and the limit is \
         {limit}; send the streams in the body of a POST, or split them over several requests"
    )))
}

/// 400 for a request that lists or matches more than `limit` streams.
pub(in crate::http) fn too_many_streams(limit: usize) -> ApiError {
    let message = format!("more than {limit} streams (http.follow_streams); split them over several requests");
    ErrorCode::TooManyStreams
        .with_message(message)
        .with_field("limit", limit)
}

/// 400 for a prefix whose closed streams are more than a client can report.
pub(in crate::http) fn too_many_positions() -> ApiError {
    let message = format!(
        "the positions in the streams of this prefix exceed {POSITIONS_BYTES_MAX} bytes; delete closed streams, or use a \
         longer prefix"
    );
    ErrorCode::TooManyStreams
        .with_message(message)
        .with_field("max_bytes", POSITIONS_BYTES_MAX)
}

fn bad_query(message: impl Into<String>) -> ApiError {
    ErrorCode::BadQuery.with_message(message.into())
}

/// The streams of the repeated parameter `stream`: in their order, and with their spelling.
fn listed(uri: &Uri, streams_max: usize) -> Result<(Vec<StreamName>, BTreeMap<StreamName, String>), ApiError> {
    let values = query::pairs(uri).filter(|(name, _)| *name == "stream");
    if values.clone().count() > streams_max {
        return Err(too_many_streams(streams_max));
    }
    let (mut streams, mut paths) = (Vec::new(), BTreeMap::new());
    for (name, value) in values {
        let path = query::decode(name, value)?.into_owned();
        let stream = stream(&path).map_err(bad_query)?;
        if paths.insert(stream.clone(), path).is_some() {
            return Err(bad_query(format!("stream lists {stream} more than once")));
        }
        streams.push(stream);
    }
    Ok((streams, paths))
}

pub(super) fn stream(path: &str) -> Result<StreamName, String> {
    StreamName::flat(path).map_err(|bad| format!("invalid stream: {bad}"))
}

pub(super) fn with_prefix(text: &str) -> Result<Selection, String> {
    if text.len() > NAME_BYTES_MAX || text.chars().any(char::is_control) {
        return Err(format!(
            "prefix must be at most {NAME_BYTES_MAX} bytes long, and must not contain control characters"
        ));
    }
    match text.split_once('/') {
        Some((bucket, prefix)) if StreamName::flat(bucket).is_ok() => Ok(Selection::Prefix {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        }),
        _ => Err("prefix must start with a bucket and a slash, as in chat/ or inbox/ann/".to_owned()),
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
            .with_message("this offset belongs to one stream; give one offset per stream parameter"));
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
