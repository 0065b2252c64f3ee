//! Journal compaction: copies the live chunks out of segments that are mostly dead, so that these can be freed.
//!
//! It is local to a node. A pass selects segments (`usage`), scans the chunk rows once, and relocates the chunks in batches:
//!
//! 1. Read them, and verify their checksums.
//! 2. Append them as `Hot` records of incarnation 0, which recovery ignores, and pin the segments of these records.
//! 3. Sync the journal: from the next step on, the index may become durable at any time.
//! 4. Replace each row under the group's lock, if it is unchanged. Only its location changes.
//!
//! Maintenance frees the old segments after the next flush of the index. A reader that looked up an old location finds the bytes there,
//! or finds the segment gone and looks again. Snapshots pin the segments that their view refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Instant, Quantum};
use node_model::ids::GroupId;
use storage::journal::{Journal, JournalError, Position, Record, RecordKind, RecordLocation};

use super::{
    pacing::{Pacing, in_steps},
    usage::JournalUsage,
};
use crate::keys::{ChunkRef, KeyRange};
use crate::replication::{
    duties::{Duties, Duty},
    group::Group,
    read::error::ReadError,
    state_machine::{
        GroupState, StateMachine,
        rows::{LocatedChunk, PAGE, next_key},
    },
};

/// Bytes that are relocated with one sync, and up to one chunk more.
const BATCH_BYTES: Quantum = Quantum::new(1024..=4 << 20);

/// Short chunks share a record of up to this size. With a header for each, their new segment would qualify for compaction again.
const RECORD_BYTES: Quantum = Quantum::new(256..=16 << 10);

/// How long a segment with unreadable chunks is left alone.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The compaction of a node's journal.
pub(in crate::replication) struct Compactor {
    journal: Journal,
    groups: Vec<Arc<Group>>,
    /// Segments with chunks that could not be read, and when.
    unreadable: BTreeMap<u64, Instant>,
    pacing: Pacing,
    /// The segments from which chunks were joined, and whether that is still going on.
    pub(super) joined: BTreeMap<u64, bool>,
    /// Where it records its progress. Only the periodic compaction uses the records of the node.
    pub(in crate::replication) duties: Duties,
}

impl Compactor {
    pub(in crate::replication) fn new(journal: Journal, groups: Vec<Arc<Group>>) -> Self {
        Self {
            journal,
            groups,
            unreadable: BTreeMap::new(),
            joined: BTreeMap::new(),
            duties: Duties::default(),
            pacing: Pacing::starting(Instant::now()),
        }
    }

    /// Performs a pass, unless the last one was too recent. Returns whether anything was relocated.
    ///
    /// # Errors
    /// If the index or the journal fails.
    pub(super) async fn pass_if_due(&mut self) -> io::Result<bool> {
        if !self
            .pacing
            .is_pass_due(Instant::now(), self.journal.is_short_of_space())
        {
            self.duties.of_node(Duty::Compaction).working();
            return Ok(false);
        }
        Ok(self.pass().await? > 0)
    }

    /// Performs a pass. Returns how many bytes were relocated.
    ///
    /// # Errors
    /// If the index or the journal fails.
    pub(in crate::replication) async fn pass(&mut self) -> io::Result<u64> {
        self.unreadable.retain(|_, since| since.elapsed() < RETRY_AFTER);
        let is_available = |segment| {
            let is_held = |group: &Arc<Group>| group.machine.holds_segment(segment);
            let is_being_joined = self.joined.get(&segment) == Some(&true) && self.journal.has_spare_space();
            !is_being_joined && !self.unreadable.contains_key(&segment) && !self.groups.iter().any(is_held)
        };
        let mut usage = JournalUsage::measure(&self.journal, &self.groups);
        usage.joined = self.joined.keys().copied().collect();
        let segments = usage.segments_to_compact(is_available);
        let (duty, selected) = (self.duties.of_node(Duty::Compaction), segments.len());
        duty.pending((selected + self.unreadable.len()) as u64);
        let bytes = self.evacuate_segments(segments).await?;
        let is_full = self.journal.is_full() || self.groups.iter().any(|group| group.machine.index.is_full());
        match self.unreadable.keys().next() {
            Some(segment) => duty.blocked(format_args!("journal segment {segment:016x} cannot be read")),
            None if bytes > 0 => duty.succeeded(),
            None if selected > 0 && is_full => duty.blocked("the disk is full"),
            None => duty.idle(),
        }
        Ok(bytes)
    }

