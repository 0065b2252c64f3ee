//! Heartbeat timer: one for all groups of a node.
//!
//! openraft has a timer in every group, which ticks five times for each heartbeat. With many groups, of which few are busy, that is most of
//! what a node does. So these timers are off, and one timer sends the heartbeats of all groups that this node leads: those for one peer
//! share frames. In between it checks groups without a leader when their [election timers](super::election) are due.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use net::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;

use super::election::ElectionTimer;
use crate::replication::group::{Group, Leader};
use crate::ticks::Ticks;

/// Heartbeats sent before other tasks may run: tokio limits what a task does in one go, and then every channel seems full.
const AT_ONCE: usize = 64;

/// Sends the heartbeats of all groups, until it is aborted. `interval` is at most half of the shortest time after which a follower may ask
/// for votes, so that its timer is checked by then.
pub(crate) async fn run(groups: Vec<Arc<Group>>, interval: Duration, ticks: Ticks) {
    let timer = |group: &Arc<Group>| ElectionTimer::new(group.timeouts);
    let mut timers: Vec<_> = groups.iter().map(timer).collect();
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
            if is_heartbeat && number % AT_ONCE == AT_ONCE - 1 {
                rt::yield_now().await;
            }
            let leads = group.leader() == Leader::ThisNode;
            if is_heartbeat {
                group.raft.runtime_config().tick(leads && !group.send_heartbeats());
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
    /// Sends heartbeats. `false`: the group's queue is full, and openraft's own timer has to do it. Other groups don't wait for this one.
    fn send_heartbeats(&self) -> bool {
        // A call to an openraft that has stopped waits for its end, and must not be cancelled.
        if self.raft.metrics().borrow_watched().running_state.is_err() {
            return false;
        }
        self.is_triggered(self.raft.trigger().heartbeat().now_or_never())
    }
}
