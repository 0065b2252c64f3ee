//! Incoming snapshot: the state that another node sends, collected beside the rows that are served, then installed at once.
//!
//! Bytes go to the journal, and rows into a new generation, which one batch puts into use. A crash before that leaves rows that the next
//! start deletes, and bytes that the next transfer finds again (see [`resumable`](crate::replication::log::resumable)).

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::rt;
use node_model::lock_labels;
use node_model::stream::{ImageRow, ObjectId, Offset, decode_rows};
use storage::index::Batch;
use storage::journal::{JournalError, Position, Record, RecordKind, RecordLocation};

use super::admission::TransferSize;
use super::resume::FoundRun;
use crate::keys::{Chunk, KeyRange, number};
use crate::replication::{
    log::codec::damaged,
    state_machine::{
        StateMachine,
        garbage::garbage_row,
        position::{AppliedPosition, RaftSnapshotMeta},
        tier_accounting::ChunkCounts,
    },
    transport::{
        runs::{ColdRun, Run},
        wire::PieceContent,
    },
};

/// A snapshot that is being received, or has been.
pub(crate) struct IncomingSnapshot {
    machine: Arc<StateMachine>,
    /// The sender's number for this transfer.
    pub(crate) id: u64,
    /// The number of the next piece.
    pub(crate) next: u64,
    pub(crate) last_received: rt::Instant,
    pub(crate) size: TransferSize,
    generation: u64,
    pub(crate) position: AppliedPosition,
    chunks: ChunkCounts,
    /// Whether some of its chunks may lie before the trim of their stream. A sender omits those.
    pub(super) has_trimmed_chunks: bool,
    /// Buckets received.
    buckets: u64,
    /// Segments of the journal that must stay: those that received bytes, and all in which some of the group's were before.
    pinned: BTreeSet<u64>,
    /// Its rows are in use, or may be.
    is_installed: bool,
    /// It releases the replica: its position is the group's, but it has no rows.
    is_released: bool,
}

impl IncomingSnapshot {
    /// Begins a transfer.
    pub(crate) fn begin(machine: &Arc<StateMachine>, id: u64, position: AppliedPosition) -> Self {
        let (generation, pinned) = {
            let mut state = machine.state();
            // Runs may be found in them that need not be sent.
            let mut pinned = machine.log.state().resumable.segments().clone();
            pinned.extend(state.live_segments());
            state.pin(&pinned);
            (state.begin_generation(), pinned)
        };
        Self {
            machine: machine.clone(),
            id,
            next: 1,
            last_received: rt::Instant::now(),
            size: TransferSize {
                replaced: machine.state().hot_bytes(),
                ..TransferSize::default()
            },
            generation,
            position,
            chunks: ChunkCounts::default(),
            has_trimmed_chunks: false,
            buckets: 0,
            pinned,
            is_installed: false,
            is_released: false,
        }
    }

    /// The snapshot that leaves the replica released at this position.
    pub(crate) fn released(machine: &Arc<StateMachine>, position: AppliedPosition) -> Self {
        let mut snapshot = Self::begin(machine, 0, position);
        snapshot.is_released = true;
        snapshot
    }

    /// Bytes of streams that it has in the journal so far.
    pub(crate) fn hot_bytes(&self) -> u64 {
        self.chunks.segments.values().sum()
    }

    /// Whether this transfer has just begun, and the journal has bytes of the group from before.
    pub(crate) fn can_resume(&self, id: u64) -> bool {
        self.id == id && self.next == 1 && !self.pinned.is_empty()
    }

