//! Garbage collection: deletes the chunks of deleted and trimmed streams from the index.

use std::io;

use net::rt::Quantum;
use storage::index::Batch;

use super::rows::PAGE;
use super::{GroupState, StateMachine};
use crate::keys::{Chunk, Key, KeyRange, number};
use crate::lock_labels;
use crate::stream::Offset;

/// Streams that are swept under one lock.
const STREAMS: Quantum = Quantum::new(1..=128);

impl StateMachine {
    /// Deletes up to a page of chunks. `true`: there may be more.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn sweep(&self) -> io::Result<bool> {
        let mut guard = self.state_for(lock_labels::GARBAGE_COLLECTION);
        let state = &mut *guard;
        if !state.has_garbage || self.index.is_full() {
            return Ok(false);
        }
        let streams = next_streams(state)?;
        if streams.is_empty() {
            state.has_garbage = false;
            return Ok(false);
        }
        let rows = self.rows(state);
        let (mut batch, mut segments, mut objects) = (Batch::default(), Vec::new(), Vec::new());
        let mut budget = PAGE.get();
        for incarnation in streams {
            debug_assert!(
                !state.retained.contains_key(&incarnation),
                "incarnation {incarnation} is swept while a reader retains it"
            );
            let garbage_key = rows.garbage_key(incarnation);
            let below = self.index.get(&garbage_key)?;
            let below = below
                .ok_or_else(|| io::Error::other(format!("the garbage row of incarnation {incarnation} is missing")))?;
            let swept = state.swept.remove(&incarnation).unwrap_or(Offset(0));
            let KeyRange { from, mut to } = rows.chunks_from(incarnation, swept);
            if !below.is_empty() {
                to = rows.chunks_from(incarnation, Offset(number::decode(&below)?)).from;
            }
            let page = self.index.scan(&from, &to, budget)?;
            budget -= page.len();
            for (key, value) in &page {
                state.release(&Chunk::decode(value)?, &mut segments, &mut objects);
                // Not as a range, though there are many: see `SINGLE_DELETES_MAX`.
                batch.delete(key.clone());
            }
            if let Some((last, _)) = page.last().filter(|_| budget == 0) {
                if let Key::Chunk { end, .. } = Key::decode(last)? {
                    state.swept.insert(incarnation, end);
                }
                break;
            }
            batch.delete(garbage_key);
            // An object may have been made of its bytes after it was deleted.
            if below.is_empty() {
                state.tiers.remove_hot(&mut batch, rows, incarnation);
            }
        }
        objects.sort_unstable();
        objects.dedup();
        state.tiers.put_objects(&mut batch, rows, objects);
        state.put_live(&mut batch, rows, segments);
        state.backlog.observe(&batch);
        self.index.write(batch)?;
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
