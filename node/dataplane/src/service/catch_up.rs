//! Catch-up: whether this node has applied what its groups have committed.
//!
//! | state of a replica | ends when | `/readyz/serving` | a read waits for it |
//! |---|---|---|---|
//! | starting | it has applied a read index | 503 | [`LAG_MAX`] |
//! | current | an entry is not applied [`LAG_MAX`] after it was known to be committed | 200 | [`LAG_MAX`] |
//! | behind | it has applied a read index | 503 | [`WAIT_WHILE_BEHIND`] |
//!
//! Lag is measured in time, since one entry may hold anything from a few bytes to a whole body. Heartbeats carry the leader's commit
//! index, so a current replica is monitored without any request. A group that is not local is current once its leader has provided a read
//! index.

use std::time::Duration;

use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_raftstore::replication::{GroupError, Leader};

use super::{
    error::ReadError,
    leaders::{LeaderError, Leaders},
    replica_states::{BEHIND, CURRENT, STARTING},
};

/// The lag beyond which a replica is behind.
const LAG_MAX: Duration = Duration::from_secs(4);

/// How long a read waits for a replica that is behind: it may be about to catch up.
const WAIT_WHILE_BEHIND: Duration = Duration::from_secs(1);

/// How long a probe waits for a replica. Less than [`LAG_MAX`], so that readiness does not flap.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two measurements of the lag.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The state of a replica, as in the table above.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Currency {
    Starting,
    Current,
    Behind,
}

/// Why a replica on this node is not known to be current.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CatchUpError {
    #[error(transparent)]
    Leader(#[from] LeaderError),
    #[error("this node has not caught up")]
    Lagging,
    /// The replica has stopped or failed.
    #[error(transparent)]
    Replica(#[from] GroupError),
}

/// Measures for how long a committed entry has not been applied.
#[derive(Debug, Default)]
struct LagTimer {
    /// A number of committed entries that exceeds the applied ones, and since when it is known.
    pending: Option<(u64, Instant)>,
}

impl LagTimer {
    /// Takes the numbers of committed and of applied entries, and returns the lag.
    fn observe(&mut self, now: Instant, committed: u64, applied: u64) -> Duration {
        let pending = self.pending.filter(|(entries, _)| *entries > applied);
        self.pending = pending.or((committed > applied).then_some((committed, now)));
        self.pending
            .map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since))
    }
}

impl Leaders {
    /// Waits until reads on this node see a committed entry, as long as a request that came at `began` may wait.
    pub(super) async fn wait_applied(
        &self,
        group: GroupId,
        index: u64,
        began: Instant,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let now = Instant::now();
        let mut until = match self.catch_up.state(group) {
            BEHIND => now + WAIT_WHILE_BEHIND,
            _ => (began + LAG_MAX).max(now + WAIT_WHILE_BEHIND),
        };
        let mut applied = std::pin::pin!(self.groups.wait_readable(group, index));
        loop {
            until = until.min(deadline);
            if let Ok(result) = self.while_reachable(group, began, until, &mut applied).await {
                return result.map_err(|error| ReadError::Unavailable {
                    because: error.to_string(),
                });
            }
            // No other node is ahead of the leader, so there a retry elsewhere would not help.
            let leads = self.groups.leader(group) == Leader::ThisNode;
            if !leads || Instant::now() >= self.may_wait(group, began, deadline) {
                let because = format!("this node has not caught up with group {group} in time; use another node");
                return Err(ReadError::Unavailable { because });
            }
            until = Instant::now() + WAIT_WHILE_BEHIND;
        }
    }

    /// Confirms the leader of a group and, unless the replica here is current, that it applies the read index before the deadline.
    ///
    /// # Errors
    /// Which of the two failed.
    pub async fn confirm_current(&self, group: GroupId, deadline: Instant) -> Result<(), CatchUpError> {
        let index = self.read_index(group, deadline).await?.index;
        if self.catch_up.state(group) == CURRENT {
            return Ok(());
        }
        self.catch_up_to(group, index, deadline).await
    }

    async fn catch_up_to(&self, group: GroupId, index: u64, deadline: Instant) -> Result<(), CatchUpError> {
        self.note_reached(group);
        let applied = rt::timeout_at(deadline, self.groups.wait_readable(group, index)).await;
        applied.map_err(|rt::Elapsed| CatchUpError::Lagging)??;
        debug_assert!(
            !self.groups.may_miss(group, index),
            "a replica counts as current before entry {index} is applied"
        );
        self.catch_up.caught_up(group);
        Ok(())
    }

    /// Whether the replica here has caught up since the start, and has not fallen behind.
    pub fn is_caught_up(&self, group: GroupId) -> bool {
        self.catch_up.state(group) == CURRENT
    }

    /// The state of the replica here.
    pub fn currency(&self, group: GroupId) -> Currency {
        match self.catch_up.state(group) {
            STARTING => Currency::Starting,
            BEHIND => Currency::Behind,
            _ => Currency::Current,
        }
    }

    /// Monitors the lag of all replicas until it is dropped.
    pub(super) async fn monitor_lag(&self) {
        let mut timers: Vec<LagTimer> = self.groups.ids().map(|_| LagTimer::default()).collect();
        loop {
            for (group, timer) in (0..).map(GroupId).zip(&mut timers) {
                if !self.groups.is_local(group) {
                    *timer = LagTimer::default();
                    continue;
                }
                let committed = self.groups.committed_entries(group);
                let applied = self.groups.view(group).applied_next();
                if timer.observe(Instant::now(), committed, applied) >= LAG_MAX {
                    self.catch_up.fell_behind(group);
                }
            }
            let deadline = Instant::now() + PROBE_TIMEOUT;
            let lagging = self.groups.ids().filter(|group| !self.is_caught_up(*group));
            join_all(lagging.map(async |group| {
                let index = self.commit_index(group, deadline).await?;
                self.catch_up_to(group, index, deadline).await
            }))
            .await;
            self.groups.ticks().wait(CHECK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_age_of_a_commit_that_is_not_applied() {
        // One observation a second: committed and applied entries, and the expected lag in seconds.
        type Step = (u64, u64, u64);
        let table: [(&str, &[Step]); 4] = [
            ("idle", &[(5, 5, 0), (5, 5, 0)]),
            ("busy, and keeping up", &[(100, 0, 0), (200, 100, 0), (300, 250, 0)]),
            ("stuck on one entry", &[(6, 5, 0), (6, 5, 1), (6, 5, 2), (6, 6, 0)]),
            (
                "slow",
                &[(100, 0, 0), (200, 40, 1), (300, 80, 2), (400, 120, 0), (500, 160, 1)],
            ),
        ];
        for (name, observations) in table {
            let mut timer = LagTimer::default();
            for (second, &(committed, applied, expected)) in (0..).zip(observations) {
                let now = Instant::from_nanos(0) + Duration::from_secs(second);
                let lag = timer.observe(now, committed, applied);
                assert_eq!(lag, Duration::from_secs(expected), "{name}, second {second}");
            }
        }
    }
}
