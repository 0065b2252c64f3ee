//! Parser of GET and HEAD of a stream.

use http::{HeaderMap, Uri, header};
use node_dataplane::service::{Expected, Window, read::Reading};
use node_model::stream::{Condition, ETag, IncarnationToken, Offset, ReadPosition, StreamName};

use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{LAST_EVENT_ID, condition, incarnation, single},
    query::{self, Query, cursor::Cursor},
    rewrite::Form,
};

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
    /// Whether an event source reconnects, with `Last-Event-ID`.
    pub(in crate::http) reconnects: bool,
}

/// GET.
#[derive(Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent query parameters")]
pub(in crate::http) struct ReadRequest {
    pub(in crate::http) read_from: ReadPosition,
    /// `?offset=snapshot`: the newest snapshot, or else the stream from `read_from`.
    pub(in crate::http) from_snapshot: bool,
    /// `before`, and `tail` and `since` if they apply.
    pub(in crate::http) window: Window,
    pub(in crate::http) expected: Expected,
    /// The cursor of the previous response.
    pub(in crate::http) cursor: Option<Cursor>,
    /// `?envelope=true`
    pub(in crate::http) envelope: bool,
    /// `http.state_offsets`, unless the query has `state_offsets=false`.
    pub(in crate::http) state_offsets: bool,
    /// `?consistency=local`: this node answers from its own state.
    pub(in crate::http) local: bool,
    /// `?max_bytes=N`: about how many bytes the response may have.
    pub(in crate::http) max_bytes: Option<u64>,
    pub(in crate::http) if_match: Option<Condition>,
    pub(in crate::http) if_none_match: Option<Condition>,
    /// Whether and how the read goes on at the tail.
    pub(in crate::http) live: Option<LiveOptions>,
}

impl ReadRequest {
    /// How the messages of a stream are sent.
    pub(in crate::http) fn form(&self, reading: &Reading) -> Form {
        Form {
            envelope: self.envelope,
            state_offsets: self.state_offsets && reading.is_json(),
            token: reading.token(),
        }
    }

    /// Whether it asks for the whole stream.
    pub(in crate::http) fn is_from_beginning(&self) -> bool {
        self.read_from == ReadPosition::Start && self.window.tail.is_none() && self.window.since_ms.is_none()
    }

    pub(in crate::http) fn is_sse(&self) -> bool {
        self.live.is_some_and(|options| options.mode == Mode::Sse)
    }

    /// Whether the client has these bytes already.
    pub(in crate::http) fn has(&self, reading: &Reading) -> bool {
        let condition = self.if_none_match.as_ref();
        condition.is_some_and(|condition| self.tag(reading).is_some_and(|tag| condition.has(&tag)))
    }

    /// Whether `If-Match` allows this response: `*` does, and so does its own strong tag (RFC 9110, 13.1.1).
    pub(in crate::http) fn allows(&self, reading: &Reading) -> bool {
        match &self.if_match {
            Some(Condition::Tags(tags)) => {
                let own = self.tag(reading);
                tags.iter().any(|tag| !tag.weak && Some(tag.etag) == own)
            }
            _ => true,
        }
    }

    /// The tag of the response. Events, and reads from now on, have none: they do not name bytes.
    pub(in crate::http) fn tag(&self, reading: &Reading) -> Option<ETag> {
        (self.read_from != ReadPosition::Now && !self.is_sse()).then(|| ETag {
            envelope: self.envelope,
            state_offsets: self.form(reading).state_offsets,
            ..reading.plan().etag()
        })
    }
}

/// HEAD.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::http) struct HeadRequest {
    pub(in crate::http) local: bool,
    /// `?since=TIME`, in Unix milliseconds.
    pub(in crate::http) since_ms: Option<u64>,
    pub(in crate::http) incarnation: Option<IncarnationToken>,
    pub(in crate::http) if_match: Option<Condition>,
    pub(in crate::http) if_none_match: Option<Condition>,
}

