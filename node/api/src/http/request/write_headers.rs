//! Parser of the headers of PUT, POST and PATCH of a stream.

use http::{HeaderValue, Method, header};
use node_model::stream::{
    Append, Create, Offset, PRODUCER_ID_BYTES_MAX, ProducerTuple, ReadPosition, Retention, STREAM_SEQ_BYTES_MAX,
    SequenceHeaders, has_json_suffix, is_json,
};

use crate::http::{
    errors::{ApiError, ErrorCode},
    headers::{
        DEFAULT_CONTENT_TYPE, FORKED_FROM, Headers, JSON_MODE, PRODUCER_EPOCH, PRODUCER_ID, PRODUCER_SEQ,
        STREAM_CLOSED, STREAM_CREATE, STREAM_INCARNATION, STREAM_MODE, STREAM_SEQ, STREAM_START_OFFSET, condition,
        content_type, flag, if_match, integer, single, text,
    },
    lifetime,
};

pub(in crate::http) use node_dataplane::service::retention::RetentionRequest;

/// Leaves a stream room to grow while its offsets remain exact as JSON numbers, which listings use.
const START_OFFSET_MAX: Offset = Offset(1 << 52);

/// `Stream-Start-Offset` of a write.
pub(super) fn start_offset(method: &Method, headers: &impl Headers) -> Result<Option<Offset>, ApiError> {
    let Some(sent) = single(headers, &STREAM_START_OFFSET)? else {
        return Ok(None);
    };
    let message = match sent.to_str().map(Offset::parse) {
        _ if method != Method::PUT => "Stream-Start-Offset requires PUT",
        _ if headers.has(&FORKED_FROM) => "Stream-Start-Offset cannot be combined with Stream-Forked-From",
        Ok(Ok(ReadPosition::At(offset))) if offset <= START_OFFSET_MAX => return Ok(Some(offset)),
        _ => "Stream-Start-Offset must be an offset from 0 to 2^52",
    };
    Err(ErrorCode::BadHeader.with_message(message))
}

/// PUT, without its body.
pub(super) fn create(headers: &impl Headers) -> Result<Create, ApiError> {
    Ok(Create {
        content_type: content_type(headers)?.unwrap_or_else(|| DEFAULT_CONTENT_TYPE.to_owned()),
        closed: closed(headers)?,
        if_match: if_match(headers)?,
        lifetime: lifetime::lifetime(headers)?,
        retention: lifetime::retention(headers)?,
        retention_default: Retention::default(),
        registry_index: 0,
    })
}

/// Whether a request has `Stream-Mode: json`.
pub(super) fn asks_for_json(headers: &impl Headers) -> Result<bool, ApiError> {
    match single(headers, &STREAM_MODE)? {
        None => Ok(false),
        Some(mode) if mode.as_bytes().eq_ignore_ascii_case(JSON_MODE.as_bytes()) => Ok(true),
        Some(_) => Err(ErrorCode::BadHeader.with_message("Stream-Mode must be json")),
    }
}

/// The [JSON mode](node_model::stream::StreamRow::json_mode) of a new stream of this type.
pub(super) fn json_mode(headers: &impl Headers, content_type: &str) -> Result<bool, ApiError> {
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
pub(super) fn creates_missing(headers: &impl Headers) -> Result<bool, ApiError> {
    let creates = flag(headers, &STREAM_CREATE, "Stream-Create")?;
    if creates && (headers.has(&header::IF_MATCH) || headers.has(&STREAM_INCARNATION)) {
        return Err(ErrorCode::BadHeader.with_message(
            "Stream-Create cannot be combined with If-Match or Stream-Incarnation, which require an existing stream",
        ));
    }
    Ok(creates)
}

/// PATCH.
pub(super) fn retention(headers: &impl Headers) -> Result<RetentionRequest, ApiError> {
    // Evaluated when the stream is known.
    condition(headers, &header::IF_NONE_MATCH)?;
    start_offset(&Method::PATCH, headers)?;
    Ok(RetentionRequest {
        change: lifetime::retention_change(headers)?,
        if_match: if_match(headers)?,
    })
}

/// The headers that number an append: a POST, or the first bytes of a PUT.
pub(super) fn sequence(headers: &impl Headers) -> Result<SequenceHeaders, ApiError> {
    Ok(SequenceHeaders {
        producer: producer(headers)?,
        seq: text(headers, &STREAM_SEQ, ErrorCode::BadStreamSeq, STREAM_SEQ_BYTES_MAX)?.map(str::to_owned),
    })
}

/// A POST whose body is still to come. Its content type matters only if there is one.
#[derive(Debug)]
pub(in crate::http) struct UntypedAppend {
    pub(super) append: Append,
    invalid_type: Option<Box<ApiError>>,
}

/// POST, without its body.
pub(super) fn append(headers: &impl Headers) -> Result<UntypedAppend, ApiError> {
    let SequenceHeaders { producer, seq } = sequence(headers)?;
    let (content_type, invalid_type) = match content_type(headers) {
        Ok(content_type) => (content_type, None),
        Err(error) => (None, Some(Box::new(error))),
    };
    let append = Append {
        content_type,
        close: closed(headers)?,
        producer,
        seq,
        if_match: if_match(headers)?,
    };
    Ok(UntypedAppend { append, invalid_type })
}

impl UntypedAppend {
    pub(super) fn closes(&self) -> bool {
        self.append.close
    }

    pub(super) fn has_producer(&self) -> bool {
        self.append.producer.is_some()
    }

    /// The append without a body, whose content type is ignored.
    pub(super) fn without_body(self) -> Append {
        Append {
            content_type: None,
            ..self.append
        }
    }

    /// Without a body it must close the stream, and with one it must have a content type.
    pub(super) fn check_body(&self, has_body: bool) -> Result<(), ApiError> {
        if !has_body {
            let empty = "an append must have a body; to close the stream without data, send Stream-Closed: true";
            return match self.closes() {
                true => Ok(()),
                false => Err(ErrorCode::EmptyBody.with_message(empty)),
            };
        }
        if let Some(error) = &self.invalid_type {
            return Err(ApiError::clone(error));
        }
        if self.append.content_type.is_none() {
            let missing = "missing Content-Type; send the content type of the stream";
            return Err(ErrorCode::MissingContentType.with_message(missing));
        }
        Ok(())
    }

    /// Completes the append once its body is known, and has been checked.
    pub(in crate::http) fn typed(self, body_len: usize) -> Append {
        debug_assert!(self.check_body(body_len > 0).is_ok(), "the body was not checked");
        match body_len {
            0 => self.without_body(),
            _ => self.append,
        }
    }
}

/// An append of `[]`.
pub(in crate::http) fn no_messages() -> ApiError {
    ErrorCode::EmptyBody
        .with_message("an append to a JSON stream must contain at least one message; the array is empty")
}

/// `Stream-Closed`: `true`, in either case. Any other value counts as absent (protocol, section 4.1).
pub(super) fn closed(headers: &impl Headers) -> Result<bool, ApiError> {
    let value = single(headers, &STREAM_CLOSED)?;
    Ok(value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")))
}

/// The three producer headers: all or none.
fn producer(headers: &impl Headers) -> Result<Option<ProducerTuple>, ApiError> {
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
