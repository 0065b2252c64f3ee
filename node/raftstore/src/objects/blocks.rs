//! Block reads: each block of an object is fetched once for all readers that want it now, and cached.
//!
//! Sequential reads fetch the next blocks ahead, several with one call: each call costs time and money.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Shared, join_all};
use net::rt;

use super::cache::BlockId;
use super::error::ColdReadError;
use super::store::{Fetching, InFlight, ReadAhead, State, Store, count};

/// A block, as a reader finds it.
enum Block {
    /// In memory.
    Cached(Bytes),
    /// Being fetched for this reader.
    Started(SharedFetch, usize),
    /// Being fetched for another reader, for some time already.
    Joined(SharedFetch, usize),
}

/// A fetch, shared by its readers. With it goes the position of the wanted block.
type SharedFetch = Shared<Fetching>;

/// One block of a call, once it is there.
async fn block_of(row: SharedFetch, place: usize) -> Result<Bytes, ColdReadError> {
    row.await.map(|blocks| blocks[place].clone())
}

fn id(key: &Arc<str>, number: u64) -> BlockId {
    let key = key.clone();
    BlockId { key, number }
}

impl State {
    /// The first of these blocks that is neither cached nor on its way; none if the object ends before, or that is not
    /// known yet.
    fn first_missing(&mut self, key: &Arc<str>, numbers: Range<u64>, block_bytes: u64) -> Option<u64> {
        for number in numbers {
            let id = id(key, number);
            match self.cache.get(&id) {
                Some(bytes) if (bytes.len() as u64) < block_bytes => return None,
                Some(_) => {}
                None => return (!self.in_flight.contains_key(&id)).then_some(number),
            }
        }
        None
    }
}

impl Store {
    /// A range of an object, shorter only at its end.
    pub(super) async fn range(
        self: &Arc<Self>,
        key: &Arc<str>,
        range: Range<u64>,
        read_ahead: ReadAhead,
    ) -> Result<Bytes, ColdReadError> {
        let block = self.options.block_bytes.max(1);
        let first = range.start / block;
        let last = range.end.saturating_sub(1).max(range.start) / block;
        let wanted = self.wanted(key, first..last + 1);
        let whole = (first..)
            .zip(wanted)
            .map(|(number, wanted)| self.wait_for_block(key, number, wanted));
        let mut blocks = Vec::new();
        for found in join_all(whole).await {
            blocks.push(found?);
        }
        let goes_on = blocks
            .last()
            .is_some_and(|block_bytes| block_bytes.len() as u64 == block);
        if read_ahead == ReadAhead::IfSequential && goes_on && self.is_sequential(key, first) {
            self.fetch_ahead(key, last);
        }
        let cut = |number: u64, bytes: &Bytes| {
            let at = |offset: u64| {
                let inside = offset.saturating_sub(number * block);
                usize::try_from(inside).unwrap_or(usize::MAX).min(bytes.len())
            };
            bytes.slice(at(range.start)..at(range.end))
        };
        let pieces: Vec<Bytes> = (first..)
            .zip(&blocks)
            .map(|(number, bytes)| cut(number, bytes))
            .collect();
        // Always a copy: a slice would keep all blocks of its call in memory after their eviction.
        Ok(pieces.concat().into())
    }

    /// Waits for a block. The call that a reader joined may be near the end of its timeout: then the block is fetched
    /// once more, with a whole one.
    async fn wait_for_block(
        self: &Arc<Self>,
        key: &Arc<str>,
        number: u64,
        wanted: Block,
    ) -> Result<Bytes, ColdReadError> {
        match wanted {
            Block::Cached(bytes) => Ok(bytes),
            Block::Started(row, place) => block_of(row, place).await,
            Block::Joined(row, place) => match block_of(row, place).await {
                Err(ColdReadError::Unreachable { .. }) => match self.wanted(key, number..number + 1).pop() {
                    Some(Block::Started(row, place) | Block::Joined(row, place)) => block_of(row, place).await,
                    Some(Block::Cached(bytes)) => Ok(bytes),
                    None => Ok(Bytes::new()),
                },
                found => found,
            },
        }
    }

    /// Whether the block before this one was read recently.
    fn is_sequential(&self, key: &Arc<str>, number: u64) -> bool {
        number == 0 || self.state().cache.get(&id(key, number - 1)).is_some()
    }

