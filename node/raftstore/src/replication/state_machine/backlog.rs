//! Backlog: finds the rows that stand for pending work, without scanning the rows of finished work.
//!
//! A deleted row stays in the index as a tombstone until it is compacted, and a scan passes over every tombstone in its range. Polling a
//! queue from its beginning would therefore cost as much as all work done before. The backlog observes every batch that changes a queue.

mod fronts;

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use node_model::ids::GroupId;
use storage::index::{Batch, Change, Index, Page};

use self::fronts::Fronts;
use super::rows::Rows;
use crate::keys::KeyRange;

/// The kinds of rows that are deleted soon after they were put, in any order.
const QUEUES: [fn(GroupId, u64) -> KeyRange; 5] = [
    KeyRange::garbage,
    KeyRange::fork_intents,
    KeyRange::unconfirmed_references,
    KeyRange::deleting,
    KeyRange::outbox,
];

/// The pending work of one generation of a group.
pub(crate) struct Backlog {
    queues: [KeyRange; QUEUES.len()],
    /// The keys of all rows in the queues.
    keys: BTreeSet<Bytes>,
    pub(super) link_queues: Fronts,
    pub(super) deadlines: Schedule,
}

impl Backlog {
    /// Reads the queues from the index.
    pub(super) fn load(rows: Rows<'_>) -> io::Result<Self> {
        let (queues, mut keys) = (QUEUES.map(|kind| rows.range(kind)), BTreeSet::new());
        for queue in &queues {
            rows.each(queue, |key, _| {
                keys.insert(key.encode());
                Ok(())
            })?;
        }
        Ok(Self {
            queues,
            keys,
            link_queues: Fronts::default(),
            deadlines: Schedule::new(KeyRange::deadlines(rows.group, rows.generation, u64::MAX)),
        })
    }

    /// Records the changes of a batch that is about to be written.
    pub(super) fn observe(&mut self, batch: &Batch) {
        let is_queued = |key| self.queues.iter().any(|queue| queue.contains_row(key));
        for change in &batch.changes {
            match change {
                Change::Put(key, _) if is_queued(key) => drop(self.keys.insert(key.clone())),
                Change::Delete(key) if is_queued(key) => drop(self.keys.remove(key)),
                _ => {}
            }
            self.link_queues.observe(change);
            self.deadlines.observe(change);
        }
    }

    /// Whether a queue has a row with this key.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    /// Whether all keys of a range belong to one queue.
    pub(super) fn covers(&self, range: &KeyRange) -> bool {
        let covers = |queue: &KeyRange| queue.from <= range.from && range.to <= queue.to;
        self.queues.iter().any(covers)
    }

    /// The keys in a range of a queue, in order.
    pub(crate) fn keys(&self, range: KeyRange) -> impl Iterator<Item = &Bytes> {
        debug_assert!(self.covers(&range), "{range:?} is not within a queue");
        self.keys.range(range.from..).take_while(move |key| **key < range.to)
    }

    /// Up to `limit` rows in a range of a queue.
    pub(crate) fn scan(&self, index: &dyn Index, range: KeyRange, limit: usize) -> io::Result<Page> {
        let mut page = Vec::new();
        for key in self.keys(range).take(limit) {
            page.extend(index.get(key)?.map(|row| (key.clone(), row)));
        }
        Ok(page)
    }
}

/// Rows that are too many for memory, and are consumed in the order of their keys.
pub(super) struct Schedule {
    range: KeyRange,
    /// No row has a lower key.
    low_watermark: Bytes,
}

impl Schedule {
    fn new(range: KeyRange) -> Self {
        let low_watermark = range.from.clone();
        Self { range, low_watermark }
    }

    fn observe(&mut self, change: &Change) {
        if let Change::Put(key, _) = change
            && self.range.contains_row(key)
            && *key < self.low_watermark
        {
            self.low_watermark = key.clone();
        }
    }

    /// Up to `limit` rows of a range.
    pub(super) fn scan(&mut self, index: &dyn Index, range: &KeyRange, limit: usize) -> io::Result<Page> {
        if range.from > self.low_watermark {
            return index.scan(&range.from, &range.to, limit);
        }
        let page = index.scan(&self.low_watermark, &range.to, limit)?;
        let first = page.first().map_or(&range.to, |(key, _)| key);
        if *first > self.low_watermark {
            // Not a slice, which would keep the whole page in memory.
            self.low_watermark = Bytes::copy_from_slice(first);
        }
        Ok(page)
    }
}

#[cfg(test)]
mod tests;
