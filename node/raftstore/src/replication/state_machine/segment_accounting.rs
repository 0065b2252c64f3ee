//! Segment accounting: how many bytes of each journal segment the chunks of a group refer to. It is stored in the index, too.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use storage::index::Batch;

use super::rows::Rows;
use crate::keys::{Key, KeyRange, SegmentRow};

/// The live bytes of a group in the journal.
pub(crate) struct SegmentAccounting {
    live: BTreeMap<u64, SegmentRow>,
    /// Their sum. Read without the lock.
    pub(super) hot_bytes: Arc<AtomicU64>,
}

impl SegmentAccounting {
    pub(super) fn load(rows: Rows<'_>) -> io::Result<Self> {
        let live = rows.load(&rows.range(KeyRange::segments), |key, value| match key {
            Key::SegmentLive { segment, .. } => Ok(Some((segment, SegmentRow::decode(value)?))),
            _ => Ok(None),
        })?;
        let hot_bytes = Arc::new(AtomicU64::new(live.values().map(|row| row.live).sum()));
        Ok(Self { live, hot_bytes })
    }

    /// The segments with live bytes, in order.
    pub(crate) fn live(&self) -> impl Iterator<Item = (u64, SegmentRow)> {
        let rows = self.live.iter().map(|(segment, row)| (*segment, *row));
        rows.filter(|(_, row)| row.live > 0)
    }

    pub(crate) fn bytes_in(&self, segment: u64) -> u64 {
        self.live.get(&segment).map_or(0, |row| row.live)
    }

    /// Counts bytes that are new in a segment, and the log entries that hold them.
    pub(super) fn add(&mut self, segment: u64, bytes: u64, entries: u64) {
        let row = self.live.entry(segment).or_default();
        row.live += bytes;
        row.entries += entries;
        self.hot_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts chunks of a segment that are deleted or replaced.
    pub(super) fn release(&mut self, segment: u64, bytes: u64, chunks: u64) {
        let row = self.live.entry(segment).or_default();
        let removed = bytes.min(row.live);
        row.live -= removed;
        // A chunk may be a copy, or one of several of its entry. Then the segment is only compacted earlier.
        row.entries = row.entries.saturating_sub(chunks);
        self.hot_bytes.fetch_sub(removed, Ordering::Relaxed);
    }

    /// Puts the rows of these segments.
    pub(super) fn put(&mut self, batch: &mut Batch, rows: Rows<'_>, segments: impl Iterator<Item = u64>) {
        for segment in segments {
            let key = rows.segment_key(segment);
            match self.live.get(&segment).filter(|row| row.live > 0) {
                Some(row) => batch.put(key, row.encode()),
                None => {
                    self.live.remove(&segment);
                    batch.delete(key);
                }
            }
        }
    }

    /// Replaces everything: a Raft snapshot with these bytes in each segment is installed.
    pub(super) fn replace(&mut self, batch: &mut Batch, rows: Rows<'_>, bytes: &BTreeMap<u64, u64>) {
        self.hot_bytes.store(bytes.values().sum(), Ordering::Relaxed);
        let row = |(&segment, &live)| (segment, SegmentRow { live, entries: 0 });
        self.live = bytes.iter().map(row).collect();
        self.put(batch, rows, bytes.keys().copied());
    }
}