    /// Fetches the next blocks, half of the read-ahead with each call, so that some arrive while others are read. Not
    /// while so many are on their way that they would evict each other.
    fn fetch_ahead(self: &Arc<Self>, key: &Arc<str>, last: u64) {
        let (ahead, block) = (self.options.read_ahead, self.options.block_bytes.max(1));
        let (end, at_once) = (last + 1 + ahead, ahead.div_ceil(2));
        let missing = {
            let mut state = self.state();
            let in_flight = state.in_flight.len() as u64 + at_once;
            let has_room = in_flight * block <= self.options.cache_bytes as u64 / 2;
            let missing = state.first_missing(key, last + 1..end, block);
            missing.filter(|missing| has_room && missing + at_once <= end)
        };
        if let Some(missing) = missing {
            // The call runs in a task of its own; a reader finds the blocks, or joins.
            drop(self.wanted(key, missing..missing + at_once));
        }
    }

    /// Finds blocks in memory or on their way, and fetches the others, consecutive ones with one call.
    fn wanted(self: &Arc<Self>, key: &Arc<str>, numbers: Range<u64>) -> Vec<Block> {
        let (mut blocks, mut missing) = (Vec::new(), None);
        let mut state = self.state();
        for number in numbers.clone() {
            let id = id(key, number);
            let known = match state.cache.get(&id) {
                Some(bytes) => {
                    count(&self.traffic.hits, 1);
                    Some(Block::Cached(bytes))
                }
                None => state.in_flight.get(&id).and_then(|in_flight| {
                    let row = in_flight.row.upgrade()?;
                    Some(Block::Joined(row, in_flight.place))
                }),
            };
            match known {
                Some(known) => {
                    if let Some(from) = missing.take() {
                        blocks.extend(self.fetch(&mut state, key, from..number));
                    }
                    blocks.push(known);
                }
                None => drop(missing.get_or_insert(number)),
            }
        }
        if let Some(from) = missing {
            blocks.extend(self.fetch(&mut state, key, from..numbers.end));
        }
        blocks
    }

    /// Begins to fetch blocks, in a task of its own: a reader that gives up stops no other, and leaves no call behind
    /// that nothing drives.
    fn fetch(self: &Arc<Self>, state: &mut State, key: &Arc<str>, numbers: Range<u64>) -> Vec<Block> {
        let (store, of, row) = (self.clone(), key.clone(), numbers.clone());
        let fetching = async move { store.fetched(&of, row).await }.boxed().shared();
        for (place, number) in numbers.clone().enumerate() {
            let in_flight = fetching.downgrade().map(|row| InFlight { row, place });
            state
                .in_flight
                .extend(in_flight.map(|in_flight| (id(key, number), in_flight)));
        }
        drop(rt::spawn("cold fetch", fetching.clone().map(drop)));
        let last_used = |(place, _)| Block::Started(fetching.clone(), place);
        numbers.enumerate().map(last_used).collect()
    }

    async fn fetched(self: &Arc<Self>, key: &Arc<str>, numbers: Range<u64>) -> Result<Arc<[Bytes]>, ColdReadError> {
        let ids: Vec<BlockId> = numbers.map(|number| id(key, number)).collect();
        let found = self.from_disk_or_store(key, &ids).await;
        let batch = ids.first().map_or(0, |id| id.number)..ids.last().map_or(0, |id| id.number + 1);
        let mut state = self.state();
        for id in &ids {
            state.in_flight.remove(id);
        }
        let found = found?;
        for (id, bytes) in ids.into_iter().zip(found.iter()) {
            state.cache.put(id, bytes.clone(), batch.clone());
        }
        Ok(found)
    }

    async fn from_disk_or_store(
        self: &Arc<Self>,
        key: &Arc<str>,
        ids: &[BlockId],
    ) -> Result<Arc<[Bytes]>, ColdReadError> {
        let on_disk = join_all(ids.iter().map(|id| self.read_disk_cache(id))).await;
        count(&self.traffic.disk_hits, on_disk.iter().flatten().count() as u64);
        let is_missing = |found: &Option<Bytes>| found.is_none();
        let (Some(first), Some(last)) = (
            on_disk.iter().position(is_missing),
            on_disk.iter().rposition(is_missing),
        ) else {
            return Ok(on_disk.into_iter().flatten().collect());
        };
        let block = self.options.block_bytes;
        let whole = self
            .get(key, ids[first].number * block..(ids[last].number + 1) * block)
            .await?;
        let cut = |place: usize| {
            let at = |place: usize| {
                let at = place as u64 * block;
                usize::try_from(at).unwrap_or(usize::MAX).min(whole.len())
            };
            whole.slice(at(place)..at(place + 1))
        };
        let found: Arc<[Bytes]> = (0..)
            .zip(on_disk)
            .map(|(place, on_disk)| on_disk.unwrap_or_else(|| cut(place - first)))
            .collect();
        if let Some(on_disk) = self.on_disk.clone() {
            let fetched = ids.iter().cloned().zip(found.iter().cloned());
            on_disk.keep(fetched.take(last + 1).skip(first).collect());
        }
        Ok(found)
    }

