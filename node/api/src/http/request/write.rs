//! Parser of PUT, POST, PATCH and DELETE of a stream.

use http::{HeaderMap, HeaderValue, Method, header};

use crate::{
    http::{
        errors::{ApiError, ErrorCode},
        headers::{
            DEFAULT_CONTENT_TYPE, FORKED_FROM, JSON_MODE, PRODUCER_EPOCH, PRODUCER_ID, PRODUCER_SEQ, STREAM_CLOSED,
            STREAM_CREATE, STREAM_INCARNATION, STREAM_MODE, STREAM_SEQ, STREAM_START_OFFSET, condition, content_type,
            flag, integer, single, text,
        },
        lifetime,
    },
    stream::{
        Append, Create, Delete, Offset, PRODUCER_ID_BYTES_MAX, ProducerTuple, ReadPosition, Retention,
        STREAM_SEQ_BYTES_MAX, SequenceHeaders, has_json_suffix, is_json,
    },
};

pub(in crate::http) use crate::service::retention::RetentionRequest;

/// Leaves a stream room to grow while its offsets remain exact as JSON numbers, which listings use.
const START_OFFSET_MAX: Offset = Offset(1 << 52);

/// `Stream-Start-Offset` of a write.
pub(in crate::http) fn start_offset(method: &Method, headers: &HeaderMap) -> Result<Option<Offset>, ApiError> {
    let Some(sent) = single(headers, &STREAM_START_OFFSET)? else {
        return Ok(None);
    };
    let message = match sent.to_str().map(Offset::parse) {
        _ if method != Method::PUT => "Stream-Start-Offset requires PUT",
        _ if headers.contains_key(FORKED_FROM) => "Stream-Start-Offset cannot be combined with Stream-Forked-From",
        Ok(Ok(ReadPosition::At(offset))) if offset <= START_OFFSET_MAX => return Ok(Some(offset)),
        _ => "Stream-Start-Offset must be an offset from 0 to 2^52",
    };
    Err(ErrorCode::BadHeader.with_message(message))
}

/// PUT, without its body.
pub(super) fn create(headers: &HeaderMap) -> Result<Create, ApiError> {
    Ok(Create {
        content_type: content_type(headers)?.unwrap_or_else(|| DEFAULT_CONTENT_TYPE.to_owned()),
        closed: closed(headers)?,
        if_match: condition(headers, &header::IF_MATCH)?,
        lifetime: lifetime::lifetime(headers)?,
        retention: lifetime::retention(headers)?,
        retention_default: Retention::default(),
        registry_index: 0,
    })
}

/// Whether a request has `Stream-Mode: json`.
pub(in crate::http) fn asks_for_json(headers: &HeaderMap) -> Result<bool, ApiError> {
    match single(headers, &STREAM_MODE)? {
        None => Ok(false),
        Some(mode) if mode.as_bytes().eq_ignore_ascii_case(JSON_MODE.as_bytes()) => Ok(true),
        Some(_) => Err(ErrorCode::BadHeader.with_message("Stream-Mode must be json")),
    }
}

/// The [JSON mode](crate::stream::StreamRow::json_mode) of a new stream of this type.
pub(in crate::http) fn json_mode(headers: &HeaderMap, content_type: &str) -> Result<bool, ApiError> {
    if !asks_for_json(headers)? || is_json(content_type) {
        return Ok(false);
    }
    if !has_json_suffix(content_type) {
        return Err(ErrorCode::BadHeader.with_message(
            "Stream-Mode: json requires a Content-Type that ends in +json, such as application/ld+json",
        ));
    }
    Ok(true)
}

/// Whether a POST has `Stream-Create: true`.
pub(super) fn creates_missing(headers: &HeaderMap) -> Result<bool, ApiError> {
    let creates = flag(headers, &STREAM_CREATE, "Stream-Create")?;
    if creates && (headers.contains_key(header::IF_MATCH) || headers.contains_key(STREAM_INCARNATION)) {
        return Err(ErrorCode::BadHeader.with_message(
            "Stream-Create cannot be combined with If-Match or Stream-Incarnation, which require an existing stream",
        ));
    }
    Ok(creates)
}

