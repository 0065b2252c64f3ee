//! State machine of a group: committed entries become rows in the index.
//!
//! | file | holds |
//! |---|---|
//! | `state` | what the lock guards, and the operations on it |
//! | `apply`, `changes` | applying a batch of entries; the one way to write the rows in use |
//! | `buckets`, `forks`, `idle_producers` | the rows that commands on buckets and forks, and evictions of producers, need |
//! | `last_producers` | the cache of producer rows |
//! | `subscriptions`, `write_signal` | commands of subscriptions, and the match of changed streams against their watches; the wait for their writes |
//! | `rows`, `position` | keys and rows in the index; how far the log is applied |
//! | `tiering`, `tier_accounting` | bytes that move from the journal to the cold store; which are where |
//! | `segment_accounting`, `relocation` | the live bytes of each segment; pointing chunks to their copies |
//! | `garbage` | deleting the chunks of deleted and trimmed streams |
//! | `sources`, `source_pass` | the same for streams with forks; finding those chunks |
//! | `short_appends`, `rewrites` | the candidates for joining; conflicts between writers of chunk rows |
//! | `imports` | the chunks of a body with many appends |
//! | `clip` | removing the dead bytes of a chunk |
//! | `release_mark` | whether the replica was released |
//! | `digests` | recent digests of the state, to compare replicas |
//! | `retention`, `keep_log` | what keeps log entries from being purged |
//! | `backlog` | finding pending work without scanning finished work |
//!
//! Each group has one lock, held while a batch is written, so that a reader sees rows, bytes and applied index of one moment. The index
//! is flushed now and then: after a crash it may be older than what was applied, never torn, and the log is applied again from there.
//! The log is never purged past [`StateMachine::set_flushed`].

pub(super) mod apply;
mod backlog;
mod buckets;
mod changes;
mod clip;
pub(super) mod copy_mark;
pub(super) mod digests;
mod forks;
pub(super) mod garbage;
pub(super) mod idle_producers;
mod imports;
mod keep_log;
mod last_producers;
pub(super) mod position;
mod release_mark;
pub(super) mod relocation;
pub(super) mod retention;
mod rewrites;
pub(super) mod rows;
mod segment_accounting;
pub(super) mod short_appends;
mod source_pass;
mod sources;
mod state;
pub(super) mod subscriptions;
pub(super) mod tier_accounting;
mod tiering;
mod write_signal;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use net::rt::{Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::{ObjectId, StreamName, StreamRow};
use storage::index::Index;
use storage::journal::Journal;
use tokio::sync::Notify;

use crate::keys::{Key, KeyRange, number};
use crate::objects::Store;
use crate::replication::{
    cluster_info::{ClusterInfo, NoCluster},
    log::{GroupLog, codec::next_index},
    observer::Observer,
    tail_cache::TailCache,
};
use backlog::Backlog;
use changes::Changes;
use digests::{DigestPoint, Digests};
use position::AppliedPosition;
use release_mark::ReleaseMark;
use retention::LogRetention;
use rows::Rows;
use segment_accounting::SegmentAccounting;
pub(crate) use state::GroupState;
use state::{ResidentRows, RowCaches, Sweeps};
use tier_accounting::{ChunkCounts, TierAccounting};
use write_signal::WriteSignal;

/// The state of a group, shared by everything that applies, reads, flushes or sends it.
pub(crate) struct StateMachine {
    pub(crate) group: GroupId,
    pub(crate) index: Arc<dyn Index>,
    pub(crate) journal: Journal,
    /// The cold store, if old bytes move there.
    pub(crate) cold: Option<Arc<Store>>,
    pub(crate) log: GroupLog,
    pub(crate) tail: Arc<TailCache>,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) cluster: Arc<dyn ClusterInfo>,
    /// Notified after every batch.
    pub(crate) applied_more: Notify,
    /// Raised when rows of subscriptions have changed.
    pub(crate) subscription_writes: WriteSignal,
    /// Notified when there is much to flush, or garbage.
    pub(crate) maintenance_due: Arc<Notify>,
    /// One past the last entry applied, or a little less. Read without the lock.
    applied_next: AtomicU64,
    pub(crate) release_mark: ReleaseMark,
    /// Whether a row with an [unrecorded snapshot](StreamRow::has_unrecorded_snapshot) was read since the start.
    pub(crate) has_unrecorded_snapshots: AtomicBool,
    /// Whether the group's time was set back, and this replica has not checked the timers of its streams since.
    pub(crate) has_timers_to_rewind: AtomicBool,
    /// Bytes of streams in the journal.
    hot_bytes: Arc<AtomicU64>,
    pub(crate) limits: Limits,
    /// Held by compaction and joining from the scan of a batch until its rows are replaced.
    pub(crate) copying: tokio::sync::Mutex<()>,
    state: Mutex<GroupState>,
    pub(crate) retention: LogRetention,
    digests: Mutex<Digests>,
}

