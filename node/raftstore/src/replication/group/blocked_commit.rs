//! Detects that a group commits nothing while this replica rejects its entries for lack of space.

use std::time::Duration;

use net::rt::{Instant, Mutex};

/// The state of one replica.
pub(crate) struct BlockedCommit {
    timeout: Duration,
    /// The first uncommitted index at the last rejection, and since when it has been that.
    rejected: Mutex<Option<(u64, Instant)>>,
}

impl BlockedCommit {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            rejected: Mutex::default(),
        }
    }

    /// Records that uncommitted entries lack space. Returns whether the commit index has stood still for the timeout.
    pub(super) fn has_lasted(&self, uncommitted: u64, now: Instant) -> bool {
        let mut rejected = self.rejected.acquire();
        rejected.take_if(|(index, _)| *index != uncommitted);
        let (_, since) = rejected.get_or_insert((uncommitted, now));
        now >= *since + self.timeout
    }
}
