//! Prefix watches: readers that wait for streams to be created.
//!
//! Appends never get here. Without watches a creation costs one atomic load, and otherwise one lookup per distinct prefix length in
//! its bucket.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    task::{Poll, Waker},
};

use net::rt::{Mutex, MutexGuard};
use node_model::stream::StreamName;

/// The streams that were created with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Created {
    /// Their names in the bucket. Some may be deleted again.
    Names(BTreeSet<String>),
    /// There were too many, or a Raft snapshot was installed: the reader must list the streams.
    Unknown,
}

/// All prefix watches of a node.
#[derive(Default)]
pub(super) struct Prefixes {
    buckets: Mutex<BTreeMap<String, ByLength>>,
    count: AtomicUsize,
    next_id: AtomicU64,
}

/// The watches of a bucket, by the length of their prefix, then by prefix and id.
type ByLength = BTreeMap<usize, BTreeMap<(String, u64), Arc<PrefixWatch>>>;

/// The watch of one reader.
pub(super) struct PrefixWatch {
    bucket: String,
    /// The prefix, and an id that distinguishes its watches.
    key: (String, u64),
    capacity: usize,
    pending: Mutex<Pending>,
}

#[derive(Default)]
struct Pending {
    created: Created,
    waker: Option<Waker>,
}

impl Default for Created {
    fn default() -> Self {
        Self::Names(BTreeSet::new())
    }
}

impl Created {
    /// Whether one of the names may satisfy a condition.
    pub(crate) fn may_include(&self, condition: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Names(names) => names.iter().any(|name| condition(name)),
            Self::Unknown => true,
        }
    }
}

impl Prefixes {
    #[track_caller]
    fn buckets(&self) -> MutexGuard<'_, BTreeMap<String, ByLength>> {
        self.buckets.acquire()
    }

    /// The number of watches.
    pub(super) fn len(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    pub(super) fn add(&self, bucket: &str, prefix: &str, capacity: usize) -> Arc<PrefixWatch> {
        let watch = Arc::new(PrefixWatch {
            bucket: bucket.to_owned(),
            key: (prefix.to_owned(), self.next_id.fetch_add(1, Ordering::Relaxed)),
            capacity,
            pending: Mutex::default(),
        });
        let mut buckets = self.buckets();
        let watches = buckets.entry(bucket.to_owned()).or_default().entry(prefix.len());
        watches.or_default().insert(watch.key.clone(), watch.clone());
        self.count.fetch_add(1, Ordering::SeqCst);
        watch
    }

    pub(super) fn remove(&self, watch: &PrefixWatch) {
        let mut buckets = self.buckets();
        let Some(by_length) = buckets.get_mut(&watch.bucket) else {
            return;
        };
        let length = watch.key.0.len();
        if let Some(watches) = by_length.get_mut(&length) {
            watches.remove(&watch.key);
            if watches.is_empty() {
                by_length.remove(&length);
            }
        }
        if by_length.is_empty() {
            buckets.remove(&watch.bucket);
        }
        self.count.fetch_sub(1, Ordering::SeqCst);
    }

    /// Notifies the watches that match a new stream.
    pub(super) fn created(&self, stream: &StreamName) {
        if self.len() == 0 {
            return;
        }
        let name = stream.name();
        let mut matching = Vec::new();
        if let Some(by_length) = self.buckets().get(stream.bucket()) {
            for (length, watches) in by_length.range(..=name.len()) {
                let Some(prefix) = name.get(..*length) else { continue };
                let range = (prefix.to_owned(), 0)..=(prefix.to_owned(), u64::MAX);
                matching.extend(watches.range(range).map(|(_, watch)| watch.clone()));
            }
        }
        for watch in matching {
            watch.notify(Some(name));
        }
    }

    /// Makes the readers of one prefix list its streams again.
    pub(super) fn invalidate_one(&self, bucket: &str, prefix: &str) {
        let mut matching = Vec::new();
        if let Some(watches) = self
            .buckets()
            .get(bucket)
            .and_then(|by_length| by_length.get(&prefix.len()))
        {
            let range = (prefix.to_owned(), 0)..=(prefix.to_owned(), u64::MAX);
            matching.extend(watches.range(range).map(|(_, watch)| watch.clone()));
        }
        for watch in matching {
            watch.notify(None);
        }
    }

    /// Makes every reader list its streams again.
    pub(super) fn invalidate(&self) {
        let all: Vec<_> = {
            let buckets = self.buckets();
            let watches = buckets.values().flat_map(BTreeMap::values);
            watches.flat_map(BTreeMap::values).cloned().collect()
        };
        for watch in all {
            watch.notify(None);
        }
    }
}

impl PrefixWatch {
    #[track_caller]
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.acquire()
    }

    fn notify(&self, name: Option<&str>) {
        let mut pending = self.pending();
        match (&mut pending.created, name) {
            (Created::Names(names), Some(name)) if names.len() < self.capacity => {
                names.insert(name.to_owned());
            }
            (created, _) => *created = Created::Unknown,
        }
        let waker = pending.waker.take();
        drop(pending);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(super) fn poll(&self, waker: &Waker) -> Poll<()> {
        let mut pending = self.pending();
        if pending.created != Created::default() {
            return Poll::Ready(());
        }
        pending.waker = Some(waker.clone());
        Poll::Pending
    }

    pub(super) fn take(&self) -> Created {
        std::mem::take(&mut self.pending().created)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Created {
        Created::Names(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn a_creation_notifies_exactly_the_matching_watches() {
        let prefixes = Prefixes::default();
        let table: [(&str, &str, &[&str]); 7] = [
            ("b", "", &["a", "ab", "€"]),
            ("b", "a", &["a", "ab"]),
            ("b", "a", &["a", "ab"]),
            ("b", "ab", &["ab"]),
            ("b", "abc", &[]),
            ("b", "€", &["€"]),
            ("c", "", &[]),
        ];
        let watches = table.map(|(bucket, prefix, _)| prefixes.add(bucket, prefix, 10));
        for name in ["a", "ab", "€"] {
            prefixes.created(&StreamName::from_parts("b", name));
        }
        for (watch, (bucket, prefix, expected)) in watches.iter().zip(table) {
            assert_eq!(watch.poll(Waker::noop()).is_pending(), expected.is_empty());
            assert_eq!(watch.take(), names(expected), "{bucket}/{prefix}");
            assert!(watch.poll(Waker::noop()).is_pending());
            prefixes.remove(watch);
        }
        assert_eq!(prefixes.len(), 0);
        assert!(prefixes.buckets().is_empty());
    }

    #[test]
    fn overflow_and_invalidation_require_a_listing() {
        let prefixes = Prefixes::default();
        let watch = prefixes.add("b", "", 2);
        let create = |name| prefixes.created(&StreamName::from_parts("b", name));
        ["1", "2", "3", "4"].into_iter().for_each(create);
        assert_eq!(watch.take(), Created::Unknown);
        create("5");
        assert_eq!(watch.take(), names(&["5"]));
        prefixes.invalidate();
        create("6");
        assert_eq!(watch.take(), Created::Unknown);
        prefixes.invalidate_one("b", "other");
        assert_eq!(watch.take(), names(&[]));
        prefixes.invalidate_one("b", "");
        assert_eq!(watch.take(), Created::Unknown);
    }
}