/// Limits of a group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Entries applied after which the index is flushed.
    pub(crate) flush_entries: u64,
    /// Bytes of the journal beyond which no follower and no backup keeps the log from being purged.
    pub(crate) hold_bytes: u64,
    /// Stream rows cached in memory.
    pub(crate) rows: usize,
    /// The newest format of commands that is read.
    pub(crate) log_format: u8,
    /// Bytes of streams in the journal beyond which appends are refused, if there is a cold store.
    pub(crate) hot_max: u64,
}

/// A row, entry or snapshot refers to an object, and the node has no object store.
#[derive(Debug, thiserror::Error)]
#[error(
    "group {group} has cold data (object {}-{}), but this node has no object store; set `cold.backend` to the \
     object store that the data was tiered to. If this cluster was grown from a single node, copy the \
     directory `cold` (or `cold.recalled`) of that node to `cold` in this node's data directory instead, and \
     restart",
    object.term, object.sequence
)]
pub(crate) struct NoColdStore {
    pub(crate) group: GroupId,
    pub(crate) object: ObjectId,
}

impl From<NoColdStore> for io::Error {
    fn from(error: NoColdStore) -> Self {
        Self::new(io::ErrorKind::InvalidInput, error)
    }
}

fn load_resident(rows: Rows<'_>) -> io::Result<ResidentRows> {
    Ok(ResidentRows {
        uploads: rows.uploads()?,
        history: rows.history()?,
        backlog: Backlog::load(rows)?,
        subscriptions: rows.subscription_catalog()?,
    })
}

impl StateMachine {
    /// Reads the state of a group from the index. Deletes what a crash left of an unfinished snapshot.
    ///
    /// # Errors
    /// If the index fails or is damaged, or bytes are in a cold store that this node doesn't have.
    pub(crate) fn open(
        log: GroupLog,
        index: Arc<dyn Index>,
        tail: Arc<TailCache>,
        observer: Arc<dyn Observer>,
        maintenance_due: Arc<Notify>,
        cold: Option<Arc<Store>>,
        mut limits: Limits,
    ) -> io::Result<Self> {
        let group = log.shared.group;
        let generation = rows::current_generation(&*index, group)?;
        rows::delete_other_generations(&*index, group, generation)?;
        let rows = Rows {
            index: &*index,
            group,
            generation,
        };
        let position = AppliedPosition::load(&*index, group)?;
        let segments = SegmentAccounting::load(rows)?;
        let tiers = TierAccounting::load(rows, cold.is_some())?;
        if cold.is_none() {
            limits.hot_max = u64::MAX;
            if let Some(object) = tiers.objects().keys().next() {
                return Err(NoColdStore { group, object: *object }.into());
            }
        }
        log.set_flushed(position.applied);
        let mut state = GroupState {
            generation,
            generation_max: generation,
            freed_next: next_index(position.applied),
            flushed: position.clone(),
            position,
            unflushed_bytes: 0,
            is_ahead_of_rows: false,
            may_lack_rows: false,
            resident: load_resident(rows)?,
            caches: RowCaches::new(limits.rows),
            segments,
            tiers,
            sweeps: Sweeps::default(),
            protected: Default::default(),
            rewrites: Default::default(),
            short_appends: Default::default(),
        };
        state.sweeps.is_due = true;
        Ok(Self {
            group,
            release_mark: ReleaseMark::load(&*index, group)?,
            index,
            journal: log.shared.journal.clone(),
            cold,
            log,
            tail,
            observer,
            cluster: Arc::new(NoCluster),
            applied_more: Notify::new(),
            subscription_writes: WriteSignal::default(),
            maintenance_due,
            applied_next: AtomicU64::new(state.applied_next()),
            has_unrecorded_snapshots: AtomicBool::new(false),
            has_timers_to_rewind: AtomicBool::new(false),
            hot_bytes: state.segments.hot_bytes.clone(),
            limits,
            copying: tokio::sync::Mutex::default(),
            state: Mutex::new(state),
            retention: LogRetention::new(limits.hold_bytes),
            digests: Mutex::default(),
        })
    }

