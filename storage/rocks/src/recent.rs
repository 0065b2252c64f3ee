//! Recent changes, gathered in memory before they are written to RocksDB.
//!
//! The next append changes all but one of the rows again that an append changes: the length of the stream, the progress of the group,
//! and the usage of the segment. So only the last value of each key is kept, and written to RocksDB with the others.
//!
//! They are one batch, so a crash still leaves a prefix of the writes. It doesn't lose more than without this buffer, because RocksDB
//! keeps unflushed writes in memory, too.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use rocksdb::WriteBatch;
use storage::index::{Change, Page};

/// The most rows before they are written. An append changes three, so this lets a thousand streams get two appends each
/// meanwhile. More would save little, and lengthen the write, for which the appends of its group wait.
const ROWS_MAX: usize = 4096;

/// The most bytes before they are written, approximately.
const BYTES_MAX: usize = 512 << 10;

/// While RocksDB accepts no writes because the disk is full: the bytes from which writers are asked to wait,
const BYTES_WAIT_ON_FULL_DISK: usize = 16 << 20;

/// and from which writes fail.
const BYTES_MAX_ON_FULL_DISK: usize = 64 << 20;

/// Changes that RocksDB doesn't have yet.
#[derive(Clone, Default)]
pub(crate) struct Recent {
    /// The last value of each key; `None` if the key was removed. Shared with scans while the disk is full, each of which would else
    /// copy them under the lock.
    rows: Arc<BTreeMap<Bytes, Option<Bytes>>>,
    /// Removed ranges, from their first key to their end, disjoint. `rows` within them were written later.
    ranges: Arc<BTreeMap<Bytes, Bytes>>,
    bytes: usize,
}

impl Recent {
    /// Adds a change.
    pub(crate) fn add(&mut self, change: Change) {
        let (key, value) = match change {
            Change::Put(key, value) => (key, Some(value)),
            Change::Delete(key) => (key, None),
            Change::DeleteRange(from, to) if from < to => return self.remove_range(from, to),
            // RocksDB would reject the whole batch because of an empty range.
            Change::DeleteRange(..) => return,
        };
        self.set(key, value);
    }

    fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        let key_len = key.len();
        let size = |value: &Option<Bytes>| key_len + value.as_ref().map_or(0, Bytes::len);
        self.bytes += size(&value);
        if let Some(replaced) = Arc::make_mut(&mut self.rows).insert(key, value) {
            self.bytes -= size(&replaced);
        }
    }

    fn remove_range(&mut self, mut from: Bytes, mut to: Bytes) {
        self.bytes += from.len() + to.len();
        let rows = Arc::make_mut(&mut self.rows);
        rows.extract_if(from.clone()..to.clone(), |_, _| true).for_each(drop);
        let ranges = Arc::make_mut(&mut self.ranges);
        for (other_from, other_to) in ranges.extract_if(..=to.clone(), {
            let from = from.clone();
            move |_, other_to| *other_to >= from
        }) {
            from = from.min(other_from);
            to = to.max(other_to);
        }
        ranges.insert(from, to);
    }

    /// The parts of `from..to` that no removed range covers, in order.
    pub(crate) fn uncovered<'a>(&'a self, mut from: &'a [u8], to: &'a [u8]) -> Vec<(&'a [u8], &'a [u8])> {
        let mut parts = Vec::new();
        for (removed_from, removed_to) in self.ranges.iter() {
            parts.push((from, to.min(removed_from)));
            from = from.max(removed_to);
        }
        parts.push((from, to));
        parts.retain(|(from, to)| from < to);
        parts
    }

    /// Whether any change concerns a key of a range, which must not be empty.
    pub(crate) fn touches(&self, from: &[u8], to: &[u8]) -> bool {
        let last_removed = self.ranges.range::<[u8], _>((Unbounded, Excluded(to))).next_back();
        self.within(from, to).next().is_some() || last_removed.is_some_and(|(_, removed_to)| from < &removed_to[..])
    }

    /// Adds changes that were made after these.
    pub(crate) fn extend(&mut self, later: &Recent) {
        for (from, to) in later.ranges.iter() {
            self.remove_range(from.clone(), to.clone());
        }
        for (key, value) in later.rows.iter() {
            self.set(key.clone(), value.clone());
        }
    }

    /// The changes within a range, which must not be empty.
    fn within(&self, from: &[u8], to: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Option<Bytes>)> {
        self.rows.range::<[u8], _>((Included(from), Excluded(to)))
    }

    /// The first `limit` rows of a range with these changes. `stored` returns so many rows of a range without them.
    pub(crate) fn laid_over(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
        stored: impl Fn(&[u8], &[u8], usize) -> io::Result<Page>,
    ) -> io::Result<Page> {
        if from >= to {
            return Ok(Vec::new());
        }
        if self.is_empty() {
            return stored(from, to, limit);
        }
        // Each change may remove a row.
        let wanted = limit.saturating_add(self.within(from, to).count());
        let mut rows = BTreeMap::new();
        for (from, to) in self.uncovered(from, to) {
            rows.extend(stored(from, to, wanted - rows.len())?);
        }
        for (key, value) in self.within(from, to) {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        Ok(rows.into_iter().take(limit).collect())
    }

    /// The last row of a range that is in this buffer.
    pub(crate) fn last(&self, from: &[u8], to: &[u8]) -> Option<(Bytes, Bytes)> {
        let mut rows = self.within(from, to).rev();
        rows.find_map(|(key, value)| Some((key.clone(), value.clone()?)))
    }

    /// The value of a key, if these changes determine it.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        if let Some(row) = self.rows.get(key) {
            return Some(row.clone());
        }
        let (_, to) = self.ranges.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        (key < &to[..]).then_some(None)
    }

    /// Whether the changes should be written to RocksDB.
    pub(crate) fn is_due(&self) -> bool {
        self.rows.len() >= ROWS_MAX || self.bytes >= BYTES_MAX || !self.ranges.is_empty()
    }

    /// Whether the changes are more than are gathered while RocksDB accepts writes.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes >= 2 * BYTES_MAX
    }

    /// Whether writers should wait until RocksDB has taken the changes.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BYTES_WAIT_ON_FULL_DISK
    }

    /// Whether no more changes may be added.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.bytes >= BYTES_MAX_ON_FULL_DISK
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.ranges.is_empty()
    }

    /// The changes as one batch of RocksDB.
    pub(crate) fn batch(&self) -> WriteBatch {
        let mut batch = WriteBatch::default();
        for (from, to) in self.ranges.iter() {
            batch.delete_range(from, to);
        }
        for (key, value) in self.rows.iter() {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        batch
    }
}
