//! Garbage collection: deletes the chunks of deleted and trimmed streams from the index.
//!
//! A step scans rows without the group's lock, and takes it only to delete them.

use std::io;

use bytes::Bytes;
use net::rt::Quantum;
use node_model::lock_labels;
use node_model::stream::{BadFormat, Offset, StreamRow};
use node_policy::decision_row::DecisionRow;

use super::changes::Changes;
use super::rows::Rows;
use super::{GroupState, StateMachine, sources};
use crate::keys::{Chunk, Key, KeyRange, number};

/// Streams and rows that are swept in one step.
const STREAMS: Quantum = Quantum::new(1..=32);
const ROWS: Quantum = Quantum::new(2..=256);

/// The garbage row that makes a sweep delete all unreadable chunks of a stream, if it may have any.
pub(crate) fn garbage_row(stream: &StreamRow) -> Option<Bytes> {
    match stream.refs {
        0 => (stream.earliest > Offset(0)).then(|| number::encode(stream.earliest.0)),
        // Forks may still need the bytes that the stream itself has trimmed.
        _ => stream.is_retained_by_forks().then_some(sources::MARK),
    }
}

/// The offset up to which a garbage row declares chunks dead: that of a trim, or all after a deletion.
pub(crate) fn garbage_end(row: &[u8]) -> Result<Offset, BadFormat> {
    Ok(Offset(if row.is_empty() { u64::MAX } else { number::decode(row)? }))
}

/// The next garbage of a stream.
struct Garbage {
    incarnation: u64,
    /// Its garbage row: the offset of a trim, or empty after a deletion.
    below: Bytes,
    chunks: Vec<(Offset, Chunk)>,
    /// What remains of the last chunk, if that is a joined one which the trim ends in.
    remainder: Option<(Offset, Chunk)>,
    is_complete: bool,
}

impl Garbage {
    /// Reads up to `limit` chunks after the offset `swept`. `None` if the stream has no garbage any more.
    fn scan(rows: Rows<'_>, incarnation: u64, swept: Offset, limit: usize) -> io::Result<Option<Self>> {
        let Some(below) = rows.index.get(&rows.garbage_key(incarnation))? else {
            return Ok(None);
        };
        let upto = garbage_end(&below)?;
        let chunks = rows.chunks(rows.chunks_ending_in(incarnation, swept..upto), limit);
        let mut chunks = chunks.take(limit).collect::<io::Result<Vec<_>>>()?;
        let (is_complete, mut remainder) = (chunks.len() < limit, None);
        if is_complete
            && !below.is_empty()
            && let Some((end, joined)) = rows.joined_across(incarnation, upto)?
        {
            remainder = joined.clone().narrowed(end, upto..end);
            chunks.push((end, joined));
        }
        Ok(Some(Self {
            incarnation,
            below,
            chunks,
            remainder,
            is_complete,
        }))
    }

    /// Whether it deletes bytes from the trim on, which the remainder does not keep.
    fn has_live_bytes(&self) -> bool {
        let (Ok(trim), Some((last, _))) = (number::decode(&self.below), self.chunks.last()) else {
            return false;
        };
        let keeps = |(end, chunk): &(Offset, Chunk)| end == last && end.0 - u64::from(chunk.len) <= trim;
        last.0 > trim && !self.remainder.as_ref().is_some_and(keeps)
    }

    /// Deletes the chunks except for the remainder, and records the progress of the stream.
    fn collect(self, state: &mut GroupState, changes: &mut Changes<'_>) -> io::Result<()> {
        debug_assert!(
            !self.has_live_bytes(),
            "garbage collection deletes bytes after the trim of incarnation {}",
            self.incarnation
        );
        for (end, chunk) in &self.chunks {
            // Not as a range, though there are many: see `SINGLE_DELETES_MAX`.
            changes.delete_chunk(state, self.incarnation, *end, chunk);
        }
        if let Some((end, chunk)) = &self.remainder {
            DecisionRow::JoinTrim.record();
            changes.put_hot_chunk(state, self.incarnation, *end, chunk);
        }
        let (rows, batch) = (changes.rows, &mut changes.batch);
        let key = rows.garbage_key(self.incarnation);
        // The stream may have been trimmed further, or deleted, since the scan.
        if self.is_complete && rows.index.get(&key)?.as_ref() == Some(&self.below) {
            state.sweeps.swept.remove(&self.incarnation);
            state.sweeps.source_passes.remove(&self.incarnation);
            batch.delete(key);
            // An object may have been made of its bytes after it was deleted.
            if self.below.is_empty() {
                state.tiers.remove_hot(batch, rows, self.incarnation);
            }
        } else if let Some((end, _)) = self.chunks.last().filter(|_| self.remainder.is_none()) {
            state.sweeps.swept.insert(self.incarnation, *end);
        }
        Ok(())
    }
}

