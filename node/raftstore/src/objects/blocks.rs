//! Blocks: aligned ranges of objects, which the short runs of many streams are read from.
//!
//! An export reads streams by name, and an object holds thousands of them in another order. So a reader for a copy
//! reserves the block around each short run, and the first fetch loads it for all. Other readers reserve none.
//!
//! If the objects are much larger than the cache, most blocks would be evicted before their second use. So a block
//! replaces another only for *credit*, which reads earn in proportion to their length. That bounds the wasted traffic.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lru::LruCache;
use net::rt::Instant;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use tokio::sync::OnceCell;

use super::error::ColdReadError;
use super::run::StoredRun;

/// A run is short up to this part of a block. Blocks overlap by as much, so that one of them has the whole run.
const SHORT_PART: u64 = 16;

/// This part of the cache always remains for runs.
const RUNS_PART: u64 = 8;

/// The credit for each byte that is read. More than one, so that a reader in the order of the objects never runs out.
const CREDIT_PER_BYTE: u64 = 2;

/// A block that no copy has used for so long is dropped.
const IDLE_AFTER: Duration = Duration::from_secs(60);

/// The memory of an entry besides its bytes.
const ENTRY_BYTES: u64 = 256;

/// The object of a block, and its offset there.
type BlockKey = (GroupId, ObjectId, u64);

/// A range of an object as it is stored: compressed, and not verified.
pub(super) struct Block {
    key: BlockKey,
    pub(super) range: Range<u64>,
    pub(super) bytes: OnceCell<Result<Bytes, ColdReadError>>,
}

struct Entry {
    block: Arc<Block>,
    /// That of the whole range, until the block is loaded.
    size: u64,
    used: Instant,
}

/// The blocks that are reserved or loaded.
pub(super) struct Blocks {
    entries: LruCache<BlockKey, Entry>,
    block_bytes: u64,
    size: u64,
    size_max: u64,
    credit: u64,
}

impl Blocks {
    pub(super) fn new(block_bytes: u64, cache_bytes: u64) -> Self {
        Self {
            entries: LruCache::unbounded(),
            block_bytes: block_bytes.max(1),
            size: 0,
            size_max: cache_bytes - cache_bytes / RUNS_PART,
            credit: 0,
        }
    }

    /// Their memory, in bytes.
    pub(super) fn size(&self) -> usize {
        self.size as usize
    }

    /// `None` unless the run is short.
    fn key(&self, run: &StoredRun) -> Option<BlockKey> {
        let Range { start, end } = run.range();
        let key = (run.group, run.location.object, start - start % self.block_bytes);
        (end - start <= self.block_bytes / SHORT_PART).then_some(key)
    }

