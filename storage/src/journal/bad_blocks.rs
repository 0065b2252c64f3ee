//! Bad blocks: a disk reports a bad sector as an error, and so do ZFS and Btrfs for a flipped bit.
//!
//! A block that fails repeatedly reads as zeros here. Its records then fail their checksums, and are repaired like any other corruption.
//! Zeros also mark the end of the journal, so recovery must [check](BadBlocks::may_hide_tail) that it has not mistaken a bad block for it.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::{Bytes, BytesMut};

use super::{
    format::{self, RECORD_HEADER_LEN},
    record::Position,
    verify::Verified,
};
use crate::{
    disk::{Disk, File, Fut, Space},
    error::{READ_ATTEMPTS, is_media_error},
};

/// A page of the kernel's cache, which is read and written as a whole.
const BLOCK: u64 = 4096;

/// The blocks of a journal whose last read has failed, by their first byte. Clones are the same.
///
/// With each is what repairs have written to it. A write makes a drive remap the sector, but if the block stays unreadable, that copy is
/// served until the process exits.
#[derive(Clone, Default)]
pub(super) struct BadBlocks {
    blocks: Arc<Mutex<BTreeMap<Position, Option<Vec<u8>>>>>,
    /// Whether a bad block is never read again.
    is_final: bool,
}

impl BadBlocks {
    /// For a journal that is only read. Nothing repairs it, and a drive may take many seconds for each failure.
    pub(super) fn without_retries() -> Self {
        Self {
            is_final: true,
            ..Self::default()
        }
    }

    /// Whether a range has a block that is not read again.
    fn is_given_up(&self, segment: u64, range: &Range<u64>) -> bool {
        self.is_final && self.blocks().range(overlapping(segment, range)).next().is_some()
    }

    /// The same disk, on which the bad blocks of segments read as zeros and are recorded here.
    pub(super) fn masking(&self, inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
        let bad = self.clone();
        Arc::new(MaskedDisk { inner, bad })
    }

    fn blocks(&self) -> MutexGuard<'_, BTreeMap<Position, Option<Vec<u8>>>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn forget(&self, segment: u64, range: Range<u64>) {
        let mut blocks = self.blocks();
        while let Some((&block, _)) = blocks.range(overlapping(segment, &range)).next() {
            blocks.remove(&block);
        }
    }

    /// A bad block that may hold acknowledged records after those that a recovery has found.
    pub(super) fn may_hide_tail(&self, verified: &Verified) -> Option<Position> {
        let last = verified.last.as_ref();
        let (segment, end) = last.map_or((0, 0), |last| (last.id, last.end));
        let is_suspect = |block: &Position| {
            // If readable zeros follow the last record, no later block was ever written, in this segment or the next.
            let is_next = match block.segment > segment {
                true => last.is_none_or(|last| !last.is_open()),
                false => block.offset < end + RECORD_HEADER_LEN,
            };
            is_next || verified.tail.is_some()
        };
        let blocks = self.blocks();
        let later = blocks.range(Position::new(segment, end / BLOCK * BLOCK)..);
        later.map(|(block, _)| *block).find(is_suspect)
    }

    /// Extends a repair to the whole of the bad blocks that it touches, but not past `limit`. For a partial write, the kernel would read
    /// the block first, and fail. Returns the offset and the bytes to write.
    pub(super) fn widen(&self, at: Position, bytes: Bytes, limit: u64) -> (u64, Bytes) {
        let range = at.offset..at.offset + bytes.len() as u64;
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for (block, repaired) in self.blocks().range_mut(overlapping(at.segment, &range)) {
            let content = repaired.get_or_insert_with(|| vec![0; BLOCK as usize]);
            let within = |offset: u64| (offset.clamp(block.offset, block.offset + BLOCK) - block.offset) as usize;
            let (from, to) = (within(range.start), within(range.end));
            let skipped = block.offset.saturating_sub(range.start) as usize;
            content[from..to].copy_from_slice(&bytes[skipped..skipped + to - from]);
            before.extend_from_slice(&content[..from]);
            after.extend_from_slice(&content[to..within(limit).max(to)]);
        }
        if before.is_empty() && after.is_empty() {
            return (at.offset, bytes);
        }
        let widened = [&before[..], &bytes[..], &after[..]].concat();
        (at.offset - before.len() as u64, widened.into())
    }
}

/// The blocks that overlap a range of a segment.
fn overlapping(segment: u64, range: &Range<u64>) -> Range<Position> {
    Position::new(segment, range.start / BLOCK * BLOCK)..Position::new(segment, range.end)
}

