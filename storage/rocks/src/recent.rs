//! Recent changes, gathered in memory before they are written to RocksDB.
//!
//! The next append changes all but one of the rows again that an append changes: the length of the stream, the progress of the group,
//! and the usage of the segment. So only the last value of each key is kept, and written to RocksDB with the others.
//!
//! They are one batch, so a crash still leaves a prefix of the writes. It doesn't lose more than without this buffer, because RocksDB
//! keeps unflushed writes in memory, too.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use bytes::Bytes;
use storage::index::{Change, Page};

/// The most rows before they are written.
const ROWS_MAX: usize = 1024;

/// The most bytes before they are written, approximately.
const BYTES_MAX: usize = 256 << 10;

/// The same while RocksDB accepts no writes because the disk is full.
const BYTES_MAX_ON_FULL_DISK: usize = 16 << 20;

/// The last value of each key; `None` if the key was removed.
#[derive(Clone, Default)]
pub(crate) struct Recent {
    /// Shared with scans while the disk is full, each of which would else copy them under the lock.
    rows: Arc<BTreeMap<Bytes, Option<Bytes>>>,
    bytes: usize,
}

impl Recent {
    /// Adds a batch, or returns it if it removes a range, which only RocksDB can do.
    pub(crate) fn take(&mut self, changes: Vec<Change>) -> Result<(), Vec<Change>> {
        if changes.iter().any(|change| matches!(change, Change::DeleteRange(..))) {
            return Err(changes);
        }
        changes.into_iter().for_each(|change| self.add(change));
        Ok(())
    }

    /// Adds the change of a single row.
    pub(crate) fn add(&mut self, change: Change) {
        let (key, value) = match change {
            Change::Put(key, value) => (key, Some(value)),
            Change::Delete(key) => (key, None),
            Change::DeleteRange(..) => return,
        };
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        Arc::make_mut(&mut self.rows).insert(key, value);
    }

    /// Removes the rows of a range that are in this buffer.
    pub(crate) fn remove_within(&mut self, from: &[u8], to: &[u8]) {
        if from < to {
            let rows = Arc::make_mut(&mut self.rows).range_mut::<[u8], _>((Included(from), Excluded(to)));
            rows.for_each(|(_, value)| *value = None);
        }
    }

    /// The changes within a range, which must not be empty.
    fn within(&self, from: &[u8], to: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Option<Bytes>)> {
        self.rows.range::<[u8], _>((Included(from), Excluded(to)))
    }

    /// The first `limit` rows of a range with these changes. `stored` returns so many rows without them.
    pub(crate) fn laid_over(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
        stored: impl FnOnce(usize) -> io::Result<Page>,
    ) -> io::Result<Page> {
        let changes = self.within(from, to).count();
        // Each change may remove a row.
        let stored = stored(limit.saturating_add(changes))?;
        if changes == 0 {
            return Ok(stored);
        }
        let mut rows: BTreeMap<Bytes, Bytes> = stored.into_iter().collect();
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

    /// The last value of a key, if it is in this buffer.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.rows.get(key).cloned()
    }

    /// Whether the changes should be written to RocksDB.
    pub(crate) fn is_full(&self) -> bool {
        self.rows.len() >= ROWS_MAX || self.bytes >= BYTES_MAX
    }

    /// Whether more changes may be added while the disk is full.
    pub(crate) fn has_room_on_full_disk(&self) -> bool {
        self.bytes < BYTES_MAX_ON_FULL_DISK
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.rows.iter().map(|(key, value)| (key, value.as_ref()))
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
