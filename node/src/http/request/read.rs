//! Parser of GET and HEAD of a stream.

use http::{HeaderMap, HeaderName, Uri, header};

use crate::{
    http::{
        errors::{ApiError, ErrorCode},
        headers::{condition, single},
        query::Query,
    },
    stream::{Condition, ETag, Offset, ReadPlan, ReadPosition},
};

/// The `id` of the last event that a browser's event source received, when it reconnects.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The kind of a live read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum Mode {
    /// `live=long-poll`
    LongPoll,
    /// `live=sse`
    Sse,
}

/// Options of a live read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) struct LiveOptions {
    pub(in crate::http) mode: Mode,
    /// The cursor of the response before.
    pub(in crate::http) cursor: Option<u64>,
}

/// GET.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) struct ReadRequest {
    pub(in crate::http) read_from: ReadPosition,
    /// `?consistency=local`: this node answers from its own state.
    pub(in crate::http) local: bool,
    /// `?max_bytes=N`: about how many bytes the response may have.
    pub(in crate::http) max_bytes: Option<u64>,
    pub(in crate::http) if_match: Option<Condition>,
    pub(in crate::http) if_none_match: Option<Condition>,
    /// Whether and how the read goes on at the tail.
    pub(in crate::http) live: Option<LiveOptions>,
    /// Whether an event source reconnects, with `Last-Event-ID`.
    pub(in crate::http) reconnects: bool,
}

impl ReadRequest {
    /// Whether the client has these bytes already.
    pub(in crate::http) fn has(&self, plan: &ReadPlan) -> bool {
        let condition = self.if_none_match.as_ref();
        condition.is_some_and(|condition| self.tag(plan).is_some_and(|tag| condition.has(&tag)))
    }

    /// Whether `If-Match` allows this response: `*` does, and so does its own strong tag (RFC 9110, 13.1.1).
    pub(in crate::http) fn allows(&self, plan: &ReadPlan) -> bool {
        match &self.if_match {
            Some(Condition::Tags(tags)) => {
                let own = self.tag(plan);
                tags.iter().any(|tag| !tag.weak && Some(tag.etag) == own)
            }
            _ => true,
        }
    }

    /// The tag of the response. Events, and reads from now on, have none: they do not name bytes.
    fn tag(&self, plan: &ReadPlan) -> Option<ETag> {
        let is_sse = self.live.is_some_and(|options| options.mode == Mode::Sse);
        (self.read_from != ReadPosition::Now && !is_sse).then(|| plan.etag())
    }
}

/// HEAD.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) struct HeadRequest {
    pub(in crate::http) local: bool,
    pub(in crate::http) if_match: Option<Condition>,
    pub(in crate::http) if_none_match: Option<Condition>,
}

pub(super) fn read(uri: &Uri, headers: &HeaderMap) -> Result<ReadRequest, ApiError> {
    let query = Query::parse(uri)?;
    let last_event = match query.live.as_deref() {
        Some("sse") => last_event_id(headers)?,
        _ => None,
    };
    let read_from = match query.offset {
        None if query.live.is_some() && last_event.is_none() => {
            return Err(ErrorCode::MissingOffset.with_message(
                "a live read requires the offset parameter: -1, now, or an offset returned by this server",
            ));
        }
        None => ReadPosition::Start,
        Some(offset) => Offset::parse(&offset).map_err(|bad| ErrorCode::BadOffset.with_message(bad.to_string()))?,
    };
    let mode = match query.live.as_deref() {
        None => None,
        Some("long-poll") => Some(Mode::LongPoll),
        Some("sse") => Some(Mode::Sse),
        Some(_) => return Err(ErrorCode::BadLive.with_message("live must be long-poll or sse")),
    };
    let max_bytes = query.max_bytes.as_deref().map(byte_count).transpose()?;
    // Any other value than a cursor of this server is ignored.
    let cursor = query.cursor.and_then(|cursor| cursor.parse().ok());
    Ok(ReadRequest {
        read_from: last_event.map_or(read_from, ReadPosition::At),
        local: query.local,
        max_bytes,
        if_match: condition(headers, &header::IF_MATCH)?,
        if_none_match: condition(headers, &header::IF_NONE_MATCH)?,
        live: mode.map(|mode| LiveOptions { mode, cursor }),
        reconnects: last_event.is_some(),
    })
}

/// `Last-Event-ID`: the offset after that event. An empty value says that there was none.
fn last_event_id(headers: &HeaderMap) -> Result<Option<Offset>, ApiError> {
    let id = single(headers, &LAST_EVENT_ID)?.filter(|id| !id.is_empty());
    id.map(|id| match id.to_str().map(Offset::parse) {
        Ok(Ok(ReadPosition::At(offset))) => Ok(offset),
        _ => Err(ErrorCode::BadHeader.with_message(
            "Last-Event-ID must be the id of an event of this stream (20 digits); send it unchanged, or omit it to \
             start at offset",
        )),
    })
    .transpose()
}

/// `max_bytes`: digits, and not 0. A larger number than fits is no limit.
fn byte_count(text: &str) -> Result<u64, ApiError> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match is_number.then(|| text.parse().unwrap_or(u64::MAX)) {
        Some(count @ 1..) => Ok(count),
        _ => Err(ErrorCode::BadQuery.with_message("max_bytes must be a positive integer")),
    }
}

pub(super) fn head(uri: &Uri, headers: &HeaderMap) -> Result<HeadRequest, ApiError> {
    Ok(HeadRequest {
        local: Query::parse(uri)?.local,
        if_match: condition(headers, &header::IF_MATCH)?,
        if_none_match: condition(headers, &header::IF_NONE_MATCH)?,
    })
}

#[cfg(test)]
mod tests;
