//! Runs of short chunks: finding them in the index, and reading their bytes. Both block, and take no lock of the group.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use net::rt::Quantum;
use node_model::stream::Offset;
use storage::index::Index;

use crate::keys::{Chunk, ChunkRef, KeyRange, Location};
use crate::replication::{
    read::chunks::{Division, read_from_journal},
    state_machine::{
        StateMachine,
        relocation::{Part, Run},
        rows::{LocatedChunk, PAGE, next_key},
        short_appends::{PART_BYTES_MAX, RUN_BYTES, RUN_PARTS},
    },
};

/// A batch ends after so many bytes of runs, or of scanned rows. The more interleaved streams it has, the fewer reads
/// it needs, but appends wait for its sync.
const BATCH_BYTES: Quantum = Quantum::new(1024..=2 << 20);

/// A seek in the index takes about as long as a scan of so many bytes.
const SEEK_BYTES: usize = 1024;

impl Run {
    fn verified(&self, bytes: Vec<u8>) -> Option<Bytes> {
        (bytes.len() == self.joined.len as usize && crc32c::crc32c(&bytes) == self.joined.crc32c).then(|| bytes.into())
    }
}

/// Collects ascending chunks into runs.
#[derive(Default)]
struct Collector {
    parts_min: usize,
    runs: Vec<Run>,
    bytes: usize,
    /// The chunks of the unfinished run, its stream, and its offsets.
    open: Vec<Chunk>,
    incarnation: u64,
    offsets: Range<u64>,
}

impl Collector {
    fn continues(&self, next: &LocatedChunk) -> bool {
        // A row cannot store a part without a commit time after one that has a time.
        let follows = |last: &Chunk| last.times.count() <= next.chunk.times.count();
        (next.incarnation, next.end.0) == (self.incarnation, self.offsets.end + u64::from(next.chunk.len))
            && self.open.last().is_some_and(follows)
            && self.open.len() < RUN_PARTS.get().max(self.parts_min)
            && next.end.0 - self.offsets.start <= RUN_BYTES.get_u64()
    }

    fn push(&mut self, next: LocatedChunk) {
        if self.open.is_empty() {
            self.incarnation = next.incarnation;
            self.offsets.start = next.end.0.saturating_sub(next.chunk.len.into());
        }
        self.offsets.end = next.end.0;
        self.open.push(next.chunk);
    }

    fn end_run(&mut self) {
        if self.open.len() >= self.parts_min
            && let Some(joined) = Chunk::join(&self.open)
        {
            let part = |chunk: &Chunk| chunk.location.in_journal().map(|at| Part { at, len: chunk.len });
            debug_assert!(
                joined.part_times().eq(self.open.iter().flat_map(Chunk::part_times)),
                "a join changes the appends of a stream or their commit times"
            );
            self.bytes += joined.len as usize;
            self.runs.push(Run {
                incarnation: self.incarnation,
                end: Offset(self.offsets.end),
                joined,
                parts: self.open.iter().filter_map(part).collect(),
            });
        }
        self.open.clear();
    }
}

/// The next batch of runs. Removes what it has scanned from `pending`.
///
/// # Errors
/// If the index fails.
pub(super) fn find(index: &dyn Index, pending: &mut VecDeque<KeyRange>, parts_min: usize) -> io::Result<Vec<Run>> {
    let mut found = Collector {
        parts_min,
        ..Collector::default()
    };
    let (mut scanned, budget) = (0, BATCH_BYTES.get());
    let mut last_key = Bytes::new();
    // The keys of a batch ascend, so that overlapping ranges cannot put a chunk into two runs.
    while let Some(range) = pending.front_mut().filter(|range| range.from > last_key) {
        let page = index.scan(&range.from, &range.to, PAGE.get())?;
        for (key, value) in &page {
            let next = short_chunk(key, value)?;
            if !next.as_ref().is_some_and(|next| found.continues(next)) {
                found.end_run();
                if scanned.max(found.bytes) >= budget {
                    range.from = key.clone();
                    return Ok(found.runs);
                }
            }
            scanned += key.len() + value.len();
            if let Some(next) = next {
                found.push(next);
            }
        }
        if let Some((key, _)) = page.last() {
            last_key = key.clone();
        }
        if page.len() == PAGE.get() {
            range.from = next_key(&last_key);
            continue;
        }
        pending.pop_front();
        found.end_run();
        scanned += SEEK_BYTES;
        if scanned >= budget {
            break;
        }
    }
    Ok(found.runs)
}

/// The chunk of a row, if it is to be joined. Long rows are not decoded.
fn short_chunk(key: &[u8], value: &[u8]) -> io::Result<Option<LocatedChunk>> {
    if ChunkRef::decode(value)?.len > PART_BYTES_MAX {
        return Ok(None);
    }
    Ok(Some(LocatedChunk::decode(key, value)?).filter(|located| located.chunk.is_joinable()))
}

/// The verified bytes of each run that can be read. They leave the tail cache, which would serve them append by append.
pub(super) async fn read(machine: &StateMachine, runs: &[Run]) -> Vec<Option<Bytes>> {
    let cached = |run: &Run| run.verified(machine.tail.take(machine.group, run.incarnation, run.range()));
    let mut read: Vec<_> = runs.iter().map(cached).collect();
    let missing = runs.iter().zip(&mut read).filter(|(_, bytes)| bytes.is_none());
    let (missing, slots): (Vec<_>, Vec<_>) = missing.unzip();
    let mut together = read_interleaved(machine, &missing).await.into_iter();
    for (run, slot) in missing.into_iter().zip(slots) {
        let bytes = match together.next() {
            Some(bytes) => Some(bytes),
            None => read_interleaved(machine, &[run]).await.pop(),
        };
        *slot = bytes.and_then(|bytes| run.verified(bytes));
    }
    read
}

/// Reads runs in the order of the journal, where their parts are interleaved. Returns nothing if any is unreadable.
async fn read_interleaved(machine: &StateMachine, runs: &[&Run]) -> Vec<Vec<u8>> {
    let mut places = Vec::new();
    for (number, run) in runs.iter().enumerate() {
        let starts = [&0].into_iter().chain(&run.joined.cuts);
        let parts = run.parts.iter().zip(starts).zip(&run.joined.checksums);
        places.extend(parts.map(|((part, start), crc32c)| (part.at, part.len, *crc32c, number, *start)));
    }
    places.sort_unstable_by_key(|(at, ..)| *at);
    let chunks = places.iter().map(|&(at, len, crc32c, ..)| {
        let location = Location::Journal(at);
        ChunkRef { location, len, crc32c }
    });
    let chunks: Vec<_> = chunks.collect();
    let Ok(pieces) = read_from_journal(&machine.journal, &chunks, Division::Joined).await else {
        return Vec::new();
    };
    let mut buffers: Vec<_> = runs.iter().map(|run| vec![0; run.joined.len as usize]).collect();
    let all = pieces.concat();
    let mut rest = &all[..];
    for (_, len, _, number, start) in places {
        let part;
        (part, rest) = rest.split_at(len as usize);
        buffers[number][start as usize..][..part.len()].copy_from_slice(part);
    }
    buffers
}
