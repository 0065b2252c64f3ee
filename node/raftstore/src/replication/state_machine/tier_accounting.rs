//! Tier accounting: which streams of a group have bytes in the journal, and which objects of the cold store it needs.
//!
//! The leader decides by it what moves. Every replica keeps it, because any may lead. It is stored in the index, too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use node_model::stream::{ObjectId, Offset, StoredBody};
use storage::index::Batch;

use super::rows::Rows;
use crate::keys::{Chunk, HotRow, Key, KeyRange, Location, ObjectRow};

/// The tiers of a group.
#[derive(Debug, Default)]
pub(crate) struct TierAccounting {
    /// Whether there is a cold store. Without one, streams with bytes in the journal are not counted.
    has_cold_store: bool,
    /// Streams with bytes in the journal, by incarnation.
    hot: BTreeMap<u64, HotStream>,
    /// The same, by the time of the first byte.
    by_age: BTreeSet<(u64, u64)>,
    /// Those with more than [`LARGE_BYTES`], so that each round of tiering need not visit all of them.
    large: BTreeSet<u64>,
    /// Objects that chunks refer to.
    objects: BTreeMap<ObjectId, ObjectRow>,
}

/// Far below the usual `cold.hot_stream`, and far above most streams.
const LARGE_BYTES: u64 = 256 << 10;

/// No stream has this incarnation: a row under it says that there is one for each stream with bytes in the journal.
const COMPLETE: u64 = u64::MAX;

const COMPLETE_ROW: HotRow = HotRow {
    from: Offset(0),
    since_ms: 0,
};

/// Bytes of one stream in the journal.
#[derive(Debug, Clone, Copy)]
struct HotStream {
    row: HotRow,
    /// One past the last, or less after a restart.
    end: Offset,
}

impl HotStream {
    fn bytes(&self) -> u64 {
        self.end.0.saturating_sub(self.row.from.0)
    }
}

/// Where the bytes of a group are, by its chunks.
#[derive(Default)]
pub(crate) struct ChunkCounts {
    /// Bytes in each segment of the journal.
    pub(crate) segments: BTreeMap<u64, u64>,
    /// Bytes in each object of the cold store, and where known how many were written to it.
    pub(crate) objects: BTreeMap<ObjectId, ObjectRow>,
    /// The first byte of each stream in the journal.
    pub(crate) hot: BTreeMap<u64, Offset>,
}

impl ChunkCounts {
    pub(crate) fn scan(rows: Rows<'_>) -> io::Result<Self> {
        let mut counts = Self::default();
        rows.each(&rows.range(KeyRange::all_chunks), |key, value| {
            if let Key::Chunk { incarnation, end, .. } = key {
                counts.add(incarnation, end, &Chunk::decode(value)?);
            }
            Ok(())
        })?;
        Ok(counts)
    }

    pub(crate) fn add(&mut self, incarnation: u64, end: Offset, chunk: &Chunk) {
        let (len, from) = (u64::from(chunk.len), chunk.range(end).start);
        match chunk.location {
            Location::Journal(position) => {
                *self.segments.entry(position.segment).or_default() += len;
                let first = self.hot.entry(incarnation).or_insert(from);
                *first = from.min(*first);
            }
            Location::Cold(location) => self.objects.entry(location.object).or_default().live += len,
        }
    }
}

impl TierAccounting {
    /// Reads the accounting from the index.
    ///
    /// # Errors
    /// If the index fails or is damaged.
    pub(super) fn load(rows: Rows<'_>, has_cold_store: bool) -> io::Result<Self> {
        let objects = rows.load(&rows.range(KeyRange::objects), |key, value| match key {
            Key::Object { object, .. } => Ok(Some((object, ObjectRow::decode(value)?))),
            _ => Ok(None),
        })?;
        let mut tiers = Self {
            has_cold_store,
            objects,
            ..Self::default()
        };
        let hot = rows.range(KeyRange::hot);
        if !has_cold_store {
            // Bytes that come from now on are not counted. If there is a cold store one day, all chunks are read again.
            if !rows.index.scan(&hot.from, &hot.to, 1)?.is_empty() {
                let mut batch = Batch::default();
                batch.delete_range(hot.from, hot.to);
                rows.index.write(batch)?;
            }
            return Ok(tiers);
        }
        let mut is_complete = false;
        rows.each(&hot, |key, value| {
            match key {
                Key::Hot {
                    incarnation: COMPLETE, ..
                } => is_complete = true,
                Key::Hot { incarnation, .. } => tiers.insert_hot(incarnation, HotRow::decode(value)?, Offset(0)),
                _ => {}
            }
            Ok(())
        })?;
        if !is_complete {
            // Bytes came while there was no cold store, so the streams in the journal are counted again.
            let mut batch = Batch::default();
            tiers.put_all_hot(&mut batch, rows, &ChunkCounts::scan(rows)?.hot, 0);
            rows.index.write(batch)?;
        }
        Ok(tiers)
    }