    /// Adds runs that are in the journal from before. Returns their places in the offer.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn add_found(&mut self, found: Vec<FoundRun>) -> io::Result<Vec<u32>> {
        let mut batch = Batch::default();
        let mut places = Vec::with_capacity(found.len());
        for FoundRun { place, run, position } in found {
            if self.pinned.contains(&position.segment) {
                self.refer(&mut batch, &run, position);
                places.push(place);
                self.size.missing = self.size.missing.saturating_sub(run.len.into());
                self.size.replaced = self.size.replaced.saturating_sub(run.len.into());
            }
        }
        self.machine.index.write(batch)?;
        Ok(places)
    }

    /// Puts the row of a run that is at this position of the journal.
    fn refer(&mut self, batch: &mut Batch, run: &Run, position: Position) {
        debug_assert!(
            self.pinned.contains(&position.segment),
            "a Raft snapshot refers to {position:?}, which is not pinned"
        );
        self.put_chunk(batch, run.incarnation, Offset(run.end), &run.chunk(position));
    }

    fn put_chunk(&mut self, batch: &mut Batch, incarnation: u64, end: Offset, chunk: &Chunk) {
        self.chunks.add(incarnation, end, chunk);
        let rows = self.machine.rows_of(self.generation);
        batch.put(rows.chunk_key(incarnation, end), chunk.encode());
    }

    /// Adds a piece between the first and the last.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it is damaged. Those of the journal and the index.
    pub(crate) async fn add(&mut self, content: PieceContent, tail: Bytes) -> io::Result<()> {
        match content {
            PieceContent::Begin(_) | PieceContent::End => Err(damaged("snapshot", "duplicate first piece").into()),
            PieceContent::Rows => self.add_rows(&tail),
            PieceContent::Bytes { runs } | PieceContent::TimedBytes { runs } => self.add_bytes(&runs, tail).await,
            PieceContent::Cold { runs } | PieceContent::TimedCold { runs } | PieceContent::FramedCold { runs } => {
                self.add_cold(runs)
            }
            PieceContent::PackedCold { runs } => self.add_cold(runs.unpack()?),
            PieceContent::Objects { lens } => {
                self.add_objects(&lens);
                Ok(())
            }
        }
    }

    /// Adds a block of rows.
    ///
    /// # Errors
    /// If it is damaged, or the index fails.
    pub(crate) fn add_rows(&mut self, block: &[u8]) -> io::Result<()> {
        let rows = self.machine.rows_of(self.generation);
        let mut batch = Batch::default();
        for row in decode_rows(block)? {
            match row {
                ImageRow::Stream { name, row } => {
                    if let Some(deadline_ms) = row.deadline_key_ms {
                        batch.put(rows.deadline_key(deadline_ms, &name), Bytes::new());
                    }
                    // The sender may not have collected the garbage of a source yet.
                    if let Some(garbage) = garbage_row(&row).filter(|_| row.refs > 0 || self.has_trimmed_chunks) {
                        batch.put(rows.garbage_key(row.incarnation), garbage);
                    }
                    batch.put(rows.stream_key(&name), row.encode());
                }
                ImageRow::ForkIntent { token, row } => batch.put(rows.intent_key(token), row.encode()),
                ImageRow::Reference {
                    incarnation,
                    token,
                    row,
                } => {
                    let key = rows.reference_key(row.confirmed, incarnation, token);
                    batch.put(key, row.encode());
                }
                ImageRow::Producer {
                    incarnation,
                    id,
                    producer_state,
                } => batch.put(rows.producer_key(incarnation, &id), producer_state.encode()),
                ImageRow::Bucket { name, row } => {
                    rows.put_bucket(&mut batch, &name, &row);
                    self.buckets += 1;
                    batch.put(rows.buckets_key(), number::encode(self.buckets));
                }
                ImageRow::BucketCount { name, streams } => {
                    batch.put(rows.bucket_count_key(&name), number::encode(streams));
                }
                ImageRow::Sealed { at } => batch.put(rows.sealed_key(), number::encode(at)),
                ImageRow::LastDeletion { slot, at } => batch.put(rows.last_deletion_key(slot), number::encode(at)),
                ImageRow::Blob { blob, row } => batch.put(rows.blob_key(blob), row.encode()),
                ImageRow::History(history) => {
                    batch.put(rows.history_key(), history.encode());
                }
                ImageRow::Subscription(row) => {
                    batch.put(rows.subscription_key(&row.key()), row.encode());
                }
            }
        }
        self.machine.index.write(batch)
    }

    /// Adds runs of bytes, which follow each other in `bytes`. Waits while the journal is behind.
    ///
    /// # Errors
    /// If they are not what was sent, or the journal or the index fails.
    pub(crate) async fn add_bytes(&mut self, runs: &[Run], mut bytes: Bytes) -> io::Result<()> {
        let machine = self.machine.clone();
        let mut records = Vec::with_capacity(runs.len());
        for run in runs {
            let len = run.len as usize;
            if bytes.len() < len {
                return Err(damaged("snapshot", "truncated piece").into());
            }
            let piece = bytes.split_to(len);
            if crc32c::crc32c(&piece) != run.crc32c {
                return Err(damaged("snapshot", "checksum mismatch in a received piece").into());
            }
            records.push(Record {
                kind: RecordKind::Hot,
                group: machine.group.0,
                // After a restart these say which run it is.
                index: run.end,
                term: run.incarnation,
                payload: vec![piece],
            });
        }
        machine.journal.ready().await;
        let mut batch = Batch::default();
        {
            // Under the lock, or the segments could be freed between the append and the pins.
            let mut state = machine.state();
            // Not waited for, but synced piece by piece: a crash should not cost what was sent.
            let locations = machine.journal.append(records, drop);
            let mut log = machine.log.state();
            for (run, location) in runs.iter().zip(locations) {
                if location == RecordLocation::NOWHERE {
                    return Err(io::Error::other("the journal is closed"));
                }
                let segment = location.position.segment;
                if self.pinned.insert(segment) {
                    state.pin([&segment]);
                }
                log.resumable.add(run.incarnation, run.end, location);
                self.refer(&mut batch, run, location.position);
            }
        }
        machine.index.write(batch)
    }

    /// Adds runs that are in the cold store.
    ///
    /// # Errors
    /// If this node has no cold store, or the index fails.
    pub(crate) fn add_cold(&mut self, runs: Vec<ColdRun>) -> io::Result<()> {
        if let Some(run) = runs.first() {
            self.machine.require_cold_store(run.location.object)?;
        }
        let mut batch = Batch::default();
        for run in runs {
            self.put_chunk(&mut batch, run.incarnation, Offset(run.end), &run.into_chunk());
        }
        self.machine.index.write(batch)
    }

    /// Adds how many bytes were written to objects.
    pub(crate) fn add_objects(&mut self, lens: &[(ObjectId, u64)]) {
        for (object, len) in lens {
            self.chunks.objects.entry(*object).or_default().len = *len;
        }
    }

    /// Makes all received bytes durable.
    ///
    /// # Errors
    /// If the journal fails.
    pub(crate) async fn sync(&self) -> Result<(), JournalError> {
        self.machine.journal.append_durable(Vec::new()).await.map(drop)
    }
}

