//! Heartbeat timer: one for all groups of a node.
//!
//! openraft has a heartbeat timer in every group, and they fire at different times. So these timers are off, and one
//! timer sends the heartbeats of all groups that this node leads: those for one peer share frames. In between it checks
//! groups without a leader when their [election timers](super::election) are due.
//!
//! A leader without a quorum pauses its heartbeats from time to time, or the followers that it still reaches would never vote for another.
//! The first pause comes late: after a short partition the followers may still wait for this leader, and its next heartbeat ends the outage.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use net::rt::{self, Instant, Quantum};
use openraft::async_runtime::watch::WatchReceiver;

use super::election::ElectionTimer;
use crate::replication::group::{Group, Leader};
use crate::ticks::Ticks;

/// Heartbeats sent before other tasks may run: tokio limits what a task does in one go, and then every channel seems full.
const AT_ONCE: Quantum = Quantum::new(1..=64);

/// For so many times `raft.election_max`, a leader without a quorum sends heartbeats, and then pauses them, in turns. Followers wait up to
/// twice `raft.election_max`, and TCP may need as long again to deliver what a partition has delayed.
const PHASE_ELECTIONS: u32 = 4;

/// The term in which this node last led a group, and when it first noticed that.
#[derive(Clone, Copy)]
struct Tenure {
    term: u64,
    since: Instant,
}

/// Whether a leader pauses its heartbeats, after so long without a quorum.
fn is_pause(without_quorum: Duration, election_max: Duration) -> bool {
    without_quorum.as_micros() / (election_max * PHASE_ELECTIONS).as_micros() % 2 == 1
}

/// Sends the heartbeats of all groups, until it is aborted. `interval` is at most half of the shortest time after which a follower may ask
/// for votes, so that its timer is checked by then.
pub(crate) async fn run(groups: Vec<Arc<Group>>, interval: Duration, ticks: Ticks) {
    let timer = |group: &Arc<Group>| ElectionTimer::new(group.timeouts);
    let mut timers: Vec<_> = groups.iter().map(timer).collect();
    let mut tenures = vec![None; groups.len()];
    let mut next_heartbeat = ticks.next(interval);
    loop {
        let next_timer = timers.iter().filter_map(|timer| timer.due).min();
        rt::sleep_until(next_timer.map_or(next_heartbeat, |due| due.min(next_heartbeat))).await;
        let now = Instant::now();
        let is_heartbeat = now >= next_heartbeat;
        if is_heartbeat {
            // Missed heartbeats are not made up for: there would be no time for an answer in between.
            next_heartbeat = ticks.next(interval);
        }
        for (number, (group, timer)) in groups.iter().zip(&mut timers).enumerate() {
            if is_heartbeat && number % AT_ONCE.get() == AT_ONCE.get() - 1 {
                rt::yield_now().await;
            }
            let leads = group.leader() == Leader::ThisNode;
            if is_heartbeat {
                let pauses = leads && is_pause(group.without_quorum(&mut tenures[number], now), group.timeouts.silence);
                group.pauses_heartbeats.store(pauses, Ordering::Relaxed);
                let needs_own_timer = leads && !pauses && !group.send_heartbeats();
                let config = group.raft.runtime_config();
                // Setting it wakes the group, even if nothing changes.
                if config.is_tick_enabled() != needs_own_timer {
                    config.tick(needs_own_timer);
                }
            }
            if leads {
                // When this node no longer leads, its election timer starts from here.
                group.last_heard.note(now);
                timer.due = None;
            } else if is_heartbeat || timer.due.is_some_and(|due| due <= now) {
                timer.check(group, now, next_heartbeat);
            }
        }
    }
}

impl Group {
    /// How long this leader has been without a quorum: since one last responded, or else since its election.
    fn without_quorum(&self, tenure: &mut Option<Tenure>, now: Instant) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let term = metrics.current_term;
        let current = tenure.filter(|it| it.term == term);
        let elected = tenure.insert(current.unwrap_or(Tenure { term, since: now })).since;
        if metrics.membership_config.membership().voter_ids().eq([self.member_id]) {
            return Duration::ZERO;
        }
        now.saturating_duration_since(metrics.last_quorum_acked.map_or(elected, |acked| acked.0))
    }

    /// Sends heartbeats. `false`: the group's queue is full, and openraft's own timer has to do it. Other groups don't wait for this one.
    fn send_heartbeats(&self) -> bool {
        self.is_triggered(self.raft.trigger().heartbeat().now_or_never())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_sends_and_pauses_in_turns() {
        let pauses = [0, 5999, 6000, 11_999, 12_000, 18_000]
            .map(|ms| is_pause(Duration::from_millis(ms), Duration::from_millis(1500)));
        assert_eq!(pauses, [false, false, true, true, false, true]);
    }
}
