//! Packing: chunks become runs, and runs an object.

use std::collections::BTreeSet;

use bytes::Bytes;
use net::rt::Quantum;
use node_model::ids::GroupId;
use node_model::stream::ObjectId;
use node_model::stream::{FrameLen, Offset, PIECE_BYTES, TieredRun};

use super::frame::Encoder;
use super::object::{Directory, Packed, RunEntry};
use crate::keys::Chunk;

/// The longest run: it is read and verified at once.
const RUN_BYTES: u64 = PIECE_BYTES as u64;

/// Rows that one command replaces, about: applying it holds up the group. A longer run goes alone.
const ROWS_TOLD: Quantum = Quantum::new(4..=1024);

/// The index seeks for a run cost as much as replacing this many rows.
const ROWS_PER_RUN: usize = 32;

/// So many appends in a joined or cold row cost as much as replacing one row.
const APPENDS_PER_ROW: usize = 4;

/// A chunk, and the offset of the stream after it.
pub type StreamChunk = (Offset, Chunk);

/// An object that is being filled.
#[derive(Debug, Default)]
pub struct ObjectBuilder {
    runs: Vec<RunEntry>,
    /// The stored form of each run.
    data: Vec<Bytes>,
    frame_lens: Vec<FrameLen>,
    /// The cost of committing each run, in rows.
    costs: Vec<usize>,
    /// The runs that must be in the same command as the previous one.
    tied: BTreeSet<usize>,
    bytes: u64,
}

impl ObjectBuilder {
    /// Whether nothing is in it yet.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Uncompressed bytes of streams in it.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds consecutive chunks of a stream as one run, with their bytes.
    pub fn add(&mut self, incarnation: u64, run: &[StreamChunk], bytes: Bytes) {
        let Some(((first_end, first), (end, _))) = run.first().zip(run.last()) else {
            return;
        };
        let start = first_end.0 - u64::from(first.len);
        let mut before = start;
        let ends = run.iter().flat_map(|(end, chunk)| chunk.append_ends(*end));
        let lens = ends.map(|end| (end.0 - std::mem::replace(&mut before, end.0)) as u32);
        let (lens, len): (Vec<u32>, _) = (lens.collect(), end.0 - start);
        self.costs
            .push(ROWS_PER_RUN + run.len().max(lens.len() / APPENDS_PER_ROW));
        self.runs.push(RunEntry {
            incarnation,
            start,
            len: len as u32,
            crc32c: crc32c::crc32c(&bytes),
            lens,
        });
        self.data.push(bytes);
        self.frame_lens.push(None);
        self.bytes += len;
    }

    /// Adds the live pieces of one chunk, each as a run. One command commits them all, because the first deletes the
    /// row of the chunk.
    pub fn add_pieces(&mut self, incarnation: u64, pieces: impl IntoIterator<Item = (StreamChunk, Bytes)>) {
        let first = self.runs.len();
        for (piece, bytes) in pieces {
            self.add(incarnation, &[piece], bytes);
        }
        self.tied.extend(first + 1..self.runs.len());
    }

    /// Compresses the runs. CPU-bound.
    #[must_use]
    pub fn compressed(mut self) -> Self {
        let mut encoder = Encoder::default();
        for (bytes, frame_len) in self.data.iter_mut().zip(&mut self.frame_lens) {
            *frame_len = frame_len.or_else(|| encoder.replace(bytes));
        }
        self
    }

    /// The object, and where each run is in it, in as many lists as there are commands.
    pub fn packed(&self, cluster: u128, group: GroupId, object: ObjectId, nonce: u64) -> (Packed, Vec<Vec<TieredRun>>) {
        let directory = Directory {
            cluster,
            group,
            object,
            nonce,
            runs: self.runs.clone(),
        };
        let packed = Packed::framed(directory, &self.frame_lens, self.data.clone());
        let mut at = packed.head.len() as u64;
        let (mut run_lists, mut rows) = (Vec::<Vec<TieredRun>>::new(), ROWS_TOLD.get());
        let runs = self.runs.iter().zip(&self.frame_lens).zip(&self.costs);
        for (place, ((run, &frame_len), &cost)) in runs.enumerate() {
            rows += cost;
            if rows > ROWS_TOLD.get() && !self.tied.contains(&place) {
                rows = cost;
                run_lists.push(Vec::new());
            }
            run_lists
                .last_mut()
                .expect("the first run begins a list")
                .push(TieredRun {
                    incarnation: run.incarnation,
                    start: Offset(run.start),
                    len: run.len,
                    at,
                    crc32c: run.crc32c,
                    frame_len,
                });
            at += u64::from(frame_len.map_or(run.len, u32::from));
        }
        (packed, run_lists)
    }
}

