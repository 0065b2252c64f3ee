//! Clipping: an erasure removes the trimmed bytes at the beginning of a chunk in the journal.
//!
//! It is a command because tiering and repair need the same chunk boundaries on all replicas.

use serde::{Deserialize, Serialize};

use super::offset::Offset;

/// A chunk whose beginning is trimmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clip {
    /// The incarnation of its stream.
    pub incarnation: u64,
    /// The first byte to keep.
    pub earliest: Offset,
    /// One past its last byte.
    pub end: Offset,
    /// Checksum of the bytes to keep.
    pub crc32c: u32,
}
