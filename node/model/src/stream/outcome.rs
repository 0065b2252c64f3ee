//! Outcomes of commands. `http` turns them into a status and headers; a node that forwarded a command gets its outcome
//! back as it is.

use serde::{Deserialize, Serialize};

use super::bucket::{BucketOutcome, BucketRefusal};
use super::fork::{ForkOutcome, ForkRefusal};
use super::incarnation::IncarnationToken;
use super::position::StreamPosition;
use super::snapshot::{SnapshotOutcome, SnapshotRefusal};
use super::subscription::SubscriptionOutcome;
use super::versioned::stored;

/// The last append accepted of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastAccepted {
    /// `Producer-Epoch`.
    pub epoch: u64,
    /// `Producer-Seq`.
    pub seq: u64,
}

/// The outcome of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// `PUT` created the stream.
    Created {
        /// The stream's position.
        position: StreamPosition,
    },
    /// `PUT` asked for a stream that exists. Nothing changed, the body was not stored.
    Exists {
        /// The stream's position.
        position: StreamPosition,
        /// Its media type, as first spelled.
        content_type: String,
    },
    /// `POST` stored its body, or closed the stream, or both.
    Appended {
        /// The position after that.
        position: StreamPosition,
        /// The producer's numbers, if it sent any.
        producer: Option<LastAccepted>,
    },
    /// The producer's append was stored before. Nothing changed.
    Duplicate {
        /// The position now, which may be well past the one first answered. For a recent append of a transient
        /// producer, the position after that append.
        position: StreamPosition,
        /// The last append accepted, which may be later than the duplicate.
        producer: LastAccepted,
    },
    /// A close without body and producer found the stream closed. Nothing changed.
    AlreadyClosed {
        /// The stream's position.
        position: StreamPosition,
    },
    /// `DELETE` removed the stream.
    Deleted,
    /// Nothing changed.
    Refused(Refusal),
    /// The bytes below `position.earliest` are deleted, some of them perhaps before this command.
    Trimmed {
        /// The stream's position.
        position: StreamPosition,
    },
    /// The stream goes on: its TTL is renewed, or what was due is applied, or there was nothing to do.
    Alive {
        /// The stream's position.
        position: StreamPosition,
        /// When its last use was noted.
        last_used_ms: u64,
    },
    /// Of a [`BucketOp`](super::BucketOp).
    Bucket(BucketOutcome),
    /// Of a [`SnapshotOp`](super::SnapshotOp).
    Snapshot(SnapshotOutcome),
    /// Of a [`ForkOp`](super::ForkOp).
    Fork(ForkOutcome),
    /// Of [`Tiered`](super::Tiered). See also [`Outcome::APPLIED`] and [`Outcome::NOT_STORED`].
    Tiered {
        /// Whether the object is valid. If not, nothing refers to it, now or ever.
        is_valid: bool,
    },
    /// Of a [`SubscriptionOp`](super::subscription::SubscriptionOp), also if it is refused.
    Subscription(SubscriptionOutcome),
}

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no such stream (404).
    NotFound,
    /// `PUT`: the stream exists with another media type, mode, closed state, lifetime or retention (409).
    Conflict {
        /// The stream's position.
        position: StreamPosition,
        /// Its media type.
        content_type: String,
    },
    /// The stream is closed (409, with `Stream-Closed` and `Stream-Next-Offset`).
    Closed {
        /// The stream's position.
        position: StreamPosition,
    },
    /// The body has another media type than the stream, or is framed for another mode (409).
    ContentType {
        /// The stream's.
        expected: String,
    },
    /// `Stream-Seq` is not greater than the last one (409, with `Stream-Next-Offset`, from which the client can read
    /// what another one wrote first).
    StreamSeq {
        /// The stream's position.
        position: StreamPosition,
        /// The last one.
        last: String,
    },
    /// A newer epoch of this producer has written (403, with `Producer-Epoch`).
    Fenced {
        /// The newest epoch.
        epoch: u64,
    },
    /// Earlier appends of this producer are missing (409, with both numbers).
    Gap {
        /// `Producer-Expected-Seq`.
        expected: u64,
        /// `Producer-Received-Seq`.
        received: u64,
    },
    /// The first append of a known producer's new epoch must have sequence 0 (400).
    MustStartAtZero {
        /// `Producer-Seq`.
        received: u64,
    },
    /// The producer is new, and the stream has [`PRODUCERS_MAX`](super::PRODUCERS_MAX) others (409).
    TooManyProducers,
    /// `If-Match` does not hold (412).
    IfMatch {
        /// The stream's position; `None` when there is no stream.
        position: Option<StreamPosition>,
    },
    /// `POST` with neither a body nor a close (400).
    EmptyAppend,
    /// A field is too long or too large (400). `http` refuses these first.
    TooLong {
        /// The field.
        field: Field,
    },
    /// The stream would end past the largest offset (413).
    Full,
    /// `PUT`: the bucket does not take the stream.
    Bucket(BucketRefusal),
    /// Of a [`SnapshotOp`](super::SnapshotOp).
    Snapshot(SnapshotRefusal),
    /// The stream is deleted and kept for its forks only (410; for `PUT` 409).
    Gone,
    /// Of a [`ForkOp`](super::ForkOp).
    Fork(ForkRefusal),
    /// The producer is unknown and does not start at 0, and the stream has evicted producers: it may be one of them
    /// (400). Its append may be stored already.
    ProducerEvicted {
        /// `Producer-Seq`.
        received: u64,
    },
    /// `Stream-Incarnation` does not hold (412).
    IncarnationMismatch {
        /// The stream's token; `None` when a `PUT` finds no stream.
        current: Option<IncarnationToken>,
    },
    /// A [`SetRetention`](super::SetRetention) was computed for another incarnation or policy. The sender starts over.
    StaleRetention,
    /// A stream of this name may have been deleted since the first attempt of the [request](super::RequestId).
    DeletedMeanwhile {
        /// Log index of the deletion.
        deleted_at: u64,
    },
    /// [`Op::Discard`](super::Op::Discard): forks reference the stream (409).
    HasForks,
}

