//! Violations of fork isolation.

use super::Piece;
use crate::history::Refusal;
use crate::record::Tag;

/// How a response contradicts the writes to a stream and to its sources.
#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error("corrupt data: {description}")]
    Corrupt { description: String },
    #[error("the response ends inside a record")]
    TruncatedRecord,
    #[error("{rejection}, but request {created_by} created the stream, and it was not deleted")]
    Absent { rejection: Refusal, created_by: u32 },
    #[error("the response has {bytes} bytes, but the next offset {next}")]
    WrongOffset { bytes: u64, next: u64 },
    #[error("the stream cannot have existed during the read")]
    NeverCreated,
    #[error("the first record {0} is missing")]
    FirstRecordMissing(Tag),
    #[error("record {0} was appended neither to the stream nor to its source before the fork")]
    Foreign(Piece),
    #[error("record {record} of the acknowledged append {append} is missing")]
    Lost { record: Piece, append: u32 },
    #[error("record {record} belongs to the later append {append}")]
    Premature { record: Piece, append: u32 },
    #[error("record {0} is stored twice")]
    Duplicate(Piece),
    #[error("record {record} precedes {earlier}, which was acknowledged earlier")]
    Reordered { record: Piece, earlier: Piece },
    #[error("the append that starts with {first} is not atomic: record {missing} is missing")]
    Torn { first: Piece, missing: Tag },
    #[error("the inherited prefix has {bytes} bytes, expected {inherited}")]
    WrongPrefixLength { bytes: u64, inherited: u64 },
    #[error("the source {0} did not exist at the time of the fork")]
    NoSource(String),
    #[error("in the prefix inherited from {stream}: {violation}")]
    Inherited { stream: String, violation: Box<Self> },
    #[error("the content differs from that of read {read}")]
    Diverged { read: u32 },
}
