//! Garbage collection of sources: deletes the chunks that neither a stream nor its forks can read.
//!
//! Unlike the garbage of a trim, that may be several ranges, and finding them takes a scan of all references. So a
//! command only marks the source, with the garbage row [`MARK`], and each replica finds the ranges in the background.
//! Before log format 12, the mark frees nothing.

use std::io;

use bytes::Bytes;
use node_model::lock_labels;
use storage::index::Batch;

use super::source_pass::{Deletions, SourcePass};
use super::{GroupState, StateMachine};

/// The garbage row of a source. Earlier versions read it as a trim at offset 0, which deletes nothing.
pub(crate) const MARK: Bytes = Bytes::from_static(&[0; 8]);

impl GroupState {
    /// Records that the garbage row of an incarnation is written.
    pub(crate) fn outdate_source_pass(&mut self, incarnation: u64) {
        if let Some(pass) = self.source_passes.get_mut(&incarnation) {
            pass.is_outdated = true;
        }
    }
}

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
            let pass = state.source_passes.entry(incarnation).or_default().clone();
            (rows, pass, state.rewrites.watch())
        };
        if pass.dead.is_empty() {
            pass = SourcePass::begin(rows, incarnation, self.cluster.log_format())?;
        }
        let Deletions { chunks, remainders } = pass.step(rows, incarnation, limit)?;

        let mut guard = self.state_for(lock_labels::GARBAGE_COLLECTION);
        let state = &mut *guard;
        if state.generation != rows.generation
            || state.retained.contains_key(&incarnation)
            || !state.rewrites.try_record(&watch, incarnation)
        {
            return Ok(0);
        }
        let (mut batch, mut segments, mut objects) = (Batch::default(), Vec::new(), Vec::new());
        for (end, chunk) in &chunks {
            state.release(chunk, &mut segments, &mut objects);
            batch.delete(rows.chunk_key(incarnation, *end));
        }
        for (end, chunk) in remainders {
            if let Some(at) = chunk.location.in_journal() {
                state.add_live(at.segment, chunk.len.into());
                batch.put(rows.chunk_key(incarnation, end), chunk.encode());
            }
        }
        let current = state.source_passes.remove(&incarnation);
        pass.is_outdated = current.is_none_or(|current| current.is_outdated);
        if !pass.dead.is_empty() {
            state.source_passes.insert(incarnation, pass);
        } else if !pass.is_outdated {
            state.swept.remove(&incarnation);
            batch.delete(rows.garbage_key(incarnation));
        }
        objects.sort_unstable();
        objects.dedup();
        state.tiers.put_objects(&mut batch, rows, objects);
        state.put_live(&mut batch, rows, segments);
        state.backlog.observe(&batch);
        self.index.write(batch)?;
        Ok(chunks.len())
    }
}
