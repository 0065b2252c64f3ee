//! Garbage collection: deletes the chunks of deleted and trimmed streams from the index.
//!
//! A step scans rows without the group's lock, and takes it only to delete them.

use std::io;

use bytes::Bytes;
use net::rt::Quantum;
use node_model::lock_labels;
use node_model::stream::Offset;
use node_policy::decision_row::DecisionRow;
use storage::index::Batch;

use super::rows::Rows;
use super::{GroupState, StateMachine, sources};
use crate::keys::{Chunk, Key, number};

/// Streams and rows that are swept in one step.
const STREAMS: Quantum = Quantum::new(1..=32);
const ROWS: Quantum = Quantum::new(2..=256);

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
        let upto = Offset(if below.is_empty() {
            u64::MAX
        } else {
            number::decode(&below)?
        });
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

    /// Updates the remainder, and the progress of the stream. The chunks must be deleted earlier in the batch.
    fn finish(self, state: &mut GroupState, batch: &mut Batch, rows: Rows<'_>) -> io::Result<()> {
        if let Some((end, chunk)) = &self.remainder
            && let Some(at) = chunk.location.in_journal()
        {
            DecisionRow::JoinTrim.record();
            state.add_live(at.segment, chunk.len.into());
            batch.put(rows.chunk_key(self.incarnation, *end), chunk.encode());
        }
        let key = rows.garbage_key(self.incarnation);
        // The stream may have been trimmed further, or deleted, since the scan.
        if self.is_complete && rows.index.get(&key)?.as_ref() == Some(&self.below) {
            state.swept.remove(&self.incarnation);
            state.source_passes.remove(&self.incarnation);
            batch.delete(key);
            // An object may have been made of its bytes after it was deleted.
            if self.below.is_empty() {
                state.tiers.remove_hot(batch, rows, self.incarnation);
            }
        } else if let Some((end, _)) = self.chunks.last().filter(|_| self.remainder.is_none()) {
            state.swept.insert(self.incarnation, *end);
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
            if !state.has_garbage || self.index.is_full() {
                return Ok(false);
            }
            let with_progress = |stream| (stream, state.swept.get(&stream).copied().unwrap_or(Offset(0)));
            let streams: Vec<_> = next_streams(&state)?.into_iter().map(with_progress).collect();
            if streams.is_empty() {
                state.has_garbage = false;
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

        let mut guard = self.state_for(lock_labels::GARBAGE_COLLECTION);
        let state = &mut *guard;
        if state.generation != rows.generation {
            return Ok(true);
        }
        let (mut batch, mut segments, mut objects) = (Batch::default(), Vec::new(), Vec::new());
        let mut emptied = Vec::new();
        for (incarnation, garbage) in found {
            if state.retained.contains_key(&incarnation) || !state.rewrites.try_record(&watch, incarnation) {
                continue;
            }
            let garbage = garbage
                .ok_or_else(|| io::Error::other(format!("the garbage row of incarnation {incarnation} is missing")))?;
            for (end, chunk) in &garbage.chunks {
                state.release(chunk, &mut segments, &mut objects);
                // Not as a range, though there are many: see `SINGLE_DELETES_MAX`.
                batch.delete(rows.chunk_key(incarnation, *end));
            }
            debug_assert!(
                !garbage.has_live_bytes(),
                "garbage collection deletes bytes after the trim of incarnation {incarnation}"
            );
            emptied.extend((garbage.is_complete && garbage.below.is_empty()).then_some(incarnation));
            garbage.finish(state, &mut batch, rows)?;
        }
        objects.sort_unstable();
        objects.dedup();
        state.tiers.put_objects(&mut batch, rows, objects);
        state.put_live(&mut batch, rows, segments);
        state.backlog.observe(&batch);
        self.index.write(batch)?;
        for incarnation in emptied {
            debug_assert!(
                !rows
                    .chunks(rows.chunks_from(incarnation, Offset(0)), 1)
                    .any(|chunk| chunk.is_ok()),
                "the deleted incarnation {incarnation} has chunks after its garbage was collected"
            );
        }
        Ok(true)
    }
}

/// The next incarnations with garbage that no reader retains.
pub(crate) fn next_streams(state: &GroupState) -> io::Result<Vec<u64>> {
    let mut streams = Vec::new();
    for key in state.backlog.garbage.keys_from(&[]) {
        if let Key::Garbage { incarnation, .. } = Key::decode(key)?
            && !state.retained.contains_key(&incarnation)
        {
            streams.push(incarnation);
        }
        if streams.len() == STREAMS.get() {
            break;
        }
    }
    Ok(streams)
}