pub(super) fn read(
    stream: &StreamName,
    uri: &Uri,
    headers: &HeaderMap,
    state_offsets: bool,
) -> Result<ReadRequest, ApiError> {
    let mut query = Query::parse(uri)?;
    query.live.take_if(|live| live == "false");
    let names = ["tail", "before", "since", "envelope", "state_offsets", "stream-cursor"];
    let [tail, before, since, envelope, rewrite, cursor_alias] = query::parameters(uri, names)?;
    let cursor_text = query.cursor.or(cursor_alias).filter(|text| !text.is_empty());
    // Beside a position, any other value than a cursor of this server is ignored.
    let cursor = cursor_text.as_deref().and_then(Cursor::parse);
    let last_event = match query.live.as_deref() {
        Some("sse") => last_event_id(headers)?,
        _ => None,
    };
    let from_snapshot = query.offset.as_deref() == Some("snapshot");
    let has_other_start = last_event.is_some() || tail.is_some() || since.is_some();
    let (offset, offset_token) = match query.offset.as_deref() {
        None => match cursor.and_then(|cursor| cursor.offset_in(stream)) {
            Some((offset, token)) => (ReadPosition::At(offset), Some(token)),
            None if has_other_start => (ReadPosition::Start, None),
            // The client means to resume, and would take the whole stream for new data.
            None if cursor_text.is_some() => return Err(cursor_without_offset()),
            None if query.live.is_some() => return Err(live_without_offset()),
            None => (ReadPosition::Start, None),
        },
        Some("snapshot") => (ReadPosition::Start, None),
        Some(offset) => query::offset("offset", offset)?,
    };
    let (read_from, token) = last_event.map_or((offset, offset_token), |(offset, token)| {
        (ReadPosition::At(offset), token)
    });
    let mode = match query.live.as_deref() {
        None => None,
        Some(_) if from_snapshot => {
            return Err(ErrorCode::BadLive.with_message(
                "live cannot be combined with offset=snapshot; read the snapshot, then continue at Stream-Next-Offset",
            ));
        }
        Some("long-poll") => Some(Mode::LongPoll),
        Some("sse") => Some(Mode::Sse),
        Some(_) => return Err(ErrorCode::BadLive.with_message("live must be long-poll, sse or false")),
    };
    let max_bytes = query.max_bytes.as_deref().map(query::max_bytes).transpose()?;
    let (before, before_token) = match before {
        Some(_) if mode.is_some() => {
            return Err(ErrorCode::BadQuery.with_message("before cannot be combined with live"));
        }
        Some(before) => end_of_read(&before, read_from)?,
        None => (None, None),
    };
    // Clients repeat their parameters in every request, so these must not override a later offset.
    let selects_start = read_from == ReadPosition::Start && !from_snapshot;
    let tail = tail.as_deref().map(query::tail).transpose()?;
    let since_ms = since.as_deref().map(query::since).transpose()?;
    let end = before.map_or(ReadPosition::Now, ReadPosition::At);
    let reconnects = last_event.is_some();
    Ok(ReadRequest {
        read_from,
        from_snapshot,
        window: Window {
            tail: tail.filter(|_| selects_start),
            before,
            since_ms: since_ms.filter(|_| selects_start),
            max_bytes: max_bytes.filter(|_| mode != Some(Mode::Sse)),
        },
        expected: Expected::of(incarnation(headers)?)
            .at(read_from, token)
            .at(end, before_token),
        cursor,
        envelope: query::flag("envelope", envelope.as_deref())?,
        state_offsets: match rewrite.as_deref() {
            None => state_offsets,
            Some("false") => false,
            Some(_) => return Err(ErrorCode::BadQuery.with_message("state_offsets must be false, or omitted")),
        },
        local: query.local,
        max_bytes,
        if_match: condition(headers, &header::IF_MATCH)?,
        if_none_match: condition(headers, &header::IF_NONE_MATCH)?,
        live: mode.map(|mode| LiveOptions { mode, reconnects }),
    })
}

fn live_without_offset() -> ApiError {
    ErrorCode::MissingOffset.with_message(
        "a live read requires the offset parameter (-1, now, or an offset returned by this server), tail or since",
    )
}

fn cursor_without_offset() -> ApiError {
    ErrorCode::MissingOffset.with_message(
        "this cursor carries no offset of this stream; also send the last Stream-Next-Offset as offset, or use a \
         cursor that was returned with http.offset_in_cursors enabled",
    )
}

/// `before`, and its token. `now` is the tail, where every read ends.
fn end_of_read(text: &str, read_from: ReadPosition) -> Result<(Option<Offset>, Option<IncarnationToken>), ApiError> {
    match (query::offset("before", text)?, read_from) {
        ((ReadPosition::Start, _), _) => {
            Err(ErrorCode::BadOffset.with_message("before must be now, or an offset returned by this server"))
        }
        ((ReadPosition::At(before), _), ReadPosition::At(offset)) if before < offset => {
            Err(ErrorCode::BadQuery.with_message("before must not be less than offset"))
        }
        ((ReadPosition::At(before), token), _) => Ok((Some(before), token)),
        ((ReadPosition::Now, token), _) => Ok((None, token)),
    }
}

/// `Last-Event-ID`: the offset after that event, and its token. An empty value says that there was none.
fn last_event_id(headers: &HeaderMap) -> Result<Option<(Offset, Option<IncarnationToken>)>, ApiError> {
    let id = single(headers, &LAST_EVENT_ID)?.filter(|id| !id.is_empty());
    id.map(|id| match id.to_str().map(Offset::parse_qualified) {
        Ok(Ok((ReadPosition::At(offset), token))) => Ok((offset, token)),
        _ => Err(ErrorCode::BadHeader.with_message(
            "Last-Event-ID must be an id from an event stream of this stream; send it unchanged, or omit it to start \
             at offset",
        )),
    })
    .transpose()
}

pub(super) fn head(uri: &Uri, headers: &HeaderMap) -> Result<HeadRequest, ApiError> {
    let [since] = query::parameters(uri, ["since"])?;
    Ok(HeadRequest {
        local: query::is_local(uri)?,
        since_ms: since.as_deref().map(query::since).transpose()?,
        incarnation: incarnation(headers)?,
        if_match: condition(headers, &header::IF_MATCH)?,
        if_none_match: condition(headers, &header::IF_NONE_MATCH)?,
    })
}

#[cfg(test)]
mod tests;
