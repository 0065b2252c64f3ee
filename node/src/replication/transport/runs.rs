//! Runs of bytes in a snapshot, as they are described between nodes and in backups.

use serde::{Deserialize, Serialize};
use storage::journal::Position;

use crate::keys::{Chunk, Location, ObjectLocation};
use crate::replication::state_machine::rows::LocatedChunk;

/// A run of bytes that the sender has in its journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) incarnation: u64,
    pub(crate) end: u64,
    pub(crate) len: u32,
    pub(crate) crc32c: u32,
    pub(crate) ends: bool,
}

impl Run {
    pub(crate) fn of(located: &LocatedChunk) -> Self {
        Self {
            incarnation: located.incarnation,
            end: located.end.0,
            len: located.chunk.len,
            crc32c: located.chunk.crc32c,
            ends: located.chunk.ends,
        }
    }

    /// Its chunk, if it is at this position of the receiver's journal.
    pub(crate) fn chunk(&self, position: Position) -> Chunk {
        Chunk {
            location: Location::Journal(position),
            len: self.len,
            crc32c: self.crc32c,
            ends: self.ends,
            cuts: Vec::new(),
        }
    }
}

/// A run of bytes in the cold store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColdRun {
    pub(crate) incarnation: u64,
    pub(crate) end: u64,
    pub(crate) location: ObjectLocation,
    len: u32,
    crc32c: u32,
    ends: bool,
    cuts: Vec<u32>,
}

impl ColdRun {
    /// `None`: the chunk is in the journal.
    pub(crate) fn of(located: &LocatedChunk) -> Option<Self> {
        let chunk = &located.chunk;
        let Location::Cold(location) = chunk.location else {
            return None;
        };
        Some(Self {
            incarnation: located.incarnation,
            end: located.end.0,
            location,
            len: chunk.len,
            crc32c: chunk.crc32c,
            ends: chunk.ends,
            cuts: chunk.cuts.clone(),
        })
    }

    pub(crate) fn into_chunk(self) -> Chunk {
        Chunk {
            location: Location::Cold(self.location),
            len: self.len,
            crc32c: self.crc32c,
            ends: self.ends,
            cuts: self.cuts,
        }
    }
}
