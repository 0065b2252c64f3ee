//! Changes to the rows in use: collected under the lock of the group, and written at once by [`Changes::commit`].
//!
//! The index doesn't show them before. So what an entry reads is looked up here first.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use node_model::stream::subscription::RowWrites;
use node_model::stream::{
    BucketRow, ForkIntent, ObjectId, Offset, ProducerState, Reference, StoredBody, StreamName, StreamPosition,
    StreamRow, Token, deletion_slot,
};
use storage::index::Batch;

use super::idle_producers::producer_limit;
use super::last_producers::LastProducers;
use super::rows::{PAGE, Rows};
use super::state::GroupState;
use super::tier_accounting::TierAccounting;
use crate::keys::{Chunk, CommitTimes, KeyRange, Location, number};
use crate::replication::tail_cache::AppliedAppend;

/// What one batch changes.
pub(super) struct Changes<'a> {
    /// The rows as they were before the batch.
    pub(super) rows: Rows<'a>,
    pub(super) batch: Batch,
    pub(super) streams: BTreeMap<StreamName, ChangedStream>,
    /// Producers put or deleted, by incarnation and id.
    producers: BTreeMap<(u64, String), Option<ProducerState>>,
    /// Incarnations that have lost a whole range of producers, which `producers` does not show.
    purged_producers: Vec<u64>,
    /// Log indexes of deletions, by slot.
    last_deletions: BTreeMap<u64, u64>,
    pub(super) buckets: BucketChanges,
    pub(super) forks: ForkRows,
    pub(super) subscriptions: RowWrites,
    pub(super) has_new_membership: bool,
    /// Segments of the journal whose live bytes have changed.
    segments: Vec<u64>,
    /// The same for objects.
    pub(super) objects: Vec<ObjectId>,
    /// For the tail cache.
    pub(super) recent: Vec<AppliedAppend>,
    /// Incarnations with new garbage, and the offset at which it begins.
    pub(super) garbage: Vec<(u64, Offset)>,
}

/// A stream whose row has changed.
pub(super) struct ChangedStream {
    /// Its position before the batch.
    pub(super) before: Option<StreamPosition>,
    pub(super) row: Option<Arc<StreamRow>>,
}

impl<'a> Changes<'a> {
    pub(super) fn new(rows: Rows<'a>) -> Self {
        Self {
            rows,
            batch: Batch::default(),
            streams: BTreeMap::new(),
            producers: BTreeMap::new(),
            purged_producers: Vec::new(),
            last_deletions: BTreeMap::new(),
            buckets: BucketChanges::default(),
            forks: ForkRows::default(),
            subscriptions: RowWrites::default(),
            has_new_membership: false,
            segments: Vec::new(),
            objects: Vec::new(),
            recent: Vec::new(),
            garbage: Vec::new(),
        }
    }

    /// Writes the batch, with what follows from it: the counters of objects and segments, the schedule of garbage
    /// collection, and the backlog. Nothing else writes the rows in use.
    pub(super) fn commit(&mut self, state: &mut GroupState) -> io::Result<()> {
        debug_assert_eq!(self.rows.generation, state.generation, "the rows are not in use");
        self.put_counters(state);
        for (incarnation, from) in self.garbage.drain(..) {
            state.sweeps.is_due = true;
            // Garbage that is pending begins earlier.
            if !state.backlog().contains(&self.rows.garbage_key(incarnation)) {
                state.sweeps.swept.entry(incarnation).or_insert(from);
            }
            if let Some(pass) = state.sweeps.source_passes.get_mut(&incarnation) {
                pass.is_outdated = true;
            }
        }
        state.resident.backlog.observe(&self.batch);
        let written = self.rows.index.write(std::mem::take(&mut self.batch));
        state.is_ahead_of_rows |= written.is_err();
        written
    }

    /// Puts the rows of the objects and segments whose live bytes have changed.
    fn put_counters(&mut self, state: &mut GroupState) {
        self.objects.sort_unstable();
        self.objects.dedup();
        self.segments.sort_unstable();
        self.segments.dedup();
        let (batch, rows) = (&mut self.batch, self.rows);
        state.tiers.put_objects(batch, rows, self.objects.drain(..));
        state.segments.put(batch, rows, self.segments.drain(..));
    }

    /// Counts bytes that are new in a segment, and the log entries that hold them.
    pub(super) fn add_live(&mut self, state: &mut GroupState, segment: u64, bytes: u64, entries: u64) {
        state.segments.add(segment, bytes, entries);
        if self.segments.last() != Some(&segment) {
            self.segments.push(segment);
        }
    }

