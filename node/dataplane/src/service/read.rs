//! The bytes of a planned read, fetched in pieces as fast as they are taken.

mod onward;
mod pipelined;

use std::{collections::VecDeque, sync::Arc};

use bytes::{Bytes, BytesMut};
use net::rt::Quantum;
use node_model::stream::{IncarnationToken, Lifetime, Offset, ReadPlan, SnapshotRef, StreamRow};
use node_raftstore::replication;

pub use super::view::TimedRun;
use super::{
    error::ReadFailure,
    fork_chain::ForkChain,
    renewals::KeepAlive,
    view::{Hold, View},
};
pub use pipelined::{LargePieces, PipelinedReading};

/// Ends every stored message of a JSON stream.
pub const MESSAGE_END: u8 = b'\n';

/// The bytes of a planned read, to be fetched in order.
pub struct Reading {
    chain: ForkChain,
    row: Arc<StreamRow>,
    token: IncarnationToken,
    plan: ReadPlan,
    /// The offset that the read must not pass. In a JSON stream it lies between two messages.
    before: Option<Offset>,
    /// Whether the plan is the last records before its end.
    is_page: bool,
    /// The next byte to hand out.
    at: Offset,
    /// Bytes fetched and not yet handed out: the ones from `at` on. They may extend past the end of the plan.
    fetched: VecDeque<Bytes>,
    /// About how many bytes are fetched at once, and at most held.
    piece: u64,
    /// Keeps the bytes where they are.
    hold: Option<Hold>,
    /// Keeps the stream alive.
    _keep_alive: Option<Arc<KeepAlive>>,
}

/// Pieces shorter than this are put together, up to [`TOGETHER_BYTES`]: a write to a socket costs more than a copy.
const SHORT_BYTES: usize = 16 * 1024;

/// Short pieces are put together up to this length.
const TOGETHER_BYTES: Quantum = Quantum::new(256..=64 * 1024);

/// Bytes that are fetched first to find the end of a message. A whole piece may have thousands of chunks.
const PROBE_BYTES: Quantum = Quantum::new(1..=4096);

impl Reading {
    /// The bytes of a plan, fetched about `piece` bytes at once.
    pub(super) fn of(
        chain: ForkChain,
        row: Arc<StreamRow>,
        plan: ReadPlan,
        piece: u64,
        token: IncarnationToken,
    ) -> Self {
        debug_assert!(
            plan.incarnation == row.incarnation && plan.start <= plan.end && plan.end <= row.tail,
            "{plan:?} is outside of its stream at {:?}",
            row.position()
        );
        Self {
            chain,
            row,
            token,
            before: None,
            is_page: false,
            at: plan.start,
            fetched: VecDeque::new(),
            plan,
            piece,
            hold: None,
            _keep_alive: None,
        }
    }

    /// The whole blob of a snapshot.
    pub(super) fn of_snapshot(view: View, snapshot: &SnapshotRef, piece: u64, token: IncarnationToken) -> Self {
        let blob = Arc::new(StreamRow::from_snapshot(snapshot));
        let whole = ReadPlan::of(&blob, blob.earliest, blob.tail);
        Self::of(ForkChain::alone(view, snapshot.blob), blob, whole, piece, token)
    }

    /// The same, with the offset that it must not pass.
    pub(super) fn ending_before(self, before: Option<Offset>) -> Self {
        debug_assert!(before.is_none_or(|before| self.plan.end <= before));
        Self { before, ..self }
    }

    /// The same as a page of records, of which a scan has fetched the first bytes.
    pub(super) fn into_page(self, fetched: Vec<Bytes>) -> Self {
        Self {
            is_page: true,
            fetched: detached(fetched),
            ..self
        }
    }

    /// The same, with what keeps the bytes where they are until they are read.
    pub(crate) fn holding(self, hold: Option<Hold>) -> Self {
        debug_assert_eq!(
            hold.as_ref().map(Hold::incarnation),
            Some(self.plan.incarnation),
            "a read does not retain the bytes that it returns"
        );
        Self { hold, ..self }
    }