/// The first chunks, as many as make a run, and the rest; `None` if there are none. A run ends at a gap.
pub fn next_run(chunks: &[StreamChunk]) -> Option<(&[StreamChunk], &[StreamChunk])> {
    let (first_end, first) = chunks.first()?;
    let (start, mut bytes) = (first_end.0 - u64::from(first.len), 0);
    let most = chunks.iter().position(|(end, chunk)| {
        bytes += u64::from(chunk.len);
        bytes > RUN_BYTES || start + bytes != end.0
    });
    Some(chunks.split_at(most.unwrap_or(chunks.len()).max(1)))
}

#[cfg(test)]
mod tests {
    use storage::journal::Position;

    use super::*;
    use crate::keys::Location;

    fn chunk(end: u64, len: u32) -> StreamChunk {
        let location = Location::Journal(Position {
            segment: 1,
            offset: end,
        });
        let chunk = Chunk {
            location,
            len,
            crc32c: 0,
            ends: true,
            cuts: vec![],
            checksums: vec![],
            times: crate::keys::CommitTimes::default(),
        };
        (Offset(end), chunk)
    }

    #[test]
    fn runs_have_whole_chunks_and_a_bounded_length_and_miss_nothing() {
        let lens = [1_u32, 100_000, 200_000, 256 << 10, 5, (256 << 10) - 5, 1];
        let mut end = 10;
        let chunks: Vec<_> = lens
            .iter()
            .map(|len| {
                end += u64::from(*len);
                chunk(end, *len)
            })
            .collect();
        let (mut rest, mut counts) = (&chunks[..], Vec::new());
        while let Some((run, left)) = next_run(rest) {
            let bytes: u64 = run.iter().map(|(_, chunk)| u64::from(chunk.len)).sum();
            assert!(bytes <= RUN_BYTES);
            counts.push(run.len());
            rest = left;
        }
        assert_eq!(counts, [2, 1, 1, 2, 1]);
    }

    #[test]
    fn a_run_ends_at_a_gap() {
        let chunks = [chunk(20, 10), chunk(25, 5), chunk(40, 5)];
        assert_eq!(
            next_run(&chunks).map(|(run, rest)| (run.len(), rest.len())),
            Some((2, 1))
        );
    }

    #[test]
    fn a_command_replaces_few_rows_except_for_one_long_run() {
        let mut builder = ObjectBuilder::default();
        for (incarnation, rows) in [(0, 700), (1, 250), (2, 100), (3, 2000), (4, 1)] {
            let run: Vec<_> = (1..=rows).map(|end| chunk(end, 1)).collect();
            builder.add(incarnation, &run, Bytes::from(vec![0; run.len()]));
        }
        let (_, run_lists) = builder.packed(1, GroupId(0), ObjectId { term: 1, sequence: 0 }, 5);
        let run_lists: Vec<Vec<u64>> = run_lists
            .iter()
            .map(|runs| runs.iter().map(|run| run.incarnation).collect())
            .collect();
        assert_eq!(run_lists, [vec![0, 1], vec![2], vec![3], vec![4]]);
    }

    #[test]
    fn joined_streams_share_a_command() {
        let mut builder = ObjectBuilder::default();
        for incarnation in 0..60 {
            let (end, mut joined) = chunk(500, 500);
            joined.cuts = (1..500).collect();
            builder.add(incarnation, &[(end, joined)], Bytes::from(vec![0; 500]));
        }
        let (_, run_lists) = builder.packed(1, GroupId(0), ObjectId { term: 1, sequence: 0 }, 5);
        assert_eq!(run_lists.len(), 10);
    }

    #[test]
    fn an_object_says_where_its_runs_are() {
        let mut builder = ObjectBuilder::default();
        builder.add(7, &[chunk(3, 3), chunk(5, 2)], Bytes::from("abcde"));
        builder.add(9, &[chunk(4, 4)], Bytes::from("fghi"));
        let object = ObjectId { term: 1, sequence: 0 };
        let (packed, run_lists) = builder.packed(1, GroupId(0), object, 5);
        let whole = packed.pieces().concat();
        let shown: Vec<(u64, u64, &[u8])> = run_lists
            .iter()
            .flatten()
            .map(|run| {
                let at = run.at as usize;
                let bytes = &whole[at..at + run.len as usize];
                assert_eq!(crc32c::crc32c(bytes), run.crc32c);
                (run.incarnation, run.start.0, bytes)
            })
            .collect();
        assert_eq!(shown, [(7, 0, &b"abcde"[..]), (9, 0, b"fghi")]);
        assert_eq!((builder.bytes(), whole.len()), (9, packed.head.len() + 9));
    }
}
