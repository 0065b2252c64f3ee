//! A cache of the first rows of the queues of subscriptions, so that a claim rarely needs an iterator of the index.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use net::rt::Quantum;
use storage::index::{Change, Index};

use crate::keys::KeyRange;

/// The most rows that are cached for one queue.
const ROWS_MAX: Quantum = Quantum::new(2..=64);

/// The most queues that are cached in one group.
const QUEUES_MAX: Quantum = Quantum::new(1..=64);

/// The cached fronts, by the end of their queue's key range. Those ranges are disjoint.
#[derive(Default)]
pub(crate) struct Fronts(RefCell<BTreeMap<Bytes, Front>>);

/// All rows of a range.
struct Front {
    range: KeyRange,
    rows: BTreeMap<Bytes, Bytes>,
}

impl Front {
    /// `None` unless the cached rows determine the result.
    fn scan(&self, range: &KeyRange, limit: usize) -> Option<Vec<Bytes>> {
        let rows = self.rows.range(range.from.clone()..).take(limit);
        let rows: Vec<Bytes> = rows.map(|(_, row)| row.clone()).collect();
        (self.range.from <= range.from && (rows.len() == limit || self.range.to == range.to)).then_some(rows)
    }
}

impl Fronts {
    pub(super) fn observe(&mut self, change: &Change) {
        let (Change::Put(key, _) | Change::Delete(key)) = change else {
            return;
        };
        let next = self
            .0
            .get_mut()
            .range_mut::<Bytes, _>((Excluded(key), Unbounded))
            .next();
        let Some((_, front)) = next.filter(|(_, front)| front.range.contains(key)) else {
            return;
        };
        if let Change::Put(_, row) = change {
            front.rows.insert(key.clone(), row.clone());
            if front.rows.len() > ROWS_MAX.get()
                && let Some((last, _)) = front.rows.pop_last()
            {
                front.range.to = last;
            }
        } else {
            front.rows.remove(key);
        }
    }

    /// The values of the first `limit` rows of a range that extends to the end of a queue.
    pub(crate) fn scan(&self, index: &dyn Index, mut range: KeyRange, limit: usize) -> io::Result<Vec<Bytes>> {
        let mut fronts = self.0.borrow_mut();
        let cached = fronts.get(&range.to);
        if let Some(rows) = cached.and_then(|front| front.scan(&range, limit)) {
            return Ok(rows);
        }
        // Reads ahead only from the second miss on, which does not occur if too many queues compete for the cache.
        let len = cached.map_or(limit, |_| limit.max(ROWS_MAX.get()));
        let page = index.scan(&range.from, &range.to, len)?;
        let rows = page.iter().take(limit).map(|(_, row)| row.clone()).collect();
        if (1..=ROWS_MAX.get()).contains(&len) {
            let queue = range.to.clone();
            if let Some((last, _)) = page.get(len - 1) {
                range.to = [&last[..], &[0]].concat().into();
            }
            let front = Front {
                range,
                rows: page.into_iter().collect(),
            };
            if fronts.insert(queue, front).is_none() && fronts.len() > QUEUES_MAX.get() {
                fronts.clear();
            }
        }
        Ok(rows)
    }
}
