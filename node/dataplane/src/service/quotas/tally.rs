//! Tally: what one node knows about the use of a quota, and what a write has to do next.

use std::{
    ops::{Add, Sub},
    time::Duration,
};

use net::rt::Instant;
use node_policy::access::Quota;
use serde::{Deserialize, Serialize};

/// All nodes together may add one in so many parts of a limit without counting.
const UNCOUNTED_PARTS: u64 = 10;

/// Streams, and bytes in them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub streams: u64,
    pub stored: u64,
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            streams: self.streams + other.streams,
            stored: self.stored + other.stored,
        }
    }
}

impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        debug_assert!(
            other.streams <= self.streams && other.stored <= self.stored,
            "{other:?} is released, but only {self:?} is reserved"
        );
        Self {
            streams: self.streams - other.streams,
            stored: self.stored - other.stored,
        }
    }
}

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Streams,
    Stored,
}

/// A quota that is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaFull {
    pub resource: Resource,
    pub limit: u64,
    /// The time until the next count, which would notice deletions.
    pub recount_in: Duration,
}

/// What a write has to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It may begin, and is under way until [`Tally::finish`].
    Begin,
    /// The streams must be counted, with all that is committed.
    Count,
    /// Another write must end first.
    Wait,
    Refuse(QuotaFull),
}

/// The use of a quota.
#[derive(Debug, Default)]
pub(super) struct Tally {
    counted: Amount,
    /// When the streams are counted again. `None` before the first count.
    pub(super) due: Option<Instant>,
    /// Writes through this node that have ended, and that no count is known to include.
    pub(super) finished: Amount,
    pub(super) under_way: Amount,
}

impl Tally {
    /// Decides on a write through one of so many nodes.
    pub(super) fn next(&mut self, quota: &Quota, nodes: u64, write: Amount, now: Instant) -> Step {
        let (counted, uncounted) = (self.counted, self.finished + self.under_way);
        let streams = quota.streams.filter(|_| write.streams > 0);
        let limits = [
            (
                Resource::Streams,
                streams,
                counted.streams,
                uncounted.streams,
                write.streams,
            ),
            (
                Resource::Stored,
                quota.stored,
                counted.stored,
                uncounted.stored,
                write.stored,
            ),
        ];
        for (resource, limit, counted, uncounted, wanted) in limits {
            let Some(limit) = limit else { continue };
            let share = limit / UNCOUNTED_PARTS / nodes;
            if counted + uncounted < limit && (uncounted == 0 || uncounted + wanted <= share) {
                continue;
            }
            if self.finished != Amount::default() {
                return Step::Count;
            }
            if counted < limit {
                return Step::Wait;
            }
            let recount_in = self
                .due
                .map_or(Duration::ZERO, |due| due.saturating_duration_since(now));
            return Step::Refuse(QuotaFull {
                resource,
                limit,
                recount_in,
            });
        }
        self.under_way = self.under_way + write;
        Step::Begin
    }

    /// Notes the end of a write, whatever its outcome: the next count tells.
    pub(super) fn finish(&mut self, write: Amount) {
        self.under_way = self.under_way - write;
        self.finished = self.finished + write;
    }

    /// Notes a count that includes these finished writes.
    pub(super) fn note_count(&mut self, counted: Amount, includes: Amount, due: Instant) {
        (self.counted, self.finished, self.due) = (counted, self.finished - includes, Some(due));
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    const STREAM: Amount = Amount { streams: 1, stored: 0 };

    /// Nodes write in a random order, and count only when they must. Returns what is stored once all of them refuse.
    fn filled(quota: &Quota, nodes: u64, write: Amount, seed: u64) -> Amount {
        let (mut rng, now) = (SmallRng::seed_from_u64(seed), Instant::now());
        let mut open: Vec<Tally> = (0..nodes).map(|_| Tally::default()).collect();
        let mut stored = Amount::default();
        while !open.is_empty() {
            // The first nodes are much busier than the last.
            let node = rng.random_range(0..open.len()).min(rng.random_range(0..open.len()));
            let tally = &mut open[node];
            if tally.under_way != Amount::default() && rng.random_bool(0.3) {
                tally.finish(write);
                stored = stored + write;
                continue;
            }
            match tally.next(quota, nodes, write, now) {
                Step::Begin | Step::Wait => {}
                Step::Count => tally.note_count(stored, tally.finished, now),
                Step::Refuse(_) => stored = stored + open.remove(node).under_way,
            }
        }
        stored
    }

    #[test]
    fn nodes_that_write_at_once_fill_a_quota_and_exceed_it_by_a_tenth_at_most() {
        let quota = |streams, stored| Quota {
            scopes: Vec::new(),
            streams,
            stored,
        };
        for (seed, nodes) in (0..200).zip([1, 3, 5].into_iter().cycle()) {
            let Amount { streams, .. } = filled(&quota(Some(300), None), nodes, STREAM, seed);
            let most = if nodes == 1 { 300 } else { 330 };
            assert!((300..=most).contains(&streams), "seed {seed}: {streams} streams");
            let append = Amount { streams: 0, stored: 70 };
            let Amount { stored, .. } = filled(&quota(Some(1), Some(10_000)), nodes, append, seed);
            assert!((10_000..=11_000).contains(&stored), "seed {seed}: {stored} bytes");
        }
    }
}