    /// Counts chunks of a segment whose rows the caller deletes or overwrites.
    pub(super) fn release_live(&mut self, state: &mut GroupState, segment: u64, bytes: u64, chunks: u64) {
        state.segments.release(segment, bytes, chunks);
        self.segments.push(segment);
    }

    /// The same for one chunk in any tier.
    pub(super) fn release(&mut self, state: &mut GroupState, chunk: &Chunk) {
        match chunk.location {
            Location::Journal(position) => {
                debug_assert!(
                    state.may_lack_rows || u64::from(chunk.len) <= state.segments.bytes_in(position.segment),
                    "{chunk:?} is released, but its segment has fewer live bytes"
                );
                self.release_live(state, position.segment, chunk.len.into(), 1);
                state.freed_next = state.applied_next();
            }
            Location::Cold(location) => {
                let object = state.tiers.objects().get(&location.object);
                debug_assert!(
                    state.may_lack_rows || object.is_some_and(|row| row.live >= chunk.len.into()),
                    "{chunk:?} is released, but its object has fewer live bytes"
                );
                state.tiers.release(location.object, chunk.len.into());
                self.objects.push(location.object);
            }
        }
    }

    /// Deletes a chunk.
    pub(super) fn delete_chunk(&mut self, state: &mut GroupState, incarnation: u64, end: Offset, chunk: &Chunk) {
        self.release(state, chunk);
        self.batch.delete(self.rows.chunk_key(incarnation, end));
    }

    /// Puts a copy or a remainder of a released chunk, if that is in the journal. Cold chunks are never divided here.
    pub(super) fn put_hot_chunk(&mut self, state: &mut GroupState, incarnation: u64, end: Offset, chunk: &Chunk) {
        if let Some(at) = chunk.location.in_journal() {
            self.add_live(state, at.segment, chunk.len.into(), 0);
            self.batch.put(self.rows.chunk_key(incarnation, end), chunk.encode());
        }
    }

    /// The state of a producer.
    pub(super) fn producer(&self, state: &GroupState, incarnation: u64, id: &str) -> io::Result<Option<ProducerState>> {
        match self.producers.get(&(incarnation, id.to_owned())) {
            Some(changed) => Ok(*changed),
            None => state.producer(self.rows, incarnation, id),
        }
    }

    /// Moves the changes of producers to the cache, when the batch is written.
    pub(super) fn cache_producers(&mut self, cache: &mut LastProducers) {
        for ((incarnation, id), producer) in std::mem::take(&mut self.producers) {
            cache.set(incarnation, id, producer);
        }
        // Last, because a deleted range may include rows that this batch has put.
        for incarnation in self.purged_producers.drain(..) {
            cache.invalidate(incarnation);
        }
    }

    /// Puts the state of a producer, or deletes it.
    pub(super) fn set_producer(&mut self, incarnation: u64, id: &str, producer: Option<ProducerState>) {
        let key = self.rows.producer_key(incarnation, id);
        match &producer {
            Some(producer) => self.batch.put(key, producer.encode()),
            None => self.batch.delete(key),
        }
        self.producers.insert((incarnation, id.to_owned()), producer);
    }

    /// Deletes the producers of an incarnation, also those that this batch has put.
    pub(super) fn delete_producers(&mut self, incarnation: u64) -> io::Result<()> {
        self.purged_producers.push(incarnation);
        let range = KeyRange::producers(self.rows.group, self.rows.generation, incarnation);
        let found = self.rows.index.scan(&range.from, &range.to, PAGE.get())?;
        // Each range tombstone slows down all reads of the index until it is flushed, so they must be rare.
        if found.len() == PAGE.get() {
            self.batch.delete_range(range.from, range.to);
            return Ok(());
        }
        found.into_iter().for_each(|(key, _)| self.batch.delete(key));
        let in_batch = self.producers.range((incarnation, String::new())..);
        for ((_, id), _) in in_batch.take_while(|((of, _), _)| *of == incarnation) {
            self.batch.delete(self.rows.producer_key(incarnation, id));
        }
        Ok(())
    }

    /// The log index of the last deletion in the slot of a name, or 0. Later deletions there are recorded.
    pub(super) fn track_deletions(&mut self, name: &StreamName) -> io::Result<u64> {
        let slot = deletion_slot(name);
        let last = self.last_deletion(slot)?;
        if last.is_none() {
            self.set_last_deletion(slot, 0);
        }
        Ok(*self.last_deletions.entry(slot).or_insert(last.unwrap_or(0)))
    }

