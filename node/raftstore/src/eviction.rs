//! Eviction for caches: a map whose least recently used entries go when their sizes exceed a bound.

use std::hash::Hash;

use lru::LruCache;

/// A map of entries with sizes, in bytes or otherwise. [`SizedLru::insert`] evicts nothing by itself: the caller takes the excess out,
/// and sees what goes.
#[derive(Debug)]
pub(crate) struct SizedLru<K: Hash + Eq, V> {
    entries: LruCache<K, (V, usize)>,
    size: usize,
    size_max: usize,
}

impl<K: Hash + Eq, V> SizedLru<K, V> {
    /// An empty map. The sizes of its entries may add up to `size_max`.
    pub(crate) fn new(size_max: usize) -> Self {
        Self {
            entries: LruCache::unbounded(),
            size: 0,
            size_max,
        }
    }

    /// The value of a key, which counts as a use.
    pub(crate) fn get(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(key).map(|(value, _)| value)
    }

    /// The value of a key, which doesn't count as a use.
    pub(crate) fn peek(&self, key: &K) -> Option<&V> {
        self.entries.peek(key).map(|(value, _)| value)
    }

    /// Adds an entry, or replaces it.
    pub(crate) fn insert(&mut self, key: K, value: V, size: usize) {
        self.size += size;
        if let Some((_, replaced)) = self.entries.put(key, (value, size)) {
            self.size -= replaced;
        }
    }

    /// Removes an entry.
    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (value, size) = self.entries.pop(key)?;
        self.size -= size;
        Some(value)
    }

    /// Removes the least recently used entry, if the sizes exceed the bound. To be called until it returns `None`.
    pub(crate) fn pop_excess(&mut self) -> Option<(K, V)> {
        if self.size <= self.size_max {
            return None;
        }
        let (key, (value, size)) = self.entries.pop_lru()?;
        self.size -= size;
        Some((key, value))
    }

    /// Changes the bound. As after an insertion, the caller takes the excess out.
    pub(crate) fn set_size_max(&mut self, size_max: usize) {
        self.size_max = size_max;
    }

    /// The sum of all sizes.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// By how much the sizes exceed the bound.
    pub(crate) fn excess(&self) -> usize {
        self.size.saturating_sub(self.size_max)
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.size = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entries_go_until_the_rest_fits() {
        let mut map = SizedLru::new(30);
        for key in 0..3 {
            map.insert(key, key, 10);
        }
        assert_eq!(map.pop_excess(), None);
        assert_eq!(map.get(&0), Some(&mut 0));
        map.insert(3, 3, 15);
        assert_eq!([map.pop_excess(), map.pop_excess()], [Some((1, 1)), Some((2, 2))]);
        assert_eq!((map.pop_excess(), map.size()), (None, 25));
        map.insert(3, 4, 5);
        assert_eq!((map.remove(&3), map.size()), (Some(4), 10));
        map.clear();
        assert_eq!(map.get(&0), None);
        assert_eq!(map.size(), 0);
    }
}
