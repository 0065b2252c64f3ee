//! Relocation: points the rows of chunks to their copies in the journal, for compaction and joining.

use std::io;
use std::ops::Range;

use node_model::stream::Offset;
use node_policy::decision_row::DecisionRow;
use storage::journal::Position;

use super::changes::Changes;
use super::rewrites::Watch;
use super::rows::{LocatedChunk, PAGE, Rows};
use super::{GroupState, StateMachine};
use crate::keys::{Chunk, Location};

/// Consecutive chunks of a stream that become one.
pub(crate) struct Run {
    pub(crate) incarnation: u64,
    pub(crate) end: Offset,
    /// The new row, except for its location.
    pub(crate) joined: Chunk,
    pub(crate) parts: Vec<Part>,
}

/// Where a chunk of a run is now.
pub(crate) struct Part {
    pub(crate) at: Position,
    pub(crate) len: u32,
}

impl Run {
    pub(crate) fn range(&self) -> Range<Offset> {
        Offset(self.end.0 - u64::from(self.joined.len))..self.end
    }

    /// Whether the index has other chunks in its range than its parts; `false` if the index fails. For assertions.
    fn differs_from(&self, rows: Rows<'_>) -> bool {
        let chunks = rows.chunks(rows.chunks_ending_in(self.incarnation, self.range()), PAGE.get());
        chunks.collect::<io::Result<Vec<_>>>().is_ok_and(|chunks| {
            let stored = chunks.iter().map(|(_, chunk)| (chunk.location.in_journal(), chunk.len));
            stored.ne(self.parts.iter().map(|part| (Some(part.at), part.len)))
        })
    }
}

impl StateMachine {
    /// Points the row of a chunk in a generation to its copy, unless the row has changed. Returns the bytes that moved.
    pub(crate) fn relocate_chunk(
        &self,
        state: &mut GroupState,
        generation: u64,
        located: LocatedChunk,
        copy: Position,
    ) -> io::Result<u64> {
        let (incarnation, end, mut chunk) = (located.incarnation, located.end, located.chunk);
        let rows = self.rows(state);
        // It may have been deleted or tiered since the scan. The pin is gone if the node is shutting down.
        if state.generation != generation
            || rows.get(&rows.chunk_key(incarnation, end), Chunk::decode)?.as_ref() != Some(&chunk)
            || !state.is_pinned(copy.segment)
        {
            return Ok(0);
        }
        state.rewrites.record(incarnation);
        let mut changes = Changes::new(rows);
        changes.release(state, &chunk);
        chunk.location = Location::Journal(copy);
        changes.put_hot_chunk(state, incarnation, end, &chunk);
        self.mark_copies(&mut changes.batch);
        changes.commit(state)?;
        Ok(chunk.len.into())
    }

    /// Replaces the rows of a run in a generation by one that refers to its copy. Returns `false` instead if its stream
    /// was tiered, trimmed, deleted or compacted since the watch began.
    pub(crate) fn join_run(
        &self,
        state: &mut GroupState,
        (generation, watch): (u64, &Watch),
        run: &mut Run,
        copy: Position,
    ) -> io::Result<bool> {
        // The pin is gone if the node is shutting down.
        if state.generation != generation || !state.is_pinned(copy.segment) {
            return Ok(false);
        }
        if !state.rewrites.try_record(watch, run.incarnation) {
            DecisionRow::JoinConflict.record();
            return Ok(false);
        }
        DecisionRow::JoinReplace.record();
        let rows = self.rows(state);
        debug_assert!(
            !run.differs_from(rows),
            "a join replaces rows that have changed since its scan"
        );
        let mut changes = Changes::new(rows);
        for parts in run.parts.chunk_by(|one, next| one.at.segment == next.at.segment) {
            let bytes = parts.iter().map(|part| u64::from(part.len)).sum();
            changes.release_live(state, parts[0].at.segment, bytes, parts.len() as u64);
        }
        changes.add_live(state, copy.segment, run.joined.len.into(), 0);
        state.unflushed_bytes += run.joined.len as usize;
        let ends: Vec<_> = run.joined.append_ends(run.end).collect();
        run.joined.location = Location::Journal(copy);
        rows.replace_chunks(&mut changes.batch, run.incarnation, &ends, &run.joined);
        self.mark_copies(&mut changes.batch);
        changes.commit(state)?;
        Ok(true)
    }
}
