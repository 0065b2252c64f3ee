//! Errors of the journal. They can be cloned, because one error may go to many waiting callers.

use std::{fmt, io, sync::Arc};

use super::record::Position;

/// An error of the journal.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalError {
    /// A disk operation failed. A failed write, sync or creation poisons the journal.
    #[error("cannot {doing} journal file {file}: {error}")]
    Io {
        /// The operation, as a verb.
        doing: &'static str,
        /// The file or folder, as the trait `Disk` names it.
        file: String,
        /// The disk's error.
        error: Arc<io::Error>,
    },
    /// A write or a sync failed earlier. The journal accepts nothing more: a retried sync may report success for lost data, so
    /// the node must end.
    #[error("the journal rejects writes after an earlier failure: {reason}")]
    Poisoned {
        /// The first error.
        reason: Arc<str>,
    },
    /// The journal was closed, or its commit loop was dropped. Whether the records were stored is unknown.
    #[error("the journal is closed")]
    Closed,
    /// Synced bytes are missing or have changed.
    #[error(
        "the journal is corrupt in segment {segment:016x} at byte {offset}: {what}. Acknowledged records may be \
         lost, so the node cannot start. Keep its data directory, and run `holdfast recover`"
    )]
    Damaged {
        /// The segment.
        segment: u64,
        /// The first byte that has changed.
        offset: u64,
        /// What was found there, in words.
        what: String,
    },
    /// The file has a format version that this program doesn't know.
    #[error(
        "journal segment {segment:016x} has format version {found}, but this binary supports version {known}. Use \
         the Holdfast version that wrote it"
    )]
    Version {
        /// The segment.
        segment: u64,
        /// The version of the file.
        found: u16,
        /// The version of this program.
        known: u16,
    },
    /// The file belongs to another journal.
    #[error(
        "journal segment {segment:016x} belongs to another journal; check that this is the node's own data directory"
    )]
    Foreign {
        /// The segment.
        segment: u64,
    },
    /// A read from a segment that was freed.
    #[error("journal segment {} was freed; cannot read at byte {}", .position.segment, .position.offset)]
    Freed {
        /// The position of the read.
        position: Position,
    },
    /// A read from a position without a record.
    #[error("the journal has no record at byte {} of segment {}", .position.offset, .position.segment)]
    Nowhere {
        /// The position of the read.
        position: Position,
    },
    /// The record is larger than [`MAX_PAYLOAD`](super::MAX_PAYLOAD).
    #[error("a record of {bytes} bytes exceeds the journal's limit of {max} bytes")]
    TooLarge {
        /// The size of its payload.
        bytes: u64,
        /// The largest payload.
        max: u64,
    },
    /// The segment can't be freed, because it is still written to or doesn't exist.
    #[error("cannot free journal segment {segment:016x}: {why}")]
    NotFreeable {
        /// The segment.
        segment: u64,
        /// The reason.
        why: &'static str,
    },
}

impl JournalError {
    pub(super) fn io(doing: &'static str, file: impl fmt::Display, error: io::Error) -> JournalError {
        JournalError::Io {
            doing,
            file: file.to_string(),
            error: Arc::new(error),
        }
    }

    pub(super) fn damaged(segment: u64, offset: u64, what: impl Into<String>) -> JournalError {
        JournalError::Damaged {
            segment,
            offset,
            what: what.into(),
        }
    }
}

/// Whether an operation failed because the disk is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Adds the operation and the file to a disk's error.
pub(super) trait WithContext<T> {
    /// `Err` becomes [`JournalError::Io`].
    fn context(self, doing: &'static str, file: impl fmt::Display) -> Result<T, JournalError>;
}

impl<T> WithContext<T> for io::Result<T> {
    fn context(self, doing: &'static str, file: impl fmt::Display) -> Result<T, JournalError> {
        self.map_err(|error| JournalError::io(doing, file, error))
    }
}
