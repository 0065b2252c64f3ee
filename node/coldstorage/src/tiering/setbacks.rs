//! Setbacks: the streams or objects on which a worker has failed.
//!
//! Work is ordered by age or size, so an item that always fails would stay at the front, and enough of them would stop
//! all work. Such items are set aside instead, retried in turn, and named in the record of the duty.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;
use node_raftstore::replication::DutyRecorder;

/// The items whose last attempt has failed.
#[derive(Debug)]
pub struct Setbacks<K> {
    failed: BTreeMap<K, Setback>,
    /// Counts the failures, to order them.
    failures: u64,
}

#[derive(Debug)]
struct Setback {
    /// The time of the first failure.
    since: Instant,
    /// The number of the last one.
    turn: u64,
    cause: String,
}

impl<K> Default for Setbacks<K> {
    fn default() -> Self {
        Self {
            failed: BTreeMap::new(),
            failures: 0,
        }
    }
}

impl<K: Ord + Copy> Setbacks<K> {
    /// Records a failure. `cause` is a full clause that names the item.
    pub(super) fn record(&mut self, item: K, cause: String) {
        self.failures += 1;
        let since = self.failed.get(&item).map_or_else(Instant::now, |known| known.since);
        let turn = self.failures;
        self.failed.insert(item, Setback { since, turn, cause });
    }

    pub(super) fn remove(&mut self, item: K) {
        self.failed.remove(&item);
    }

    /// Forgets the items that need no work any more.
    pub(super) fn retain(&mut self, mut needs_work: impl FnMut(&K) -> bool) {
        self.failed.retain(|item, _| needs_work(item));
    }

    pub(super) fn contains(&self, item: K) -> bool {
        self.failed.contains_key(&item)
    }

    pub(super) fn count(&self) -> usize {
        self.failed.len()
    }

    /// A sort key: items that have not failed come first, and the most recent failure last.
    pub(super) fn turn(&self, item: K) -> u64 {
        self.failed.get(&item).map_or(0, |setback| setback.turn)
    }

    /// The `count` items that have waited longest for a retry.
    pub(super) fn next_retries(&self, count: usize) -> Vec<K> {
        let mut items: Vec<K> = self.failed.keys().copied().collect();
        items.sort_by_cached_key(|item| self.turn(*item));
        items.truncate(count);
        items
    }

    /// The cause of the item that has failed for the longest time, and how many others there are.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let Setback { cause, .. } = self.oldest()?;
        Some(match self.failed.len() - 1 {
            0 => cause.clone(),
            others => format!("{cause} (and {others} more)"),
        })
    }

    /// Makes the duty overdue while an item has failed for longer than its period, even if other items make progress.
    pub(super) fn report(&self, duty: &DutyRecorder, check: &'static str, period: Duration) {
        let is_overdue = self.oldest().is_some_and(|oldest| oldest.since.elapsed() > period);
        duty.set_defect(check, self.summary().filter(|_| is_overdue));
    }

    fn oldest(&self) -> Option<&Setback> {
        self.failed.values().min_by_key(|setback| setback.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_retried_in_turn_and_the_first_failure_is_named() {
        let mut setbacks = Setbacks::default();
        assert_eq!(setbacks.summary(), None);
        for item in [1, 2, 3, 1] {
            setbacks.record(item, format!("item {item} is corrupt"));
        }
        assert_eq!(setbacks.next_retries(2), [2, 3]);
        assert!(setbacks.turn(4) < setbacks.turn(2));
        assert_eq!(setbacks.summary().unwrap(), "item 1 is corrupt (and 2 more)");
        setbacks.remove(1);
        setbacks.retain(|item| *item != 2);
        assert_eq!(setbacks.summary().unwrap(), "item 3 is corrupt");
    }
}
