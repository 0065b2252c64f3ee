//! What a [`Clip`] does to the row of its chunk. The trimmed bytes become dead bytes of their segment.

use std::io;

use storage::journal::Position;

use super::GroupState;
use super::changes::Changes;
use crate::keys::{Chunk, Location};
use crate::stream::Clip;

/// Does nothing if the chunk has been deleted, tiered or clipped. All earlier entries must be in the index.
///
/// # Errors
/// If the index fails.
pub(super) fn apply_clip(state: &mut GroupState, changes: &mut Changes<'_>, clip: &Clip) -> io::Result<()> {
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
