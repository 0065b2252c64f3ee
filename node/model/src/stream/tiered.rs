//! Tiering: bytes of a group that are in the object store now. The only command that concerns no single stream.
//!
//! It changes nothing that a client could see. An object is valid only if the leader that wrote it still led when it
//! proposed the command. Each leader numbers its objects within its own term, so no name is used twice. And once a
//! leader of a later term has applied all earlier entries, an object of an earlier term that nothing refers to will
//! never be referred to: it may be deleted.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::name::StreamName;
use super::offset::Offset;

/// The length of the zstd frame in which bytes are stored; `None` if they are stored uncompressed. All other lengths
/// and all checksums are those of the uncompressed bytes.
pub type FrameLen = Option<NonZeroU32>;

/// An object of a group in the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The Raft term of the leader that wrote it.
    pub term: u64,
    /// How many objects that leader had written before.
    pub sequence: u64,
}

/// An object, and what it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tiered {
    /// The object. It is complete and durable.
    pub object: ObjectId,
    /// How many bytes of streams are in it.
    pub bytes: u64,
    /// Runs in it. Those of one object may be spread over several commands, so that none takes long to apply.
    pub runs: Vec<TieredRun>,
}

/// A run of a stream's bytes in an object. It begins and ends where chunks of the stream do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredRun {
    /// The incarnation of the stream, or the blob.
    pub incarnation: u64,
    /// Its first byte.
    pub start: Offset,
    /// Length in bytes.
    pub len: u32,
    /// Its offset in the object.
    pub at: u64,
    /// Checksum of its bytes.
    pub crc32c: u32,
    /// Encoded after the command, from log format 11 on.
    #[serde(skip)]
    pub frame_len: FrameLen,
}

impl TieredRun {
    /// One past its last byte.
    #[must_use]
    pub fn end(&self) -> Offset {
        Offset(self.start.0.saturating_add(self.len.into()))
    }
}

impl Tiered {
    /// The stream name of this command.
    #[must_use]
    pub fn placeholder_stream() -> StreamName {
        StreamName::of_bucket("_cold")
    }

    /// Whether the object is valid in an entry that the leader of this term proposed.
    #[must_use]
    pub fn is_valid_in(&self, term: u64) -> bool {
        self.object.term == term
    }
}
