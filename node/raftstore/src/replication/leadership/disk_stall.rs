//! Detection of stalled disks: a leader that cannot sync must give up its groups.
//!
//! Heartbeats and the acknowledgements of followers need no disk of the leader. So followers notice nothing while its clients wait, and the
//! leader has to notice by itself. A transfer of leadership ends its heartbeats and its lease in one step, before the others know of it, so
//! no two nodes serve reads at the same time.

use std::time::Duration;

use net::rt::Instant;
use node_policy::config;

/// How long a disk counts as recovering after a stall. Each stall that follows soon doubles it: a disk that hangs again and again would
/// cost its groups their leader each time.
const RECOVERY_MIN: Duration = Duration::from_secs(60);
const RECOVERY_MAX: Duration = Duration::from_secs(15 * 60);

/// Whether a node may lead groups, by the state of its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskState {
    /// It may.
    Healthy,
    /// The disk took no writes a short while ago: the node keeps the groups that it leads, and gets no others.
    Recovering,
    /// The disk takes no writes: the node should transfer the groups that it leads.
    Stalled,
}

/// Detects a stalled disk by how long writes wait.
#[derive(Debug)]
pub struct DiskStallDetector {
    /// Time without a sync beyond which the disk has stalled.
    limit: Duration,
    /// A disk whose writes all wait for less is only slow. Under load it always has a waiting write, and the other
    /// nodes may be no faster, so it is compared with theirs instead.
    wait_min: Duration,
    /// Time without a sync, minus the time with syncs since: a single sync doesn't make a disk healthy.
    without_sync: Duration,
    observed_at: Instant,
    state: DiskState,
    recovery: Duration,
    recovers_until: Instant,
}

impl DiskStallDetector {
    /// The limit is the time in which followers replace a silent leader.
    #[must_use]
    pub fn new(raft: &config::Raft) -> Self {
        Self {
            limit: raft.election_min + raft.election_max,
            wait_min: raft.election_min,
            without_sync: Duration::ZERO,
            observed_at: Instant::now(),
            state: DiskState::Healthy,
            recovery: RECOVERY_MIN,
            recovers_until: Instant::now(),
        }
    }

    /// Takes how long the oldest write has waited. To be called in this interval.
    pub fn observe(&mut self, now: Instant, waits_for: Duration, interval: Duration) -> DiskState {
        // A process that was suspended has missed calls, not syncs.
        let since = now.saturating_duration_since(self.observed_at).min(interval * 2);
        self.observed_at = now;
        if waits_for >= since.max(interval) {
            self.without_sync = (self.without_sync + since).min(self.limit * 2);
        } else {
            self.without_sync = self.without_sync.saturating_sub(since);
        }
        self.state = match self.state {
            DiskState::Stalled if !self.without_sync.is_zero() => DiskState::Stalled,
            DiskState::Stalled => {
                self.recovers_until = now + self.recovery;
                DiskState::Recovering
            }
            before if self.without_sync >= self.limit && waits_for >= self.wait_min => {
                self.recovery = match before {
                    DiskState::Recovering => (self.recovery * 2).min(RECOVERY_MAX),
                    _ => RECOVERY_MIN,
                };
                DiskState::Stalled
            }
            DiskState::Recovering if now < self.recovers_until => DiskState::Recovering,
            _ => DiskState::Healthy,
        };
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(500);

    /// The states of a disk that hangs, or not, for so many observations each.
    fn states(detector: &mut DiskStallDetector, phases: &[(bool, u32)]) -> Vec<DiskState> {
        let mut now = detector.observed_at;
        let mut states = vec![detector.state];
        for (hangs, observations) in phases {
            let began = now;
            for _ in 0..*observations {
                now += INTERVAL;
                let waits_for = if *hangs { now - began } else { Duration::from_millis(5) };
                let state = detector.observe(now, waits_for, INTERVAL);
                if states.last() != Some(&state) {
                    states.push(state);
                }
            }
        }
        states
    }

    fn detector() -> DiskStallDetector {
        DiskStallDetector::new(&config::Raft::default())
    }

    use DiskState::{Healthy, Recovering, Stalled};

    #[test]
    fn a_disk_is_stalled_after_the_time_of_an_election_and_healthy_after_recovery() {
        let mut detector = detector();
        assert_eq!(states(&mut detector, &[(true, 4), (false, 10)]), [Healthy]);
        assert_eq!(states(&mut detector, &[(true, 5), (true, 300)]), [Healthy, Stalled]);
        assert_eq!(states(&mut detector, &[(false, 100)]), [Stalled, Recovering]);
        assert_eq!(states(&mut detector, &[(false, 100)]), [Recovering, Healthy]);
    }

    #[test]
    fn a_disk_that_stalls_again_recovers_for_longer() {
        let mut detector = detector();
        let phases = [(true, 4), (false, 2)].repeat(4);
        assert_eq!(states(&mut detector, &phases), [Healthy, Stalled]);
        states(&mut detector, &[(false, 20)]);
        assert_eq!((detector.state, detector.recovery), (Recovering, RECOVERY_MIN));
        states(&mut detector, &[(true, 10), (false, 20)]);
        assert_eq!((detector.state, detector.recovery), (Recovering, RECOVERY_MIN * 2));
        assert_eq!(
            states(&mut detector, &[(false, 400), (true, 10)]),
            [Recovering, Healthy, Stalled]
        );
        assert_eq!(detector.recovery, RECOVERY_MIN);
    }

    /// Seed 7032 of `swarm` failed because of that.
    #[test]
    fn a_slow_disk_under_load_is_not_stalled() {
        let mut detector = detector();
        for _ in 0..100 {
            let now = detector.observed_at + INTERVAL;
            assert_eq!(detector.observe(now, INTERVAL * 3 / 2, INTERVAL), Healthy);
        }
        assert_eq!(states(&mut detector, &[(true, 5)]), [Healthy, Stalled]);
    }

    #[test]
    fn a_suspended_process_does_not_mean_a_stalled_disk() {
        let mut detector = detector();
        let hour = Duration::from_secs(3600);
        assert_eq!(detector.observe(detector.observed_at + hour, hour, INTERVAL), Healthy);
    }
}
