//! Stalled followers: those that respond to heartbeats and accept no entries, as one does whose disk is out of space.
//!
//! Such a follower never reaches the deletions that would free its disk, since entries with bodies precede them. So the leader purges its
//! log up to the deletions, and the follower gets a snapshot (`snapshot::admission`).

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::{Instant, Mutex};
use node_model::ids::MemberId;

/// After so many election timeouts without progress, a follower counts as stalled.
const TIMEOUTS: u32 = 10;

/// The followers of a group that lack entries which freed space.
pub(crate) struct StalledFollowers {
    pub(crate) election_timeout: Duration,
    lags: Mutex<BTreeMap<MemberId, Lag>>,
}

#[derive(Clone, Copy)]
struct Lag {
    /// The first entry that the follower lacks.
    next: u64,
    since: Instant,
    /// The entries below this one had freed space by then.
    freed_next: u64,
}

impl StalledFollowers {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            lags: Mutex::default(),
        }
    }

    /// Records each responsive follower with the first entry that it lacks. Returns the last entry to purge for those that are stalled.
    pub(crate) fn observe(&self, followers: &[(MemberId, u64)], freed_next: u64, now: Instant) -> Option<u64> {
        let mut lags = self.lags.acquire();
        let lagging = followers.iter().filter(|(_, next)| *next < freed_next);
        let lag = |&(node, next): &(MemberId, u64)| {
            let unchanged = lags.get(&node).copied().filter(|lag| lag.next == next);
            let since = now;
            (
                node,
                unchanged.unwrap_or(Lag {
                    next,
                    since,
                    freed_next,
                }),
            )
        };
        *lags = lagging.map(lag).collect();
        let stalled = lags
            .values()
            .filter(|lag| now >= lag.since + self.election_timeout * TIMEOUTS);
        stalled.map(|lag| lag.freed_next - 1).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_stalled_if_it_makes_no_progress_towards_a_deletion() {
        let (stalled, start) = (StalledFollowers::new(Duration::from_secs(1)), Instant::now());
        let table: [(_, &[_], _, _); 8] = [
            // Second, followers, one past the last entry that freed space, the entry to purge.
            (0, &[(MemberId(2), 5)], 5, None),
            (20, &[(MemberId(2), 5)], 9, None),
            (29, &[(MemberId(2), 5)], 30, None),
            (30, &[(MemberId(2), 5), (MemberId(3), 20)], 30, Some(8)),
            // Progress, and an outage, restart the wait.
            (31, &[(MemberId(2), 6)], 30, None),
            (40, &[(MemberId(2), 6), (MemberId(3), 20)], 30, None),
            (41, &[(MemberId(2), 6)], 30, Some(29)),
            (42, &[], 30, None),
        ];
        for (second, followers, freed_next, expected) in table {
            let now = start + Duration::from_secs(second);
            assert_eq!(stalled.observe(followers, freed_next, now), expected, "second {second}");
        }
    }
}
