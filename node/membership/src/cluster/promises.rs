//! Promises of voters, from which the leader's lease is derived.
//!
//! A voter that has heard from the leader votes for no other candidate for its own `raft.election_min`. That setting differs between
//! nodes during a rolling change, so each reports it in the handshake, before any of its responses counts. A promise also outlives the
//! process that gave it: a node that restarts with a shorter one keeps the earlier one, which the file `starts` records.

use std::collections::BTreeMap;
use std::time::Duration;

use net::rt::Instant;
use node_model::ids::MemberId;

/// The promises of the members that have connected since this node started.
#[derive(Debug, Default)]
pub(super) struct Promises {
    by_member: BTreeMap<MemberId, Duration>,
    /// When the shortest one last became longer.
    extended_at: Option<Instant>,
}

impl Promises {
    fn shortest(&self) -> Duration {
        self.by_member.values().min().copied().unwrap_or(Duration::MAX)
    }

    /// Changes the promises by member.
    pub(super) fn update(&mut self, now: Instant, change: impl FnOnce(&mut BTreeMap<MemberId, Duration>)) {
        let before = self.shortest();
        change(&mut self.by_member);
        if self.shortest() > before {
            self.extended_at = Some(now);
        }
    }

    /// How old the responses may be on which a lease rests. Half of a promise allows for clock drift, and a response from before an
    /// extension carried the shorter promise.
    pub(super) fn lease_limit(&self, now: Instant) -> Duration {
        let extended_for = self.extended_at.map(|at| now.saturating_duration_since(at));
        let limit = (self.shortest() / 2).min(extended_for.unwrap_or(Duration::MAX));
        debug_assert!(
            self.by_member.values().all(|promise| limit <= *promise / 2),
            "a lease of {limit:?} is not covered by {self:?}"
        );
        limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_follows_the_shortest_promise_and_grows_only_with_new_responses() {
        let (secs, start) = (Duration::from_secs, Instant::now());
        let mut promises = Promises::default();
        assert!(promises.lease_limit(start) > secs(3600));
        let table = [
            // The second, the member and its promise, and the limit at once and three seconds later.
            (0, 2, 16, [8, 8]),
            (10, 3, 2, [1, 1]),
            (20, 2, 20, [1, 1]),
            (30, 3, 16, [0, 3]),
            (40, 3, 16, [8, 8]),
            (50, 4, 0, [0, 0]),
        ];
        for (second, member, promise, expected) in table {
            let now = start + secs(second);
            promises.update(now, |by_member| {
                by_member.insert(MemberId(member), secs(promise));
            });
            let limits = [now, now + secs(3)].map(|at| promises.lease_limit(at));
            assert_eq!(limits, expected.map(secs), "after {second} s");
        }
    }
}