    /// Records that the entry `index` deletes a stream or a bucket, if its slot is tracked.
    pub(super) fn record_deletion(&mut self, name: &StreamName, index: u64) -> io::Result<()> {
        let slot = deletion_slot(name);
        if self.last_deletion(slot)?.is_some() {
            self.set_last_deletion(slot, index);
        }
        Ok(())
    }

    fn last_deletion(&self, slot: u64) -> io::Result<Option<u64>> {
        match self.last_deletions.get(&slot) {
            Some(index) => Ok(Some(*index)),
            None => self.rows.get(&self.rows.last_deletion_key(slot), number::decode),
        }
    }

    fn set_last_deletion(&mut self, slot: u64, index: u64) {
        self.batch.put(self.rows.last_deletion_key(slot), number::encode(index));
        self.last_deletions.insert(slot, index);
    }

    /// Deletes the cohort of transient producers that an append has made obsolete, if there is one.
    pub(super) fn delete_obsolete_cohort(&mut self, old: &StreamRow, new: &StreamRow) {
        if let Some(prefix) = new
            .lifecycle
            .cohorts
            .obsolete_prefix(old.lifecycle.cohorts, producer_limit())
        {
            self.purged_producers.push(new.incarnation);
            let Rows { group, generation, .. } = self.rows;
            let range = KeyRange::producers_with_prefix(group, generation, new.incarnation, &prefix);
            self.batch.delete_range(range.from, range.to);
        }
    }

    /// Puts the rows that follow from a stream's row: its deadline, and trimmed bytes as garbage.
    pub(super) fn set_stream(&mut self, stream: &StreamName, old: Option<&StreamRow>, new: Option<&StreamRow>) {
        let deadline = |row: Option<&StreamRow>| row.and_then(|row| row.deadline_key_ms);
        let (before, now) = (deadline(old), deadline(new));
        if before != now {
            if let Some(before) = before {
                self.batch.delete(self.rows.deadline_key(before, stream));
            }
            if let Some(now) = now {
                self.batch.put(self.rows.deadline_key(now, stream), Bytes::new());
            }
        }
        if let (Some(old), Some(new)) = (old, new)
            && old.incarnation == new.incarnation
            // Forks may still need the bytes that the stream itself has trimmed.
            && new.refs == 0
            && (old.earliest < new.earliest || old.refs > 0)
        {
            let key = self.rows.garbage_key(new.incarnation);
            self.batch.put(key, number::encode(new.earliest.0));
            let from = if old.refs == 0 { old.earliest } else { Offset(0) };
            self.garbage.push((new.incarnation, from));
        }
    }

    /// Marks all chunks of an incarnation as garbage.
    pub(super) fn discard(&mut self, tiers: &mut TierAccounting, incarnation: u64) {
        tiers.remove_hot(&mut self.batch, self.rows, incarnation);
        self.batch.put(self.rows.garbage_key(incarnation), Bytes::new());
        self.garbage.push((incarnation, Offset(0)));
    }

    /// Puts the rows of the pieces of a body: the place, length and checksum of each.
    pub(super) fn put_chunks(
        &mut self,
        body: &StoredBody,
        time_ms: Option<u64>,
        pieces: impl Iterator<Item = (Location, u32, u32)>,
    ) {
        let mut end = body.offset.0;
        for (location, len, crc32c) in pieces {
            end += u64::from(len);
            let chunk = Chunk {
                location,
                len,
                crc32c,
                ends: end == body.offset.0 + body.len,
                cuts: Vec::new(),
                checksums: Vec::new(),
                times: CommitTimes::single(time_ms),
            };
            let key = self.rows.chunk_key(body.incarnation, Offset(end));
            self.batch.put(key, chunk.encode());
        }
        debug_assert_eq!(end, body.offset.0 + body.len, "the chunks do not cover the body");
    }
}

/// What a batch changes about buckets.
#[derive(Default)]
pub(super) struct BucketChanges {
    pub(super) rows: BTreeMap<String, Option<BucketRow>>,
    /// How many streams are in a bucket.
    pub(super) streams: BTreeMap<String, u64>,
    /// How many buckets there are.
    pub(super) buckets: Option<u64>,
    pub(super) sealed: Option<u64>,
}

/// Intents and references that a batch has put or deleted.
#[derive(Default)]
pub(super) struct ForkRows {
    pub(super) intents: BTreeMap<u64, Option<ForkIntent>>,
    pub(super) references: BTreeMap<(u64, Token), Option<Reference>>,
}
