//! Clipping: an erasure removes the dead bytes of a chunk in the journal that also has live ones.
//!
//! It is a command because tiering and repair need the same chunk boundaries on all replicas.

use std::ops::Range;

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

/// A chunk of a source, with dead bytes after live ones. Its pieces replace it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Carve {
    /// The incarnation of its stream.
    pub incarnation: u64,
    /// Its offsets. A chunk with others is left alone.
    pub chunk: Range<Offset>,
    /// The bytes to keep, in order.
    pub pieces: Vec<KeptPiece>,
}

/// Consecutive live bytes of a chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptPiece {
    /// Their offsets.
    pub range: Range<Offset>,
    /// Their checksum.
    pub crc32c: u32,
}
