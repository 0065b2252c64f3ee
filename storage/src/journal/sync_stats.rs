//! Durations of syncs.

use std::{collections::VecDeque, fmt, sync::Arc, time::Duration};

/// A sync that takes longer is reported by [`super::Journal::slow_syncs`].
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Upper bounds of the buckets of [`SyncTimes`] in microseconds. Longer syncs are in one more bucket.
pub const SYNC_BOUNDS_US: [u64; 14] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000, 10_000_000,
];

/// How many syncs are remembered each for itself: as many as a request may wait for.
const RECENT: usize = 64;

/// A monotonic clock: the time since a fixed origin. The caller supplies it, because this crate has no clock.
#[derive(Clone)]
pub struct MonotonicClock(Arc<dyn Fn() -> Duration + Send + Sync>);

impl MonotonicClock {
    /// A clock that calls `now`, which must be monotonic.
    pub fn new(now: impl Fn() -> Duration + Send + Sync + 'static) -> MonotonicClock {
        MonotonicClock(Arc::new(now))
    }

    pub(super) fn now(&self) -> Duration {
        (self.0)()
    }
}

impl Default for MonotonicClock {
    /// A clock that stands still, so every duration is zero.
    fn default() -> MonotonicClock {
        MonotonicClock::new(|| Duration::ZERO)
    }
}

impl fmt::Debug for MonotonicClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MonotonicClock")
    }
}

/// Histogram of the durations of all syncs since the journal was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncTimes {
    /// How many syncs took longer than the previous bound of [`SYNC_BOUNDS_US`] and not longer than this one. The last bucket has no
    /// upper bound.
    pub buckets: [u64; SYNC_BOUNDS_US.len() + 1],
    /// The sum of all durations.
    pub total: Duration,
}

/// Syncs that took longer than [`SLOW_SYNC`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SlowSyncs {
    /// Their number.
    pub count: u64,
    /// The longest duration.
    pub longest: Duration,
}

/// Durations of syncs.
#[derive(Default)]
pub(super) struct SyncStats {
    pub(super) times: SyncTimes,
    /// Slow syncs that weren't returned by [`super::Journal::slow_syncs`] yet.
    pub(super) slow: SlowSyncs,
    /// When the last ones began, and how long they took.
    recent: VecDeque<(Duration, Duration)>,
}

impl SyncStats {
    /// The first of the last syncs that began at this time or later: when, and how long it took.
    pub(super) fn first_since(&self, time: Duration) -> Option<(Duration, Duration)> {
        self.recent.iter().find(|(began, _)| *began >= time).copied()
    }

    /// The lower median of the last syncs that began at this time or later. A single sync has none.
    pub(super) fn median_since(&self, time: Duration) -> Option<Duration> {
        let recent = self.recent.iter().filter(|(began, _)| *began >= time);
        let mut durations: Vec<Duration> = recent.map(|(_, took)| *took).collect();
        durations.sort_unstable();
        (durations.len() > 1).then(|| durations[(durations.len() - 1) / 2])
    }

    /// Adds a sync. Returns whether it was slow.
    pub(super) fn add(&mut self, began: Duration, took: Duration) -> bool {
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back((began, took));
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.times.buckets[SYNC_BOUNDS_US.partition_point(|bound| *bound < us)] += 1;
        self.times.total += took;
        let is_slow = took > SLOW_SYNC;
        if is_slow {
            self.slow.count += 1;
            self.slow.longest = self.slow.longest.max(took);
        }
        is_slow
    }
}