    /// Relocates all readable chunks of these segments. Returns their bytes.
    ///
    /// # Errors
    /// If the index or the journal fails.
    pub(in crate::replication) async fn evacuate_segments(&mut self, segments: BTreeSet<u64>) -> io::Result<u64> {
        if segments.is_empty() {
            return Ok(0);
        }
        let segments = Arc::new(segments);
        self.pacing = Pacing::starting(Instant::now());
        let mut bytes = 0;
        for group in self.groups.clone() {
            bytes += self.evacuate(&group.machine, &segments).await?;
        }
        if bytes > 0 {
            tracing::info!(
                event = "journal_compacted",
                segments = segments.len(),
                bytes,
                "journal segments compacted"
            );
        }
        Ok(bytes)
    }

    /// Relocates the chunks that a group has in these segments. Returns their bytes.
    async fn evacuate(&mut self, machine: &Arc<StateMachine>, segments: &Arc<BTreeSet<u64>>) -> io::Result<u64> {
        let mut scan = ChunkScan::new(machine.clone(), segments.clone());
        let mut relocated = 0;
        while !scan.is_done() {
            // Otherwise appends would wait for the sync of one batch after another.
            self.pacing.pause(self.journal.is_short_of_space()).await;
            if self.journal.is_full() || machine.index.is_full() {
                break;
            }
            let _copying = machine.copying.lock().await;
            let began = Instant::now();
            let scanning = rt::blocking(move || scan.next_batch().map(|batch| (scan, batch)));
            let batch;
            (scan, batch) = scanning.await.map_err(io::Error::other)??;
            let verified = self.read(machine, batch).await;
            relocated += machine.relocate(scan.generation, verified).await?;
            self.pacing.record_work(began.elapsed());
            // Joining shares the task, and waits for the end of the pass.
            for duty in [Duty::Compaction, Duty::Joining] {
                self.duties.of_node(duty).working();
            }
        }
        Ok(relocated)
    }

    /// The chunks that can be read and match their checksums, with their bytes.
    async fn read(&mut self, machine: &StateMachine, mut batch: Vec<LocatedChunk>) -> Vec<(LocatedChunk, Bytes)> {
        batch.sort_by_key(|located| located.chunk.location.in_journal());
        let mut verified = Vec::with_capacity(batch.len());
        for of_segment in batch.chunk_by(|one, next| segment_of(one) == segment_of(next)) {
            let Some(segment) = segment_of(&of_segment[0]).filter(|segment| !self.unreadable.contains_key(segment))
            else {
                continue;
            };
            let chunks: Vec<_> = of_segment.iter().map(LocatedChunk::to_ref).collect();
            match machine.read_hot(&chunks).await {
                Ok(bytes) => verified.extend(of_segment.iter().cloned().zip(bytes)),
                // Its chunks were deleted or tiered meanwhile.
                Err(ReadError::Gone) => {}
                Err(error) => {
                    tracing::warn!(segment, %error, "cannot compact a journal segment; retrying in a minute");
                    self.unreadable.insert(segment, Instant::now());
                }
            }
        }
        verified
    }
}

fn segment_of(located: &LocatedChunk) -> Option<u64> {
    located.chunk.location.in_journal().map(|position| position.segment)
}

/// One scan of a group's chunk rows for those in some segments.
struct ChunkScan {
    machine: Arc<StateMachine>,
    generation: u64,
    segments: Arc<BTreeSet<u64>>,
    rest: KeyRange,
    /// Live bytes of the segments that were not found yet.
    missing: u64,
}

impl ChunkScan {
    fn new(machine: Arc<StateMachine>, segments: Arc<BTreeSet<u64>>) -> Self {
        let state = machine.state();
        let generation = state.generation();
        let missing = segments.iter().map(|segment| state.segments().bytes_in(*segment)).sum();
        drop(state);
        Self {
            rest: KeyRange::all_chunks(machine.group, generation),
            machine,
            generation,
            segments,
            missing,
        }
    }

    fn is_done(&self) -> bool {
        self.missing == 0
    }

    /// Scans until it has a batch, but not for long: the call cannot be cancelled.
    fn next_batch(&mut self) -> io::Result<Vec<LocatedChunk>> {
        const PAGES: usize = 64;
        let mut batch = Vec::new();
        let mut bytes = 0;
        for _ in 0..PAGES {
            let page = self.machine.index.scan(&self.rest.from, &self.rest.to, PAGE.get())?;
            for (key, value) in &page {
                let position = ChunkRef::decode(value)?.location.in_journal();
                if !position.is_some_and(|position| self.segments.contains(&position.segment)) {
                    continue;
                }
                let located = LocatedChunk::decode(key, value)?;
                bytes += u64::from(located.chunk.len);
                self.missing = self.missing.saturating_sub(located.chunk.len.into());
                batch.push(located);
                if bytes >= BATCH_BYTES.get_u64() || batch.len() == PAGE.get() || self.is_done() {
                    self.rest.from = next_key(key);
                    return Ok(batch);
                }
            }
            match page.last() {
                Some((last, _)) if page.len() == PAGE.get() => self.rest.from = next_key(last),
                _ => {
                    self.missing = 0;
                    break;
                }
            }
        }
        Ok(batch)
    }
}

