//! Election timing of a group: the timeouts, and when its leader was last heard. See `leadership::election`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use net::rt::{self, Instant};
use node_policy::config;

/// The durations of elections.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// How long a voter that heard the leader gives no vote to another.
    pub(crate) lease: Duration,
    /// How long a follower waits for the leader before its random timeout begins.
    pub(crate) silence: Duration,
    /// The pause between followers that know that the leader's process has ended, so that they don't split the votes.
    pub(crate) stagger: Duration,
}

impl Timeouts {
    pub(crate) fn new(raft: &config::Raft) -> Self {
        Self {
            lease: raft.election_min,
            silence: raft.election_max,
            stagger: raft.heartbeat / 5,
        }
    }

    /// A random timeout between `raft.election_min` and `raft.election_max`.
    pub(crate) fn random(&self) -> Duration {
        let range = self.silence.saturating_sub(self.lease).as_micros().max(1) as u64;
        self.lease + Duration::from_micros(rt::random_u64() % range)
    }
}

/// The latest time at which something happened.
#[derive(Debug)]
pub(crate) struct LatestInstant {
    start: Instant,
    /// Microseconds since the start, plus one; 0: never.
    after_us: AtomicU64,
}

impl LatestInstant {
    pub(crate) fn new() -> Self {
        Self {
            start: Instant::now(),
            after_us: AtomicU64::new(0),
        }
    }

    pub(crate) fn note(&self, at: Instant) {
        let after = at.saturating_duration_since(self.start).as_micros() as u64;
        self.after_us.fetch_max(after + 1, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Option<Instant> {
        let after = self.after_us.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.start + Duration::from_micros(after))
    }
}
