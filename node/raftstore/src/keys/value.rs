//! Values of the index that do not belong to the stream state machine: positions, locations of chunks, and counters.

use std::ops::Range;

use bytes::Bytes;
use node_model::stream::versioned::{self, stored};
use node_model::stream::{BadFormat, FrameLen, ObjectId, Offset};
use serde::{Deserialize, Serialize};
use storage::journal::Position;

use super::times::CommitTimes;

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
    /// Where other appends end in it, counted from its first byte, ascending. Empty until it is joined or tiered.
    pub cuts: Vec<u32>,
    /// When its appends were committed. All chunks of a long append have the same time.
    pub times: CommitTimes,
    /// The checksum of each part between its cuts, if it was [joined](Chunk::is_joined) in the journal; otherwise
    /// empty.
    pub checksums: Vec<u32>,
}

/// What is needed to read the bytes of a [`Chunk`]. Every stored form of a chunk begins with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct ChunkRef {
    /// As [`Chunk::location`].
    pub location: Location,
    /// As [`Chunk::len`].
    pub len: u32,
    /// As [`Chunk::crc32c`].
    pub crc32c: u32,
}

impl ChunkRef {
    /// Reads the beginning of the stored form of a chunk, which is several times faster than [`Chunk::decode`].
    ///
    /// # Errors
    /// When those bytes are damaged or of an unknown version.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        if let [
            CHUNK_VERSION..=TIMED_COLD_CHUNK_VERSION | JOINED_CHUNK_VERSION,
            fields @ ..,
        ] = bytes
            && let Ok(chunk) = postcard::from_bytes(fields)
        {
            return Ok(chunk);
        }
        if let [FRAMED_CHUNK_VERSION, fields @ ..] = bytes
            && let Ok((mut chunk, _ends, frame_len)) = postcard::from_bytes::<(Self, bool, FrameLen)>(fields)
        {
            chunk.location.set_frame_len(frame_len);
            return Ok(chunk);
        }
        Chunk::decode(bytes).map(|chunk| Self::from(&chunk))
    }
}