    /// The same, with what keeps the stream alive until it is read.
    pub fn keeping(self, keep_alive: Option<Arc<KeepAlive>>) -> Self {
        Self {
            _keep_alive: keep_alive,
            ..self
        }
    }

    /// Where appends end, the next ones from `from` on; and up to where that is all of them, which is past `from`.
    ///
    /// # Errors
    /// When this is no longer known.
    pub async fn ends(&self, from: Offset) -> Result<(Vec<Offset>, Offset), ReadFailure> {
        self.chain.ends(from, self.plan.end).await
    }

    /// The ends of the next appends from `from` on, also past the plan: at least one.
    ///
    /// # Errors
    /// When they are no longer known.
    pub async fn next_ends(&self, mut from: Offset) -> Result<Vec<Offset>, ReadFailure> {
        while from < self.plan.tail {
            let (ends, known) = self.chain.ends(from, self.plan.tail).await?;
            if !ends.is_empty() {
                return Ok(ends);
            }
            from = known;
        }
        Ok(vec![self.plan.tail])
    }

    /// The ends of the next appends in `from..to`, without waiting; possibly none.
    pub fn ends_at_hand(&self, from: Offset, to: Offset) -> Vec<Offset> {
        self.chain.ends_at_hand(from, to)
    }

    /// The commit times of the bytes from `from` on, at most up to `to`: at least one run.
    ///
    /// # Errors
    /// When they are no longer known.
    pub async fn times(&self, from: Offset, to: Offset) -> Result<Vec<TimedRun>, ReadFailure> {
        self.chain.times(from, to).await
    }

    /// The same without waiting; none if another node would have to be asked, or they are no longer known.
    pub fn times_at_hand(&self, from: Offset, to: Offset) -> Vec<TimedRun> {
        self.chain.times_at_hand(from, to)
    }

    /// The stream, as of the plan.
    #[must_use]
    pub fn row(&self) -> &StreamRow {
        &self.row
    }

    /// The token of the incarnation that is read.
    #[must_use]
    pub fn token(&self) -> IncarnationToken {
        self.token
    }

    /// The stream's first byte that is not trimmed.
    #[must_use]
    pub fn earliest(&self) -> Offset {
        self.row.earliest
    }

    /// Whether the stream is in JSON mode.
    #[must_use]
    pub fn is_json(&self) -> bool {
        self.row.is_json()
    }

    /// Whether `tail` selected the plan. It then has whole records, and exceeds the byte limit only if a single record does.
    #[must_use]
    pub fn is_page(&self) -> bool {
        self.is_page
    }

    /// Whether the plan ends at `before` or at the tail.
    #[must_use]
    pub fn reaches_end(&self) -> bool {
        self.plan.end == self.last_end()
    }

    /// The furthest offset at which the plan may end.
    fn last_end(&self) -> Offset {
        self.before.unwrap_or(self.plan.tail)
    }

    /// Which bytes are read.
    #[must_use]
    pub fn plan(&self) -> &ReadPlan {
        &self.plan
    }

    /// How long the stream lives.
    #[must_use]
    pub fn lifetime(&self) -> Lifetime {
        self.row.lifetime
    }

    /// The stream's media type.
    #[must_use]
    pub fn content_type(&self) -> &str {
        &self.row.content_type
    }

    /// How many bytes are still to be fetched.
    #[must_use]
    pub fn left(&self) -> u64 {
        self.plan.end.0 - self.at.0
    }

    /// Fetches the first bytes now, if they are not in memory: a client gets an error before the answer begins, which could only
    /// break off later.
    ///
    /// # Errors
    /// When they cannot be had.
    pub(super) async fn begin(&mut self) -> Result<(), ReadFailure> {
        let next = Offset(self.at.0 + 1);
        if self.left() > 0 && self.fetched.is_empty() && self.chain.recent(self.at, next).is_none() {
            self.fetched = detached(self.fetch(self.at, self.plan.end).await?);
        }
        Ok(())
    }

