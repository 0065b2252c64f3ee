//! Tiering: what a [`Tiered`] command does to the rows that refer to them.
//!
//! A committed [`Tiered`] replaces the rows of the chunks that an object was made of by one row for each run in it.
//! Replicas differ in two ways: a joined chunk is split where a run begins or ends, and garbage that is deleted already
//! is not replaced. A segment of the journal is free when no row refers to it, and that is durable.

use std::collections::BTreeSet;
use std::io;

use node_model::stream::{Offset, Tiered, TieredRun};
use node_policy::decision_row::DecisionRow;

use super::changes::Changes;
use super::rows::{PAGE, Rows};
use super::{GroupState, StateMachine};
use crate::keys::{Chunk, CommitTimes, HotRow, Location, ObjectLocation};

/// Replaces the rows of the chunks that an object was made of by those of the object. Everything that came before it in the log
/// must be in the index.
///
/// # Errors
/// If the index fails, or its chunks are not those the object was made of.
pub(super) fn apply_tiered(state: &mut GroupState, changes: &mut Changes<'_>, tiered: &Tiered) -> io::Result<()> {
    let (rows, mut divided) = (changes.rows, BTreeSet::new());
    changes.objects.push(tiered.object);
    for run in &tiered.runs {
        state.rewrites.record(run.incarnation);
        let mut replaced = replaced_chunks(state, rows, run)?;
        for (end, chunk) in &mut replaced {
            if !exceeds(run, *end, chunk) {
                changes.release(state, chunk);
                continue;
            }
            // An erasure rewrites a run without its dead bytes. All pieces of one chunk are in the same command.
            if divided.insert((run.incarnation, *end)) {
                changes.delete_chunk(state, run.incarnation, *end, chunk);
            }
            let piece = chunk.range(*end).start.max(run.start)..run.end().min(*end);
            (*chunk, *end) = (chunk.piece(*end, &piece), piece.end);
        }
        bridge_gaps(&mut replaced, run.end());
        let Some(((_, first), (_, last))) = replaced.first().zip(replaced.last()) else {
            continue;
        };
        debug_assert!(
            replaced.is_sorted_by(|(before, _), (end, chunk)| before.0 + u64::from(chunk.len) <= end.0),
            "a tiered run of incarnation {} replaces chunks that overlap",
            run.incarnation
        );
        let mut cuts = Vec::new();
        for (end, chunk) in &replaced {
            let ends = chunk.append_ends(*end).filter(|cut| *cut < run.end());
            cuts.extend(ends.map(|cut| (cut.0 - run.start.0) as u32));
        }
        let location = Location::Cold(ObjectLocation {
            object: tiered.object,
            offset: run.at,
            frame_len: run.frame_len,
        });
        let chunk = Chunk {
            location,
            checksums: Vec::new(),
            len: run.len,
            crc32c: run.crc32c,
            ends: last.ends,
            cuts,
            times: part_times(&replaced).collect(),
        };
        let was_hot = matches!(first.location, Location::Journal(_));
        let ends: Vec<Offset> = replaced.iter().map(|(end, _)| *end).collect();
        rows.replace_chunks(&mut changes.batch, run.incarnation, &ends, &chunk);
        state.tiers.refer(tiered.object, run.len.into(), tiered.bytes);
        if was_hot {
            find_next_hot(state, changes, run.incarnation, run.end())?;
        }
    }
    let objects = changes.objects.drain(..);
    state.tiers.put_objects(&mut changes.batch, rows, objects);
    Ok(())
}

/// The commit time of each part of the chunk that these are joined to.
fn part_times(chunks: &[(Offset, Chunk)]) -> impl Iterator<Item = Option<u64>> {
    chunks.iter().enumerate().flat_map(move |(at, (_, chunk))| {
        // An append that continues in the next chunk is counted there.
        let continues = !chunk.ends && at + 1 < chunks.len();
        chunk.part_times().take(chunk.cuts.len() + usize::from(!continues))
    })
}

/// Makes up for the dead chunks of a source that this replica has deleted from the middle or the end of a run, so that
/// the live appends keep their ends and commit times.
fn bridge_gaps(chunks: &mut Vec<(Offset, Chunk)>, run_end: Offset) {
    let mut next = run_end;
    for (end, chunk) in chunks.iter_mut().rev() {
        chunk.ends |= *end < next;
        next = chunk.range(*end).start;
    }
    if let Some((end, last)) = chunks.last().filter(|(end, _)| *end < run_end) {
        let missing = Chunk {
            len: (run_end.0 - end.0) as u32,
            cuts: Vec::new(),
            times: CommitTimes::single(last.part_times().last().flatten()),
            checksums: Vec::new(),
            ..*last
        };
        chunks.push((run_end, missing));
    }
}

