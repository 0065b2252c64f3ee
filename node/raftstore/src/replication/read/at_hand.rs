//! Reads of chunks that the operating system has in its page cache, on the thread of the request.
//!
//! The hand-off to a blocking thread and back costs more than such a read, and the bytes then are in the cache of
//! another core. This path only ever returns verified bytes. It gives up on anything else, and leaves errors, retries
//! and repairs to [`super::chunks`].

use bytes::Bytes;
use net::rt::Quantum;
use storage::checksum::crc32c;

use super::chunks::{Division, Output, in_journal, neighbours};
use crate::keys::ChunkRef;
use crate::objects::StoredRun;
use crate::replication::state_machine::StateMachine;

/// The most system calls, and the most chunks, of one read. Other requests wait meanwhile.
const READS_MAX: Quantum = Quantum::new(1..=16);
const CHUNKS_MAX: Quantum = Quantum::new(2..=256);

impl StateMachine {
    /// As [`StateMachine::read_chunks`], if that needs no waiting.
    pub(super) fn read_at_hand(&self, chunks: &[ChunkRef]) -> Option<Vec<Bytes>> {
        if chunks.len() > CHUNKS_MAX.get() {
            return None;
        }
        let reads = neighbours(chunks);
        if reads.len() > READS_MAX.get() {
            return None;
        }
        let mut output = Output::new(Division::Joined, chunks);
        for read in reads {
            match &chunks[read] {
                [chunk] => output.add(self.chunk_at_hand(chunk)?, |bytes| bytes),
                short => self.add_neighbours_at_hand(short, &mut output)?,
            }
        }
        Some(output.finish())
    }

    fn chunk_at_hand(&self, chunk: &ChunkRef) -> Option<Bytes> {
        let Some((position, _)) = in_journal(chunk) else {
            return self.cold.as_ref()?.read_at_hand(&StoredRun::of(self.group, chunk)?);
        };
        let bytes = self.journal.read_cached(position, chunk.len as usize)?;
        (crc32c(&bytes) == chunk.crc32c).then_some(bytes)
    }

    /// Adds short chunks that are close together in the journal.
    fn add_neighbours_at_hand(&self, chunks: &[ChunkRef], output: &mut Output) -> Option<()> {
        let (from, _) = in_journal(chunks.first()?)?;
        let (_, to) = in_journal(chunks.last()?)?;
        let span = self.journal.read_cached(from, (to - from.offset) as usize)?;
        for chunk in chunks {
            let (position, end) = in_journal(chunk)?;
            let bytes = &span[(position.offset - from.offset) as usize..(end - from.offset) as usize];
            if crc32c(bytes) != chunk.crc32c {
                return None;
            }
            output.add(bytes, Bytes::copy_from_slice);
        }
        Some(())
    }
}
