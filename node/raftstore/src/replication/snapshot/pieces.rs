//! Pieces of a snapshot: the state of a group, cut for a follower that fell behind, or for a backup. Each is read when it is due.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt::{self, Quantum};
use node_model::stream::{ImageRow, ObjectId, encode_rows};

use super::view::{Cursor, SnapshotView};
use crate::replication::{
    read::error::ReadError,
    state_machine::{StateMachine, position::AppliedPosition, rows::LocatedChunk},
    transport::{
        packed::PackedRuns,
        runs::{ColdRun, Run},
        wire::PieceContent,
    },
};

/// Rows in one piece. At up to 2 KiB each they fit into a frame.
const ROWS_MAX: Quantum = Quantum::new(4..=1024);

/// Bytes of rows of subscriptions in one piece, and up to one row more. These rows may be much longer than others.
const SUBSCRIPTION_BYTES_MAX: Quantum = Quantum::new(256..=512 << 10);

/// The usual length of a row.
const ROW_BYTES: usize = 256;

/// Runs of bytes in one piece, however short they are.
const RUNS_MAX: Quantum = Quantum::new(8..=16 << 10);

/// Runs in one offer, and their bytes: the receiver reads all that it has, and its disk may have to seek for each.
const OFFER_RUNS: Quantum = Quantum::new(8..=2048);
const OFFER_BYTES: Quantum = Quantum::new(16 << 10..=16 << 20);

/// Bytes that describe a run in the cold store, and the end and commit time of each append in it. There may be thousands of these.
const COLD_RUN_BYTES: usize = 64;
const CUT_BYTES: usize = 8;

/// Reads the chunks of a snapshot that are in the journal.
pub(crate) trait ChunkSource: Send + Sync {
    /// The verified bytes of each chunk.
    fn read_located(&self, chunks: Vec<LocatedChunk>) -> BoxFuture<'_, Result<Vec<Bytes>, ReadError>>;
}

impl ChunkSource for StateMachine {
    fn read_located(&self, chunks: Vec<LocatedChunk>) -> BoxFuture<'_, Result<Vec<Bytes>, ReadError>> {
        let chunks: Vec<_> = chunks.iter().map(LocatedChunk::to_ref).collect();
        Box::pin(async move { self.read_hot(&chunks).await })
    }
}

/// The pieces that are still to be sent.
pub(crate) struct Pieces {
    view: Arc<SnapshotView>,
    source: Arc<dyn ChunkSource>,
    piece_bytes: usize,
    has_begun: bool,
    rows: Cursor<ImageRow>,
    hot: Cursor<LocatedChunk>,
    /// The number of the next chunk of `hot`.
    next_run: usize,
    /// The runs that the receiver has.
    known: BitSet,
    cold: Cursor<LocatedChunk>,
    objects: Cursor<(ObjectId, u64)>,
}

/// All runs of bytes of a snapshot, to be offered to the receiver.
pub(crate) struct Offers {
    hot: Cursor<LocatedChunk>,
    next_run: usize,
}

impl Offers {
    /// The runs of the next offer and the number of the first, until there are no more.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) async fn next(&mut self) -> io::Result<Option<(usize, Vec<Run>)>> {
        let size = |located: &LocatedChunk| Some(located.chunk.len as usize);
        let chunks = self.hot.take_bytes(OFFER_RUNS.get(), OFFER_BYTES.get(), size).await?;
        let first = self.next_run;
        self.next_run += chunks.len();
        Ok((!chunks.is_empty()).then(|| (first, chunks.iter().map(Run::of).collect())))
    }
}