/// The PUT that a POST with `Stream-Create: true` implies. The stream is open, because the append is still to come.
pub(in crate::http) fn implied_create(headers: &HeaderMap) -> Result<Create, ApiError> {
    Ok(Create {
        closed: false,
        ..create(headers)?
    })
}

/// PATCH.
pub(super) fn retention(headers: &HeaderMap) -> Result<RetentionRequest, ApiError> {
    Ok(RetentionRequest {
        change: lifetime::retention_change(headers)?,
        if_match: condition(headers, &header::IF_MATCH)?,
    })
}

/// The headers that number an append: a POST, or the first bytes of a PUT.
pub(in crate::http) fn sequence(headers: &HeaderMap) -> Result<SequenceHeaders, ApiError> {
    Ok(SequenceHeaders {
        producer: producer(headers)?,
        seq: text(headers, &STREAM_SEQ, ErrorCode::BadStreamSeq, STREAM_SEQ_BYTES_MAX)?.map(str::to_owned),
    })
}

/// POST, without its body. [`typed`] adds the content type, which matters only if there is a body.
pub(super) fn append(headers: &HeaderMap) -> Result<Append, ApiError> {
    let SequenceHeaders { producer, seq } = sequence(headers)?;
    Ok(Append {
        content_type: None,
        close: closed(headers)?,
        producer,
        seq,
        if_match: condition(headers, &header::IF_MATCH)?,
    })
}

/// Completes an append once its body is known: without a body it must close the stream, with one it has a content type.
pub(in crate::http) fn typed(append: Append, headers: &HeaderMap, body_len: usize) -> Result<Append, ApiError> {
    if body_len == 0 {
        // The content type of a missing body is ignored.
        if append.close {
            return Ok(append);
        }
        let empty = "an append must have a body; to close the stream without data, send Stream-Closed: true";
        return Err(ErrorCode::EmptyBody.with_message(empty));
    }
    let Some(content_type) = content_type(headers)? else {
        let missing = "missing Content-Type; send the content type of the stream";
        return Err(ErrorCode::MissingContentType.with_message(missing));
    };
    Ok(Append {
        content_type: Some(content_type),
        ..append
    })
}

/// An append of `[]`.
pub(in crate::http) fn no_messages() -> ApiError {
    ErrorCode::EmptyBody
        .with_message("an append to a JSON stream must contain at least one message; the array is empty")
}

pub(super) fn delete(headers: &HeaderMap) -> Result<Delete, ApiError> {
    Ok(Delete {
        if_match: condition(headers, &header::IF_MATCH)?,
    })
}

/// `Stream-Closed`: `true`, in either case. Any other value counts as absent (protocol, section 4.1).
pub(super) fn closed(headers: &HeaderMap) -> Result<bool, ApiError> {
    let value = single(headers, &STREAM_CLOSED)?;
    Ok(value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")))
}

/// The three producer headers: all or none.
fn producer(headers: &HeaderMap) -> Result<Option<ProducerTuple>, ApiError> {
    let bad = |message: &'static str| ErrorCode::BadProducer.with_message(message);
    let id = text(headers, &PRODUCER_ID, ErrorCode::BadProducer, PRODUCER_ID_BYTES_MAX)?;
    let epoch = single(headers, &PRODUCER_EPOCH)?;
    let seq = single(headers, &PRODUCER_SEQ)?;
    let (id, epoch, seq) = match (id, epoch, seq) {
        (None, None, None) => return Ok(None),
        (Some(id), Some(epoch), Some(seq)) => (id, epoch, seq),
        _ => {
            return Err(bad(
                "Producer-Id, Producer-Epoch and Producer-Seq must be sent together",
            ));
        }
    };
    if id.is_empty() {
        return Err(bad("Producer-Id must not be empty"));
    }
    let number = |value: &HeaderValue| {
        integer(value).ok_or_else(|| bad("Producer-Epoch and Producer-Seq must be decimal integers from 0 to 2^53-1"))
    };
    Ok(Some(ProducerTuple {
        id: id.to_owned(),
        epoch: number(epoch)?,
        seq: number(seq)?,
    }))
}

#[cfg(test)]
mod tests;
