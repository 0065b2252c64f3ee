//! Read planning: which bytes answer a read.

use super::etag::ETag;
use super::offset::{Offset, ReadPosition};
use super::row::StreamRow;

/// The bytes `start..end` of one incarnation, which answer a read. There may be none: nothing new yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPlan {
    /// The stream's incarnation.
    pub incarnation: u64,
    /// First byte.
    pub start: Offset,
    /// One past the last byte: `Stream-Next-Offset`.
    pub end: Offset,
    /// The stream's tail when the plan was made.
    pub tail: Offset,
    /// Whether `end` is that tail: `Stream-Up-To-Date`.
    pub at_tail: bool,
    /// Whether `end` is the end of a closed stream: `Stream-Closed`.
    pub closed: bool,
}

/// Why a read is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadRefusal {
    /// The offset is beyond the tail (400).
    BeyondTail {
        /// The stream's tail.
        tail: Offset,
    },
    /// The bytes at the offset are deleted (410, with `Stream-Earliest-Offset`).
    Trimmed {
        /// The first byte that is still kept.
        earliest: Offset,
    },
}

impl ReadPlan {
    /// The bytes `start..end` of a stream.
    #[must_use]
    pub fn of(row: &StreamRow, start: Offset, end: Offset) -> Self {
        let at_tail = end == row.tail;
        Self {
            incarnation: row.incarnation,
            start,
            end,
            tail: row.tail,
            at_tail,
            closed: at_tail && row.closed.is_some(),
        }
    }

    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.end.0 - self.start.0
    }

    /// Whether there is nothing to fetch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// The entity tag of this answer.
    #[must_use]
    pub fn etag(&self) -> ETag {
        ETag {
            incarnation: self.incarnation,
            start: self.start.0,
            end: self.end.0,
            closed: self.closed,
            more: !self.at_tail,
            envelope: false,
            state_offsets: false,
        }
    }
}

/// Plans a read of at most `want_bytes` bytes.
///
/// # Errors
/// When the offset is beyond the tail, or the bytes there are deleted.
pub fn plan(row: &StreamRow, read_from: ReadPosition, want_bytes: u64) -> Result<ReadPlan, ReadRefusal> {
    let StreamRow { tail, earliest, .. } = *row;
    let start = match read_from {
        ReadPosition::Start => earliest,
        ReadPosition::Now => tail,
        ReadPosition::At(offset) if offset > tail => return Err(ReadRefusal::BeyondTail { tail }),
        ReadPosition::At(offset) if offset < earliest => return Err(ReadRefusal::Trimmed { earliest }),
        ReadPosition::At(offset) => offset,
    };
    let end = Offset(start.0.saturating_add(want_bytes)).min(tail);
    Ok(ReadPlan::of(row, start, end))
}
