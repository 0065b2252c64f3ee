//! Outcomes of calls.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::OwnReply;
use crate::record::{Content, Cut, Tag};

/// The answer of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketAnswer {
    /// 201.
    Made,
    /// 204.
    Dropped,
    /// The number of its streams.
    Count(u64),
    /// A page of its streams.
    Listed {
        /// The streams' names within the bucket, as listed.
        names: Vec<String>,
        /// The cursor of the next page.
        next: Option<String>,
        /// Whether there is another page.
        has_more: bool,
    },
}

/// A snapshot as it was published or returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// `Stream-Snapshot-Offset`, or the offset in the path of a publication.
    pub offset: String,
    /// The content that it replaces.
    pub content: Content,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// It has not returned.
    Open,
    /// It was done.
    Done(Answer),
    /// It certainly had no effect.
    Refused(Refusal),
    /// It may have taken effect, may do so later, or never.
    Unknown(String),
}

/// The value of [`Ending::Unknown`] that marks an ambiguous duplicate in the history format.
const AMBIGUOUS_DUPLICATE: &str = "stored, by this call or by another";

/// The prefix of the reason of [`Ending::malformed`].
const MALFORMED: &str = "malformed response: ";

impl Ending {
    /// The outcome of a request whose response is complete and successful, but cannot be interpreted.
    pub(crate) fn malformed(why: impl std::fmt::Display) -> Self {
        Self::Unknown(format!("{MALFORMED}{why}"))
    }

    /// What is wrong with such a response.
    pub(crate) fn malformation(&self) -> Option<&str> {
        let Self::Unknown(why) = self else { return None };
        why.strip_prefix(MALFORMED)
    }

    /// The outcome of an append whose sequence number is stored, with either its own record or that of another producer.
    pub(crate) fn ambiguous_duplicate() -> Self {
        Self::Unknown(AMBIGUOUS_DUPLICATE.into())
    }

    pub(crate) fn is_ambiguous_duplicate(&self) -> bool {
        *self == Self::ambiguous_duplicate()
    }

    /// Whether it was an append that had been stored before.
    pub(crate) fn is_repeat(&self) -> bool {
        matches!(self, Self::Done(Answer::Appended { stored, .. }) if matches!(stored, Stored::Before(_)))
    }
}

/// The answer to a call that was done.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// To a create.
    Created {
        /// Whether it was created by this call (201); else it existed (200).
        new: bool,
        /// `Stream-Next-Offset`.
        next: Option<String>,
        /// `ETag`.
        etag: Option<String>,
    },
    /// To an append or a close.
    Appended {
        /// Whether this call stored it.
        stored: Stored,
        /// `Stream-Next-Offset`.
        next: Option<String>,
        /// `ETag`.
        etag: Option<String>,
    },
    /// To a delete.
    Deleted,
    /// To a HEAD.
    Head {
        /// `Stream-Next-Offset`.
        next: String,
        /// `Stream-Closed: true`.
        closed: bool,
        /// `Content-Type`.
        content_type: String,
        /// `ETag`.
        etag: Option<String>,
    },
    /// To a read.
    Read(Seen),
    /// To a request to a bucket.
    Bucket(BucketAnswer),
    /// To a publish of a snapshot.
    Published,
    /// To a trim.
    Trimmed {
        /// `Stream-Earliest-Offset`.
        earliest: String,
    },
    /// To a GET of the newest snapshot.
    Newest {
        /// The snapshot, if there is one.
        snapshot: Option<Snapshot>,
        /// A description of bytes that no workload wrote.
        garbage: Option<String>,
    },
    /// To the only user of a stream.
    Own(Box<OwnReply>),
}

/// Whether an append was stored by this call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stored {
    /// By this call.
    Now,
    /// Before; the number is the highest sequence number accepted.
    Before(u64),
    /// One of the two: the answer to a producer's close without a body doesn't say which.
    NowOrBefore,
}

/// The records that one GET returned.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Seen {
    /// `Stream-Next-Offset`.
    pub next: String,
    /// `Stream-Up-To-Date`.
    pub up_to_date: bool,
    /// `Stream-Closed`.
    pub closed: bool,
    /// The records that this answer completed.
    pub tags: Vec<Tag>,
    /// Bytes in this answer.
    pub bytes: u64,
    /// The content that the session has read, if it began at the start of the stream.
    pub after: Option<Content>,
    /// Whether the answer ends inside a record.
    pub inside_a_record: bool,
    /// A description of bytes that no workload wrote.
    pub garbage: Option<String>,
    /// Why a streaming answer broke off, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broke_off: Option<String>,
    /// Cut records in everything that the session has read, of a stream that may be a fork.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cuts: Vec<Cut>,
    /// The snapshot at its beginning, if it is a bootstrap and there is one.
    #[serde(default)]
    pub snapshot: Option<Snapshot>,
    /// When the server last sent something in a streaming answer, in nanoseconds of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_ns: Option<u64>,
}

/// Why a call had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The request never left the client.
    NotSent,
    /// 503 with a code such as `no_leader` or `backpressure`.
    Unavailable {
        /// The code.
        code: String,
    },
    /// 404.
    NotFound,
    /// 409: the stream is closed.
    Closed {
        /// `Stream-Next-Offset`.
        next: Option<String>,
    },
    /// 409: the stream has another content type.
    ContentType,
    /// 409: the `Stream-Seq` is not above the last.
    StreamSeq,
    /// 403: a newer epoch of the producer is known.
    Fenced {
        /// `Producer-Epoch`.
        epoch: u64,
    },
    /// 409: an earlier append of the producer is missing.
    Gap {
        /// `Producer-Expected-Seq`.
        expected: u64,
        /// `Producer-Received-Seq`.
        received: u64,
    },
    /// 400: an epoch of a producer that is new to the stream does not begin with zero.
    MustStartAtZero,
    /// 412.
    IfMatch,
    /// 410: the stream is deleted, and kept for its forks.
    Buried,
    /// 409 to a create: another stream of this name exists.
    Conflict,
    /// 400 to a read: the stream ends before the offset asked for.
    BeyondTail,
    /// 410: the bytes at this offset are deleted.
    Gone {
        /// `Stream-Earliest-Offset`.
        earliest: Option<String>,
    },
    /// Any other refusal. It says nothing about the state of the stream.
    Other {
        /// HTTP status.
        status: u16,
        /// The code in the error body, if there is one.
        code: String,
    },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent => f.write_str("not sent"),
            Self::Unavailable { code } => write!(f, "unavailable ({code})"),
            Self::NotFound => f.write_str("not found"),
            Self::Closed { next: None } => f.write_str("stream closed"),
            Self::Closed { next: Some(next) } => write!(f, "stream closed at {next}"),
            Self::ContentType => f.write_str("content type mismatch"),
            Self::StreamSeq => f.write_str("Stream-Seq conflict"),
            Self::Fenced { epoch } => write!(f, "fenced by epoch {epoch}"),
            Self::Gap { expected, received } => write!(f, "sequence gap (expected {expected}, received {received})"),
            Self::MustStartAtZero => f.write_str("a new epoch must start at sequence 0"),
            Self::IfMatch => f.write_str("precondition failed"),
            Self::Buried => f.write_str("stream gone"),
            Self::Conflict => f.write_str("conflict"),
            Self::BeyondTail => f.write_str("offset beyond the tail"),
            Self::Gone { earliest: None } => f.write_str("offset trimmed"),
            Self::Gone {
                earliest: Some(earliest),
            } => write!(f, "offset trimmed (earliest offset {earliest})"),
            Self::Other { status, code } => write!(f, "{status} {code}"),
        }
    }
}
