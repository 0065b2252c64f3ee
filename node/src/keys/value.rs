//! Values of the index that do not belong to the stream state machine: positions, locations of chunks, and counters.

use serde::{Deserialize, Serialize};
use storage::journal::Position;

use crate::stream::versioned::{self, stored};
use crate::stream::{BadFormat, ObjectId, Offset};

/// The last entry that a group has applied. Written in the same batch as its changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// Its log id, as `replication` encodes it.
    pub log_id: Vec<u8>,
    /// The group's time after it, in Unix milliseconds.
    pub last_now_ms: u64,
}

/// A run of a stream's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// Location of its first byte.
    pub location: Location,
    /// Length in bytes. The run begins at the key's `end` minus this.
    pub len: u32,
    /// Checksum of the bytes, which every read from a disk verifies.
    pub crc32c: u32,
    /// Whether an append ends with it: longer appends take several chunks.
    pub ends: bool,
    /// Where other appends end in it, counted from its first byte, ascending. Empty in the journal, where a chunk
    /// belongs to one append; tiering joins chunks to longer ones.
    pub cuts: Vec<u32>,
}

/// Where bytes are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Location {
    /// In the journal of this node.
    Journal(Position),
    /// In an object of the object store.
    Cold(ObjectLocation),
}

impl Location {
    /// The position in the journal, if the bytes are there.
    #[must_use]
    pub fn in_journal(self) -> Option<Position> {
        match self {
            Self::Journal(position) => Some(position),
            Self::Cold(_) => None,
        }
    }
}

/// A location in an object of the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectLocation {
    /// The object, among those of the group.
    pub object: ObjectId,
    /// Offset in the object.
    pub offset: u64,
}

/// An object that chunks of a group refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObjectRow {
    /// How many of its bytes chunks refer to.
    pub live: u64,
    /// How many it was at first.
    pub len: u64,
}

/// The first byte of a stream that is still in the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotRow {
    /// Its offset.
    pub from: Offset,
    /// When it arrived, in Unix milliseconds of the group's time.
    pub since_ms: u64,
}

stored!(Applied, 1, "applied row");
stored!(ObjectRow, 1, "object row");
stored!(HotRow, 1, "hot row");

/// Version byte of a [`Chunk`] in the journal.
const CHUNK_VERSION: u8 = 1;

/// Version byte of a [`Chunk`] in the object store.
const COLD_CHUNK_VERSION: u8 = 2;

/// What both kinds of chunks store. Those in the object store are followed by the lengths of the appends that end in
/// them: small numbers, which take little room.
#[derive(Serialize, Deserialize)]
struct StoredChunk {
    location: Location,
    len: u32,
    crc32c: u32,
    ends: bool,
}

impl Chunk {
    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let chunk = StoredChunk {
            location: self.location,
            len: self.len,
            crc32c: self.crc32c,
            ends: self.ends,
        };
        match self.location {
            Location::Journal(_) => versioned::encode(CHUNK_VERSION, &chunk),
            Location::Cold(_) => {
                let before = std::iter::once(&0).chain(&self.cuts);
                let lens: Vec<u32> = self.cuts.iter().zip(before).map(|(cut, before)| cut - before).collect();
                versioned::encode(COLD_CHUNK_VERSION, &(chunk, lens))
            }
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are damaged or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        let what = "chunk row";
        let (chunk, lens): (StoredChunk, Vec<u32>) = match bytes.first() {
            Some(&CHUNK_VERSION) => (versioned::decode(what, CHUNK_VERSION, bytes)?, Vec::new()),
            _ => versioned::decode(what, COLD_CHUNK_VERSION, bytes)?,
        };
        let cuts = lens.into_iter().scan(0_u32, |at, len| {
            *at = at.saturating_add(len);
            Some(*at)
        });
        Ok(Self {
            location: chunk.location,
            len: chunk.len,
            crc32c: chunk.crc32c,
            ends: chunk.ends,
            cuts: cuts.collect(),
        })
    }

    /// Offsets of the stream at which appends end in this chunk, which itself ends at `end`: strictly ascending, with
    /// `end` last if an append ends there.
    pub fn append_ends(&self, end: Offset) -> impl Iterator<Item = Offset> + '_ {
        let start = end.0.saturating_sub(self.len.into());
        let inside = self.cuts.iter().map(move |cut| Offset(start + u64::from(*cut)));
        inside.chain(self.ends.then_some(end))
    }
}

/// Counters and other single numbers, stored as eight bytes.
pub mod number {
    use bytes::Bytes;

    use crate::stream::BadFormat;

    /// The stored form: big-endian.
    #[must_use]
    pub fn encode(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When it is not eight bytes.
    pub fn decode(bytes: &[u8]) -> Result<u64, BadFormat> {
        let eight = bytes.try_into().map_err(|_| BadFormat::Damaged {
            what: "index number",
            because: format!("expected 8 bytes, found {}", bytes.len()),
        })?;
        Ok(u64::from_be_bytes(eight))
    }
}
