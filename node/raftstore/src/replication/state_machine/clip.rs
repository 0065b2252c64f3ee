//! What a [`Clip`] or a [`Carve`] does to the row of its chunk. The removed bytes become dead bytes of their segment.

use std::io;
use std::ops::Range;

use node_model::stream::{Carve, Clip, KeptPiece, Offset};
use storage::journal::Position;

use super::GroupState;
use super::changes::Changes;
use super::rows::Rows;
use crate::keys::{Chunk, Location};

/// The chunk in the journal that ends with these offsets, unless it is spared. Splits joined ones at both bounds first.
fn chunk_to_edit(
    state: &mut GroupState,
    rows: Rows<'_>,
    incarnation: u64,
    offsets: &Range<Offset>,
) -> io::Result<Option<(Position, Chunk)>> {
    if state.spares(incarnation) {
        return Ok(None);
    }
    rows.split_joined(state, incarnation, offsets.start)?;
    rows.split_joined(state, incarnation, offsets.end)?;
    let chunk = rows.get(&rows.chunk_key(incarnation, offsets.end), Chunk::decode)?;
    Ok(chunk.and_then(|chunk| Some((chunk.location.in_journal()?, chunk))))
}

/// Does nothing if the chunk has been deleted, tiered or clipped. All earlier entries must be in the index.
///
/// # Errors
/// If the index fails.
pub(super) fn apply_clip(state: &mut GroupState, changes: &mut Changes<'_>, clip: &Clip) -> io::Result<()> {
    let len = clip.end.0.saturating_sub(clip.earliest.0);
    let found = chunk_to_edit(state, changes.rows, clip.incarnation, &(clip.earliest..clip.end))?;
    let Some((at, chunk)) = found.filter(|(_, chunk)| u64::from(chunk.len) > len) else {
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
    changes.release(state, &chunk);
    changes.put_hot_chunk(state, clip.incarnation, clip.end, &clipped);
    Ok(())
}

/// Does nothing if the chunk has been deleted, tiered, clipped or carved. All earlier entries must be in the index.
///
/// # Errors
/// If the index fails.
pub(super) fn apply_carve(state: &mut GroupState, changes: &mut Changes<'_>, carve: &Carve) -> io::Result<()> {
    let (incarnation, end) = (carve.incarnation, carve.chunk.end);
    let found = chunk_to_edit(state, changes.rows, incarnation, &carve.chunk)?;
    let Some((at, chunk)) = found.filter(|(_, chunk)| chunk.range(end) == carve.chunk) else {
        return Ok(());
    };
    state.rewrites.record(incarnation);
    changes.delete_chunk(state, incarnation, end, &chunk);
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
        changes.put_hot_chunk(state, incarnation, range.end, &piece);
    }
    Ok(())
}