impl StateMachine {
    /// Performs one step. `true`: there may be more.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn sweep(&self) -> io::Result<bool> {
        let (rows, streams, watch) = {
            let mut state = self.state();
            if !state.has_garbage() || self.index.is_full() {
                return Ok(false);
            }
            let with_progress = |stream| (stream, state.sweeps.swept.get(&stream).copied().unwrap_or_default());
            let streams: Vec<_> = self.next_streams(&state)?.into_iter().map(with_progress).collect();
            if streams.is_empty() {
                state.sweeps.is_due = false;
                return Ok(false);
            }
            (self.rows(&state), streams, state.rewrites.watch())
        };
        let (mut found, mut budget) = (Vec::new(), ROWS.get());
        for (incarnation, swept) in streams {
            let garbage = Garbage::scan(rows, incarnation, swept, budget)?;
            if garbage.as_ref().is_some_and(|garbage| garbage.below == sources::MARK) {
                budget -= self.sweep_source(incarnation, budget)?;
            } else {
                budget -= garbage.as_ref().map_or(0, |garbage| garbage.chunks.len());
                found.push((incarnation, garbage));
            }
            if budget == 0 {
                break;
            }
        }

        let state = &mut *self.state_for(lock_labels::GARBAGE_COLLECTION);
        if state.generation != rows.generation {
            return Ok(true);
        }
        let (mut changes, mut emptied) = (Changes::new(rows), Vec::new());
        for (incarnation, garbage) in found {
            if !state.try_collect(&watch, incarnation) {
                continue;
            }
            let garbage = garbage
                .ok_or_else(|| io::Error::other(format!("the garbage row of incarnation {incarnation} is missing")))?;
            emptied.extend((garbage.is_complete && garbage.below.is_empty()).then_some(incarnation));
            garbage.collect(state, &mut changes)?;
        }
        changes.commit(state)?;
        for incarnation in emptied {
            debug_assert!(
                !matches!(rows.next_chunk(incarnation, Offset(0)), Ok(Some(_))),
                "the deleted incarnation {incarnation} has chunks after its garbage was collected"
            );
        }
        Ok(true)
    }

    /// Makes a sweep visit all chunks of an incarnation again, with this [`garbage_row`] unless it has one.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn sweep_again(&self, incarnation: u64, row: Bytes) -> io::Result<()> {
        let state = &mut *self.state();
        let mut changes = Changes::new(self.rows(state));
        let key = changes.rows.garbage_key(incarnation);
        if !state.backlog().contains(&key) {
            changes.batch.put(key, row);
        }
        // A step in flight would record its progress over this.
        state.rewrites.record(incarnation);
        state.sweeps.swept.insert(incarnation, Offset(0));
        changes.garbage.push((incarnation, Offset(0)));
        changes.commit(state)
    }

    /// The next incarnations with garbage that no reader retains.
    pub(crate) fn next_streams(&self, state: &GroupState) -> io::Result<Vec<u64>> {
        let mut streams = Vec::new();
        for key in state.backlog().keys(self.rows(state).range(KeyRange::garbage)) {
            if let Key::Garbage { incarnation, .. } = Key::decode(key)?
                && !state.protected.retained.contains(incarnation)
            {
                streams.push(incarnation);
            }
            if streams.len() == STREAMS.get() {
                break;
            }
        }
        Ok(streams)
    }
}