    /// Puts the rows of another generation into use in one batch, and deletes the present ones. `chunks` are its chunks.
    ///
    /// # Errors
    /// If the index fails. The generation of the state then tells whether the new rows may be in use.
    pub(crate) fn replace_generation(
        &self,
        state: &mut GroupState,
        generation: u64,
        position: &AppliedPosition,
        chunks: &ChunkCounts,
        is_released: bool,
    ) -> io::Result<()> {
        debug_assert!(
            generation > state.generation,
            "generation {generation} replaces {}",
            state.generation
        );
        debug_assert!(
            chunks.segments.keys().all(|segment| state.is_pinned(*segment)),
            "a Raft snapshot lost a pin before it was installed"
        );
        let (group, rows) = (self.group, self.rows_of(generation));
        state.resident = load_resident(rows)?;
        let mut changes = Changes::new(rows);
        let batch = &mut changes.batch;
        let old = KeyRange::generation(group, state.generation);
        batch.delete_range(old.from, old.to);
        batch.put(Key::Generation { group }.encode(), number::encode(generation));
        position.put(batch, group, true);
        let last_segment = || self.journal.segments().last().map_or(0, |segment| segment.id);
        self.release_mark.set(batch, group, is_released.then(last_segment));

        state.generation = generation;
        state.segments.replace(batch, rows, &chunks.segments);
        state.tiers.replace(batch, rows, chunks, position.last_now_ms);
        state.position = position.clone();
        state.freed_next = state.applied_next();
        state.caches = RowCaches::new(self.limits.rows);
        let has_garbage = state.backlog().keys(rows.range(KeyRange::garbage)).next().is_some();
        state.sweeps = Sweeps::default();
        state.sweeps.is_due = has_garbage;
        changes.commit(state)?;
        self.publish_applied(state);
        Ok(())
    }

    /// Makes it a replica in this cluster.
    pub(crate) fn in_cluster(self, cluster: Arc<dyn ClusterInfo>) -> Self {
        Self { cluster, ..self }
    }

    /// Whether a group has bytes in a cold store.
    pub(crate) fn has_cold_bytes(index: &dyn Index, group: GroupId) -> io::Result<bool> {
        let generation = rows::current_generation(index, group)?;
        let objects = KeyRange::objects(group, generation);
        Ok(!index.scan(&objects.from, &objects.to, 1)?.is_empty())
    }

