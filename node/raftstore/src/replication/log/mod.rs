//! Log of a group: openraft's entries and votes, in the journal that all groups of the node share.
//!
//! | file | what it does |
//! |---|---|
//! | `state` | where the entries are, and the newest ones in memory |
//! | `reader`, `writer` | what openraft calls to read entries, and to append, truncate and purge them |
//! | `recovery` | finds the logs in the journal after a restart |
//! | `rebuild` | makes a log fit a state that was fetched for a new index |
//! | `codec` | the format of entries and votes |
//! | `news` | what followers must be told at once |
//! | `resumable` | bytes of unfinished Raft snapshots in the journal, which are not sent again |
//!
//! Records of one group are appended in the order of openraft's calls, so a crash always leaves a prefix of them.

pub(super) mod codec;
pub(super) mod news;
pub(super) mod reader;
mod rebuild;
pub(super) mod recovery;
pub(super) mod resumable;
pub(super) mod state;
mod writer;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use net::rt::{Mutex, MutexGuard};
use node_model::ids::GroupId;
use storage::journal::{Extent, Journal, Record, RecordKind, RecordLocation};
use tokio::sync::Notify;

use crate::replication::adapter::types::{LogId, log_id};
use crate::replication::suspects::Suspects;
use codec::next_index;
use news::LogNews;
use state::{GroupLogState, Slot};

/// The log of one group. Clones are the same log.
#[derive(Clone)]
pub(crate) struct GroupLog {
    pub(crate) shared: Arc<Shared>,
    /// Where readers of the journal report corruption.
    pub(crate) suspects: Arc<Suspects>,
}

pub(crate) struct Shared {
    pub(crate) group: GroupId,
    pub(crate) journal: Journal,
    /// Bytes of the newest entries that are kept in memory.
    cache_bytes: usize,
    state: Mutex<GroupLogState>,
    synced: Arc<Synced>,
    pub(crate) news: Arc<LogNews>,
    /// The index is durable up to the entry before this one. Only these may be purged.
    flushed_next: AtomicU64,
    /// The first of the entries that could last not be read for a follower; `u64::MAX`: none.
    unreadable: AtomicU64,
}

/// How far the journal has synced the appends of this group.
#[derive(Default)]
struct Synced {
    ticket: AtomicU64,
    has_failed: AtomicBool,
    changed: Notify,
}

impl GroupLog {
    /// A recovered log. Up to `cache_bytes` of its newest entries are kept in memory.
    pub(crate) fn new(group: GroupId, journal: Journal, cache_bytes: usize, state: GroupLogState) -> Self {
        let shared = Shared {
            group,
            journal,
            cache_bytes,
            state: Mutex::new(state),
            synced: Arc::default(),
            news: Arc::default(),
            flushed_next: AtomicU64::new(0),
            unreadable: AtomicU64::new(u64::MAX),
        };
        Self {
            shared: Arc::new(shared),
            suspects: Arc::default(),
        }
    }

    /// The same log, reporting corruption to those who repair it.
    pub(crate) fn reporting_to(self, suspects: Arc<Suspects>) -> Self {
        Self { suspects, ..self }
    }