    /// Reserves the block of a run, if there is memory or credit for it.
    pub(super) fn reserve(&mut self, run: &StoredRun, now: Instant) {
        let Some(key @ (_, _, offset)) = self.key(run) else {
            return;
        };
        let Range { start, end } = run.range();
        self.credit = self.size_max.min(self.credit + (end - start) * CREDIT_PER_BYTE);
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.used = now;
            return;
        }
        self.drop_idle(now);
        let len = self.block_bytes + self.block_bytes / SHORT_PART;
        let size = len + ENTRY_BYTES;
        if self.size + size > self.size_max {
            // This also rejects a block that is larger than the cache.
            let Some(left) = self.credit.checked_sub(size) else {
                return;
            };
            self.credit = left;
        }
        let block = Arc::new(Block {
            key,
            range: offset..offset + len,
            bytes: OnceCell::new(),
        });
        self.entries.put(key, Entry { block, size, used: now });
        self.size += size;
        while self.size > self.size_max {
            self.drop_oldest();
        }
    }

    /// The block of a run, if it is reserved.
    pub(super) fn get(&self, run: &StoredRun) -> Option<Arc<Block>> {
        Some(self.entries.peek(&self.key(run)?)?.block.clone())
    }

    /// Records the length of a loaded block, or drops one that failed.
    pub(super) fn settle(&mut self, block: &Arc<Block>, len: Option<usize>) {
        let entry = self.entries.peek_mut(&block.key);
        let Some(entry) = entry.filter(|entry| Arc::ptr_eq(&entry.block, block)) else {
            return;
        };
        self.size -= entry.size;
        if let Some(len) = len {
            entry.size = entry.size.min(len as u64 + ENTRY_BYTES);
            self.size += entry.size;
        } else {
            self.entries.pop(&block.key);
        }
    }

    pub(super) fn drop_idle(&mut self, now: Instant) {
        while self
            .entries
            .peek_lru()
            .is_some_and(|(_, oldest)| oldest.used + IDLE_AFTER <= now)
        {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        self.size -= self.entries.pop_lru().map_or(0, |(_, entry)| entry.size);
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.size = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::ObjectLocation;

    const BLOCK: u64 = 100_000;
    const CACHE: u64 = 10 * BLOCK;
    const RUN: u64 = 1000;

    fn run(number: u64) -> StoredRun {
        let location = ObjectLocation {
            object: ObjectId { term: 1, sequence: 0 },
            offset: number * RUN + 1,
            frame_len: None,
        };
        StoredRun {
            group: GroupId(0),
            location,
            len: RUN as u32,
            crc32c: 0,
        }
    }

    /// The requests and bytes that reading these runs takes.
    fn traffic(blocks: &mut Blocks, now: Instant, numbers: impl Iterator<Item = u64>) -> (u64, u64) {
        let (mut requests, mut bytes) = (0, 0);
        for run in numbers.map(run) {
            blocks.reserve(&run, now);
            assert!(blocks.size < CACHE);
            let block = blocks.get(&run);
            let range = block.as_ref().map_or(run.range(), |block| block.range.clone());
            assert!(range.start <= run.range().start && run.range().end <= range.end);
            if block.is_none_or(|block| block.bytes.set(Ok(Bytes::new())).is_ok()) {
                requests += 1;
                bytes += range.end - range.start;
            }
        }
        (requests, bytes)
    }

    fn scattered(count: u64) -> impl Iterator<Item = u64> {
        (0..count).map(move |number| number * 7919 % count)
    }

    #[test]
    fn each_block_is_fetched_once_if_all_fit_or_they_are_read_in_order() {
        let (mut blocks, now) = (Blocks::new(BLOCK, CACHE), Instant::from_nanos(0));
        assert_eq!(traffic(&mut blocks, now, scattered(800)).0, 8);
        assert_eq!(traffic(&mut blocks, now, 800..10_800).0, 100);
    }

    #[test]
    fn scattered_reads_of_large_objects_waste_bounded_traffic_and_do_not_hinder_a_later_copy() {
        let (mut blocks, now) = (Blocks::new(BLOCK, CACHE), Instant::from_nanos(0));
        let (_, bytes) = traffic(&mut blocks, now, scattered(10_000));
        assert!(bytes <= CACHE + (1 + CREDIT_PER_BYTE) * 10_000 * RUN, "{bytes}");
        let others = scattered(800).map(|number| number + 20_000);
        assert_eq!(traffic(&mut blocks, now + IDLE_AFTER, others).0, 8);
    }

    #[test]
    fn a_block_needs_a_cache_that_holds_it_and_a_failed_one_is_dropped() {
        let now = Instant::from_nanos(0);
        assert_eq!(traffic(&mut Blocks::new(BLOCK, BLOCK), now, 0..500), (500, 500 * RUN));
        let mut blocks = Blocks::new(BLOCK, CACHE);
        blocks.reserve(&run(0), now);
        let block = blocks.get(&run(1)).unwrap();
        blocks.settle(&block, Some(7));
        assert_eq!(blocks.size, 7 + ENTRY_BYTES);
        blocks.settle(&block, None);
        assert!(blocks.size == 0 && blocks.get(&run(0)).is_none());
    }
}
