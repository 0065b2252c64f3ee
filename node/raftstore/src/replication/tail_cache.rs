//! Tail cache: the newest bytes of all streams of a node, for tailing readers.
//!
//! Bounded by bytes, first in, first out: each append adds an entry, and a queue costs it less than an order by use. Entries share their
//! bytes with the log's cache and with the readers. A group that nothing reads bypasses the cache, so that its buffers are freed while
//! they are still in the CPU's caches, and do not evict the bytes of other groups.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use net::rt::{Mutex, Quantum};
use node_model::ids::GroupId;
use node_model::stream::Offset;
use rustc_hash::FxHashMap;

/// Bytes that an entry takes besides its content.
const OVERHEAD: usize = 128;

/// A group bypasses the cache once it has added this much, or the size of the cache, since it last had a reader.
const UNREAD_BYTES_MAX: Quantum = Quantum::new(512..=1 << 20);

/// Group and incarnation.
type StreamKey = (GroupId, u64);

/// Recent bytes of streams.
pub struct TailCache {
    bytes_max: usize,
    inner: Mutex<Inner>,
}

/// An append that a group has applied.
pub(crate) struct AppliedAppend {
    pub(crate) incarnation: u64,
    pub(crate) offset: Offset,
    pub(crate) bytes: Bytes,
    pub(crate) time_ms: Option<u64>,
}

struct Entry {
    /// The offset of the first byte.
    offset: u64,
    bytes: Bytes,
    /// The commit time, which spares a live reader a seek in the index.
    time_ms: Option<u64>,
}

#[derive(Default)]
struct Inner {
    /// The entries of each stream, in order of offsets. Those from another node may overlap those of the local replica.
    streams: FxHashMap<StreamKey, VecDeque<Entry>>,
    /// Stream, offset and size of each entry, oldest first. An entry that is put again keeps its position.
    order: VecDeque<(StreamKey, u64, usize)>,
    bytes: usize,
    /// What each group has added since it last had a reader.
    unread: FxHashMap<GroupId, usize>,
}

