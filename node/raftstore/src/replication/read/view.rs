//! Group view: rows from memory or the index, and verified bytes from memory or their tier.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use net::rt::{self, Quantum};
use node_model::ids::MemberId;
use node_model::stream::{BlobRow, BucketRow, Offset, ProducerState, StreamName, StreamRow};

use crate::keys::{Chunk, ChunkRef, Key, KeyRange};
use crate::replication::{
    read::{
        chunks::OnCorruption,
        error::ReadError,
        lookup::{CHUNKS, ChunkLookup, READ_BYTES},
    },
    state_machine::{StateMachine, idle_producers::producer_limit, rows::next_key},
};

/// Chunks that are looked up at once to find the end of one append. Nearly all appends have a single chunk.
const CHUNKS_OF_APPEND: usize = 4;

/// Other tasks run after a longer read that has not waited.
const YIELD_FROM_BYTES: Quantum = Quantum::new(256..=64 << 10);

/// Whether a read prefetches the cold chunks after its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadAhead {
    IfSequential,
    Never,
}

/// The state of a group, for reading. Cheap to clone.
#[derive(Clone)]
pub struct GroupView {
    pub(crate) machine: Arc<StateMachine>,
}

/// Keeps the bytes of a stream, or of a snapshot, while it lives: also when the stream is deleted or trimmed, or the snapshot replaced.
pub struct RetentionGuard {
    machine: Arc<StateMachine>,
    incarnation: u64,
}

impl RetentionGuard {
    /// The stream or snapshot whose bytes it keeps.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }
}

impl Drop for RetentionGuard {
    fn drop(&mut self) {
        self.machine.state().end_retention(self.incarnation);
    }
}

impl GroupView {
    /// The row of a stream, if it exists.
    ///
    /// # Errors
    /// If the index fails.
    pub fn row(&self, name: &StreamName) -> io::Result<Option<Arc<StreamRow>>> {
        let mut state = self.machine.state_to_read(name)?;
        self.machine.row(&mut state, name)
    }

    /// Whether the replica was released, so that it has no rows.
    #[must_use]
    pub fn is_released(&self) -> bool {
        self.machine.is_released()
    }

