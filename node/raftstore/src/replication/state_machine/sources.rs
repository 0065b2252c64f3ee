//! Garbage collection of sources: deletes the chunks that neither a stream nor its forks can read.
//!
//! Unlike the garbage of a trim, that may be several ranges, and finding them takes a scan of all references. So a
//! command only marks the source, with the garbage row [`MARK`], and each replica finds the ranges in the background.
//! Before log format 12, the mark frees nothing.

use std::io;

use bytes::Bytes;
use node_model::lock_labels;

use super::StateMachine;
use super::changes::Changes;
use super::source_pass::{Deletions, SourcePass};

/// The garbage row of a source.
pub(super) const MARK: Bytes = Bytes::from_static(&[0; 8]);

impl StateMachine {
    /// Performs one step for a source that is marked, and returns how many chunks it has deleted.
    ///
    /// # Errors
    /// If the index fails.
    pub(super) fn sweep_source(&self, incarnation: u64, limit: usize) -> io::Result<usize> {
        let (rows, mut pass, watch) = {
            let mut state = self.state();
            let rows = self.rows(&state);
            // Under the lock, so that any later change of the row outdates the pass.
            if rows.index.get(&rows.garbage_key(incarnation))? != Some(MARK) {
                return Ok(0);
            }
            let pass = state.sweeps.source_passes.entry(incarnation).or_default().clone();
            (rows, pass, state.rewrites.watch())
        };
        if pass.dead.is_empty() {
            pass = SourcePass::begin(rows, incarnation)?;
        }
        let Deletions { chunks, remainders } = pass.step(rows, incarnation, limit)?;

        let state = &mut *self.state_for(lock_labels::GARBAGE_COLLECTION);
        if state.generation != rows.generation || !state.try_collect(&watch, incarnation) {
            return Ok(0);
        }
        let mut changes = Changes::new(rows);
        for (end, chunk) in &chunks {
            changes.delete_chunk(state, incarnation, *end, chunk);
        }
        for (end, chunk) in &remainders {
            changes.put_hot_chunk(state, incarnation, *end, chunk);
        }
        let current = state.sweeps.source_passes.remove(&incarnation);
        pass.is_outdated = current.is_none_or(|current| current.is_outdated);
        if !pass.dead.is_empty() {
            state.sweeps.source_passes.insert(incarnation, pass);
        } else if !pass.is_outdated {
            state.sweeps.swept.remove(&incarnation);
            changes.batch.delete(rows.garbage_key(incarnation));
        }
        changes.commit(state)?;
        Ok(chunks.len())
    }
}
