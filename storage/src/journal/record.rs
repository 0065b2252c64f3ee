//! Records of the journal, and their locations.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The largest payload of one record, in bytes.
pub const MAX_PAYLOAD: u64 = 1 << 30;

/// The kind of a record. Callers write the first six. The others belong to the journal, and recovery doesn't return them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum RecordKind {
    /// A log entry of a group. It replaces all entries of its group with the same or a higher index.
    Entry = 1,
    /// The vote of a group; the latest one is valid.
    Vote = 2,
    /// Removes the entries from `index` on.
    Truncate = 3,
    /// Removes the entries up to and including `index`; the latest one is valid.
    Purge = 4,
    /// Bytes received with a snapshot.
    Hot = 5,
    /// The commit index of a group; the latest one is valid.
    Committed = 6,
    /// The set of all segments that were ever freed.
    Released = 7,
    /// The last record of a segment; `index` is the next segment.
    End = 8,
    /// If it begins a batch, proves that everything before it was synced. With `index` 1 it ends a repeated checkpoint.
    Seal = 9,
}

impl RecordKind {
    const ALL: [RecordKind; 9] = {
        use RecordKind::{Committed, End, Entry, Hot, Purge, Released, Seal, Truncate, Vote};
        [Entry, Vote, Truncate, Purge, Hot, Committed, Released, End, Seal]
    };

    /// The kind with this number in the format.
    pub(super) fn from_byte(byte: u8) -> Option<RecordKind> {
        RecordKind::ALL.get(usize::from(byte).checked_sub(1)?).copied()
    }

    /// Whether callers write this kind, and get it back from recovery.
    pub fn is_callers(self) -> bool {
        self < RecordKind::Released
    }
}

/// A record to append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The kind.
    pub kind: RecordKind,
    /// The group that it belongs to.
    pub group: u32,
    /// The log index, or what [`RecordKind`] says.
    pub index: u64,
    /// The term.
    pub term: u64,
    /// The bytes, in pieces; large ones are never copied. At most [`MAX_PAYLOAD`] in all.
    pub payload: Vec<Bytes>,
}

impl Record {
    /// A record that the journal writes for itself.
    pub(super) fn internal(kind: RecordKind, group: u32, index: u64, payload: Vec<Bytes>) -> Record {
        Record {
            kind,
            group,
            index,
            term: 0,
            payload,
        }
    }

    /// The length of the payload in bytes.
    pub fn payload_len(&self) -> u64 {
        self.payload.iter().map(|piece| piece.len() as u64).sum()
    }
}

/// A position in the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The segment.
    pub segment: u64,
    /// The byte in the segment. For a record: the first byte of its payload.
    pub offset: u64,
}

impl Position {
    pub(super) const fn new(segment: u64, offset: u64) -> Position {
        Position { segment, offset }
    }
}

/// The location of a record's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RecordLocation {
    /// The first byte of the payload.
    pub position: Position,
    /// The length of the payload in bytes.
    pub payload_len: u32,
}

impl RecordLocation {
    /// The location of a refused record. No segment has this number.
    pub const NOWHERE: RecordLocation = RecordLocation {
        position: Position::new(u64::MAX, 0),
        payload_len: 0,
    };
}

/// A record that recovery has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredRecord {
    /// The kind; never one of the journal's own.
    pub kind: RecordKind,
    /// The group that it belongs to.
    pub group: u32,
    /// The log index, or what [`RecordKind`] says.
    pub index: u64,
    /// The term.
    pub term: u64,
    /// The location of the payload.
    pub location: RecordLocation,
    /// The verified payload. It is a slice of the read buffer: copy what is kept, or a megabyte stays in memory with it.
    pub payload: Bytes,
    /// Whether the journal repeated the record at the beginning of a segment.
    pub repeated: bool,
}
