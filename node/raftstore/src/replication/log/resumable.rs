//! Resumable runs: bytes of a snapshot that the receiver has already, so that they need not be sent.
//!
//! Bytes at an offset of a stream never change. So a run is identified by its incarnation, its end, its length and its checksum. A follower
//! may have one from before:
//!
//! - in its own state, if it has most of the history;
//! - from a transfer that was never finished, because a node crashed or the leader changed. The journal says of every run that came with a
//!   snapshot which one it is, so the next start finds it, whatever the index had flushed.
//!
//! The segments of unfinished transfers stay until the group continues by its log, or a snapshot is installed. All runs are read and
//! verified before they count: a damaged one is sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rt;
use storage::journal::{Position, RecordLocation};

/// How long the runs are kept if no snapshot comes: a node that was removed from the cluster gets none.
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(3600);

/// Runs of unfinished transfers. Each takes some 60 bytes of memory.
#[derive(Default)]
pub(crate) struct ResumableRuns {
    /// By incarnation and end.
    runs: BTreeMap<(u64, u64), RecordLocation>,
    segments: BTreeSet<u64>,
    /// When it was first noticed that no more runs come.
    idle_since: Option<rt::Instant>,
}

impl ResumableRuns {
    /// Adds a run that came with a snapshot.
    pub(crate) fn add(&mut self, incarnation: u64, end: u64, location: RecordLocation) {
        self.runs.insert((incarnation, end), location);
        self.segments.insert(location.position.segment);
        self.idle_since = None;
    }

    /// Forgets all runs.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Forgets all runs if none has come for this long.
    pub(crate) fn expire(&mut self, after: Duration) {
        let since = *self.idle_since.get_or_insert_with(rt::Instant::now);
        if since.elapsed() >= after {
            self.clear();
        }
    }

    /// The segments of the journal that hold them.
    pub(crate) fn segments(&self) -> &BTreeSet<u64> {
        &self.segments
    }

    /// The position of the run of `len` bytes that ends at `end`.
    pub(crate) fn find(&self, incarnation: u64, end: u64, len: u32) -> Option<Position> {
        let location = self.runs.get(&(incarnation, end))?;
        (location.payload_len == len).then_some(location.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(segment: u64, payload_len: u32) -> RecordLocation {
        let position = Position { segment, offset: 64 };
        RecordLocation { position, payload_len }
    }

    #[test]
    fn a_run_is_found_by_its_incarnation_end_and_length() {
        let mut runs = ResumableRuns::default();
        runs.add(7, 100, location(3, 10));
        assert_eq!(runs.find(7, 100, 10), Some(location(3, 10).position));
        for (incarnation, end, len) in [(8, 100, 10), (7, 101, 10), (7, 100, 9)] {
            assert_eq!(runs.find(incarnation, end, len), None);
        }
    }

    #[test]
    fn expired_runs_keep_no_segment() {
        let mut runs = ResumableRuns::default();
        runs.add(7, 100, location(3, 10));
        runs.expire(KEPT_FOR);
        assert_eq!(runs.segments(), &BTreeSet::from([3]));
        runs.expire(Duration::ZERO);
        assert!(runs.segments().is_empty() && runs.find(7, 100, 10).is_none());
    }
}