impl From<SnapshotRefusal> for Refusal {
    fn from(refusal: SnapshotRefusal) -> Self {
        Self::Snapshot(refusal)
    }
}

impl From<ForkRefusal> for Refusal {
    fn from(refusal: ForkRefusal) -> Self {
        Self::Fork(refusal)
    }
}

/// A field with a bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// The path: [`NAME_BYTES_MAX`](super::NAME_BYTES_MAX).
    Name,
    /// `Content-Type`: [`CONTENT_TYPE_BYTES_MAX`](super::CONTENT_TYPE_BYTES_MAX).
    ContentType,
    /// `Stream-Seq`: [`STREAM_SEQ_BYTES_MAX`](super::STREAM_SEQ_BYTES_MAX).
    StreamSeq,
    /// `Producer-Id`: [`PRODUCER_ID_BYTES_MAX`](super::PRODUCER_ID_BYTES_MAX), and never empty.
    ProducerId,
    /// `Producer-Epoch` or `Producer-Seq`: [`PRODUCER_NUMBER_MAX`](super::PRODUCER_NUMBER_MAX).
    ProducerNumber,
    /// Any part of an import: see [`BadImport`](super::copy::BadImport).
    Import,
}

stored!(Outcome, 1, "outcome");

/// The position in an outcome, by the same kind of reference as the outcome.
macro_rules! position_in {
    ($outcome:expr) => {
        match $outcome {
            Outcome::Created { position }
            | Outcome::Exists { position, .. }
            | Outcome::Appended { position, .. }
            | Outcome::Duplicate { position, .. }
            | Outcome::AlreadyClosed { position }
            | Outcome::Trimmed { position }
            | Outcome::Alive { position, .. }
            | Outcome::Snapshot(SnapshotOutcome::Published { position } | SnapshotOutcome::Trimmed { position })
            | Outcome::Refused(
                Refusal::Closed { position }
                | Refusal::Conflict { position, .. }
                | Refusal::StreamSeq { position, .. }
                | Refusal::IfMatch {
                    position: Some(position),
                }
                | Refusal::Snapshot(SnapshotRefusal::BeyondTail { position } | SnapshotRefusal::Trimmed { position }),
            ) => Some(position),
            _ => None,
        }
    };
}

impl Outcome {
    /// A clip, a carve or the start of a history was applied. It has the encoding of [`Outcome::Tiered`], which older
    /// nodes expect, and which enters the digest.
    pub const APPLIED: Self = Self::Tiered { is_valid: true };

    /// The command stored nothing, because the object that it refers to was uploaded in another term or for another
    /// incarnation of the stream. It has the encoding of [`Outcome::Tiered`], which older nodes expect.
    pub const NOT_STORED: Self = Self::Tiered { is_valid: false };

    /// What goes into the digest by which replicas compare their states: the same bytes in all versions of the program.
    /// Earlier ones refused the first append of an unknown producer by another variant.
    #[must_use]
    pub fn encode_for_digest(&self) -> Vec<u8> {
        match *self {
            Self::Refused(Refusal::Gap { expected: 0, received }) => {
                Self::Refused(Refusal::MustStartAtZero { received }).encode()
            }
            _ => self.encode(),
        }
    }

    /// The stream's position, if the outcome tells it.
    #[must_use]
    pub fn position(&self) -> Option<&StreamPosition> {
        position_in!(self)
    }

    /// The same, to restore the fields that are not encoded.
    pub fn position_mut(&mut self) -> Option<&mut StreamPosition> {
        position_in!(self)
    }

    /// Sets the token of its position, if it has one.
    pub fn set_token(&mut self, token: Option<IncarnationToken>) {
        if let Some(position) = position_in!(self) {
            position.token = token;
        }
    }
}