    #[track_caller]
    pub(crate) fn state(&self) -> MutexGuard<'_, GroupLogState> {
        self.shared.state.acquire()
    }

    /// Allows the purge of entries up to this one.
    pub(crate) fn set_flushed(&self, flushed: Option<LogId>) {
        let next = next_index(flushed);
        self.shared.flushed_next.fetch_max(next, Ordering::AcqRel);
    }

    /// Whether the entry of this index is durable in the index.
    pub(crate) fn is_flushed(&self, index: u64) -> bool {
        index < self.shared.flushed_next.load(Ordering::Acquire)
    }

    /// Whether the entry in this slot is durable in the journal.
    pub(crate) fn is_synced(&self, slot: &Slot) -> bool {
        slot.ticket <= self.shared.synced.ticket.load(Ordering::Acquire)
    }

    /// Removes flushed entries from memory. They have been applied, and are read from the journal if a follower needs them.
    pub(crate) fn forget_flushed(&self) {
        let flushed_next = self.shared.flushed_next.load(Ordering::Acquire);
        let mut state = self.state();
        state.evict_below(flushed_next);
        state.shrink_cache();
    }

    /// Removes the entries below this index from memory, because no follower will ask for them.
    pub(crate) fn forget_below(&self, index: u64) {
        self.state().evict_below(index);
    }

    /// The oldest segment of the journal with entries of this log.
    pub(crate) fn first_segment(&self) -> Option<u64> {
        self.state().segments.first_key_value().map(|(segment, _)| *segment)
    }

    /// The last entry of this log in the segments before this one.
    pub(crate) fn last_before(&self, segment: u64) -> Option<u64> {
        let state = self.state();
        let is_before = |slot: &Slot| slot.location.position.segment < segment;
        let count = state.slots.partition_point(is_before);
        (count > 0).then(|| state.first + count as u64 - 1)
    }

    /// Whether this log, or the next snapshot, may still read something in this segment.
    pub(crate) fn uses_segment(&self, segment: u64) -> bool {
        self.state().uses_segment(segment)
    }

    /// As [`GroupLog::uses_segment`], but `false` while the state is locked. For assertions, which must not wait.
    pub(crate) fn visibly_uses_segment(&self, segment: u64) -> bool {
        self.shared
            .state
            .try_lock()
            .is_ok_and(|state| state.uses_segment(segment))
    }

    /// The entries whose records overlap an extent of the journal.
    pub(crate) fn entries_in(&self, extent: Extent) -> Vec<(LogId, RecordLocation)> {
        let state = self.state();
        let is_before = |slot: &Slot| {
            let record = slot.location.extent();
            (record.from.segment, record.end) <= (extent.from.segment, extent.from.offset)
        };
        let skipped = state.slots.partition_point(is_before);
        (state.first + skipped as u64..)
            .zip(state.slots.range(skipped..))
            .take_while(|(_, slot)| slot.location.extent().overlaps(extent))
            .map(|(index, slot)| (log_id(slot.term, index), slot.location))
            .collect()
    }

    /// Sets the length of an entry's body, which recovery cannot read from a corrupt record.
    pub(crate) fn set_body_len(&self, index: u64, location: RecordLocation, body_len: u32) {
        let mut state = self.state();
        let place = index.checked_sub(state.first);
        let slot = place.and_then(|place| state.slots.get_mut(usize::try_from(place).ok()?));
        if let Some(slot) = slot.filter(|slot| slot.location == location) {
            slot.body_len = body_len;
        }
    }

    /// Removes the entries up to one that is flushed in the index. While openraft runs, only it may call this.
    pub(crate) fn purge_flushed(&self, upto: LogId) {
        let mut state = self.state();
        if state.purged > Some(upto) {
            return;
        }
        state.purge(upto);
        let record = self.record(RecordKind::Purge, upto, Vec::new());
        self.shared.journal.append_lazily(vec![record]);
    }

    /// Reports that a follower needs a snapshot whose bytes cannot be read here, so that another node should lead.
    pub(crate) fn report_unreadable(&self) {
        self.suspects.report_unreadable(self.shared.group, None);
    }

    /// The same for the entries from this index on.
    fn report_unreadable_entry(&self, index: u64) {
        self.shared.unreadable.store(index, Ordering::Relaxed);
        self.suspects.report_unreadable(self.shared.group, Some(index));
    }

    /// Whether the entries from this index on could not be read for a follower, since the last such call.
    pub(crate) fn take_unreadable(&self, index: u64) -> bool {
        let unreadable = &self.shared.unreadable;
        let taken = unreadable.compare_exchange(index, u64::MAX, Ordering::Relaxed, Ordering::Relaxed);
        taken.is_ok()
    }

    /// Writes the committed log id to the journal, with its next sync, if it has changed.
    pub(crate) fn note_committed(&self) {
        let mut state = self.state();
        if let Some(record) = self.committed_record(&mut state) {
            self.shared.journal.append_lazily(vec![record]);
        }
    }

    /// Waits until the entry of this index is synced here. Purged entries are.
    ///
    /// # Errors
    /// If the journal failed.
    pub(crate) async fn wait_synced(&self, index: u64) -> io::Result<()> {
        let synced = &self.shared.synced;
        loop {
            let mut changed = std::pin::pin!(synced.changed.notified());
            changed.as_mut().enable();
            if synced.has_failed.load(Ordering::Acquire) {
                return Err(io::Error::other("the journal failed"));
            }
            let ticket = self.state().slot(index).map_or(0, |slot| slot.ticket);
            if ticket <= synced.ticket.load(Ordering::Acquire) {
                return Ok(());
            }
            changed.await;
        }
    }

    /// The record of the committed log id, if that has changed since it was last written.
    fn committed_record(&self, state: &mut GroupLogState) -> Option<Record> {
        let written = next_index(state.committed_written);
        let committed = state.committed.filter(|committed| committed.index >= written)?;
        state.committed_written = Some(committed);
        Some(self.record(RecordKind::Committed, committed, Vec::new()))
    }

    fn record(&self, kind: RecordKind, id: LogId, payload: Vec<Bytes>) -> Record {
        Record {
            kind,
            group: self.shared.group.0,
            index: id.index,
            term: id.leader_id.term,
            payload,
        }
    }
}