    /// Fetches about one piece now, so that none of it can fail after a part was sent. Nothing may have been fetched yet.
    ///
    /// # Errors
    /// If the bytes cannot be read.
    pub async fn prefetch(&mut self) -> Result<(), ReadFailure> {
        debug_assert!(self.fetched.is_empty(), "these bytes would be returned twice");
        let (mut at, until) = (self.at, Offset(self.at.0.saturating_add(self.piece)).min(self.plan.end));
        while at < until {
            let pieces = detached(self.fetch(at, until).await?);
            at = Offset(at.0 + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
            self.fetched.extend(pieces);
        }
        Ok(())
    }

    /// The next bytes; at least one. Not to be called when nothing is left.
    ///
    /// # Errors
    /// When they cannot be had.
    pub async fn next(&mut self) -> Result<Bytes, ReadFailure> {
        if self.fetched.is_empty() {
            self.fetched = detached(self.fetch(self.at, self.plan.end).await?);
        }
        let mut bytes = self.fetched.pop_front().unwrap_or_default();
        if bytes.len() as u64 > self.left() {
            self.fetched.push_front(bytes.split_off(self.left() as usize));
        }
        debug_assert!(
            !bytes.is_empty() && bytes.len() as u64 <= self.left(),
            "{} bytes at {:?} do not fit {:?}",
            bytes.len(),
            self.at,
            self.plan
        );
        self.at = Offset(self.at.0 + bytes.len() as u64);
        Ok(bytes)
    }

    /// Aligns the answer to messages that each end with the byte `end`: moves its end on to the end of a message, and says whether its
    /// start lies between two. Nothing may have been handed out yet.
    ///
    /// # Errors
    /// When the bytes around the ends cannot be had.
    pub async fn align(&mut self, end: u8) -> Result<bool, ReadFailure> {
        let ReadPlan { start, tail, .. } = self.plan;
        let is_inner = start > self.row.earliest && start < tail;
        if is_inner && !self.is_page && !self.chain.ends_message(start, end).await? {
            return Ok(false);
        }
        self.align_end(end).await?;
        Ok(true)
    }

    /// Moves the end of the answer on to the end of its last message. Nothing may have been handed out yet.
    ///
    /// # Errors
    /// When the bytes around the end cannot be had.
    pub async fn align_end(&mut self, end: u8) -> Result<(), ReadFailure> {
        let ReadPlan {
            start, end: stop, tail, ..
        } = self.plan;
        let last_end = self.last_end();
        if stop == start || stop == last_end {
            return Ok(());
        }
        let (mut at, mut probe) = (Offset(stop.0 - 1), PROBE_BYTES.get_u64());
        'message: while at < last_end {
            let to = Offset(at.0.saturating_add(probe)).min(last_end);
            probe = probe.saturating_mul(16);
            for piece in self.fetch(at, to).await? {
                if let Some(found) = piece.iter().position(|byte| *byte == end) {
                    at = Offset(at.0 + found as u64 + 1);
                    break 'message;
                }
                at = Offset(at.0 + piece.len() as u64);
            }
        }
        self.plan.end = at;
        self.plan.at_tail = at == tail;
        self.plan.closed = self.plan.at_tail && self.row.closed.is_some();
        Ok(())
    }