    fn put_all_hot(&mut self, batch: &mut Batch, rows: Rows<'_>, hot: &BTreeMap<u64, Offset>, since_ms: u64) {
        for (incarnation, from) in hot {
            self.set_hot(batch, rows, *incarnation, HotRow { from: *from, since_ms });
        }
        batch.put(rows.hot_key(COMPLETE), COMPLETE_ROW.encode());
    }

    fn insert_hot(&mut self, incarnation: u64, row: HotRow, end: Offset) {
        let end = end.max(row.from);
        self.by_age.insert((row.since_ms, incarnation));
        let hot = HotStream { row, end };
        if hot.bytes() > LARGE_BYTES {
            self.large.insert(incarnation);
        }
        self.hot.insert(incarnation, hot);
    }

    fn take_hot(&mut self, incarnation: u64) -> Option<HotStream> {
        let hot = self.hot.remove(&incarnation)?;
        self.by_age.remove(&(hot.row.since_ms, incarnation));
        self.large.remove(&incarnation);
        Some(hot)
    }

    /// Sets the first byte of a stream in the journal.
    pub(super) fn set_hot(&mut self, batch: &mut Batch, rows: Rows<'_>, incarnation: u64, row: HotRow) {
        let end = self.take_hot(incarnation).map_or(Offset(0), |hot| hot.end);
        self.insert_hot(incarnation, row, end);
        batch.put(rows.hot_key(incarnation), row.encode());
    }

    /// Counts a body that is new in the journal.
    pub(super) fn add_hot(&mut self, batch: &mut Batch, rows: Rows<'_>, body: &StoredBody, now_ms: u64) {
        if !self.has_cold_store {
            return;
        }
        if !self.hot.contains_key(&body.incarnation) {
            let row = HotRow {
                from: body.offset,
                since_ms: now_ms,
            };
            self.set_hot(batch, rows, body.incarnation, row);
        }
        if let Some(hot) = self.hot.get_mut(&body.incarnation) {
            let was_large = hot.bytes() > LARGE_BYTES;
            hot.end = Offset(body.offset.0 + body.len);
            if !was_large && hot.bytes() > LARGE_BYTES {
                self.large.insert(body.incarnation);
            }
        }
    }

    /// Removes a stream that has no bytes in the journal any more.
    pub(super) fn remove_hot(&mut self, batch: &mut Batch, rows: Rows<'_>, incarnation: u64) {
        if self.take_hot(incarnation).is_some() {
            batch.delete(rows.hot_key(incarnation));
        }
    }

    /// Counts `live` more bytes of an object that chunks refer to. `len` bytes were written to it.
    pub(super) fn refer(&mut self, object: ObjectId, live: u64, len: u64) {
        let row = self.objects.entry(object).or_default();
        row.live += live;
        row.len = row.len.max(len).max(row.live);
    }

    /// Counts bytes of an object that chunks no longer refer to.
    pub(super) fn release(&mut self, object: ObjectId, bytes: u64) {
        if let Some(row) = self.objects.get_mut(&object) {
            row.live = row.live.saturating_sub(bytes);
        }
    }

    /// Puts the rows of these objects.
    pub(super) fn put_objects(
        &mut self,
        batch: &mut Batch,
        rows: Rows<'_>,
        objects: impl IntoIterator<Item = ObjectId>,
    ) {
        for object in objects {
            let key = rows.object_key(object);
            match self.objects.get(&object).filter(|row| row.live > 0) {
                Some(row) => batch.put(key, row.encode()),
                None => {
                    self.objects.remove(&object);
                    batch.delete(key);
                }
            }
        }
    }

