//! Errors of reads.

use std::io;

use crate::objects::ColdReadError;

/// Why bytes cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// They were deleted meanwhile.
    #[error("the data has been deleted")]
    Gone,
    /// They do not match their checksum, and could not be repaired. Never served.
    #[error("corrupt data in journal segment {segment:016x} at offset {offset}")]
    Damaged {
        /// The segment.
        segment: u64,
        /// The first byte of the chunk.
        offset: u64,
    },
    /// They are in the cold store, and cannot be read there.
    #[error(transparent)]
    Cold(#[from] ColdReadError),
    /// The disk or the index failed.
    #[error("read failed: {0}")]
    Io(#[from] io::Error),
}
