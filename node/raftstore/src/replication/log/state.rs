//! State of a log in memory: where each entry is in the journal (some 50 bytes), and the newest entries themselves.

use std::collections::{BTreeMap, VecDeque};

use node_model::ids::GroupId;
use node_model::stream::BadFormat;
use storage::journal::{Position, RecordLocation};

use super::codec::{damaged, next_index};
use super::resumable::ResumableRuns;
use crate::replication::adapter::types::{Entry, LogId, Vote, log_id};

/// The state of one log.
#[derive(Default)]
pub(crate) struct GroupLogState {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    /// The last committed log id that was written to the journal.
    pub(super) committed_written: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// The index of the first slot: the one after `purged`.
    pub(crate) first: u64,
    /// One for each entry, without gaps.
    pub(super) slots: VecDeque<Slot>,
    /// The newest entries. The last of them is that of the last slot.
    cache: VecDeque<CachedEntry>,
    cached_bytes: usize,
    /// Counts the appends.
    pub(super) ticket: u64,
    /// How many slots are in each segment of the journal.
    pub(super) segments: BTreeMap<u64, usize>,
    /// Bytes of unfinished snapshots.
    pub(crate) resumable: ResumableRuns,
}

/// The location of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) term: u64,
    pub(crate) location: RecordLocation,
    pub(crate) body_len: u32,
    /// The append that wrote it; 0: it was recovered.
    pub(crate) ticket: u64,
}

pub(super) struct CachedEntry {
    pub(super) entry: Entry,
    pub(super) len: usize,
}

impl Slot {
    /// The position of the body, which is the end of the payload.
    pub(crate) fn body_at(&self) -> Position {
        let Position { segment, offset } = self.location.position;
        Position {
            segment,
            offset: offset + u64::from(self.location.payload_len - self.body_len),
        }
    }
}

impl GroupLogState {
    /// One past the index of the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        match self.slots.back() {
            Some(slot) => Some(log_id(slot.term, self.end() - 1)),
            None => self.purged,
        }
    }

    pub(super) fn uses_segment(&self, segment: u64) -> bool {
        self.segments.contains_key(&segment) || self.resumable.segments().contains(&segment)
    }

    pub(crate) fn slot(&self, index: u64) -> Option<Slot> {
        let place = index.checked_sub(self.first)?;
        self.slots.get(usize::try_from(place).ok()?).copied()
    }

    /// The term of the entry with the index of `id`, if it is certainly another than that of `id`.
    pub(crate) fn conflicting_term(&self, id: LogId) -> Option<u64> {
        let term = id.leader_id.term;
        let ours = match (self.slot(id.index), self.purged) {
            (Some(slot), _) => slot.term,
            (None, Some(purged)) if id.index == purged.index => purged.leader_id.term,
            // Terms never fall along a log. Nothing else is known of entries that were purged earlier.
            (None, Some(purged)) if id.index < purged.index => term.min(purged.leader_id.term),
            _ => return None,
        };
        (ours != term).then_some(ours)
    }

    /// The last `count` slots, or all, with their indices.
    pub(crate) fn last_slots(&self, count: u64) -> impl Iterator<Item = (u64, &Slot)> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let from = self.slots.len().saturating_sub(count);
        (self.first + from as u64..).zip(self.slots.range(from..))
    }

    pub(crate) fn cached(&self, index: u64) -> Option<&Entry> {
        let from_end = self.end().checked_sub(index)?;
        let place = self.cache.len().checked_sub(usize::try_from(from_end).ok()?)?;
        self.cache.get(place).map(|cached| &cached.entry)
    }

    pub(super) fn push(&mut self, slot: Slot, cached: CachedEntry, cache_bytes: usize) {
        // `last_before` and `entries_in` search the slots by position.
        debug_assert!(
            self.slots
                .back()
                .is_none_or(|last| last.location.position < slot.location.position),
            "entry {} precedes the previous one in the journal",
            self.end()
        );
        self.slots.push_back(slot);
        *self.segments.entry(slot.location.position.segment).or_default() += 1;
        self.cached_bytes += cached.len;
        self.cache.push_back(cached);
        while self.cached_bytes > cache_bytes && self.cache.len() > 1 {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(cached) = self.cache.pop_front() {
            self.cached_bytes -= cached.len;
        }
    }

    /// Removes entries below this index from memory. They stay in the journal.
    pub(super) fn evict_below(&mut self, index: u64) {
        let is_below = |cached: &CachedEntry| cached.entry.log_id.index < index;
        while self.cache.front().is_some_and(is_below) {
            self.evict_oldest();
        }
    }

    /// Frees the capacity that the cache has needed for more entries.
    pub(super) fn shrink_cache(&mut self) {
        let capacity = 2 * self.cache.len() + 64;
        self.cache.shrink_to(capacity);
    }

    fn uncount(&mut self, slot: Slot) {
        let segment = slot.location.position.segment;
        if let Some(count) = self.segments.get_mut(&segment) {
            *count -= 1;
            if *count == 0 {
                self.segments.remove(&segment);
            }
        }
    }

    /// Removes the entries from this index on.
    pub(super) fn truncate(&mut self, from: u64) {
        while self.end() > from {
            let Some(slot) = self.slots.pop_back() else { break };
            self.uncount(slot);
            if let Some(cached) = self.cache.pop_back() {
                self.cached_bytes -= cached.len;
            }
        }
    }

    /// Removes the entries up to this one.
    pub(super) fn purge(&mut self, upto: LogId) {
        if self.purged >= Some(upto) {
            return;
        }
        while self.first <= upto.index {
            let Some(slot) = self.slots.pop_front() else { break };
            self.uncount(slot);
            self.first += 1;
        }
        self.first = upto.index + 1;
        self.purged = Some(upto);
        while self.cache.len() > self.slots.len() {
            self.evict_oldest();
        }
    }

    /// Adds an entry that was found in the journal. It replaces every earlier one from its index on.
    pub(super) fn recover_entry(&mut self, index: u64, slot: Slot) {
        self.truncate(index);
        if self.slots.is_empty() || index > self.end() {
            // What is before a gap must have been purged. `finish_recovery` checks that.
            self.slots.clear();
            self.first = index;
        }
        self.slots.push_back(slot);
        self.resumable.clear();
    }

    /// Ends the recovery, after the last record.
    ///
    /// # Errors
    /// If entries are missing that were never purged.
    pub(super) fn finish_recovery(mut self, group: GroupId) -> Result<Self, BadFormat> {
        let purged = self.purged.take();
        let first = next_index(purged);
        if !self.slots.is_empty() && self.first > first {
            let because = format!(
                "entries {first}..{} of group {group} are missing and were never purged",
                self.first
            );
            return Err(damaged("journal", because));
        }
        if let Some(purged) = purged {
            self.purge(purged);
        }
        self.first = first;
        self.committed_written = self.committed;
        for slot in &self.slots {
            *self.segments.entry(slot.location.position.segment).or_default() += 1;
        }
        Ok(self)
    }
}