/// Deletes what was not installed, for whatever reason: the leader may have fallen silent, or the connection have broken in the middle of
/// a piece.
impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        self.machine.unpin(std::mem::take(&mut self.pinned));
        if self.is_installed {
            return;
        }
        let range = KeyRange::generation(self.machine.group, self.generation);
        let mut batch = Batch::default();
        batch.delete_range(range.from, range.to);
        if let Err(error) = self.machine.index.write(batch) {
            tracing::debug!(group = self.machine.group.0, %error, "failed to delete the rows of an incomplete Raft snapshot; the next start deletes them");
        }
    }
}

impl StateMachine {
    /// Replaces the state by a received one, in one batch. The caller flushes the index.
    ///
    /// # Errors
    /// If `meta` is of another snapshot, or the index fails.
    pub(crate) fn install(&self, mut incoming: IncomingSnapshot, meta: &RaftSnapshotMeta) -> io::Result<()> {
        if incoming.position.applied != meta.last_log_id {
            return Err(io::Error::other(
                "the received Raft snapshot does not match the one to be installed",
            ));
        }
        {
            let state = &mut *self.state_for(lock_labels::INSTALLATION);
            let (generation, position) = (incoming.generation, &incoming.position);
            let written = self.replace_generation(state, generation, position, &incoming.chunks, incoming.is_released);
            incoming.is_installed = state.generation() == generation;
            written?;
            // Every run that is still needed has its row now.
            self.log.state().resumable.clear();
        }
        self.applied_more.notify_waiters();
        self.subscription_writes.raise();
        self.observer.replaced(self.group);
        Ok(())
    }
}
