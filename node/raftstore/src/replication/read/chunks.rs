//! Reading chunks: verified bytes from the journal, many short chunks at once, or from the cold store. Corrupt bytes of the journal
//! are repaired first.
//!
//! The disk is called on a thread that may block. Reads from the cold store hold none: they may take long, and a store that hangs must not
//! take the threads of other reads.

use std::collections::BTreeMap;
use std::convert::identity;
use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use net::rt::{self, Instant, Quantum};
use storage::checksum;
use storage::journal::{Extent, Journal, JournalError, Position};

use super::error::ReadError;
use crate::keys::{ChunkRef, Location};
use crate::objects::StoredRun;
use crate::replication::{
    state_machine::StateMachine,
    suspects::{Finder, Suspect},
};

/// Parts that are read at once, if chunks alternate between the tiers.
const AT_ONCE: Quantum = Quantum::new(2..=16);

/// Chunks shorter than this are read together with their neighbours. They are copied anyway when they are sent.
const SHORT_BYTES: u64 = 16 << 10;

/// The largest gap between two chunks that are read together. To read the gap costs less than another call.
const GAP_BYTES: u64 = 4 << 10;

/// The most that is read at once, if it is not a single chunk.
const TOGETHER_BYTES: Quantum = Quantum::new(512..=256 << 10);

/// The chunks of the first step of [`StateMachine::read_prefix`], and the time after which no further step begins.
const FIRST_STEP_CHUNKS: Quantum = Quantum::new(2..=256);
const STEPS_WITHIN: Duration = Duration::from_millis(500);

/// What a read does about corrupt bytes in the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnCorruption {
    /// It waits for their repair, and fails only if that does.
    Repair,
    /// It reports them for repair, and fails.
    Report,
}

/// How the bytes of chunks are divided into pieces. No piece from the journal keeps the memory of other bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Division {
    /// One for each chunk.
    PerChunk,
    /// Consecutive short chunks of the journal share one.
    Joined,
}

/// Collects the bytes of chunks.
pub(super) struct Output {
    division: Division,
    pieces: Vec<Bytes>,
    /// The short chunks since the last piece.
    joined: Vec<u8>,
}

impl Output {
    pub(super) fn new(division: Division, chunks: &[ChunkRef]) -> Self {
        let short = chunks
            .iter()
            .take_while(|chunk| Self::joins(division, chunk.len as usize));
        Self {
            division,
            pieces: Vec::new(),
            joined: Vec::with_capacity(short.map(|chunk| chunk.len as usize).sum()),
        }
    }

    fn joins(division: Division, len: usize) -> bool {
        division == Division::Joined && (len as u64) < SHORT_BYTES
    }

    /// Adds the bytes of a chunk. `owned` is called if they become a piece of their own.
    pub(super) fn add<B: AsRef<[u8]>>(&mut self, bytes: B, owned: impl FnOnce(B) -> Bytes) {
        if Self::joins(self.division, bytes.as_ref().len()) {
            return self.joined.extend_from_slice(bytes.as_ref());
        }
        self.end_joined();
        self.pieces.push(owned(bytes));
    }

    fn end_joined(&mut self) {
        if !self.joined.is_empty() {
            let joined = std::mem::take(&mut self.joined);
            self.pieces.push(joined.into_boxed_slice().into());
        }
    }

    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.end_joined();
        self.pieces
    }
}

impl StateMachine {
    /// Reads chunks from both tiers, as [`Division::Joined`]. [`ReadError::Gone`]: a segment of the journal was freed meanwhile.
    pub(crate) async fn read_chunks(&self, chunks: &[ChunkRef]) -> Result<Vec<Bytes>, ReadError> {
        self.read_chunks_or(OnCorruption::Repair, Division::Joined, chunks)
            .await
    }

