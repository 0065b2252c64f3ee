//! Chunks with dead bytes that garbage collection leaves: those that it does not know of, and those that also have
//! live bytes.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use node_model::stream::{Carve, Clip, KeptPiece, Offset, RangeSet, StreamRow, UNBOUNDED};

use crate::keys::{Chunk, Key, KeyRange};
use crate::replication::read::view::GroupView;
use crate::replication::state_machine::garbage::garbage_row;

/// An offset at which dead and live bytes of a stream meet within a chunk. It stands for that chunk, which tiering may
/// replace at any time.
#[derive(Debug, Clone)]
pub struct MixedChunk {
    pub incarnation: u64,
    at: Offset,
    /// The live bytes of the stream.
    kept: Arc<RangeSet>,
}

impl MixedChunk {
    /// The live pieces of a chunk with these offsets and bytes.
    #[must_use]
    pub fn live_pieces(&self, chunk: Range<Offset>, bytes: &Bytes) -> Vec<(Range<Offset>, Bytes)> {
        let within = |offset: Offset| (offset.0 - chunk.start.0) as usize;
        let live = self.kept.intersection(&chunk.clone().into());
        let piece = |range: &Range<Offset>| (range.clone(), bytes.slice(within(range.start)..within(range.end)));
        live.ranges().iter().map(piece).collect()
    }
}

/// The edits that remove the dead bytes from the chunks in the journal.
#[derive(Debug, Default)]
pub struct JournalEdits {
    pub clips: Vec<Clip>,
    /// Only sources lead to these, and only from log format 12 on.
    pub carves: Vec<Carve>,
}

impl GroupView {
    /// Marks all dead chunks as garbage. Some are not marked yet: those of a run that an earlier version recalled
    /// from an object store, those of a source from before an upgrade, and pieces that died while their chunk was
    /// carved.
    pub(super) async fn mark_trimmed_chunks(&self) -> io::Result<()> {
        let unmarked = |view: &Self, _: Key<'_>, value: &[u8]| {
            let row = StreamRow::decode(value)?;
            let mut garbage = garbage_row(&row);
            // Most trims are collected already. For a source, only a sweep can tell.
            if garbage.is_some() && row.refs == 0 {
                let rows = view.machine.current_rows();
                let trimmed = rows.chunks_ending_in(row.incarnation, Offset(0)..row.earliest);
                garbage = rows.chunks(trimmed, 1).next().transpose()?.and(garbage);
            }
            Ok(garbage.map(|garbage| (row.incarnation, garbage)))
        };
        for (incarnation, garbage) in self.select(&KeyRange::streams, unmarked).await? {
            self.machine.sweep_again(incarnation, garbage)?;
        }
        Ok(())
    }

    /// The chunks that have both dead and live bytes, by stream and offset. One may be listed more than once.
    pub async fn mixed_chunks(&self) -> io::Result<Vec<MixedChunk>> {
        let of_stream = |view: &Self, _: Key<'_>, value: &[u8]| {
            let (row, mut found) = (StreamRow::decode(value)?, Vec::new());
            if row.earliest == Offset(0) && !row.is_tombstone {
                return Ok(None);
            }
            let rows = view.machine.current_rows();
            let (incarnation, kept) = (row.incarnation, Arc::new(rows.kept(&row)?));
            let bounds = kept.ranges().iter().flat_map(|range| [range.start, range.end]);
            for at in bounds.filter(|at| ![Offset(0), UNBOUNDED].contains(at)) {
                let kept = kept.clone();
                let mixed = MixedChunk { incarnation, at, kept };
                if view.resolve_mixed(&mixed)?.is_some() {
                    found.push(mixed);
                }
            }
            Ok((!found.is_empty()).then_some(found))
        };
        Ok(self.select(&KeyRange::streams, of_stream).await?.concat())
    }

    /// The chunk as it is now, with its end; `None` if no chunk spans the offset any more.
    pub fn resolve_mixed(
        &self,
        &MixedChunk { incarnation, at, .. }: &MixedChunk,
    ) -> io::Result<Option<(Offset, Chunk)>> {
        let row = self.machine.current_rows().next_chunk(incarnation, at)?;
        // Only the parts of a joined row are the same on all replicas.
        let part = row.and_then(|(end, row)| row.parts(end).into_iter().find(|(end, _)| *end > at));
        Ok(part.filter(|(end, chunk)| chunk.range(*end).start < at))
    }

    /// What removes the dead bytes from the mixed chunks in the journal.
    pub async fn journal_edits(&self) -> io::Result<JournalEdits> {
        let (mut edits, mut previous) = (JournalEdits::default(), None);
        for mixed in self.mixed_chunks().await? {
            let (incarnation, found) = (mixed.incarnation, self.resolve_mixed(&mixed)?);
            let Some((end, chunk)) = found.filter(|(_, chunk)| chunk.location.in_journal().is_some()) else {
                continue;
            };
            // A command must not edit a chunk twice: the second edit would not see the first.
            if previous.replace((incarnation, end)) == Some((incarnation, end)) {
                continue;
            }
            let (range, run) = (chunk.range(end), [(end, chunk)]);
            let bytes = self.run_bytes(incarnation, &run).await.map_err(io::Error::other)?;
            let pieces = mixed.live_pieces(range.clone(), &bytes).into_iter();
            let pieces = pieces.map(|(range, bytes)| KeptPiece {
                range,
                crc32c: crc32c::crc32c(&bytes),
            });
            let pieces: Vec<_> = pieces.collect();
            match &pieces[..] {
                [suffix] if suffix.range.end == end => edits.clips.push(Clip {
                    incarnation,
                    earliest: suffix.range.start,
                    end,
                    crc32c: suffix.crc32c,
                }),
                _ => edits.carves.push(Carve {
                    incarnation,
                    chunk: range,
                    pieces,
                }),
            }
        }
        Ok(edits)
    }
}