/// Keeps the segments of copies until rows refer to them.
pub(in crate::replication) struct Pinned<'a> {
    machine: &'a StateMachine,
    segments: BTreeSet<u64>,
}

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        self.machine.unpin(std::mem::take(&mut self.segments));
    }
}

impl StateMachine {
    /// Writes verified chunks of a generation to the end of the journal, and points the rows that are unchanged to the copies. Returns
    /// the bytes of those.
    ///
    /// # Errors
    /// If the index or the journal fails.
    pub(crate) async fn relocate(
        self: &Arc<Self>,
        generation: u64,
        chunks: Vec<(LocatedChunk, Bytes)>,
    ) -> io::Result<u64> {
        if chunks.is_empty() {
            return Ok(0);
        }
        debug_assert!(
            chunks
                .iter()
                .all(|(located, bytes)| crc32c::crc32c(bytes) == located.chunk.crc32c),
            "a chunk would be replaced by a copy with other bytes"
        );
        let (chunks, bytes): (Vec<_>, Vec<_>) = chunks.into_iter().unzip();
        let (copies, _pinned) = self.write_copies(bytes.into_iter()).await?;
        let replace = move |machine: &Self, state: &mut GroupState, (located, copy)| {
            machine.relocate_chunk(state, generation, located, copy)
        };
        let replaced = in_steps(self, chunks.into_iter().zip(copies).collect(), replace).await?;
        Ok(replaced.into_iter().sum())
    }

    /// Appends the bytes of chunks to the journal, and syncs it. Returns the position of each.
    ///
    /// # Errors
    /// If the journal fails.
    pub(in crate::replication) async fn write_copies(
        &self,
        chunks: impl Iterator<Item = Bytes>,
    ) -> io::Result<(Vec<Position>, Pinned<'_>)> {
        let (records, places) = pack(self.group, chunks);
        self.journal.ready().await;
        let is_durable = Arc::new(AtomicBool::new(false));
        let noting = is_durable.clone();
        let on_sync = move |synced: Result<(), JournalError>| noting.store(synced.is_ok(), Ordering::Release);
        let (locations, pinned) = {
            // Under the lock, or the segments could be freed between the append and the pins.
            let mut state = self.state();
            let locations = self.journal.append(records, on_sync);
            if locations.contains(&RecordLocation::NOWHERE) {
                return Err(io::Error::other("the journal is closed"));
            }
            let segments = locations.iter().map(|location| location.position.segment).collect();
            state.pin(&segments);
            let machine = self;
            (locations, Pinned { machine, segments })
        };
        let synced = self.journal.append_durable(Vec::new()).await;
        synced.map_err(io::Error::other)?;
        debug_assert!(
            is_durable.load(Ordering::Acquire),
            "rows would refer to copies that are not durable"
        );
        let copies = places.into_iter().map(|(record, skip)| {
            let Position { segment, offset } = locations[record].position;
            let offset = offset + skip as u64;
            Position { segment, offset }
        });
        Ok((copies.collect(), pinned))
    }
}

/// Records that hold these chunks; and for each chunk, the number of its record and its offset in the payload.
fn pack(group: GroupId, chunks: impl Iterator<Item = Bytes>) -> (Vec<Record>, Vec<(usize, usize)>) {
    let (mut records, mut places) = (Vec::<Record>::new(), Vec::new());
    let mut filled = 0;
    for bytes in chunks {
        if records.is_empty() || filled + bytes.len() > RECORD_BYTES.get() {
            filled = 0;
            records.push(Record {
                kind: RecordKind::Hot,
                group: group.0,
                index: 0,
                term: 0,
                payload: Vec::new(),
            });
        }
        let record = records.len() - 1;
        places.push((record, filled));
        filled += bytes.len();
        records[record].payload.push(bytes);
    }
    (records, places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_chunks_share_a_record() {
        let lens = [100, RECORD_BYTES.get() - 100, 1, 3 * RECORD_BYTES.get(), 5];
        let (records, places) = pack(GroupId(0), lens.into_iter().map(|len| vec![0; len].into()));
        assert_eq!(places, [(0, 0), (0, 100), (1, 0), (2, 0), (3, 0)]);
        let payloads: Vec<usize> = records.iter().map(|record| record.payload_len() as usize).collect();
        assert_eq!(payloads, [RECORD_BYTES.get(), 1, 3 * RECORD_BYTES.get(), 5]);
    }
}