    /// As [`StateMachine::read_chunks`], with the choices whether to wait for a repair, and of the pieces.
    pub(crate) async fn read_chunks_or(
        &self,
        on_corruption: OnCorruption,
        division: Division,
        chunks: &[ChunkRef],
    ) -> Result<Vec<Bytes>, ReadError> {
        let parts = by_tier(chunks);
        if parts.len() == 1 {
            return self.read_part(on_corruption, division, chunks).await;
        }
        // Chunks of the cold store may be in as many objects, each far away.
        let read: Vec<Vec<Bytes>> = stream::iter(parts)
            .map(|range| self.read_part(on_corruption, division, &chunks[range]))
            .buffered(AT_ONCE.get())
            .try_collect()
            .await?;
        Ok(read.into_iter().flatten().collect())
    }

    /// Reads chunks in growing steps, and returns early if that is slow. Each may take a disk read, so all of them
    /// could exceed the deadline of a request, and of each of its retries.
    pub(crate) async fn read_prefix(
        &self,
        on_corruption: OnCorruption,
        mut chunks: &[ChunkRef],
    ) -> Result<Vec<Bytes>, ReadError> {
        let (began, mut count, mut pieces) = (Instant::now(), FIRST_STEP_CHUNKS.get(), Vec::new());
        loop {
            let (step, rest) = chunks.split_at(count.min(chunks.len()));
            let read = self.read_chunks_or(on_corruption, Division::Joined, step).await?;
            debug_assert_eq!(
                read.iter().map(Bytes::len).sum::<usize>(),
                step.iter().map(|chunk| chunk.len as usize).sum::<usize>(),
                "the bytes read do not match their chunks"
            );
            pieces.extend(read);
            if rest.is_empty() || began.elapsed() >= STEPS_WITHIN {
                return Ok(pieces);
            }
            (chunks, count) = (rest, count * 4);
        }
    }

    /// Reads chunks that are all in the same tier.
    async fn read_part(
        &self,
        on_corruption: OnCorruption,
        division: Division,
        chunks: &[ChunkRef],
    ) -> Result<Vec<Bytes>, ReadError> {
        let runs: Vec<_> = chunks
            .iter()
            .map_while(|chunk| StoredRun::of(self.group, chunk))
            .collect();
        if !runs.is_empty() {
            let Some(cold) = &self.cold else {
                return Err(io::Error::other(
                    "the data is in the object store, but this node has none configured; set `cold.backend`",
                )
                .into());
            };
            return Ok(cold.read_runs(&runs).await?);
        }
        self.read_hot_or(on_corruption, chunks, division).await
    }

    /// Reads chunks that are all in the journal, as [`Division::PerChunk`].
    pub(crate) async fn read_hot(&self, chunks: &[ChunkRef]) -> Result<Vec<Bytes>, ReadError> {
        self.read_hot_or(OnCorruption::Repair, chunks, Division::PerChunk).await
    }

    async fn read_hot_or(
        &self,
        on_corruption: OnCorruption,
        chunks: &[ChunkRef],
        division: Division,
    ) -> Result<Vec<Bytes>, ReadError> {
        match self.read_hot_once(chunks, division).await {
            // Boxed to keep the future of every read small.
            Err(ReadError::Damaged { segment, offset }) => {
                if !Box::pin(self.report_corrupt(on_corruption, chunks)).await? {
                    return Err(ReadError::Damaged { segment, offset });
                }
                self.read_hot_once(chunks, division).await
            }
            read => read,
        }
    }

    async fn read_hot_once(&self, chunks: &[ChunkRef], division: Division) -> Result<Vec<Bytes>, ReadError> {
        let (journal, chunks) = (self.journal.clone(), chunks.to_vec());
        let reading = rt::offload(async move { read_from_journal(&journal, &chunks, division).await });
        reading.await.map_err(io::Error::other)?
    }

