//! Lookup of the chunks for one read: as many as hold the wanted bytes, however short they are.

use std::io;
use std::sync::Arc;

use net::rt::{self, Quantum};
use node_model::stream::{Offset, PIECE_BYTES};

use crate::keys::{Chunk, ChunkRef, Key, Location};
use crate::replication::state_machine::{
    StateMachine,
    rows::{PAGE, next_key},
};

/// Chunks that are looked up at once on a thread of the runtime. A read has no more chunks of the object store either, because each may
/// cost a request.
pub(super) const CHUNKS: Quantum = Quantum::new(4..=64);

/// The most chunks of a read. It bounds the memory of their rows.
const CHUNKS_MAX: Quantum = Quantum::new(8..=16 << 10);

/// Bytes read at once, and up to one chunk more.
pub(super) const READ_BYTES: Quantum = Quantum::new(1024..=1 << 20);

/// The chunks that hold the bytes from an offset on, without a gap. None if the byte at that offset is gone.
pub(super) struct ChunkLookup {
    pub(super) generation: u64,
    /// The offset at which the first chunk begins.
    pub(super) start: Offset,
    pub(super) chunks: Vec<ChunkRef>,
    incarnation: u64,
    /// The next byte that is wanted, and the end of those that are.
    at: Offset,
    to: Offset,
}

impl ChunkLookup {
    /// Looks up the chunks of the bytes `from..to`, or of the first of them.
    ///
    /// # Errors
    /// If the index fails.
    pub(super) async fn run(
        machine: &Arc<StateMachine>,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> io::Result<Self> {
        let mut lookup = Self {
            generation: machine.state().generation(),
            start: from,
            chunks: Vec::new(),
            incarnation,
            at: from,
            to: to.min(Offset(from.0.saturating_add(READ_BYTES.get_u64()))),
        };
        if lookup.add_few(machine)? {
            return Ok(lookup);
        }
        // The chunk with the last byte ends less than its length after it, so one scan nearly always finds all.
        let has_more = lookup.add(machine, PIECE_BYTES as u64, CHUNKS.get(), |_| true)?;
        if !has_more || !lookup.chunks.last().is_some_and(is_in_journal) {
            return Ok(lookup);
        }
        // Thousands of rows take a millisecond, which would delay other requests.
        let machine = machine.clone();
        let rest = rt::blocking(move || lookup.add(&machine, 0, CHUNKS_MAX.get(), is_in_journal).map(|_| lookup));
        rest.await.map_err(io::Error::other)?
    }

    /// Adds all chunks, if they are so few that they need no scan.
    fn add_few(&mut self, machine: &StateMachine) -> io::Result<bool> {
        let rows = machine.rows_of(self.generation);
        let Some(found) = rows.few_chunks(self.incarnation, self.at, self.to)? else {
            return Ok(false);
        };
        for (end, row) in found {
            let (end, chunk) = self.narrow(end, ChunkRef::decode(&row)?, &row)?;
            let is_next = self.push(end, chunk);
            debug_assert!(
                is_next,
                "the chunk that ends at {end:?} does not follow the previous one"
            );
        }
        Ok(true)
    }

    /// Adds up to `count` chunks, as long as they are `wanted`. Returns whether only that number has ended it. Rows are keyed by their
    /// end: those up to `slack` bytes after the last wanted byte are scanned in pages, and later ones singly.
    fn add(
        &mut self,
        machine: &StateMachine,
        slack: u64,
        count: usize,
        wanted: fn(&ChunkRef) -> bool,
    ) -> io::Result<bool> {
        let rows = machine.rows_of(self.generation);
        let mut rest = rows.chunks_from(self.incarnation, self.at);
        let far = rows
            .chunks_from(self.incarnation, Offset(self.to.0.saturating_add(slack)))
            .from;
        let count_max = self.chunks.len() + count;
        let mut is_far = false;
        while self.at < self.to && self.chunks.len() < count_max {
            let limit = if is_far {
                1
            } else {
                PAGE.get().min(count_max - self.chunks.len())
            };
            let page = rows
                .index
                .scan(&rest.from, if is_far { &rest.to } else { &far }, limit)?;
            self.chunks.reserve(page.len());
            for (key, value) in &page {
                let (Key::Chunk { end, .. }, chunk) = (Key::decode(key)?, ChunkRef::decode(value)?) else {
                    return Err(io::Error::other("unexpected key in the chunk range of the index"));
                };
                let (end, chunk) = self.narrow(end, chunk, value)?;
                if !wanted(&chunk) || !self.push(end, chunk) || self.at >= self.to {
                    return Ok(false);
                }
            }
            match page.last() {
                Some((last, _)) => rest.from = next_key(last),
                None if is_far => return Ok(false),
                None => {}
            }
            is_far |= page.len() < limit;
        }
        Ok(self.at < self.to)
    }

    /// Omits the parts of a joined chunk that are not wanted, so that a corrupt one does not fail reads of the others.
    fn narrow(&self, end: Offset, chunk: ChunkRef, row: &[u8]) -> io::Result<(Offset, ChunkRef)> {
        let is_all_wanted = end <= self.to && end.0.saturating_sub(chunk.len.into()) >= self.at.0;
        if is_all_wanted || !is_in_journal(&chunk) {
            return Ok((end, chunk));
        }
        let narrowed = Chunk::decode(row)?.narrowed(end, self.at..self.to);
        Ok(narrowed.map_or((end, chunk), |(end, chunk)| (end, ChunkRef::from(&chunk))))
    }

    /// Adds a chunk that ends at this offset, if it is the next one. Between two scans, chunks may have been trimmed, or joined by tiering.
    fn push(&mut self, end: Offset, chunk: ChunkRef) -> bool {
        let begins = Offset(end.0.saturating_sub(chunk.len.into()));
        if self.chunks.is_empty() && begins <= self.at {
            self.start = begins;
        } else if begins != self.at {
            return false;
        }
        self.chunks.push(chunk);
        self.at = end;
        true
    }
}

fn is_in_journal(chunk: &ChunkRef) -> bool {
    matches!(chunk.location, Location::Journal(_))
}