/// Whether a chunk has bytes outside of a run.
fn exceeds(run: &TieredRun, end: Offset, chunk: &Chunk) -> bool {
    chunk.range(end).start < run.start || end > run.end()
}

/// The chunks that a run was made of, as far as they are there, with their ends.
fn replaced_chunks(state: &mut GroupState, rows: Rows<'_>, run: &TieredRun) -> io::Result<Vec<(Offset, Chunk)>> {
    let scan = || -> io::Result<Vec<_>> {
        let range = rows.chunks_ending_in(run.incarnation, run.start..run.end());
        let mut chunks = rows.chunks(range, PAGE.get()).collect::<io::Result<Vec<_>>>()?;
        if chunks.last().is_none_or(|(end, _)| *end != run.end()) {
            let next = rows.next_chunk(run.incarnation, run.end())?;
            chunks.extend(next.filter(|(end, chunk)| chunk.range(*end).start < run.end()));
        }
        Ok(chunks)
    };
    let is_divided = |(end, chunk): &(Offset, Chunk)| exceeds(run, *end, chunk);
    let mut chunks = scan()?;
    if chunks.iter().any(is_divided) {
        rows.split_joined(state, run.incarnation, run.start)?;
        rows.split_joined(state, run.incarnation, run.end())?;
        chunks = scan()?;
    }
    if chunks.iter().any(is_divided) && state.spares(run.incarnation) {
        return Ok(Vec::new());
    }
    if chunks
        .iter()
        .any(|found| is_divided(found) && found.1.location.in_journal().is_some())
    {
        return Err(io::Error::other(format!(
            "the tiered run {:?} of incarnation {} begins or ends inside a local chunk",
            run.start..run.end(),
            run.incarnation
        )));
    }
    Ok(chunks)
}

impl Rows<'_> {
    /// Splits a joined chunk before the part with the byte at `offset`. That changes no result, so it is written at
    /// once, and later scans find it.
    ///
    /// # Errors
    /// If the index fails.
    pub(super) fn split_joined(self, state: &mut GroupState, incarnation: u64, offset: Offset) -> io::Result<()> {
        let Some((end, chunk)) = self.joined_across(incarnation, offset)? else {
            return Ok(());
        };
        DecisionRow::JoinSplit.record();
        state.rewrites.record(incarnation);
        let (ends, parts): (Vec<_>, Vec<_>) = chunk.parts(end).into_iter().unzip();
        let (middle, mut changes) = (ends.partition_point(|end| *end <= offset), Changes::new(self));
        for half in [0..middle, middle..parts.len()] {
            if let Some(chunk) = Chunk::join(&parts[half.clone()]) {
                let key = self.chunk_key(incarnation, ends[half.end - 1]);
                changes.batch.put(key, chunk.encode());
            }
        }
        changes.commit(state)
    }
}

impl StateMachine {
    /// Corrects the accounting of a stream that has no bytes in the journal where it says so.
    pub(crate) fn refresh_hot_stream(&self, incarnation: u64) -> io::Result<()> {
        let state = &mut *self.state();
        let mut changes = Changes::new(self.rows(state));
        find_next_hot(state, &mut changes, incarnation, Offset(0))?;
        if changes.batch.is_empty() {
            return Ok(());
        }
        changes.commit(state)
    }
}

/// The time from which the age of a stream counts, once this is its first chunk in the journal.
fn arrival_ms(state: &GroupState, incarnation: u64, chunk: &Chunk) -> u64 {
    // If the group records commit times, a chunk without one is old, and the stream keeps its age. Otherwise the
    // chunk may be new, and a busy stream would be due in every round.
    let previous = state.history().and(state.tiers.first_hot(incarnation));
    let committed_ms = chunk.part_times().next().flatten();
    committed_ms
        .or(previous.map(|hot| hot.since_ms))
        .unwrap_or(state.position.last_now_ms)
}

/// Sets the first byte of a stream in the journal: that of its next chunk there from `from` on.
fn find_next_hot(state: &mut GroupState, changes: &mut Changes<'_>, incarnation: u64, from: Offset) -> io::Result<()> {
    let (rows, batch) = (changes.rows, &mut changes.batch);
    if !state.tiers.counts_hot() {
        return Ok(());
    }
    for chunk in rows.chunks(rows.chunks_from(incarnation, from), 1) {
        let (end, chunk) = chunk?;
        if matches!(chunk.location, Location::Journal(_)) {
            let row = HotRow {
                from: chunk.range(end).start,
                since_ms: arrival_ms(state, incarnation, &chunk),
            };
            state.tiers.set_hot(batch, rows, incarnation, row);
            return Ok(());
        }
    }
    state.tiers.remove_hot(batch, rows, incarnation);
    Ok(())
}