fn segment_of(path: &str) -> Option<u64> {
    path.rsplit('/').next().and_then(format::segment_of)
}

struct MaskedDisk {
    inner: Arc<dyn Disk>,
    bad: BadBlocks,
}

impl MaskedDisk {
    fn masked(&self, segment: Option<u64>, inner: Arc<dyn File>) -> Arc<dyn File> {
        let bad = self.bad.clone();
        match segment {
            Some(segment) => Arc::new(MaskedFile { inner, segment, bad }),
            None => inner,
        }
    }
}

impl Disk for MaskedDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let (segment, creating) = (segment_of(path), self.inner.create(path));
        Box::pin(async move { Ok(self.masked(segment, creating.await?)) })
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let (segment, opening) = (segment_of(path), self.inner.open(path));
        Box::pin(async move { Ok(self.masked(segment, opening.await?)) })
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.inner.list(folder)
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        if let Some(segment) = segment_of(path) {
            self.bad.forget(segment, 0..u64::MAX);
        }
        self.inner.remove(path)
    }

    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        self.inner.sync_dir(folder)
    }

    fn space(&self) -> Fut<'_, io::Result<Option<Space>>> {
        self.inner.space()
    }
}

struct MaskedFile {
    inner: Arc<dyn File>,
    segment: u64,
    bad: BadBlocks,
}

impl MaskedFile {
    /// Reads block by block, so that only the bad ones are lost.
    async fn read_blocks(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let end = offset.saturating_add(len as u64).min(self.inner.len().await?);
        let (mut bytes, mut at) = (BytesMut::new(), offset);
        while at < end {
            let to = end.min(at / BLOCK * BLOCK + BLOCK);
            bytes.extend_from_slice(&self.read_in_block(at..to).await?);
            at = to;
        }
        Ok(bytes.freeze())
    }

    async fn read_in_block(&self, range: Range<u64>) -> io::Result<Bytes> {
        let len = (range.end - range.start) as usize;
        let (segment, offset) = (self.segment, range.start / BLOCK * BLOCK);
        let follows_bad = self.bad.is_given_up(segment, &(offset.saturating_sub(1)..offset));
        let attempts = match self.bad.is_given_up(segment, &range) {
            true => 0,
            // Bad sectors come in runs, so this error is unlikely to be transient.
            false if follows_bad => 1,
            false => READ_ATTEMPTS,
        };
        for _ in 0..attempts {
            match self.inner.read_at(range.start, len).await {
                Err(error) if is_media_error(&error) => {}
                read => return read.inspect(|_| self.bad.forget(self.segment, range)),
            }
        }
        let mut blocks = self.bad.blocks();
        let repaired = blocks.entry(Position::new(segment, offset)).or_insert_with(|| {
            if !follows_bad {
                tracing::error!(segment, offset, "a block of the journal is unreadable; check the disk");
            }
            None
        });
        let from = (range.start - offset) as usize;
        Ok(match repaired {
            Some(content) => Bytes::copy_from_slice(&content[from..from + len]),
            None => vec![0; len].into(),
        })
    }
}

impl File for MaskedFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        self.inner.write_at(offset, pieces)
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move {
            let range = offset..offset.saturating_add(len as u64);
            if self.bad.is_given_up(self.segment, &range) {
                return self.read_blocks(offset, len).await;
            }
            match self.inner.read_at(offset, len).await {
                Err(error) if is_media_error(&error) => self.read_blocks(offset, len).await,
                read => read.inspect(|bytes| self.bad.forget(self.segment, offset..offset + bytes.len() as u64)),
            }
        })
    }

    fn read_cached(&self, offset: u64, len: usize) -> Option<Bytes> {
        self.inner.read_cached(offset, len)
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        self.inner.sync()
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        self.inner.set_len(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_covers_the_bad_blocks_at_its_ends_and_keeps_earlier_repairs() {
        let bad = BadBlocks::default();
        bad.blocks().insert(Position::new(1, BLOCK), None);
        let widen = |offset, bytes: &'static [u8], limit| bad.widen(Position::new(1, offset), bytes.into(), limit);
        assert_eq!(widen(8, b"ab", u64::MAX), (8, Bytes::from_static(b"ab")));
        let (offset, bytes) = widen(BLOCK - 1, b"cd", u64::MAX);
        assert_eq!((offset, &bytes[..3], bytes.len()), (BLOCK - 1, &b"cd\0"[..], 4097));
        assert_eq!(
            widen(BLOCK + 2, b"e", BLOCK + 4),
            (BLOCK, Bytes::from_static(b"d\0e\0"))
        );
    }
}
