//! The state that the lock of a group guards, and what other modules may ask of it or do to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use node_model::stream::subscription::SubscriptionCatalog;
use node_model::stream::{BlobRow, History, Offset, ProducerState, StreamName, StreamRow};

use super::backlog::Backlog;
use super::idle_producers::IdleProducers;
use super::last_producers::LastProducers;
use super::position::AppliedPosition;
use super::rewrites::{Rewrites, Watch};
use super::rows::Rows;
use super::segment_accounting::SegmentAccounting;
use super::short_appends::ShortAppends;
use super::source_pass::SourcePass;
use super::tier_accounting::TierAccounting;
use crate::eviction::SizedLru;
use crate::replication::log::codec::next_index;

/// The state of a replica in memory. Neither its fields nor those of its parts are visible outside the state machine.
pub(crate) struct GroupState {
    /// The generation of rows that is in use.
    pub(super) generation: u64,
    /// The highest generation begun since the start, by a snapshot.
    pub(super) generation_max: u64,
    pub(super) position: AppliedPosition,
    pub(super) flushed: AppliedPosition,
    /// Bytes of the bodies applied or joined since the last flush began.
    pub(super) unflushed_bytes: usize,
    pub(super) freed_next: u64,
    /// Whether a change has failed halfway. The node then ends, but other tasks run until it has.
    pub(super) is_ahead_of_rows: bool,
    /// Whether rows may be unreadable, so that the counters of segments and objects do not match the chunks.
    pub(super) may_lack_rows: bool,
    pub(super) resident: ResidentRows,
    pub(super) caches: RowCaches,
    pub(super) segments: SegmentAccounting,
    pub(super) tiers: TierAccounting,
    pub(super) sweeps: Sweeps,
    pub(super) protected: Protections,
    pub(super) rewrites: Rewrites,
    pub(super) short_appends: ShortAppends,
}

/// What is always in memory of the rows in use.
pub(super) struct ResidentRows {
    pub(super) uploads: BTreeMap<u64, BlobRow>,
    pub(super) history: Option<History>,
    pub(super) backlog: Backlog,
    pub(super) subscriptions: SubscriptionCatalog,
}

/// Copies of recently used rows. Removing one is always safe.
pub(super) struct RowCaches {
    pub(super) streams: SizedLru<StreamName, Arc<StreamRow>>,
    pub(super) last_producers: LastProducers,
    pub(super) idle_producers: IdleProducers,
}

/// The progress of garbage collection in the rows in use.
#[derive(Default)]
pub(super) struct Sweeps {
    pub(super) is_due: bool,
    /// For incarnations with garbage, where known: the offset up to which their chunks are deleted already.
    pub(super) swept: BTreeMap<u64, Offset>,
    /// The sources whose garbage is being collected.
    pub(super) source_passes: BTreeMap<u64, SourcePass>,
}

/// What keeps data from being deleted. It outlasts the installation of a Raft snapshot.
#[derive(Default)]
pub(super) struct Protections {
    /// Segments that snapshots and compaction need.
    pub(super) pins: RefCounts,
    /// Incarnations whose bytes are kept for readers.
    pub(super) retained: RefCounts,
    /// In the replay of a backup: the time from which erasures leave the chunks of retained incarnations whole.
    spares_from_ms: Option<u64>,
    /// The incarnations for which one has done so.
    spared: BTreeSet<u64>,
}

/// How many holders each segment or incarnation has.
#[derive(Default)]
pub(super) struct RefCounts(BTreeMap<u64, usize>);

impl RefCounts {
    fn add(&mut self, key: u64) {
        *self.0.entry(key).or_default() += 1;
    }

    /// Returns whether that was the last holder.
    pub(super) fn remove(&mut self, key: u64) -> bool {
        let holders = self.0.remove(&key);
        debug_assert!(holders.is_some(), "{key} is released, but has no holder");
        self.0.extend(holders.filter(|all| *all > 1).map(|all| (key, all - 1)));
        holders == Some(1)
    }

    pub(super) fn contains(&self, key: u64) -> bool {
        self.0.contains_key(&key)
    }
}

impl RowCaches {
    pub(super) fn new(stream_rows: usize) -> Self {
        Self {
            streams: SizedLru::new(stream_rows),
            last_producers: LastProducers::new(stream_rows),
            idle_producers: IdleProducers::default(),
        }
    }

    pub(super) fn put_stream(&mut self, name: &StreamName, row: Arc<StreamRow>) {
        // The name of a row that is cached already is not copied.
        if let Some(cached) = self.streams.get(name) {
            *cached = row;
            return;
        }
        self.streams.insert(name.clone(), row, 1);
        while self.streams.pop_excess().is_some() {}
    }
}

impl GroupState {
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// The position after the last entry applied.
    pub(crate) fn position(&self) -> &AppliedPosition {
        &self.position
    }

    /// One past the index of the last entry applied.
    pub(crate) fn applied_next(&self) -> u64 {
        next_index(self.position.applied)
    }

    /// The position that survives a crash.
    pub(crate) fn flushed(&self) -> &AppliedPosition {
        &self.flushed
    }

