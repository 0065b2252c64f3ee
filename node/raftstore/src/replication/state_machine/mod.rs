//! State machine of a group: committed entries become rows in the index.
//!
//! | file | holds |
//! |---|---|
//! | `apply`, `changes` | applying a batch of entries; what it changes, written at once |
//! | `buckets`, `forks`, `idle_producers` | the rows that commands on buckets and forks, and evictions of producers, need |
//! | `last_producers` | the cache of producer rows |
//! | `subscriptions`, `write_signal` | commands of subscriptions, and the match of changed streams against their watches; the wait for their writes |
//! | `rows`, `position` | keys and rows in the index; how far the log is applied |
//! | `tiering`, `tier_accounting` | bytes that move from the journal to the cold store; which are where |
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
pub(super) mod backlog;
pub(super) mod buckets;
pub(super) mod changes;
mod clip;
pub(super) mod copy_mark;
pub(super) mod digests;
pub(super) mod forks;
pub(super) mod garbage;
pub(super) mod idle_producers;
mod imports;
mod keep_log;
mod last_producers;
pub(super) mod position;
mod release_mark;
pub(super) mod retention;
pub(super) mod rewrites;
pub(super) mod rows;
pub(super) mod short_appends;
pub(super) mod source_pass;
pub(super) mod sources;
pub(super) mod subscriptions;
pub(super) mod tier_accounting;
pub(super) mod tiering;
mod write_signal;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use net::rt::{Mutex, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::subscription::SubscriptionCatalog;
use node_model::stream::{BlobRow, History, ObjectId, Offset, StreamName, StreamRow};
use storage::index::{Batch, Index};
use storage::journal::Journal;
use tokio::sync::Notify;

use crate::eviction::SizedLru;
use crate::keys::{Chunk, Key, KeyRange, Location, SegmentRow};
use crate::objects::Store;
use crate::replication::{
    cluster_info::{ClusterInfo, NoCluster},
    log::{GroupLog, codec::next_index},
    observer::Observer,
    tail_cache::TailCache,
};
use backlog::Backlog;
use digests::{DigestPoint, Digests};
use idle_producers::IdleProducers;
use last_producers::LastProducers;
use position::AppliedPosition;
use release_mark::ReleaseMark;
use retention::LogRetention;
use rewrites::Rewrites;
use rows::Rows;
use short_appends::ShortAppends;
use tier_accounting::TierAccounting;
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

/// The part of the state that the lock guards.
pub(crate) struct GroupState {
    /// The generation of rows that is in use.
    pub(crate) generation: u64,
    /// The highest generation begun since the start, by a snapshot.
    pub(crate) generation_max: u64,
    pub(crate) position: AppliedPosition,
    /// The position that survives a crash.
    pub(crate) flushed: AppliedPosition,
    /// Bytes of the bodies applied or joined since the last flush began.
    pub(crate) unflushed_bytes: usize,
    pub(crate) row_cache: SizedLru<StreamName, Arc<StreamRow>>,
    /// Bytes of each journal segment that this group's chunks refer to.
    pub(crate) live: BTreeMap<u64, u64>,
    /// Their sum. Read without the lock.
    hot_bytes: Arc<AtomicU64>,
    /// For each segment, a lower bound of the log entries that hold these bytes.
    pub(crate) live_entries: BTreeMap<u64, u64>,
    /// One past the last entry that may have freed bytes of the journal.
    pub(crate) freed_next: u64,
    /// The blobs that are being uploaded.
    pub(crate) uploads: BTreeMap<u64, BlobRow>,
    /// Appends get a commit time once this is set.
    pub(crate) history: Option<History>,
    /// Segments that snapshots and compaction need, and how many of them.
    pub(crate) pins: BTreeMap<u64, usize>,
    /// Whether there may be chunks to delete.
    pub(crate) has_garbage: bool,
    /// For incarnations with garbage, where known: the offset up to which their chunks are deleted already.
    pub(crate) swept: BTreeMap<u64, Offset>,
    /// The sources whose garbage is being collected.
    pub(crate) source_passes: BTreeMap<u64, source_pass::SourcePass>,
    /// In the replay of a backup: the time from which erasures leave the chunks of retained incarnations whole.
    pub(crate) spares_retained_from_ms: Option<u64>,
    /// The incarnations for which one has done so.
    spared: BTreeSet<u64>,
    /// Incarnations whose bytes are kept for readers, and for how many.
    pub(crate) retained: BTreeMap<u64, usize>,
    pub(crate) backlog: Backlog,
    pub(crate) rewrites: Rewrites,
    pub(crate) short_appends: ShortAppends,
    pub(crate) tiers: TierAccounting,
    pub(crate) idle: IdleProducers,
    pub(crate) last_producers: LastProducers,
    pub(crate) subscriptions: SubscriptionCatalog,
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
        let segments = rows.load(&KeyRange::segments(group, generation), |key, value| match key {
            Key::SegmentLive { segment, .. } => Ok(Some((segment, SegmentRow::decode(value)?))),
            _ => Ok(None),
        })?;
        let live: BTreeMap<u64, u64> = segments.iter().map(|(id, row)| (*id, row.live)).collect();
        let uploads = rows.uploads()?;
        let tiers = TierAccounting::load(rows, cold.is_some())?;
        if cold.is_none() {
            limits.hot_max = u64::MAX;
            if let Some(object) = tiers.objects().keys().next() {
                return Err(NoColdStore { group, object: *object }.into());
            }
        }
        log.set_flushed(position.applied);
        let hot_bytes = Arc::new(AtomicU64::new(live.values().sum()));
        let applied_next = AtomicU64::new(next_index(position.applied));
        let state = GroupState {
            generation,
            generation_max: generation,
            freed_next: next_index(position.applied),
            flushed: position.clone(),
            position,
            unflushed_bytes: 0,
            row_cache: SizedLru::new(limits.rows),
            live,
            hot_bytes: hot_bytes.clone(),
            live_entries: segments.iter().map(|(id, row)| (*id, row.entries)).collect(),
            uploads,
            history: rows.history()?,
            pins: BTreeMap::new(),
            has_garbage: true,
            swept: BTreeMap::new(),
            source_passes: BTreeMap::new(),
            spares_retained_from_ms: None,
            spared: BTreeSet::new(),
            retained: BTreeMap::new(),
            backlog: Backlog::load(rows)?,
            rewrites: Rewrites::default(),
            short_appends: ShortAppends::default(),
            tiers,
            idle: IdleProducers::default(),
            last_producers: LastProducers::new(limits.rows),
            subscriptions: rows.subscription_catalog()?,
        };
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
            applied_next,
            has_unrecorded_snapshots: AtomicBool::new(false),
            hot_bytes,
            limits,
            copying: tokio::sync::Mutex::default(),
            state: Mutex::new(state),
            retention: LogRetention::new(limits.hold_bytes),
            digests: Mutex::default(),
        })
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

    #[track_caller]
    pub(crate) fn state(&self) -> MutexGuard<'_, GroupState> {
        self.state.acquire()
    }

    /// As [`StateMachine::state`], with one of [`node_model::lock_labels`].
    #[track_caller]
    pub(crate) fn state_for(&self, label: &'static str) -> MutexGuard<'_, GroupState> {
        self.state.acquire_as(label)
    }

    /// Digests of the state, to compare it with other replicas.
    #[track_caller]
    pub(crate) fn digests(&self) -> MutexGuard<'_, Digests> {
        self.digests.acquire()
    }

    /// Remembers the digest of the present state.
    pub(crate) fn note_digest(&self) {
        let (applied, digest) = {
            let state = self.state();
            (state.position.applied, state.position.digest)
        };
        if let Some(applied) = applied {
            let index = applied.index;
            self.digests().add(DigestPoint { index, digest });
        }
    }

    /// The rows of the generation that is in use.
    pub(crate) fn rows(&self, state: &GroupState) -> Rows<'_> {
        self.rows_of(state.generation)
    }

    pub(crate) fn rows_of(&self, generation: u64) -> Rows<'_> {
        Rows {
            index: &*self.index,
            group: self.group,
            generation,
        }
    }

    /// Sets what [`StateMachine::applied_lower_bound`] returns.
    pub(crate) fn publish_applied(&self, state: &GroupState) {
        let next = next_index(state.position.applied);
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
            if next_index(self.state().position.applied) > index {
                return;
            }
            applied_more.await;
        }
    }

    /// The row of a stream, if it exists.
    pub(crate) fn row(&self, state: &mut GroupState, name: &StreamName) -> io::Result<Option<Arc<StreamRow>>> {
        let mut row = state.row_cache.get(name).cloned();
        if row.is_none() {
            let rows = self.rows(state);
            row = rows.get(&rows.stream_key(name), StreamRow::decode)?.map(Arc::new);
            if let Some(row) = &row {
                state.cache_row(name, row.clone());
            }
        }
        if row.as_deref().is_some_and(StreamRow::has_unrecorded_snapshot) {
            self.has_unrecorded_snapshots.store(true, Ordering::Relaxed);
        }
        Ok(row)
    }

    /// The position that a flush of the index makes durable, if it begins after this call.
    pub(crate) fn flush_point(&self) -> AppliedPosition {
        let mut state = self.state();
        state.unflushed_bytes = 0;
        state.position.clone()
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
        self.visibly(|state| next_index(state.position.applied) <= index)
    }

    /// Whether the log, a snapshot or compaction needs the segment, so that it would stay even without chunks.
    pub(crate) fn holds_segment(&self, segment: u64) -> bool {
        self.log.uses_segment(segment) || self.state().pins.contains_key(&segment)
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
            debug_assert!(state.pins.contains_key(&segment), "segment {segment} is not pinned");
            if let Some(pins) = state.pins.get_mut(&segment) {
                *pins -= 1;
                if *pins == 0 {
                    state.pins.remove(&segment);
                }
            }
        }
    }
}