    /// The group's time as of the last entry applied here, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.machine.state().position().last_now_ms
    }

    /// The members of the group as of the last entry applied here: the sets of voters, and all members.
    pub fn members(&self) -> (Vec<BTreeSet<MemberId>>, BTreeSet<MemberId>) {
        let state = self.machine.state();
        let membership = state.position().membership.membership();
        let all = membership.nodes().map(|(member, _)| *member).collect();
        (membership.get_joint_config().clone(), all)
    }

    /// The row of a stream, if it exists, and the state of one of its producers.
    ///
    /// # Errors
    /// If the index fails.
    pub fn producer(&self, name: &StreamName, id: &str) -> io::Result<Option<(Arc<StreamRow>, Option<ProducerState>)>> {
        let mut state = self.machine.state_to_read(name)?;
        let Some(row) = self.machine.row(&mut state, name)? else {
            return Ok(None);
        };
        let rows = self.machine.rows(&state);
        let producer = row.find_producer(id, producer_limit(), |id| state.producer(rows, row.incarnation, id))?;
        Ok(Some((row, producer)))
    }

    /// The row of a bucket, and the index of the last entry applied here by then. (In group 0.)
    ///
    /// # Errors
    /// If the index fails.
    pub fn bucket(&self, name: &str) -> io::Result<(Option<BucketRow>, u64)> {
        let state = self.machine.state();
        let row = self.machine.rows(&state).bucket(name)?;
        Ok((row, state.applied_next().saturating_sub(1)))
    }

    /// How many stream rows of a bucket the group holds.
    ///
    /// # Errors
    /// If the index fails.
    pub fn streams_in(&self, bucket: &str) -> io::Result<u64> {
        self.machine.current_rows().streams_in(bucket)
    }

    /// Up to `limit` streams of a bucket whose names begin with `prefix` and sort behind `after`, by name.
    ///
    /// # Errors
    /// If the index fails.
    pub fn list(
        &self,
        bucket: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> io::Result<Vec<(String, StreamRow)>> {
        let group = self.machine.group;
        loop {
            let generation = self.machine.state().generation();
            let mut range = KeyRange::streams_of(group, generation, bucket, prefix);
            if let Some(name) = after {
                let after = KeyRange::streams_of(group, generation, bucket, name).from;
                range.from = range.from.max(next_key(&after));
            }
            if range.from >= range.to {
                return Ok(Vec::new());
            }
            let page = self.machine.index.scan(&range.from, &range.to, limit)?;
            if self.machine.state().generation() != generation {
                // A snapshot has replaced the rows meanwhile.
                continue;
            }
            let mut found = Vec::with_capacity(page.len());
            for (key, value) in page {
                if let Key::Stream { name, .. } = Key::decode(&key)? {
                    found.push((name.to_owned(), StreamRow::decode(&value)?));
                }
            }
            return Ok(found);
        }
    }

    /// Up to `limit` buckets whose names begin with `prefix` and sort behind `after`, by name, without those that are being deleted. (In
    /// group 0.)
    ///
    /// # Errors
    /// If the index fails.
    pub fn buckets(&self, prefix: &str, after: Option<&str>, limit: usize) -> io::Result<Vec<String>> {
        let generation = self.machine.state().generation();
        let mut range = KeyRange::buckets_of(generation, prefix);
        let mut found = Vec::new();
        if let Some(after) = after {
            range.from = range.from.max(next_key(&KeyRange::buckets_of(generation, after).from));
        }
        while found.len() < limit && range.from < range.to {
            let rows = self.machine.index.scan(&range.from, &range.to, limit - found.len())?;
            let Some((last, _)) = rows.last() else { break };
            range.from = next_key(last);
            for (key, row) in &rows {
                if let Key::Bucket { name, .. } = Key::decode(key)?
                    && BucketRow::decode(row)?.deleting.is_none()
                {
                    found.push(name.to_owned());
                }
            }
        }
        Ok(found)
    }

    /// One past the index of the last entry applied here, or a little less. Doesn't wait for a lock.
    pub fn applied_lower_bound(&self) -> u64 {
        self.machine.applied_lower_bound()
    }

    /// Whether the entry of this index is not applied here yet; `false` while the state is locked. For assertions, which must not wait.
    pub fn visibly_lacks(&self, index: u64) -> bool {
        self.machine.visibly_lacks(index)
    }

    /// One past the index of the last entry applied here.
    pub fn applied_next(&self) -> u64 {
        self.machine.state().applied_next()
    }

    /// The bytes of a stream from `from` on, up to `to` and about a MiB: at least one byte. All of them must be between the stream's
    /// earliest byte and its tail.
    ///
    /// # Errors
    /// If they are gone or damaged, or the disk fails.
    pub async fn read(&self, incarnation: u64, from: Offset, to: Offset) -> Result<Vec<Bytes>, ReadError> {
        self.read_or(OnCorruption::Repair, incarnation, from, to).await
    }

    /// As [`GroupView::read`], with the choice whether to wait for a repair.
    pub(crate) async fn read_or(
        &self,
        on_corruption: OnCorruption,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<Bytes>, ReadError> {
        self.read_with(on_corruption, ReadAhead::IfSequential, incarnation, from, to)
            .await
    }

    /// As [`GroupView::read`], for a reader that moves backwards: nothing is prefetched from the object store.
    pub async fn read_without_read_ahead(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<Bytes>, ReadError> {
        self.read_with(OnCorruption::Repair, ReadAhead::Never, incarnation, from, to)
            .await
    }

    async fn read_with(
        &self,
        on_corruption: OnCorruption,
        read_ahead: ReadAhead,
        incarnation: u64,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<Bytes>, ReadError> {
        let cached = self.cached(incarnation, from.0, to.0);
        if !cached.is_empty() {
            return Ok(cached);
        }
        for _ in 0..3 {
            let ChunkLookup {
                generation,
                start,
                chunks,
                ..
            } = ChunkLookup::run(&self.machine, incarnation, from, to).await?;
            if chunks.is_empty() {
                if self.machine.state().generation() == generation {
                    return Err(ReadError::Gone);
                }
                continue;
            }
            let mut pieces = match self.fetch(on_corruption, read_ahead, incarnation, start, &chunks).await {
                Ok(pieces) => pieces,
                // A snapshot may have replaced the rows meanwhile.
                Err(ReadError::Gone) => continue,
                Err(error) => return Err(error),
            };
            let mut at = start.0;
            for piece in &mut pieces {
                let end = at + piece.len() as u64;
                piece.truncate((end.min(to.0) - at) as usize);
                piece.advance(from.0.saturating_sub(at) as usize);
                at = end;
            }
            return Ok(pieces);
        }
        Err(ReadError::Gone)
    }

    /// The bytes of the first chunks of a lookup, which begin at `start`.
    async fn fetch(
        &self,
        on_corruption: OnCorruption,
        read_ahead: ReadAhead,
        incarnation: u64,
        start: Offset,
        chunks: &[ChunkRef],
    ) -> Result<Vec<Bytes>, ReadError> {
        if let Some(pieces) = self.machine.read_at_hand(chunks) {
            // A caller that scans a stream would otherwise keep the thread until its end.
            if pieces.iter().map(Bytes::len).sum::<usize>() > YIELD_FROM_BYTES.get() {
                rt::yield_now().await;
            }
            return Ok(pieces);
        }
        if read_ahead == ReadAhead::IfSequential {
            self.machine.prefetch(incarnation, start, chunks)?;
        }
        self.machine.read_prefix(on_corruption, chunks).await
    }

    /// The bytes of chunks that follow each other, in one piece.
    ///
    /// # Errors
    /// If they are gone or damaged, or the disk fails.
    pub async fn run_bytes(&self, incarnation: u64, run: &[(Offset, Chunk)]) -> Result<Bytes, ReadError> {
        if let Some(bytes) = self.cached_run(incarnation, run) {
            return Ok(bytes);
        }
        let chunks: Vec<ChunkRef> = run.iter().map(|(_, chunk)| chunk.into()).collect();
        let mut pieces = self.machine.read_chunks(&chunks).await?;
        match pieces.len() {
            1 => Ok(pieces.remove(0)),
            _ => Ok(pieces.concat().into()),
        }
    }

    /// The same, if all of it is in memory and matches the checksums.
    pub(super) fn cached_run(&self, incarnation: u64, run: &[(Offset, Chunk)]) -> Option<Bytes> {
        let ((first_end, first), (end, _)) = run.first().zip(run.last())?;
        let start = Offset(first_end.0.saturating_sub(first.len.into()));
        let bytes = self.recent(incarnation, start, *end)?.concat();
        let mut rest = &bytes[..];
        let is_valid = run.iter().all(|(_, chunk)| {
            let (piece, more) = rest.split_at(rest.len().min(chunk.len as usize));
            rest = more;
            crc32c::crc32c(piece) == chunk.crc32c
        });
        is_valid.then(|| bytes.into())
    }

    /// The bytes of a stream from `from` to `to`, if all of them are in memory and less than a MiB.
    pub fn recent(&self, incarnation: u64, from: Offset, to: Offset) -> Option<Vec<Bytes>> {
        let pieces = self.cached(incarnation, from.0, to.0);
        let found: usize = pieces.iter().map(Bytes::len).sum();
        (found as u64 == to.0.saturating_sub(from.0)).then_some(pieces)
    }

    /// The row of a stream, if it exists, and guards that keep its bytes and those of its newest snapshot. (A Raft snapshot that this node
    /// installs may still delete them.)
    ///
    /// # Errors
    /// If the index fails.
    pub fn hold(&self, name: &StreamName) -> io::Result<Option<(Arc<StreamRow>, Vec<RetentionGuard>)>> {
        let mut state = self.machine.state_to_read(name)?;
        let Some(row) = self.machine.row(&mut state, name)? else {
            return Ok(None);
        };
        let blob = row.snapshot.as_ref().map(|snapshot| snapshot.blob);
        let guard = |incarnation| {
            state.retain(incarnation);
            let machine = self.machine.clone();
            RetentionGuard { machine, incarnation }
        };
        let guards = [Some(row.incarnation), blob].into_iter().flatten().map(guard).collect();
        Ok(Some((row, guards)))
    }

    /// For the replay of a backup: from this time of the group on, erasures remove nothing that [`GroupView::hold`]
    /// keeps. The chunks then differ from those of other replicas, so the group must never get any.
    pub fn spare_held_from(&self, time_ms: u64) {
        self.machine.state().spare_retained_from(time_ms);
    }

    /// The blobs of the group that are being uploaded.
    pub fn uploads(&self) -> Vec<(u64, BlobRow)> {
        self.machine.state().uploads().clone().into_iter().collect()
    }

    /// Where appends end among the bytes `from..to`, which must exist: the next ones, and up to which offset these are all.
    ///
    /// # Errors
    /// If the bytes are gone, or the index fails.
    pub fn append_ends(&self, incarnation: u64, from: Offset, to: Offset) -> Result<(Vec<Offset>, Offset), ReadError> {
        let mut ends = Vec::new();
        let known = self.visit_chunks(incarnation, from, to, |end, chunk| {
            ends.extend(chunk.append_ends(end).filter(|end| *end > from));
        })?;
        Ok((ends, known))
    }

    /// Visits the next chunks of the bytes `from..to`, each with its end. Returns the end of the last one.
    pub(super) fn visit_chunks(
        &self,
        incarnation: u64,
        from: Offset,
        to: Offset,
        mut visit: impl FnMut(Offset, &Chunk),
    ) -> Result<Offset, ReadError> {
        let rows = self.machine.current_rows();
        if let Some(found) = rows.few_chunks(incarnation, from, to)? {
            for (end, row) in found {
                visit(end, &Chunk::decode(&row).map_err(io::Error::from)?);
            }
            return Ok(to);
        }
        let mut chunks = rows
            .chunks(rows.chunks_from(incarnation, from), CHUNKS.get())
            .take(CHUNKS.get());
        let mut known = from;
        while known < to
            && let Some(chunk) = chunks.next()
        {
            let (end, chunk) = chunk?;
            if end.0.saturating_sub(chunk.len.into()) > known.0 {
                break;
            }
            visit(end, &chunk);
            known = end;
        }
        if known == from {
            return Err(ReadError::Gone);
        }
        Ok(known)
    }

    /// The end of the append that the byte at `offset` belongs to, if that byte exists.
    ///
    /// # Errors
    /// If the index fails.
    pub fn append_end(&self, incarnation: u64, offset: Offset) -> io::Result<Option<Offset>> {
        let rows = self.machine.current_rows();
        let mut last = None;
        for chunk in rows.chunks(rows.chunks_from(incarnation, offset), CHUNKS_OF_APPEND) {
            let (end, chunk) = chunk?;
            if end.0.saturating_sub(chunk.len.into()) > last.unwrap_or(offset).0 {
                // Either the byte is trimmed by now, or a source has freed the rest of its append.
                let first = rows.next_chunk(incarnation, offset)?;
                return Ok(last.filter(|_| first.is_some_and(|(end, chunk)| chunk.range(end).start <= offset)));
            }
            // In the cold store, one chunk may hold several appends.
            if let Some(append_end) = chunk.append_ends(end).find(|end| *end > offset) {
                return Ok(Some(append_end));
            }
            last = Some(end);
        }
        Ok(last)
    }

    /// The bytes from `from` on that are in the tail cache, up to `to` and about a MiB.
    pub fn cached(&self, incarnation: u64, from: u64, to: u64) -> Vec<Bytes> {
        let (mut pieces, mut at) = (Vec::new(), from);
        while at < to && at - from < READ_BYTES.get_u64() {
            let Some(mut piece) = self.machine.tail.get(self.machine.group, incarnation, at) else {
                break;
            };
            piece.truncate(usize::try_from(to - at).unwrap_or(usize::MAX));
            at += piece.len() as u64;
            pieces.push(piece);
        }
        pieces
    }
}