    /// Whether a failed change has left this state different from the index.
    pub(crate) fn is_ahead_of_rows(&self) -> bool {
        self.is_ahead_of_rows
    }

    /// Prepares for rows that a corrupt index has lost.
    pub(crate) fn expect_missing_rows(&mut self) {
        self.may_lack_rows = true;
    }

    /// Whether anything was applied or joined that a crash would undo.
    pub(crate) fn has_unflushed(&self) -> bool {
        self.flushed.applied != self.position.applied || self.unflushed_bytes > 0
    }

    /// One past the last entry that may have freed bytes of the journal.
    pub(crate) fn freed_next(&self) -> u64 {
        self.freed_next
    }

    /// Appends get a commit time once this is set.
    pub(crate) fn history(&self) -> Option<History> {
        self.resident.history
    }

    /// The blobs that are being uploaded.
    pub(crate) fn uploads(&self) -> &BTreeMap<u64, BlobRow> {
        &self.resident.uploads
    }

    pub(crate) fn backlog(&self) -> &Backlog {
        &self.resident.backlog
    }

    pub(crate) fn subscriptions(&self) -> &SubscriptionCatalog {
        &self.resident.subscriptions
    }

    pub(crate) fn segments(&self) -> &SegmentAccounting {
        &self.segments
    }

    pub(crate) fn tiers(&self) -> &TierAccounting {
        &self.tiers
    }

    /// The row of a producer, from memory or else from the index.
    pub(crate) fn producer(&self, rows: Rows<'_>, incarnation: u64, id: &str) -> io::Result<Option<ProducerState>> {
        self.caches.last_producers.get(rows, incarnation, id)
    }

    /// The segments of the journal with bytes of streams of this group, in order.
    pub(crate) fn live_segments(&self) -> impl Iterator<Item = u64> {
        self.segments.live().map(|(segment, _)| segment)
    }

    /// Bytes of streams in the journal.
    pub(crate) fn hot_bytes(&self) -> u64 {
        self.segments.hot_bytes.load(Ordering::Relaxed)
    }

    /// Whether there may be chunks to delete.
    pub(crate) fn has_garbage(&self) -> bool {
        self.sweeps.is_due
    }

    pub(crate) fn is_pinned(&self, segment: u64) -> bool {
        self.protected.pins.contains(segment)
    }

    pub(super) fn needs_segment(&self, segment: u64) -> bool {
        self.segments.bytes_in(segment) > 0 || self.is_pinned(segment) || self.is_ahead_of_rows
    }

    /// The counts of pinned segments, retained incarnations, and cached rows beyond the limit. To find leaks.
    pub(crate) fn reservations(&self) -> [usize; 3] {
        let Protections { pins, retained, .. } = &self.protected;
        [pins.0.len(), retained.0.len(), self.caches.streams.excess()]
    }

    /// Reserves the generation for the rows of an incoming Raft snapshot.
    pub(crate) fn begin_generation(&mut self) -> u64 {
        self.generation_max = self.generation_max.max(self.generation) + 1;
        self.generation_max
    }

    /// Keeps these segments until [`StateMachine::unpin`](super::StateMachine::unpin).
    pub(crate) fn pin<'a>(&mut self, segments: impl IntoIterator<Item = &'a u64>) {
        for segment in segments {
            self.protected.pins.add(*segment);
        }
    }

    /// Keeps the bytes of an incarnation for a reader, until [`GroupState::end_retention`].
    pub(crate) fn retain(&mut self, incarnation: u64) {
        self.protected.retained.add(incarnation);
    }

    pub(crate) fn end_retention(&mut self, incarnation: u64) {
        // Sweeps have passed over its garbage.
        self.sweeps.is_due |= self.protected.retained.remove(incarnation);
    }

    /// From this time of the group on, erasures leave the chunks of retained incarnations whole.
    pub(crate) fn spare_retained_from(&mut self, time_ms: u64) {
        self.protected.spares_from_ms = Some(time_ms);
    }

    /// Whether the dead bytes of an incarnation stay in its chunks, because a replay holds it as it was before. That
    /// outlasts the hold: later edits assume the boundaries that the skipped one would have made.
    pub(super) fn spares(&mut self, incarnation: u64) -> bool {
        let (protected, now_ms) = (&mut self.protected, self.position.last_now_ms);
        if protected.spares_from_ms.is_some_and(|ms| ms <= now_ms) && protected.retained.contains(incarnation) {
            protected.spared.insert(incarnation);
        }
        protected.spared.contains(&incarnation)
    }

    /// To be called before chunk rows are scanned without the lock, in order to replace or delete them.
    pub(crate) fn watch_rewrites(&mut self) -> Watch {
        self.rewrites.watch()
    }

    /// Claims the chunks of an incarnation for garbage collection, unless a reader retains them or the scan is stale.
    pub(super) fn try_collect(&mut self, watch: &Watch, incarnation: u64) -> bool {
        !self.protected.retained.contains(incarnation) && self.rewrites.try_record(watch, incarnation)
    }

    /// The short appends since the last call.
    pub(crate) fn take_short_appends(&mut self) -> ShortAppends {
        std::mem::take(&mut self.short_appends)
    }
}
