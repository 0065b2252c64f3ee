//! Memory cache of blocks, bounded by bytes; the least recently used goes first.
//!
//! Blocks fetched with one call share one piece of memory, so they are evicted together.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::eviction::SizedLru;

/// A block of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlockId {
    pub(super) key: Arc<str>,
    pub(super) number: u64,
}

/// Blocks by key and number.
#[derive(Debug)]
pub(super) struct Cache {
    bytes_max: usize,
    blocks: SizedLru<BlockId, CachedBlock>,
}

#[derive(Debug)]
struct CachedBlock {
    bytes: Bytes,
    /// The blocks fetched with the same call.
    batch: Range<u64>,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            blocks: SizedLru::new(bytes_max),
        }
    }

    pub(super) fn get(&mut self, id: &BlockId) -> Option<Bytes> {
        self.blocks.get(id).map(|block| block.bytes.clone())
    }

    /// Adds a block that was fetched with others, or alone.
    pub(super) fn put(&mut self, id: BlockId, bytes: Bytes, batch: Range<u64>) {
        if bytes.len() > self.bytes_max {
            return self.remove(&id);
        }
        let size = bytes.len();
        self.blocks.insert(id, CachedBlock { bytes, batch }, size);
        while let Some((oldest, evicted)) = self.blocks.pop_excess() {
            for number in evicted.batch.clone() {
                let key = oldest.key.clone();
                let beside = BlockId { key, number };
                let cached = self.blocks.peek(&beside);
                if cached.is_some_and(|block| block.batch == evicted.batch) {
                    self.remove(&beside);
                }
            }
        }
    }

    pub(super) fn remove(&mut self, id: &BlockId) {
        drop(self.blocks.remove(id));
    }

    pub(super) fn bytes(&self) -> usize {
        self.blocks.size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> BlockId {
        BlockId {
            key: "object".into(),
            number,
        }
    }

    fn put(cache: &mut Cache, number: u64, len: usize) {
        cache.put(id(number), Bytes::from(vec![number as u8; len]), number..number + 1);
    }

    #[test]
    fn the_least_recently_used_block_goes_first() {
        let mut cache = Cache::new(30);
        for number in 0..3 {
            put(&mut cache, number, 10);
        }
        assert!(cache.get(&id(0)).is_some());
        put(&mut cache, 3, 10);
        assert_eq!(cache.bytes(), 30);
        assert!(cache.get(&id(1)).is_none(), "the oldest");
        assert!([0, 2, 3].iter().all(|number| cache.get(&id(*number)).is_some()));
        cache.remove(&id(0));
        put(&mut cache, 4, 31);
        assert_eq!(cache.bytes(), 20, "a block larger than the cache is not kept");
    }

    #[test]
    fn blocks_that_share_memory_are_evicted_together() {
        let mut cache = Cache::new(50);
        for number in 0..3 {
            cache.put(id(number), Bytes::from_static(&[0; 10]), 0..3);
        }
        put(&mut cache, 3, 10);
        // Fetched again since, alone.
        put(&mut cache, 1, 10);
        assert!(cache.get(&id(2)).is_some());
        put(&mut cache, 4, 20);
        let kept: Vec<u64> = (0..5).filter(|number| cache.get(&id(*number)).is_some()).collect();
        assert_eq!((kept, cache.bytes()), (vec![1, 3, 4], 40));
    }
}