    /// Reports the corrupt ones among chunks of the journal. Returns whether to read them again.
    async fn report_corrupt(&self, on_corruption: OnCorruption, chunks: &[ChunkRef]) -> io::Result<bool> {
        let (journal, verified) = (self.journal.clone(), chunks.to_vec());
        let verifying = rt::offload(async move { verify(&journal, &verified).await });
        let is_valid = verifying.await.map_err(io::Error::other)?;
        let corrupt = chunks.iter().zip(is_valid).filter(|(_, is_valid)| !is_valid);
        // One suspect for each segment, because each attempt scans the rows of all chunks.
        let mut extents: BTreeMap<u64, Extent> = BTreeMap::new();
        for (from, end) in corrupt.filter_map(|(chunk, _)| in_journal(chunk)) {
            let extent = extents.entry(from.segment).or_insert(Extent { from, end });
            extent.from = from.min(extent.from);
            extent.end = end.max(extent.end);
        }
        let mut is_repaired = true;
        for extent in extents.into_values() {
            let Position { segment, offset } = extent.from;
            tracing::warn!(
                event = "disk_damage_found",
                segment,
                offset,
                len = extent.end - offset,
                "a read found corrupt bytes in the journal"
            );
            let suspect = Suspect::bytes(Some(self.group), extent);
            if is_repaired && on_corruption == OnCorruption::Repair {
                is_repaired = self.log.suspects.repair(suspect).await;
            } else {
                self.log.suspects.report(suspect, Finder::Read);
                is_repaired = false;
            }
        }
        Ok(is_repaired)
    }
}

/// Reads chunks from the journal. Calls the disk, so it must run where that may block.
pub(crate) async fn read_from_journal(
    journal: &Journal,
    chunks: &[ChunkRef],
    division: Division,
) -> Result<Vec<Bytes>, ReadError> {
    let mut output = Output::new(division, chunks);
    for run in neighbours(chunks) {
        read_neighbours(journal, &chunks[run], &mut output).await?;
    }
    Ok(output.finish())
}

/// Whether each of the chunks is in the journal, undamaged.
pub(crate) async fn verify(journal: &Journal, chunks: &[ChunkRef]) -> Vec<bool> {
    let mut order: Vec<usize> = (0..chunks.len()).collect();
    order.sort_unstable_by_key(|at| in_journal(&chunks[*at]).map(|(from, _)| from));
    let sorted: Vec<ChunkRef> = order.iter().map(|at| chunks[*at]).collect();
    let mut is_valid = vec![false; chunks.len()];
    for run in neighbours(&sorted) {
        let all = is_readable(journal, &sorted[run.clone()]).await;
        for at in run {
            // If one of them is damaged, each is read by itself.
            is_valid[order[at]] = all || is_readable(journal, &sorted[at..=at]).await;
        }
    }
    is_valid
}

async fn is_readable(journal: &Journal, chunks: &[ChunkRef]) -> bool {
    read_from_journal(journal, chunks, Division::Joined).await.is_ok()
}

async fn read_neighbours(journal: &Journal, chunks: &[ChunkRef], output: &mut Output) -> Result<(), ReadError> {
    let mut together = None;
    if let [first, .., last] = chunks
        && let (Some((from, _)), Some((_, to))) = (in_journal(first), in_journal(last))
    {
        let read = journal.read(from, 0, (to - from.offset) as usize).await;
        // Some may not have been written yet: these are read from memory, one by one.
        together = read.ok().map(|bytes| (from.offset, bytes));
    }
    for chunk in chunks {
        let Some((position, end)) = in_journal(chunk) else {
            continue;
        };
        let found = together.as_ref().and_then(|(from, bytes)| {
            let bytes = bytes.get((position.offset - from) as usize..(end - from) as usize)?;
            (crc32c::crc32c(bytes) == chunk.crc32c).then_some(bytes)
        });
        match found {
            Some(bytes) => output.add(bytes, Bytes::copy_from_slice),
            None => output.add(read_one(journal, position, chunk).await?, identity),
        }
    }
    Ok(())
}

async fn read_one(journal: &Journal, position: Position, chunk: &ChunkRef) -> Result<Bytes, ReadError> {
    // A bit may flip on the way as well as on the disk. If it is wrong twice, the disk is damaged.
    for _ in 0..2 {
        let bytes = match journal.read(position, 0, chunk.len as usize).await {
            Ok(bytes) => bytes,
            Err(JournalError::Damaged { .. }) => continue,
            Err(JournalError::Freed { .. }) => return Err(ReadError::Gone),
            Err(error) => return Err(io::Error::other(error).into()),
        };
        if bytes.len() == chunk.len as usize && checksum::crc32c(&bytes) == chunk.crc32c {
            return Ok(bytes);
        }
    }
    let Position { segment, offset } = position;
    Err(ReadError::Damaged { segment, offset })
}