impl GroupState {
    fn needs_segment(&self, segment: u64) -> bool {
        self.live.get(&segment).is_some_and(|bytes| *bytes > 0) || self.pins.contains_key(&segment)
    }

    /// Caches the row of a stream.
    pub(crate) fn cache_row(&mut self, name: &StreamName, row: Arc<StreamRow>) {
        // The name of a row that is cached already is not copied.
        if let Some(cached) = self.row_cache.get(name) {
            *cached = row;
            return;
        }
        self.row_cache.insert(name.clone(), row, 1);
        while self.row_cache.pop_excess().is_some() {}
    }

    /// The segments of the journal with bytes of streams of this group, in order.
    pub(crate) fn live_segments(&self) -> impl Iterator<Item = u64> {
        let live = self.live.iter().filter(|(_, bytes)| **bytes > 0);
        live.map(|(segment, _)| *segment)
    }

    /// Keeps these segments until [`StateMachine::unpin`].
    pub(crate) fn pin(&mut self, segments: &BTreeSet<u64>) {
        for segment in segments {
            *self.pins.entry(*segment).or_default() += 1;
        }
    }

    /// Puts the rows of these segments.
    pub(crate) fn put_live(&mut self, batch: &mut Batch, rows: Rows<'_>, mut segments: Vec<u64>) {
        segments.sort_unstable();
        segments.dedup();
        for segment in segments {
            let key = rows.segment_key(segment);
            match self.live.get(&segment) {
                Some(0) | None => {
                    self.live.remove(&segment);
                    self.live_entries.remove(&segment);
                    batch.delete(key);
                }
                Some(&live) => {
                    let entries = self.live_entries.get(&segment).copied().unwrap_or(0);
                    batch.put(key, SegmentRow { live, entries }.encode());
                }
            }
        }
    }

