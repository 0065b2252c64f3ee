//! Stored runs, the unit of verification and caching, and how they are combined into range requests.

use std::ops::Range;

use bytes::Bytes;
use node_model::ids::GroupId;
use storage::checksum;

use super::frame;
use crate::keys::{ChunkRef, Location, ObjectLocation};

/// A run of one stream's bytes in an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredRun {
    /// The group that owns the object.
    pub group: GroupId,
    /// The object, and the position in it.
    pub location: ObjectLocation,
    /// Length of the uncompressed bytes.
    pub len: u32,
    /// Checksum of the uncompressed bytes.
    pub crc32c: u32,
}

impl StoredRun {
    /// The run of a chunk; `None` if it is not in the object store.
    #[must_use]
    pub fn of(group: GroupId, chunk: &ChunkRef) -> Option<Self> {
        let Location::Cold(location) = chunk.location else {
            return None;
        };
        Some(Self {
            group,
            location,
            len: chunk.len,
            crc32c: chunk.crc32c,
        })
    }

    /// The range that it occupies in its object.
    pub(super) fn range(&self) -> Range<u64> {
        let ObjectLocation { offset, frame_len, .. } = self.location;
        offset..offset + u64::from(frame_len.map_or(self.len, u32::from))
    }

    /// Whether these are its uncompressed bytes.
    pub(super) fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && checksum::crc32c(bytes) == self.crc32c
    }

    /// Its verified bytes, from a response that begins at offset `from` of the object; `None` if they are corrupt or
    /// truncated. They share no memory with the response, so that the cache frees what it evicts.
    pub(super) fn decode(&self, response: &[u8], from: u64) -> Option<Bytes> {
        let Range { start, end } = self.range();
        let stored = response.get((start - from) as usize..(end - from) as usize)?;
        let bytes = match self.location.frame_len {
            Some(_) => frame::decompress(stored, self.len as usize).ok()?,
            None => Bytes::copy_from_slice(stored),
        };
        self.matches(&bytes).then_some(bytes)
    }
}

/// The uncompressed length of runs.
pub(super) fn total_len(runs: &[StoredRun]) -> u64 {
    runs.iter().map(|run| u64::from(run.len)).sum()
}

/// Which runs share a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Coalescing {
    /// A request ends once its gaps and uncompressed runs reach this size.
    pub(super) request_bytes: u64,
    /// The longest gap of unwanted bytes before a run, unless the run itself is longer.
    pub(super) gap_bytes: u64,
}

impl Coalescing {
    /// How many of the first runs one request fetches.
    pub(super) fn count<'a>(self, runs: impl IntoIterator<Item = &'a StoredRun>) -> usize {
        let (mut previous, mut bytes) = (None, 0);
        let joined = runs.into_iter().map_while(|run| {
            if let Some(previous) = previous.replace(run) {
                bytes += self.gap(previous, run).filter(|_| bytes < self.request_bytes)?;
            }
            bytes += u64::from(run.len);
            Some(())
        });
        joined.count()
    }

    /// The gap between two runs, if one request may span it.
    fn gap(self, previous: &StoredRun, run: &StoredRun) -> Option<u64> {
        let gap = run.location.offset.checked_sub(previous.range().end)?;
        let is_same_object = (previous.group, previous.location.object) == (run.group, run.location.object);
        (is_same_object && gap <= self.gap_bytes.max(run.len.into())).then_some(gap)
    }
}