    /// Replaces everything: a snapshot with these chunks is installed.
    pub(super) fn replace(&mut self, batch: &mut Batch, rows: Rows<'_>, chunks: &ChunkCounts, since_ms: u64) {
        let ChunkCounts { objects, hot, .. } = chunks;
        *self = Self {
            has_cold_store: self.has_cold_store,
            ..Self::default()
        };
        for (object, row) in objects {
            self.refer(*object, row.live, row.len);
        }
        self.put_objects(batch, rows, objects.keys().copied());
        if self.has_cold_store {
            self.put_all_hot(batch, rows, hot, since_ms);
        }
    }

    /// Whether streams with bytes in the journal are counted.
    pub(crate) fn counts_hot(&self) -> bool {
        self.has_cold_store
    }

    /// The first byte of a stream in the journal, if it has one there.
    pub(crate) fn first_hot(&self, incarnation: u64) -> Option<HotRow> {
        self.hot.get(&incarnation).map(|hot| hot.row)
    }

    /// How many streams have bytes in the journal.
    pub(crate) fn hot_streams(&self) -> u64 {
        self.hot.len() as u64
    }

    /// Objects that chunks refer to.
    pub(crate) fn objects(&self) -> &BTreeMap<ObjectId, ObjectRow> {
        &self.objects
    }

    /// Streams with bytes in the journal since `before_ms` or earlier, the oldest first.
    pub(crate) fn older(&self, before_ms: u64) -> impl Iterator<Item = u64> {
        let older = self.by_age.range(..=(before_ms, u64::MAX));
        older.map(|(_, incarnation)| *incarnation)
    }

    /// Streams with more than `bytes` in the journal.
    pub(crate) fn larger(&self, bytes: u64) -> impl Iterator<Item = u64> {
        self.candidates_above(bytes)
            .filter(move |incarnation| self.hot[incarnation].bytes() > bytes)
    }

    fn candidates_above(&self, bytes: u64) -> Box<dyn Iterator<Item = u64> + '_> {
        match bytes >= LARGE_BYTES {
            true => Box::new(self.large.iter().copied()),
            false => Box::new(self.hot.keys().copied()),
        }
    }

    /// How many bytes these streams have in the journal.
    pub(crate) fn bytes_of(&self, streams: &[u64]) -> u64 {
        let hot = streams.iter().filter_map(|incarnation| self.hot.get(incarnation));
        hot.map(HotStream::bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use node_model::ids::GroupId;
    use storage::memory::MemoryIndex;

    use super::*;

    #[test]
    fn the_search_for_large_streams_visits_no_small_ones() {
        let index = MemoryIndex::default();
        let rows = Rows {
            index: &index,
            group: GroupId(0),
            generation: 0,
        };
        let (mut tiers, batch) = (TierAccounting::load(rows, true).unwrap(), &mut Batch::default());
        let mut append = |incarnation, offset, len| {
            let body = StoredBody {
                incarnation,
                offset: Offset(offset),
                len,
            };
            tiers.add_hot(batch, rows, &body, 0);
        };
        (0..1000).for_each(|incarnation| append(incarnation, 0, 2000));
        (7..10).for_each(|incarnation| append(incarnation, 2000, incarnation * LARGE_BYTES));
        assert_eq!(tiers.candidates_above(LARGE_BYTES).count(), 3);
        assert_eq!(Vec::from_iter(tiers.larger(8 * LARGE_BYTES)), [8, 9]);
        assert_eq!(tiers.larger(1999).count(), 1000);

        // One stream is tiered, and the two others in part.
        tiers.remove_hot(batch, rows, 7);
        for incarnation in [8, 9] {
            let from = Offset(8 * LARGE_BYTES);
            tiers.set_hot(batch, rows, incarnation, HotRow { from, since_ms: 0 });
        }
        assert_eq!(Vec::from_iter(tiers.candidates_above(LARGE_BYTES)), [9]);
    }
}