impl Pieces {
    /// The present state of a group, in pieces of about `piece_bytes`.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn new(machine: Arc<StateMachine>, piece_bytes: usize) -> io::Result<Self> {
        let view = SnapshotView::take(machine, rows_in(piece_bytes))?;
        Ok(Self {
            source: view.machine.clone(),
            piece_bytes,
            has_begun: false,
            rows: view.rows(),
            hot: view.hot_chunks(),
            next_run: 0,
            known: BitSet::default(),
            cold: view.cold_chunks(),
            objects: view.objects(),
            view,
        })
    }

    /// The same, with the bytes from another source than the replica.
    pub(crate) fn reading_from(self, source: Arc<dyn ChunkSource>) -> Self {
        Self { source, ..self }
    }

    /// The position of the state.
    pub(crate) fn position(&self) -> &AppliedPosition {
        &self.view.position
    }

    /// All runs of bytes, numbered from 0.
    pub(crate) fn offers(&self) -> Offers {
        Offers {
            hot: self.view.hot_chunks(),
            next_run: 0,
        }
    }

    /// Leaves out a run that the receiver has, by its number.
    pub(crate) fn leave_out(&mut self, run: usize) {
        self.known.insert(run);
    }

    /// The next piece and its tail, until there are no more.
    ///
    /// # Errors
    /// If rows or bytes cannot be read.
    pub(crate) async fn next(&mut self) -> Result<Option<(PieceContent, Vec<Bytes>)>, ReadError> {
        if !std::mem::replace(&mut self.has_begun, true) {
            return Ok(Some((PieceContent::Begin(self.view.position.clone()), Vec::new())));
        }
        let size = |row: &ImageRow| match row {
            ImageRow::Subscription(row) => Some(row.encode().len()),
            _ => Some(0),
        };
        let count = rows_in(self.piece_bytes);
        let rows = self.rows.take_bytes(count, SUBSCRIPTION_BYTES_MAX.get(), size).await?;
        if !rows.is_empty() {
            // Encoding and freeing a page of rows would delay requests, page after page.
            let encoded = rt::blocking(move || encode_rows(&rows))
                .await
                .map_err(io::Error::other)?;
            return Ok(Some((PieceContent::Rows, vec![Bytes::from(encoded)])));
        }
        let size_if_missing = |located: &LocatedChunk| {
            let is_known = self.known.contains(self.next_run);
            self.next_run += 1;
            (!is_known).then_some(located.chunk.len as usize)
        };
        let hot = self
            .hot
            .take_bytes(RUNS_MAX.get(), self.piece_bytes, size_if_missing)
            .await?;
        if !hot.is_empty() {
            let (runs, tail) = load(&*self.source, hot).await?;
            return Ok(Some((PieceContent::bytes(runs), tail)));
        }
        let description = |located: &LocatedChunk| Some(COLD_RUN_BYTES + CUT_BYTES * located.chunk.cuts.len());
        let cold = self
            .cold
            .take_bytes(ROWS_MAX.get(), self.piece_bytes, description)
            .await?;
        if !cold.is_empty() {
            let runs = cold.iter().filter_map(ColdRun::of).collect();
            return Ok(Some((self.describe_cold(runs).await?, Vec::new())));
        }
        let lens = self.objects.take(ROWS_MAX.get()).await?;
        Ok((!lens.is_empty()).then(|| (PieceContent::Objects { lens }, Vec::new())))
    }

    /// Cold runs, in their compact form.
    async fn describe_cold(&mut self, runs: Vec<ColdRun>) -> io::Result<PieceContent> {
        let packing = rt::blocking(move || PackedRuns::pack(runs));
        let runs = packing.await.map_err(io::Error::other)?;
        Ok(PieceContent::PackedCold { runs })
    }
}

/// How many rows a piece holds.
fn rows_in(piece_bytes: usize) -> usize {
    (piece_bytes / ROW_BYTES).clamp(1, ROWS_MAX.get())
}

/// The runs of chunks in the journal, and their bytes.
async fn load(source: &dyn ChunkSource, mut chunks: Vec<LocatedChunk>) -> Result<(Vec<Run>, Vec<Bytes>), ReadError> {
    // Those of many streams are side by side in the journal, and are read at once.
    chunks.sort_by_key(|located| located.chunk.location.in_journal());
    let runs = chunks.iter().map(Run::of).collect();
    Ok((runs, source.read_located(chunks).await?))
}

/// A set of numbers that takes one bit for each up to the highest.
#[derive(Default)]
struct BitSet(Vec<u64>);

impl BitSet {
    fn insert(&mut self, number: usize) {
        let word = number / 64;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1 << (number % 64);
    }

    fn contains(&self, number: usize) -> bool {
        self.0
            .get(number / 64)
            .is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bit_set_contains_only_what_was_inserted() {
        let mut set = BitSet::default();
        [200, 0, 63, 64].into_iter().for_each(|number| set.insert(number));
        let found: Vec<usize> = (0..400).filter(|number| set.contains(*number)).collect();
        assert_eq!(found, [0, 63, 64, 200]);
    }
}
