//! Tail cache: the newest bytes of all streams of a node, for tailing readers.
//!
//! Bounded by bytes, first in, first out: each append adds an entry, and a queue costs it less than an order by use. Entries share their
//! bytes with the log's cache and with the readers.

use crate::ids::GroupId;
use std::collections::VecDeque;
use std::sync::PoisonError;

use bytes::Bytes;
use net::rt::Mutex;
use rustc_hash::FxHashMap;

/// Bytes that an entry takes besides its content.
const OVERHEAD: usize = 128;

/// Group and incarnation.
type StreamKey = (GroupId, u64);

/// Recent bytes of streams.
pub struct TailCache {
    bytes_max: usize,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The entries of each stream, with the offset of their first byte, in order of offsets.
    streams: FxHashMap<StreamKey, VecDeque<(u64, Bytes)>>,
    /// Stream, offset and size of each entry, oldest first. An entry that is put again keeps its position.
    order: VecDeque<(StreamKey, u64, usize)>,
    bytes: usize,
}

impl TailCache {
    /// A cache of up to `bytes_max`, overhead included.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            inner: Mutex::default(),
        }
    }

    /// Adds bytes of a stream from an offset on.
    pub fn put(&self, group: GroupId, incarnation: u64, offset: u64, bytes: Bytes) {
        let size = bytes.len() + OVERHEAD;
        if size > self.bytes_max {
            return;
        }
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let stream = (group, incarnation);
        // Most streams have one entry or none: a queue that starts empty would reserve space for four.
        let entries = inner
            .streams
            .entry(stream)
            .or_insert_with(|| VecDeque::with_capacity(1));
        // An append follows the last entry.
        if entries.back().is_none_or(|(last, _)| *last < offset) {
            entries.push_back((offset, bytes));
        } else {
            match entries.binary_search_by_key(&offset, |(offset, _)| *offset) {
                Ok(at) => {
                    entries[at].1 = bytes;
                    return;
                }
                Err(at) => entries.insert(at, (offset, bytes)),
            }
        }
        inner.order.push_back((stream, offset, size));
        inner.bytes += size;
        while inner.bytes > self.bytes_max {
            inner.evict_oldest();
        }
    }

    /// The bytes from `offset` to the end of their entry, if there is one.
    pub fn get(&self, group: GroupId, incarnation: u64, offset: u64) -> Option<Bytes> {
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let entries = inner.streams.get(&(group, incarnation))?;
        let after = entries.partition_point(|(first, _)| *first <= offset);
        let (first, bytes) = entries.get(after.checked_sub(1)?)?;
        let skip = usize::try_from(offset - first).ok()?;
        (skip < bytes.len()).then(|| bytes.slice(skip..))
    }

    /// By how much it is larger than it may be.
    pub(crate) fn excess(&self) -> usize {
        self.bytes().saturating_sub(self.bytes_max)
    }

    /// The present size, overhead included.
    pub fn bytes(&self) -> usize {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner).bytes
    }
}

impl Inner {
    fn evict_oldest(&mut self) {
        let Some((stream, offset, size)) = self.order.pop_front() else {
            return;
        };
        self.bytes -= size;
        if let Some(entries) = self.streams.get_mut(&stream) {
            // Nearly always the first.
            if let Ok(at) = entries.binary_search_by_key(&offset, |(offset, _)| *offset) {
                entries.remove(at);
            }
            if entries.is_empty() {
                self.streams.remove(&stream);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_found_by_any_of_its_offsets() {
        let cache = TailCache::new(10_000);
        cache.put(GroupId(1), 7, 100, Bytes::from_static(b"hello"));
        assert_eq!(cache.get(GroupId(1), 7, 100).unwrap(), "hello");
        assert_eq!(cache.get(GroupId(1), 7, 104).unwrap(), "o");
        assert_eq!(cache.get(GroupId(1), 7, 105), None);
        assert_eq!(cache.get(GroupId(1), 7, 99), None);
        assert_eq!(cache.get(GroupId(1), 8, 100), None);
        assert_eq!(cache.get(GroupId(2), 7, 100), None);
    }

    #[test]
    fn entries_out_of_order_are_found_replaced_and_evicted() {
        let cache = TailCache::new(3 * (10 + OVERHEAD));
        for (offset, byte) in [(20, 2), (0, 0), (10, 1), (0, 7)] {
            cache.put(GroupId(1), 1, offset, vec![byte; 10].into());
        }
        let first = |offset| cache.get(GroupId(1), 1, offset).map(|bytes| bytes[0]);
        assert_eq!([first(0), first(10), first(20)], [Some(7), Some(1), Some(2)]);
        cache.put(GroupId(1), 1, 30, vec![3; 10].into());
        assert_eq!(
            [first(0), first(10), first(20), first(30)],
            [Some(7), Some(1), None, Some(3)]
        );
        cache.put(GroupId(1), 2, 0, vec![8; 10].into());
        cache.put(GroupId(1), 3, 0, vec![9; 10].into());
        cache.put(GroupId(1), 4, 0, vec![10; 10].into());
        assert_eq!([first(0), first(10), first(30)], [None; 3]);
        assert_eq!(cache.bytes(), 3 * (10 + OVERHEAD));
    }

    #[test]
    fn the_oldest_entries_are_evicted_first() {
        let cache = TailCache::new(3 * (10 + OVERHEAD));
        for offset in 0..10 {
            cache.put(GroupId(1), 1, offset * 10, vec![offset as u8; 10].into());
            assert!(cache.bytes() <= 3 * (10 + OVERHEAD));
        }
        assert_eq!(cache.get(GroupId(1), 1, 69), None);
        assert_eq!(cache.get(GroupId(1), 1, 70).unwrap()[0], 7);
        cache.put(GroupId(1), 1, 1000, vec![0; 10_000].into());
        assert_eq!(cache.get(GroupId(1), 1, 1000), None);
    }
}
