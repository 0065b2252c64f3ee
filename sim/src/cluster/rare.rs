//! Counters of rare events in logs and journals, from the status of the nodes.

use std::collections::BTreeMap;

use node::replication::EntryId;

/// How often each event happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rare {
    /// A replica replaced entries of its log after a conflict.
    pub replaced: u64,
    /// A node freed a segment of its journal.
    pub freed: u64,
    /// A journal lost records that its index refers to.
    pub truncated: u64,
}

/// The last observation.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(super) rare: Rare,
    /// The end of each log, by node, life of its process and group.
    ends: BTreeMap<(u32, u64, u32), EntryId>,
    /// The first segment of each journal, by node and life of its process.
    first: BTreeMap<(u32, u64), u64>,
}

impl Seen {
    /// Observes the end of a log; `at` returns the entry at an index.
    pub(crate) fn log(&mut self, replica: (u32, u64, u32), end: EntryId, at: impl FnOnce(u64) -> Option<EntryId>) {
        let Some(before) = self.ends.insert(replica, end).filter(|before| *before != end) else {
            return;
        };
        // Purged entries are missing, too, but were never replaced.
        let is_shorter = end.index < before.index;
        let is_other = || at(before.index).is_some_and(|now| now.term != before.term);
        self.rare.replaced += u64::from(is_shorter || is_other());
    }

    /// Observes the first segment of a node's journal.
    pub(crate) fn journal(&mut self, node: (u32, u64), first: u64) {
        let before = self.first.insert(node, first);
        self.rare.freed += before.map_or(0, |before| first.saturating_sub(before));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_grows_replaces_nothing_and_one_that_goes_back_does() {
        let id = |term, index| EntryId { term, index };
        let mut seen = Seen::default();
        let mut look = |incarnation, end, held| {
            seen.log((1, incarnation, 0), end, |_| held);
            seen.rare.replaced
        };
        assert_eq!(look(1, id(1, 5), None), 0, "the first look");
        assert_eq!(look(1, id(1, 9), Some(id(1, 5))), 0, "it grew");
        assert_eq!(look(1, id(2, 12), Some(id(2, 9))), 1, "another entry at the old end");
        assert_eq!(look(1, id(3, 11), None), 2, "shorter than it was");
        assert_eq!(look(1, id(3, 90), None), 2, "the old end is purged");
        assert_eq!(look(2, id(3, 80), None), 2, "a restart may lose unsynced entries");
    }

    #[test]
    fn segments_before_the_first_are_freed() {
        let mut seen = Seen::default();
        for first in [1, 1, 4] {
            seen.journal((1, 1), first);
        }
        assert_eq!(seen.rare.freed, 3);
    }
}
