//! Backlog: finds the rows that stand for pending work, without scanning the rows of finished work.
//!
//! A deleted row stays in the index as a tombstone until it is compacted, and a scan passes over every tombstone in its range. Polling a
//! queue from its beginning would therefore cost as much as all work done before. The backlog observes every batch that changes a queue.

mod fronts;

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use node_model::ids::GroupId;
use storage::index::{Batch, Change, Index, Page};

use self::fronts::Fronts;
use super::rows::Rows;
use crate::keys::KeyRange;

/// The queues of one generation of a group.
pub(crate) struct Backlog {
    pub(crate) garbage: Queue,
    pub(crate) fork_intents: Queue,
    pub(crate) unconfirmed_references: Queue,
    pub(crate) bucket_deletions: Queue,
    pub(crate) outbox: Queue,
    pub(crate) link_queues: Fronts,
    pub(crate) deadlines: Schedule,
}

impl Backlog {
    /// Reads the queues from the index.
    pub(crate) fn load(rows: Rows<'_>) -> io::Result<Self> {
        let queue = |range: fn(GroupId, u64) -> KeyRange| Queue::load(rows, range(rows.group, rows.generation));
        Ok(Self {
            garbage: queue(KeyRange::garbage)?,
            fork_intents: queue(KeyRange::fork_intents)?,
            unconfirmed_references: queue(KeyRange::unconfirmed_references)?,
            bucket_deletions: queue(KeyRange::deleting)?,
            outbox: queue(KeyRange::outbox)?,
            link_queues: Fronts::default(),
            deadlines: Schedule::new(KeyRange::deadlines(rows.group, rows.generation, u64::MAX)),
        })
    }

    /// Records the changes of a batch that is about to be written.
    pub(crate) fn observe(&mut self, batch: &Batch) {
        for change in &batch.changes {
            self.garbage.observe(change);
            self.fork_intents.observe(change);
            self.unconfirmed_references.observe(change);
            self.bucket_deletions.observe(change);
            self.outbox.observe(change);
            self.link_queues.observe(change);
            self.deadlines.observe(change);
        }
    }
}

/// Rows that are deleted soon after they were put, in any order. Their keys are in memory.
pub(crate) struct Queue {
    range: KeyRange,
    keys: BTreeSet<Bytes>,
}

impl Queue {
    fn load(rows: Rows<'_>, range: KeyRange) -> io::Result<Self> {
        let mut keys = BTreeSet::new();
        rows.each(&range, |key, _| {
            keys.insert(key.encode());
            Ok(())
        })?;
        Ok(Self { range, keys })
    }

    fn observe(&mut self, change: &Change) {
        match change {
            Change::Put(key, _) if self.range.contains_row(key) => drop(self.keys.insert(key.clone())),
            Change::Delete(key) if self.range.contains_row(key) => drop(self.keys.remove(key)),
            _ => {}
        }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    /// Whether all keys of a range belong to this queue.
    pub(crate) fn covers(&self, range: &KeyRange) -> bool {
        self.range.from <= range.from && range.to <= self.range.to
    }

    /// The keys from this one on, in order.
    pub(crate) fn keys_from<'a>(&'a self, from: &[u8]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        self.keys.range::<[u8], _>((Included(from), Unbounded))
    }

    /// Up to `limit` rows from this key on.
    pub(crate) fn scan(&self, index: &dyn Index, from: &[u8], limit: usize) -> io::Result<Page> {
        let mut page = Vec::new();
        for key in self.keys_from(from).take(limit) {
            page.extend(index.get(key)?.map(|row| (key.clone(), row)));
        }
        Ok(page)
    }
}

/// Rows that are too many for memory, and are consumed in the order of their keys.
pub(crate) struct Schedule {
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
    pub(crate) fn scan(&mut self, index: &dyn Index, range: &KeyRange, limit: usize) -> io::Result<Page> {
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