    /// Counts bytes of a stream that are new in a segment.
    pub(crate) fn add_live(&mut self, segment: u64, bytes: u64) {
        *self.live.entry(segment).or_default() += bytes;
        self.hot_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts a chunk that is deleted. Adds its segment or its object to those whose rows have changed.
    pub(crate) fn release(&mut self, chunk: &Chunk, segments: &mut Vec<u64>, objects: &mut Vec<ObjectId>) {
        match chunk.location {
            Location::Journal(position) => {
                let live = self.live.entry(position.segment).or_default();
                debug_assert!(
                    u64::from(chunk.len) <= *live,
                    "{chunk:?} is released, but its segment has only {live} live bytes"
                );
                let removed = u64::from(chunk.len).min(*live);
                *live -= removed;
                // A chunk may be a copy, or one of several of its entry. Then the segment is only compacted earlier.
                if let Some(entries) = self.live_entries.get_mut(&position.segment) {
                    *entries = entries.saturating_sub(1);
                }
                self.hot_bytes.fetch_sub(removed, Ordering::Relaxed);
                self.freed_next = next_index(self.position.applied);
                segments.push(position.segment);
            }
            Location::Cold(location) => {
                self.tiers.release(location.object, chunk.len.into());
                objects.push(location.object);
            }
        }
    }

    /// Counts chunks of a segment that a joined one replaces.
    pub(crate) fn release_joined(&mut self, segment: u64, bytes: u64, chunks: u64) {
        let live = self.live.entry(segment).or_default();
        let removed = bytes.min(*live);
        *live -= removed;
        if let Some(entries) = self.live_entries.get_mut(&segment) {
            *entries = entries.saturating_sub(chunks);
        }
        self.hot_bytes.fetch_sub(removed, Ordering::Relaxed);
    }

    /// Replaces the segments and how many bytes of streams are in each.
    pub(crate) fn replace_live(&mut self, live: BTreeMap<u64, u64>) {
        self.hot_bytes.store(live.values().sum(), Ordering::Relaxed);
        self.live = live;
        self.live_entries.clear();
    }

    /// Bytes of streams in the journal.
    pub(crate) fn hot_bytes(&self) -> u64 {
        self.hot_bytes.load(Ordering::Relaxed)
    }
}