    /// Its holder may read the index, and so wait for the disk.
    #[track_caller]
    pub(crate) fn state(&self) -> MutexGuard<'_, GroupState> {
        self.state.acquire_slow(None)
    }

    /// The same, to look up a stream. A row that is not cached is first read without the lock, which brings it into the cache of the
    /// index. Otherwise all requests of the group would wait for the disk with each such reader.
    #[track_caller]
    pub(crate) fn state_to_read(&self, name: &StreamName) -> io::Result<MutexGuard<'_, GroupState>> {
        let mut state = self.state();
        if state.caches.streams.get(name).is_some() {
            return Ok(state);
        }
        let rows = self.rows(&state);
        drop(state);
        self.index.get(&rows.stream_key(name))?;
        Ok(self.state())
    }

    /// As [`StateMachine::state`], with one of [`node_model::lock_labels`].
    #[track_caller]
    pub(crate) fn state_for(&self, label: &'static str) -> MutexGuard<'_, GroupState> {
        self.state.acquire_slow(Some(label))
    }

    /// Digests of the state, to compare it with other replicas.
    #[track_caller]
    pub(crate) fn digests(&self) -> MutexGuard<'_, Digests> {
        self.digests.acquire()
    }

    /// Remembers the digest of the present state.
    pub(crate) fn note_digest(&self) {
        let AppliedPosition { applied, digest, .. } = self.state().position;
        if let Some(applied) = applied {
            let index = applied.index;
            self.digests().add(DigestPoint { index, digest });
        }
    }

    /// The rows of the generation that is in use.
    pub(crate) fn rows(&self, state: &GroupState) -> Rows<'_> {
        self.rows_of(state.generation)
    }

    /// The same for a caller that does not hold the lock. A Raft snapshot may delete them at any time.
    #[track_caller]
    pub(crate) fn current_rows(&self) -> Rows<'_> {
        self.rows(&self.state())
    }

    pub(crate) fn rows_of(&self, generation: u64) -> Rows<'_> {
        Rows {
            index: &*self.index,
            group: self.group,
            generation,
        }
    }

    /// Sets what [`StateMachine::applied_lower_bound`] returns.
    fn publish_applied(&self, state: &GroupState) {
        let next = state.applied_next();
        debug_assert!(
            next >= self.applied_lower_bound(),
            "the applied index goes back to {:?}",
            state.position.applied
        );
        self.applied_next.store(next, Ordering::Relaxed);
    }

    /// One past the index of the last entry applied, or a little less. Doesn't wait for the lock.
    pub(crate) fn applied_lower_bound(&self) -> u64 {
        self.applied_next.load(Ordering::Relaxed)
    }

    /// Whether the replica was released, and has not received a Raft snapshot since.
    pub(crate) fn is_released(&self) -> bool {
        self.release_mark.last_segment().is_some()
    }

    /// Whether the journal holds as many bytes of streams as it may.
    pub(crate) fn is_full(&self) -> bool {
        self.hot_bytes.load(Ordering::Relaxed) > self.limits.hot_max
    }

    /// Waits until the entry of this index has been applied here.
    pub(crate) async fn wait_applied(&self, index: u64) {
        loop {
            let mut applied_more = std::pin::pin!(self.applied_more.notified());
            applied_more.as_mut().enable();
            if self.state().applied_next() > index {
                return;
            }
            applied_more.await;
        }
    }

    /// The row of a stream, if it exists.
    pub(crate) fn row(&self, state: &mut GroupState, name: &StreamName) -> io::Result<Option<Arc<StreamRow>>> {
        let mut row = state.caches.streams.get(name).cloned();
        if row.is_none() {
            let rows = self.rows(state);
            // The index cannot tell that a row with a valid checksum is malformed.
            let stored = rows.get(&rows.stream_key(name), StreamRow::decode);
            row = self.log.suspects.index.observe(stored)?.map(Arc::new);
            if let Some(row) = &row {
                state.caches.put_stream(name, row.clone());
            }
        }
        if row.as_deref().is_some_and(StreamRow::has_unrecorded_snapshot) {
            self.has_unrecorded_snapshots.store(true, Ordering::Relaxed);
        }
        Ok(row)
    }

    /// Up to `limit` streams that are due at this time, behind the key `after`, the longest due first. With the keys of their deadlines.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn due_streams(
        &self,
        after: Option<&Bytes>,
        now_ms: u64,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, StreamName)>> {
        let mut state = self.state();
        let mut range = KeyRange::deadlines(self.group, state.generation, now_ms);
        if let Some(after) = after {
            range.from = range.from.max(rows::next_key(after));
        }
        let page = state.resident.backlog.deadlines.scan(&*self.index, &range, limit)?;
        let streams = page.into_iter().map(|(key, _)| match Key::decode(&key)? {
            Key::Deadline { bucket, name, .. } => {
                let stream = StreamName::from_parts(bucket, name);
                Ok((key, stream))
            }
            _ => Err(io::Error::other("unexpected key in the deadline range of the index")),
        });
        streams.collect()
    }

    /// The position that a flush of the index makes durable, if it begins after this call.
    pub(crate) fn flush_point(&self) -> AppliedPosition {
        let mut state = self.state();
        state.unflushed_bytes = 0;
        match state.is_ahead_of_rows {
            true => state.flushed.clone(),
            false => state.position.clone(),
        }
    }

    /// Notes that a flush that began after [`StateMachine::flush_point`] is done.
    pub(crate) fn set_flushed(&self, position: AppliedPosition) {
        let mut state = self.state();
        debug_assert!(
            position.applied <= state.position.applied,
            "{:?} is flushed, but not applied",
            position.applied
        );
        if position.applied > state.flushed.applied {
            self.log.set_flushed(position.applied);
            state.flushed = position;
        }
    }

    /// Whether anything of this group still needs the segment.
    pub(crate) fn needs_segment(&self, segment: u64) -> bool {
        // The log first: what leaves it has been applied, so its bytes are among the live ones by then.
        if self.log.uses_segment(segment) {
            return true;
        }
        self.state().needs_segment(segment)
    }

    /// As [`StateMachine::needs_segment`], but ignores state that is locked. For assertions, which must not wait.
    pub(crate) fn visibly_needs_segment(&self, segment: u64) -> bool {
        self.log.visibly_uses_segment(segment) || self.visibly(|state| state.needs_segment(segment))
    }

    /// Whether the state meets a condition; `false` while it is locked. For assertions, which must not wait.
    pub(crate) fn visibly(&self, condition: impl FnOnce(&GroupState) -> bool) -> bool {
        self.state.try_lock().is_ok_and(|state| condition(&state))
    }

    /// Whether the entry of this index is not applied yet; `false` while the state is locked. For assertions, which must not wait.
    pub(crate) fn visibly_lacks(&self, index: u64) -> bool {
        self.visibly(|state| state.applied_next() <= index)
    }

    /// Whether the log, a snapshot or compaction needs the segment, so that it would stay even without chunks.
    pub(crate) fn holds_segment(&self, segment: u64) -> bool {
        self.log.uses_segment(segment) || self.state().is_pinned(segment)
    }

    /// Fails unless this node can read objects. To be called before a row refers to one.
    pub(crate) fn require_cold_store(&self, object: ObjectId) -> Result<(), NoColdStore> {
        let group = self.group;
        self.cold.as_ref().map(drop).ok_or(NoColdStore { group, object })
    }

    /// Releases segments that [`GroupState::pin`] keeps.
    pub(crate) fn unpin(&self, segments: impl IntoIterator<Item = u64>) {
        let mut state = self.state();
        for segment in segments {
            state.protected.pins.remove(segment);
        }
    }
}