/// The position of a chunk in the journal, and the offset at which it ends there.
pub(super) fn in_journal(chunk: &ChunkRef) -> Option<(Position, u64)> {
    match chunk.location {
        Location::Journal(at) => Some((at, at.offset + u64::from(chunk.len))),
        Location::Cold(_) => None,
    }
}

/// Splits chunks into those that follow each other in the same tier.
fn by_tier(chunks: &[ChunkRef]) -> Vec<Range<usize>> {
    let same_tier = |one: &ChunkRef, next: &ChunkRef| in_journal(one).is_some() == in_journal(next).is_some();
    let parts = chunks.chunk_by(same_tier).scan(0, |end, part| {
        let from = std::mem::replace(end, *end + part.len());
        Some(from..*end)
    });
    parts.collect()
}

/// Splits chunks into those that are read together.
pub(super) fn neighbours(chunks: &[ChunkRef]) -> Vec<Range<usize>> {
    let mut all: Vec<Range<usize>> = Vec::new();
    for (next, chunk) in chunks.iter().enumerate() {
        match all.last_mut() {
            Some(run) if is_neighbour(&chunks[run.start], &chunks[next - 1], chunk) => run.end = next + 1,
            _ => all.push(next..next + 1),
        }
    }
    all
}

/// Whether a chunk is read together with those from `first` to `last`.
fn is_neighbour(first: &ChunkRef, last: &ChunkRef, next: &ChunkRef) -> bool {
    let (Some((from, _)), Some((_, end)), Some((at, to))) = (in_journal(first), in_journal(last), in_journal(next))
    else {
        return false;
    };
    at.segment == from.segment
        && (end..=end + GAP_BYTES).contains(&at.offset)
        && to - from.offset <= TOGETHER_BYTES.get_u64()
        && u64::from(last.len.max(next.len)) < SHORT_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::ObjectLocation;
    use node_model::stream::ObjectId;

    #[test]
    fn consecutive_chunks_of_a_tier_are_read_together() {
        let chunk = |location| ChunkRef {
            location,
            len: 1,
            crc32c: 0,
        };
        let here = |offset| chunk(Location::Journal(Position { segment: 1, offset }));
        let far = |offset| {
            let object = ObjectId { term: 1, sequence: 1 };
            chunk(Location::Cold(ObjectLocation {
                object,
                offset,
                frame_len: None,
            }))
        };
        let chunks = [far(0), far(1), here(64), here(9_000_000), far(2)];
        assert_eq!(by_tier(&chunks), [0..2, 2..4, 4..5]);
        assert_eq!(by_tier(&[]), []);
    }

    #[test]
    fn short_chunks_close_together_are_read_at_once() {
        let chunk = |segment, offset, len| ChunkRef {
            location: Location::Journal(Position { segment, offset }),
            len,
            crc32c: 0,
        };
        let runs = |places: &[(u64, u64, u32)]| {
            let chunks: Vec<ChunkRef> = places
                .iter()
                .map(|(segment, at, len)| chunk(*segment, *at, *len))
                .collect();
            let ends = |run: Range<usize>| (run.start, run.end);
            neighbours(&chunks).into_iter().map(ends).collect::<Vec<_>>()
        };
        assert_eq!(runs(&[(1, 64, 100), (1, 200, 100), (1, 4396, 9)]), [(0, 3)]);
        assert_eq!(runs(&[(1, 64, 100), (1, 4261, 100)]), [(0, 1), (1, 2)], "too far apart");
        assert_eq!(
            runs(&[(1, 64, 100), (2, 200, 100)]),
            [(0, 1), (1, 2)],
            "of two segments"
        );
        assert_eq!(
            runs(&[(1, 200, 100), (1, 64, 100)]),
            [(0, 1), (1, 2)],
            "the other way round"
        );
        assert_eq!(
            runs(&[(1, 64, 16 << 10), (1, 17_000, 9)]),
            [(0, 1), (1, 2)],
            "a long one"
        );
        let many: Vec<_> = (0..40).map(|at| (1, 64 + at * 10_000, 9_000)).collect();
        assert_eq!(runs(&many), [(0, 26), (26, 40)]);
    }
}