    /// The last bytes of an answer that ends before its stream does, at most so many; none if it [reaches its end](Self::reaches_end).
    ///
    /// # Errors
    /// When they cannot be had.
    pub async fn last_before_more(&self, count: u64) -> Result<Vec<Bytes>, ReadFailure> {
        let ReadPlan { start, end, .. } = self.plan;
        let (mut at, mut last) = (Offset(end.0.saturating_sub(count)).max(start), Vec::new());
        while at < end && !self.reaches_end() {
            let pieces = self.fetch(at, end).await?;
            at = Offset(at.0 + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
            last.extend(pieces);
        }
        Ok(last)
    }

    /// Leaves the last bytes of the answer to the next one, unless it has no others. Nothing may have been handed out yet.
    pub fn end_earlier(&mut self, by: u64) {
        if by < self.left() {
            self.plan.end = Offset(self.plan.end.0 - by);
        }
    }

    /// The end of the append that contains the byte at `at`, as far as the stream has it; `None` at the tail.
    ///
    /// # Errors
    /// When the replica cannot be read, or the byte was trimmed or deleted since the plan.
    pub(crate) async fn append_end(&self, at: Offset) -> Result<Option<Offset>, ReadFailure> {
        if at >= self.plan.tail {
            return Ok(None);
        }
        let end = self.chain.append_end(at).await?;
        Ok(Some(end.ok_or(replication::ReadError::Gone)?))
    }

    /// About one piece of the bytes from `at` on, at most up to `to`: at least one byte.
    pub async fn fetch(&self, at: Offset, to: Offset) -> Result<Vec<Bytes>, ReadFailure> {
        self.chain
            .read(at, Offset(at.0.saturating_add(self.piece)).min(to))
            .await
    }
}

/// The same bytes, in pieces that hold about as much memory as they have bytes. What comes out of the tail cache is a part of a whole
/// append, or of all that came with it: a slow reader would hold that long after the cache has evicted it.
fn detached(pieces: Vec<Bytes>) -> VecDeque<Bytes> {
    let mut detached = VecDeque::new();
    let mut together = BytesMut::new();
    for piece in pieces {
        let short = piece.len() < SHORT_BYTES;
        let fits = short && together.len() + piece.len() <= TOGETHER_BYTES.get();
        if !fits && !together.is_empty() {
            detached.push_back(std::mem::take(&mut together).freeze());
        }
        match short {
            true => together.extend_from_slice(&piece),
            // It was read from the journal just now, and is not shared.
            false if piece.is_unique() => detached.push_back(piece),
            false => detached.push_back(Bytes::copy_from_slice(&piece)),
        }
    }
    if !together.is_empty() {
        detached.push_back(together.freeze());
    }
    detached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_holds_no_more_memory_than_it_has_bytes() {
        let whole = Bytes::from((0..1_000_000_u32).map(|at| at as u8).collect::<Vec<_>>());
        let parts = |parts: &[(usize, usize)]| -> Vec<Bytes> {
            parts.iter().map(|(from, to)| whole.slice(*from..*to)).collect()
        };
        for (pieces, lens) in [
            (parts(&[(0, 10)]), vec![10]),
            (parts(&[(0, SHORT_BYTES)]), vec![SHORT_BYTES]),
            (parts(&[(0, 10), (10, 30), (30, 300_030)]), vec![30, 300_000]),
            (
                parts(&[(0, 300_000), (300_000, 300_001), (300_001, 300_003)]),
                vec![300_000, 3],
            ),
            (parts(&[(0, 0), (0, 7)]), vec![7]),
            (
                (0..10).map(|n| whole.slice(n * 10_000..(n + 1) * 10_000)).collect(),
                vec![60_000, 40_000],
            ),
        ] {
            let bytes = pieces.concat();
            let detached = detached(pieces);
            assert_eq!(detached.iter().map(Bytes::len).collect::<Vec<_>>(), lens);
            assert_eq!(detached.iter().flatten().copied().collect::<Vec<_>>(), bytes);
            let memory = whole.as_ptr_range();
            assert!(detached.iter().all(|piece| !memory.contains(&piece.as_ptr())));
        }
        assert!(detached(Vec::new()).is_empty());
    }

    #[test]
    fn a_piece_that_is_not_shared_is_not_copied() {
        let own = Bytes::from(vec![7; 100_000]).slice(1..);
        let at = own.as_ptr();
        assert_eq!(detached(vec![own]).pop_front().expect("a piece").as_ptr(), at);
    }
}