    async fn read_disk_cache(&self, id: &BlockId) -> Option<Bytes> {
        self.on_disk.as_ref()?.get(id).await
    }

    /// Removes the blocks of a range from the caches: they are wrong.
    pub(super) fn forget(&self, key: &Arc<str>, range: &Range<u64>) {
        let block = self.options.block_bytes.max(1);
        for number in range.start / block..=range.end / block {
            let id = id(key, number);
            self.state().cache.remove(&id);
            if let Some(on_disk) = &self.on_disk {
                on_disk.remove(&id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use storage::cold::ColdStore;
    use storage::memory::MemoryColdStore;

    use super::super::store::Options;
    use super::*;

    const BLOCK: usize = 1000;

    async fn store(object: &[u8], read_ahead: u64) -> Arc<Store> {
        let cold = MemoryColdStore::new();
        let put = cold.put_if_absent("a", vec![Bytes::copy_from_slice(object)]);
        put.await.expect("a place");
        let options = Options {
            block_bytes: BLOCK as u64,
            cache_bytes: 100 * BLOCK,
            read_ahead,
            patience: Duration::from_secs(5),
            hedge_after: Duration::from_secs(5),
        };
        Arc::new(Store::new(Arc::new(cold), options))
    }

    #[test]
    fn a_sequential_read_fetches_the_next_blocks_several_at_a_time_and_each_once() {
        let of = |blocks: usize, more: usize| -> Vec<u8> {
            let bytes = (0..blocks * BLOCK + more).map(|at| (at % 251) as u8);
            bytes.collect()
        };
        for (object, read_ahead, gets) in [
            (of(9, 10), 4, 6),
            (of(10, 0), 4, 6),
            (of(9, 10), 8, 4),
            (of(9, 10), 1, 10),
            (of(9, 10), 0, 10),
        ] {
            net_testkit::run(async {
                let (store, key) = (store(&object, read_ahead).await, Arc::from("a"));
                for _ in 0..2 {
                    let mut read = Vec::new();
                    while read.len() < object.len() {
                        let at = read.len() as u64;
                        read.extend(
                            store
                                .range(&key, at..at + 300, ReadAhead::IfSequential)
                                .await
                                .expect("bytes"),
                        );
                        while !store.state().in_flight.is_empty() {
                            rt::sleep(Duration::from_millis(1)).await;
                        }
                    }
                    assert!(read == object);
                }
                assert_eq!(store.traffic().now().gets, gets, "{} ahead", read_ahead);
            });
        }
    }

    #[test]
    fn a_range_shares_no_memory_with_its_block() {
        net_testkit::run(async {
            let (store, key) = (store(&[7; BLOCK], 0).await, Arc::from("a"));
            let read = store.range(&key, 10..20, ReadAhead::Never).await.expect("bytes");
            assert_eq!(read.try_into_mut().map(|own| own.capacity()), Ok(10));
        });
    }

    #[test]
    fn a_range_of_many_blocks_is_one_call_except_for_cached_ones() {
        net_testkit::run(async {
            let object = vec![7; 10 * BLOCK];
            let (store, key) = (store(&object, 0).await, Arc::from("a"));
            let block = BLOCK as u64;
            store
                .range(&key, 4 * block..5 * block, ReadAhead::IfSequential)
                .await
                .expect("bytes");
            let read = store
                .range(&key, block / 2..20 * block, ReadAhead::IfSequential)
                .await
                .expect("bytes");
            assert_eq!(read.len(), 10 * BLOCK - BLOCK / 2);
            assert_eq!(store.traffic().now().gets, 3);
        });
    }

    #[test]
    fn the_read_ahead_continues_after_cached_blocks_up_to_the_end_of_the_object() {
        // The first read fetches block 0, and then 1 and 2. The second one fetches 3 and 4.
        for (len, gets) in [(10 * BLOCK, 3), (2 * BLOCK + 10, 2)] {
            net_testkit::run(async {
                let (store, key) = (store(&vec![7; len], 4).await, Arc::from("a"));
                for _ in 0..3 {
                    store.range(&key, 0..1, ReadAhead::IfSequential).await.expect("bytes");
                    while !store.state().in_flight.is_empty() {
                        rt::sleep(Duration::from_millis(1)).await;
                    }
                }
                assert_eq!(store.traffic().now().gets, gets, "{len} bytes");
            });
        }
    }
}
