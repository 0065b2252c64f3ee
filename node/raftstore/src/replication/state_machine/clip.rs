//! What a [`Clip`] or a [`Carve`] does to the row of its chunk. The removed bytes become dead bytes of their segment.

use std::io;

use node_model::stream::{Carve, Clip, KeptPiece};
use storage::journal::Position;

use super::GroupState;
use super::changes::Changes;
use crate::keys::{Chunk, Location};

impl GroupState {
    /// Whether the dead bytes of an incarnation stay in its chunks, because a replay holds it as it was before. That
    /// outlasts the hold: later edits assume the boundaries that the skipped one would have made.
    pub(super) fn spares(&mut self, incarnation: u64) -> bool {
        let from_ms = self.spares_retained_from_ms;
        if from_ms.is_some_and(|ms| ms <= self.position.last_now_ms) && self.retained.contains_key(&incarnation) {
            self.spared.insert(incarnation);
        }
        self.spared.contains(&incarnation)
    }
}

/// Does nothing if the chunk has been deleted, tiered or clipped. All earlier entries must be in the index.
///
/// # Errors
/// If the index fails.
pub(super) fn apply_clip(state: &mut GroupState, changes: &mut Changes<'_>, clip: &Clip) -> io::Result<()> {
    if state.spares(clip.incarnation) {
        return Ok(());
    }
    let rows = changes.rows;
    rows.split_joined(state, clip.incarnation, clip.earliest)?;
    rows.split_joined(state, clip.incarnation, clip.end)?;
    let (key, len) = (
        rows.chunk_key(clip.incarnation, clip.end),
        clip.end.0.saturating_sub(clip.earliest.0),
    );
    let Some(chunk) = rows
        .get(&key, Chunk::decode)?
        .filter(|chunk| u64::from(chunk.len) > len)
    else {
        return Ok(());
    };
    let Location::Journal(at) = chunk.location else {
        return Ok(());
    };
    let offset = at.offset + u64::from(chunk.len) - len;
    let clipped = Chunk {
        location: Location::Journal(Position { offset, ..at }),
        crc32c: clip.crc32c,
        ..chunk.suffix(len as u32)
    };
    debug_assert_eq!(
        (clip.end.0 - u64::from(clipped.len), offset + u64::from(clipped.len)),
        (clip.earliest.0, at.offset + u64::from(chunk.len)),
        "a clipped chunk must begin at the trim, and keep its end in the journal"
    );
    state.rewrites.record(clip.incarnation);
    state.release(&chunk, &mut changes.segments, &mut Vec::new());
    state.add_live(at.segment, len);
    changes.batch.put(key, clipped.encode());
    Ok(())
}

/// Does nothing if the chunk has been deleted, tiered, clipped or carved. All earlier entries must be in the index.
///
/// # Errors
/// If the index fails.
pub(super) fn apply_carve(state: &mut GroupState, changes: &mut Changes<'_>, carve: &Carve) -> io::Result<()> {
    let (rows, incarnation, end) = (changes.rows, carve.incarnation, carve.chunk.end);
    if state.spares(incarnation) {
        return Ok(());
    }
    rows.split_joined(state, incarnation, carve.chunk.start)?;
    rows.split_joined(state, incarnation, end)?;
    let key = rows.chunk_key(incarnation, end);
    let found = rows.get(&key, Chunk::decode)?;
    let Some(chunk) = found.filter(|chunk| chunk.range(end) == carve.chunk) else {
        return Ok(());
    };
    let Location::Journal(at) = chunk.location else {
        return Ok(());
    };
    state.rewrites.record(incarnation);
    state.release(&chunk, &mut changes.segments, &mut Vec::new());
    changes.batch.delete(key);
    for KeptPiece { range, crc32c } in &carve.pieces {
        debug_assert!(
            carve.chunk.start <= range.start && range.start < range.end && range.end <= end,
            "the piece {range:?} is not within its chunk {:?}",
            carve.chunk
        );
        let offset = at.offset + (range.start.0 - carve.chunk.start.0);
        let piece = Chunk {
            location: Location::Journal(Position { offset, ..at }),
            crc32c: *crc32c,
            ..chunk.piece(end, range)
        };
        state.add_live(at.segment, piece.len.into());
        changes
            .batch
            .put(rows.chunk_key(incarnation, range.end), piece.encode());
    }
    Ok(())
}
