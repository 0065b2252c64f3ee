//! One pass over the dead ranges of a source: finds the chunks that its garbage collection deletes.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use node_model::stream::{Offset, Reference, StreamRow};

use super::rows::Rows;
use crate::keys::Chunk;

/// The progress of one pass over the dead ranges of a source. After a restart, the pass begins again.
#[derive(Debug, Clone, Default)]
pub(crate) struct SourcePass {
    /// Empty until they are found.
    pub(super) dead: VecDeque<Range<Offset>>,
    /// The end of the last chunk that it has deleted.
    swept: Offset,
    /// Whether the source was marked again. The pass still continues, or one with frequent trims would never end.
    pub(super) is_outdated: bool,
}

/// The changes of one step.
#[derive(Default)]
pub(super) struct Deletions {
    pub(super) chunks: Vec<(Offset, Chunk)>,
    /// What remains of the joined ones among them.
    pub(super) remainders: Vec<(Offset, Chunk)>,
}

impl SourcePass {
    /// Finds the dead ranges. There are none if the last reference is released, which replaces the garbage row.
    pub(super) fn begin(rows: Rows<'_>, incarnation: u64) -> io::Result<Self> {
        let mut source = None;
        for range in rows.references_to(incarnation) {
            if let Some((_, reference)) = rows.index.scan(&range.from, &range.to, 1)?.first() {
                let key = rows.stream_key(&Reference::decode(reference)?.source);
                source = rows.get(&key, StreamRow::decode)?;
            }
        }
        let mut pass = Self::default();
        if let Some(row) = source.filter(|row| row.incarnation == incarnation) {
            pass.dead.extend(rows.kept(&row)?.complement().ranges().iter().cloned());
        }
        Ok(pass)
    }

    /// Advances over up to `limit` chunks of the next dead range. A step takes only one range, because a joined chunk
    /// may reach into the next.
    pub(super) fn step(&mut self, rows: Rows<'_>, incarnation: u64, limit: usize) -> io::Result<Deletions> {
        let mut found = Deletions::default();
        let Some(dead) = self.dead.front().cloned() else {
            return Ok(found);
        };
        let mut chunks = rows.chunks(rows.chunks_from(incarnation, dead.start.max(self.swept)), limit);
        while found.chunks.len() < limit {
            let next = chunks.next().transpose()?;
            let Some((end, chunk)) = next.filter(|(end, chunk)| chunk.range(*end).start < dead.end) else {
                self.dead.pop_front();
                break;
            };
            // A chunk that is not joined remains whole, as long as one of its bytes is live.
            let sides = [chunk.range(end).start..dead.start, dead.end..end];
            let sides = sides.into_iter().filter(|side| !side.is_empty());
            let live: Vec<_> = sides.filter_map(|side| chunk.clone().narrowed(end, side)).collect();
            if live.iter().map(|(_, side)| side.len).sum::<u32>() < chunk.len {
                found.chunks.push((end, chunk));
                found.remainders.extend(live);
            }
            if end >= dead.end {
                self.dead.pop_front();
                break;
            }
            self.swept = end;
        }
        Ok(found)
    }
}