impl From<&Chunk> for ChunkRef {
    fn from(chunk: &Chunk) -> Self {
        let Chunk {
            location, len, crc32c, ..
        } = *chunk;
        Self { location, len, crc32c }
    }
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
    fn set_frame_len(&mut self, frame_len: FrameLen) {
        if let Self::Cold(location) = self {
            location.frame_len = frame_len;
        }
    }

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectLocation {
    /// The object, among those of the group.
    pub object: ObjectId,
    /// Offset in the object.
    pub offset: u64,
    /// Encoded separately, and only in the forms of log format 11.
    #[serde(skip)]
    pub frame_len: FrameLen,
}

/// An object that chunks of a group refer to. Sizes are uncompressed.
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

/// Version byte of a [`Chunk`] in the journal with a commit time, which follows the fields of [`CHUNK_VERSION`].
const TIMED_CHUNK_VERSION: u8 = 3;

/// Version byte of a [`Chunk`] in the object store with [`CommitTimes`], which follow the fields of [`COLD_CHUNK_VERSION`].
const TIMED_COLD_CHUNK_VERSION: u8 = 4;

/// Version byte of a compressed [`Chunk`] in the object store: as [`TIMED_COLD_CHUNK_VERSION`], with the [`FrameLen`]
/// before the lengths of the appends.
const FRAMED_CHUNK_VERSION: u8 = 5;

/// Version byte of a joined [`Chunk`]. The checksums of its parts follow the fields of [`TIMED_COLD_CHUNK_VERSION`].
const JOINED_CHUNK_VERSION: u8 = 6;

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
        let before = std::iter::once(&0).chain(&self.cuts);
        let lens: Vec<u32> = self.cuts.iter().zip(before).map(|(cut, before)| cut - before).collect();
        match (self.location, self.times.first_ms) {
            (Location::Journal(_), _) if self.is_joined() => {
                let checksums: Vec<_> = self.checksums.iter().map(|crc| crc.to_le_bytes()).collect();
                versioned::encode(JOINED_CHUNK_VERSION, &(chunk, lens, &self.times, checksums))
            }
            (Location::Journal(_), None) => versioned::encode(CHUNK_VERSION, &chunk),
            (Location::Journal(_), Some(time_ms)) => versioned::encode(TIMED_CHUNK_VERSION, &(chunk, time_ms)),
            (Location::Cold(ObjectLocation { frame_len, .. }), first_ms) => match first_ms {
                _ if frame_len.is_some() => {
                    versioned::encode(FRAMED_CHUNK_VERSION, &(chunk, frame_len, lens, &self.times))
                }
                None => versioned::encode(COLD_CHUNK_VERSION, &(chunk, lens)),
                Some(_) => versioned::encode(TIMED_COLD_CHUNK_VERSION, &(chunk, lens, &self.times)),
            },
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are damaged or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        let what = "chunk row";
        let untimed = CommitTimes::default();
        let mut checksums = Vec::<[u8; 4]>::new();
        let (chunk, lens, times): (StoredChunk, Vec<u32>, CommitTimes) = match bytes.first() {
            Some(&CHUNK_VERSION) => (versioned::decode(what, CHUNK_VERSION, bytes)?, Vec::new(), untimed),
            Some(&JOINED_CHUNK_VERSION) => {
                let fields: (StoredChunk, Vec<u32>, CommitTimes);
                (fields, checksums) = versioned::decode(what, JOINED_CHUNK_VERSION, bytes)?;
                let (chunk, lens, _) = &fields;
                let last_cut: u64 = lens.iter().copied().map(u64::from).sum();
                if checksums.len() != lens.len() + 1 || last_cut >= chunk.len.into() {
                    let because = "the parts of a joined chunk are inconsistent".to_owned();
                    return Err(BadFormat::Damaged { what, because });
                }
                fields
            }
            Some(&COLD_CHUNK_VERSION) => {
                let (chunk, lens) = versioned::decode(what, COLD_CHUNK_VERSION, bytes)?;
                (chunk, lens, untimed)
            }
            Some(&TIMED_CHUNK_VERSION) => {
                let (chunk, time_ms) = versioned::decode(what, TIMED_CHUNK_VERSION, bytes)?;
                (chunk, Vec::new(), CommitTimes::single(Some(time_ms)))
            }
            Some(&TIMED_COLD_CHUNK_VERSION) => versioned::decode(what, TIMED_COLD_CHUNK_VERSION, bytes)?,
            _ => {
                let (mut chunk, frame_len, lens, times): (StoredChunk, _, _, _) =
                    versioned::decode(what, FRAMED_CHUNK_VERSION, bytes)?;
                chunk.location.set_frame_len(frame_len);
                (chunk, lens, times)
            }
        };
        if times.count() > lens.len() + 1 {
            let because = format!("{} commit times for {} appends", times.count(), lens.len() + 1);
            return Err(BadFormat::Damaged { what, because });
        }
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
            times,
            checksums: checksums.into_iter().map(u32::from_le_bytes).collect(),
        })
    }

    /// Offsets of the stream at which appends end in this chunk, which itself ends at `end`: strictly ascending, with
    /// `end` last if an append ends there.
    pub fn append_ends(&self, end: Offset) -> impl Iterator<Item = Offset> + '_ {
        let start = end.0.saturating_sub(self.len.into());
        let inside = self.cuts.iter().map(move |cut| Offset(start + u64::from(*cut)));
        inside.chain(self.ends.then_some(end))
    }

    /// The last `len` bytes of a chunk that is not joined. The caller sets their location and checksum.
    #[must_use]
    pub fn suffix(&self, len: u32) -> Self {
        let skipped = self.len - len;
        let dropped = self.cuts.partition_point(|cut| *cut <= skipped);
        Self {
            len,
            cuts: self.cuts[dropped..].iter().map(|cut| cut - skipped).collect(),
            times: self.part_times().skip(dropped).collect(),
            checksums: Vec::new(),
            ..*self
        }
    }

    /// The bytes at some offsets of a chunk that is not joined, and ends at `end`. The caller sets their location and
    /// checksum. They count as the end of an append, as the offset of a fork does.
    #[must_use]
    pub fn piece(&self, end: Offset, range: &Range<Offset>) -> Self {
        let len = self.len - (end.0 - range.end.0) as u32;
        let cuts = self.cuts.partition_point(|cut| *cut < len);
        let prefix = Self {
            len,
            ends: self.ends || len < self.len,
            cuts: self.cuts[..cuts].to_vec(),
            times: self.part_times().take(cuts + 1).collect(),
            checksums: Vec::new(),
            ..*self
        };
        prefix.suffix((range.end.0 - range.start.0) as u32)
    }

    /// Its offsets, if it ends at `end`.
    #[must_use]
    pub fn range(&self, end: Offset) -> Range<Offset> {
        Offset(end.0.saturating_sub(self.len.into()))..end
    }

    /// The commit time of each part between its cuts, in Unix milliseconds: one for each of [`Chunk::append_ends`], and one more if
    /// the last append continues in the next chunk.
    pub fn part_times(&self) -> impl Iterator<Item = Option<u64>> + '_ {
        self.times.of_parts(self.cuts.len() + 1)
    }
}

/// What the chunks of a group refer to in a journal segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SegmentRow {
    /// Bytes.
    pub live: u64,
    /// A lower bound of the log entries that hold these bytes. 0 in the rows of releases before 0.3.0.
    pub entries: u64,
}

impl SegmentRow {
    /// The stored form: a [`number`] for each field, but none for 0 entries.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let both = ((u128::from(self.live) << 64) | u128::from(self.entries)).to_be_bytes();
        Bytes::copy_from_slice(if self.entries == 0 { &both[..8] } else { &both })
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When it is not one or two numbers.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        let (live, entries) = bytes.split_at(bytes.len().min(8));
        Ok(Self {
            live: number::decode(live)?,
            entries: if entries.is_empty() {
                0
            } else {
                number::decode(entries)?
            },
        })
    }
}

/// Counters and other single numbers, stored as eight bytes.
pub mod number {
    use bytes::Bytes;
    use node_model::stream::BadFormat;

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