impl TailCache {
    /// A cache of up to `bytes_max`, overhead included.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            inner: Mutex::default(),
        }
    }

    /// Adds the appends that a group has applied, unless the group has no readers.
    pub(crate) fn put_applied(&self, group: GroupId, has_waiters: bool, appends: Vec<AppliedAppend>) {
        if appends.is_empty() {
            return;
        }
        let mut inner = self.inner.acquire();
        let unread = inner.unread.entry(group).or_default();
        if has_waiters {
            *unread = 0;
        } else if *unread < UNREAD_BYTES_MAX.get().min(self.bytes_max) {
            *unread += appends
                .iter()
                .map(|append| append.bytes.len() + OVERHEAD)
                .sum::<usize>();
        } else {
            return;
        }
        drop(inner);
        for append in appends {
            self.put_timed(group, append.incarnation, append.offset.0, append.bytes, append.time_ms);
        }
    }

    /// Adds bytes of a stream from an offset on, with the commit time of all of them if it is known.
    pub(crate) fn put_timed(&self, group: GroupId, incarnation: u64, offset: u64, bytes: Bytes, time_ms: Option<u64>) {
        let size = bytes.len() + OVERHEAD;
        if size > self.bytes_max {
            return;
        }
        let mut inner = self.inner.acquire();
        let stream = (group, incarnation);
        // Most streams have one entry or none: a queue that starts empty would reserve space for four.
        let entries = inner
            .streams
            .entry(stream)
            .or_insert_with(|| VecDeque::with_capacity(1));
        let entry = Entry { offset, bytes, time_ms };
        // An append follows the last entry.
        if entries.back().is_none_or(|last| last.offset < offset) {
            entries.push_back(entry);
        } else {
            match entries.binary_search_by_key(&offset, |entry| entry.offset) {
                Ok(at) => {
                    // Another length would falsify the size.
                    if entries[at].bytes.len() == entry.bytes.len() {
                        entries[at] = entry;
                    }
                    return;
                }
                Err(at) => entries.insert(at, entry),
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
        let mut inner = self.inner.acquire();
        inner.unread.insert(group, 0);
        let entry = inner.find((group, incarnation), offset)?;
        Some(entry.bytes.slice((offset - entry.offset) as usize..))
    }

    /// Removes the entries that begin within a range, and returns their bytes, which may have gaps. Their size stays
    /// counted until their turn to be evicted.
    pub(crate) fn take(&self, group: GroupId, incarnation: u64, range: Range<Offset>) -> Vec<u8> {
        let mut inner = self.inner.acquire();
        let Some(entries) = inner.streams.get_mut(&(group, incarnation)) else {
            return Vec::new();
        };
        let [from, to] = [range.start, range.end].map(|at| entries.partition_point(|entry| entry.offset < at.0));
        let taken: Vec<Bytes> = entries.drain(from..to).map(|entry| entry.bytes).collect();
        drop(inner);
        taken.concat()
    }

    /// The end and the commit time of the entry with the byte at `offset`, if there is one with a time.
    pub(crate) fn time(&self, group: GroupId, incarnation: u64, offset: u64) -> Option<(u64, u64)> {
        let inner = self.inner.acquire();
        let entry = inner.find((group, incarnation), offset)?;
        Some((entry.offset + entry.bytes.len() as u64, entry.time_ms?))
    }

    /// By how much it is larger than it may be.
    pub(crate) fn excess(&self) -> usize {
        self.bytes().saturating_sub(self.bytes_max)
    }

    /// The present size, overhead included.
    pub fn bytes(&self) -> usize {
        self.inner.acquire().bytes
    }
}

impl Inner {
    fn find(&self, stream: StreamKey, offset: u64) -> Option<&Entry> {
        let entries = self.streams.get(&stream)?;
        let after = entries.partition_point(|entry| entry.offset <= offset);
        let entry = entries.get(after.checked_sub(1)?)?;
        (offset - entry.offset < entry.bytes.len() as u64).then_some(entry)
    }

    fn evict_oldest(&mut self) {
        let Some((stream, offset, size)) = self.order.pop_front() else {
            return;
        };
        self.bytes -= size;
        if let Some(entries) = self.streams.get_mut(&stream) {
            // Nearly always the first, and a search would touch cold memory.
            if entries.front().is_some_and(|first| first.offset == offset) {
                entries.pop_front();
            } else if let Ok(at) = entries.binary_search_by_key(&offset, |entry| entry.offset) {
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

    impl TailCache {
        fn put(&self, group: GroupId, incarnation: u64, offset: u64, bytes: Bytes) {
            self.put_timed(group, incarnation, offset, bytes, None);
        }
    }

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
    fn overlapping_entries_keep_their_bytes_times_and_size() {
        let cache = TailCache::new(10_000);
        cache.put(GroupId(1), 1, 0, Bytes::from_static(b"ab"));
        cache.put_timed(GroupId(1), 1, 0, Bytes::from_static(b"abcd"), Some(5));
        cache.put_timed(GroupId(1), 1, 1, Bytes::from_static(b"bcd"), Some(5));
        assert_eq!(cache.get(GroupId(1), 1, 0).unwrap(), "ab");
        assert_eq!(cache.get(GroupId(1), 1, 2).unwrap(), "cd");
        let times = [0, 2, 4].map(|offset| cache.time(GroupId(1), 1, offset));
        assert_eq!(times, [None, Some((4, 5)), None]);
        assert_eq!(cache.bytes(), 5 + 2 * OVERHEAD);
    }

    #[test]
    fn a_group_is_cached_only_while_it_has_readers() {
        let cache = TailCache::new(100 * UNREAD_BYTES_MAX.get());
        let mut incarnation = 0;
        let mut is_cached = |group, has_waiters| {
            let before = cache.bytes();
            incarnation += 1;
            let appends = vec![AppliedAppend {
                incarnation,
                offset: Offset(0),
                bytes: vec![0; UNREAD_BYTES_MAX.get()].into(),
                time_ms: None,
            }];
            cache.put_applied(GroupId(group), has_waiters, appends);
            cache.bytes() > before
        };
        assert!(is_cached(1, false));
        assert!(!is_cached(1, false));
        assert!(is_cached(2, false), "another group");
        assert_eq!(cache.get(GroupId(1), 2, 0), None);
        assert!(is_cached(1, false), "after a miss");
        assert!(!is_cached(1, false));
        assert!(is_cached(1, true), "with a waiting reader");
        assert!(is_cached(1, false), "between two long-polls");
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
