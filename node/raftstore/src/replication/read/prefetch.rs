//! Read-ahead of cold data. It follows the chunks of the stream, since an object also holds data of other streams.

use std::io;
use std::ops::Range;

use node_model::stream::{Offset, PIECE_BYTES};

use super::lookup::CHUNKS;
use crate::keys::ChunkRef;
use crate::objects::StoredRun;
use crate::replication::state_machine::StateMachine;

/// A reader is sequential if the data this fraction of a block before its position is cached.
const LOOK_BACK_PER_BLOCK: u64 = 16;

impl StateMachine {
    /// Starts to fetch the chunks of a read, which begin at `start`, together with the next ones of the stream.
    ///
    /// Any reader fills its request up to a block with adjacent chunks. Only a sequential one starts further requests.
    pub(super) fn prefetch(&self, incarnation: u64, start: Offset, chunks: &[ChunkRef]) -> io::Result<()> {
        let cold_run = |chunk: &ChunkRef| StoredRun::of(self.group, chunk);
        let (Some(store), Some(_)) = (&self.cold, chunks.last().and_then(cold_run)) else {
            return Ok(());
        };
        let mut runs: Vec<StoredRun> = chunks.iter().filter_map(cold_run).collect();
        let end = start.0 + chunks.iter().map(|chunk| u64::from(chunk.len)).sum::<u64>();
        let block = store.options.block_bytes.max(1);
        // While reads hit the cache, one lookup per block is enough to stay ahead.
        if (store.options.cache_bytes as u64) < block || (start.0 / block == end / block && store.has_all(&runs)) {
            return Ok(());
        }
        let behind = match start.0.checked_sub(block.div_ceil(LOOK_BACK_PER_BLOCK)) {
            Some(from) => self.cold_runs(incarnation, from..start.0, 1)?,
            None => Vec::new(),
        };
        let is_sequential = !behind.is_empty() && store.has_all(&behind);
        let lead = if is_sequential { store.options.lead_bytes() } else { 0 };
        let (needed, window) = (runs.len(), lead + lead.max(block));
        let limit = CHUNKS.get() + window as usize / PIECE_BYTES;
        runs.extend(self.cold_runs(incarnation, end..end + window + PIECE_BYTES as u64, limit)?);
        store.prefetch(&runs, needed, lead);
        Ok(())
    }

    /// The cold ones among the first `limit` chunks whose last byte is in `offsets`.
    fn cold_runs(&self, incarnation: u64, offsets: Range<u64>, limit: usize) -> io::Result<Vec<StoredRun>> {
        let rows = self.current_rows();
        let key = |offset| rows.chunks_from(incarnation, Offset(offset)).from;
        let mut runs = Vec::new();
        for (_, value) in rows.index.scan(&key(offsets.start), &key(offsets.end), limit)? {
            runs.extend(StoredRun::of(self.group, &ChunkRef::decode(&value)?));
        }
        Ok(runs)
    }
}
