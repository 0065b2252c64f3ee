//! Differences between a response and the model's prediction.

use crate::history::Policy;

/// How a response differs from the prediction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("expected the status {status}{}{code}", separator(code))]
    Status { status: u16, code: &'static str },
    #[error("expected the next offset {0}")]
    NextOffset(u64),
    #[error("expected a next offset between {start} and {tail}")]
    NextOffsetOutOfRange { start: u64, tail: u64 },
    #[error("expected the earliest offset {0}")]
    EarliestOffset(u64),
    #[error("expected Stream-Offset to be one of {0:?}")]
    StartOffset(Vec<u64>),
    #[error("expected Stream-Incarnation to be {}", header(*.0))]
    Token(Option<u64>),
    #[error("the response has no Stream-Incarnation")]
    NoToken,
    #[error("the token {0} is malformed, or belongs to another incarnation")]
    NewToken(u64),
    #[error("expected the token of each offset to be {0}")]
    Qualifier(u64),
    #[error("expected JSON mode to be {0}")]
    JsonMode(bool),
    #[error("expected the envelope of the message at offset {0}")]
    Envelope(u64),
    #[error("the commit time of the record at offset {0} was {1}")]
    CommitTime(u64, &'static str),
    #[error("expected Cache-Control: no-store")]
    Storable,
    #[error("expected Stream-Closed to be {0}")]
    Closed(bool),
    #[error("expected Producer-Epoch {epoch} and Producer-Seq {seq}")]
    Producer { epoch: u64, seq: u64 },
    #[error("expected {} to be {}", .0, header(.1.as_ref()))]
    Header(String, Option<String>),
    #[error("{0} is missing, wrong or unexpected")]
    WrongHeader(&'static str),
    #[error("expected the content type {0}")]
    ContentType(String),
    #[error("expected Stream-TTL to be {}", header(*.0))]
    Ttl(Option<u32>),
    #[error("expected {0}")]
    Retention(Policy),
    #[error("expected Stream-Snapshot-Offset to be {}", header(*.0))]
    SnapshotOffset(Option<u64>),
    #[error("the snapshot differs from the published one")]
    SnapshotContent,
    #[error("the body differs from the stored data at byte {at} ({got} bytes, expected {expected})")]
    Body { at: usize, got: usize, expected: usize },
    #[error("the response is empty, but does not reach the tail")]
    NoProgress,
    #[error("the up-to-date flag does not match the tail")]
    UpToDate,
    #[error("Cache-Control allows reuse without revalidation")]
    Cacheable,
    #[error("the response exceeds max_bytes")]
    TooLong,
    #[error("the response ends inside a UTF-8 character")]
    SplitCharacter,
    #[error("a data event is not a JSON array")]
    EventNotArray,
    #[error("the event encoding does not match the content type")]
    EventEncoding,
    #[error("the stream retains more data than its size limit allows")]
    RetainedBeyondSize,
    #[error("the stream retains older data than its age limit allows")]
    RetainedBeyondAge,
    #[error("the stream should have expired")]
    NotExpired,
    #[error("the ETag {0} identified a different state earlier")]
    ReusedEtag(String),
}

fn header(value: Option<impl ToString>) -> String {
    value.map_or("absent".into(), |value| value.to_string())
}

fn separator(code: &str) -> &'static str {
    if code.is_empty() { "" } else { " " }
}
