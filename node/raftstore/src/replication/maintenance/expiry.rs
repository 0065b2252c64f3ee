//! Expiry: proposes what time makes due: the deletion of expired streams and bytes, or the close of idle streams.
//!
//! Only the leader does, and it decides nothing: the stream state machine checks the row again by the stamped time. So
//! a leader with a wrong estimate of that time, or an old leader, proposes in vain, and a stream that was used
//! meanwhile stays.

use std::io;
use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Instant, Mutex, Quantum};
use node_model::stream::{Command, Op, Outcome, StreamName, StreamRow};

use super::availability::{Availability, STALL};
use crate::replication::{
    clock::CheckedClock,
    group::{Group, Leader, propose::ProposeError},
};
use crate::ticks::Ticks;

/// The pause between two rounds through all groups.
const INTERVAL: Duration = Duration::from_secs(1);

/// Proposals of one group at once.
const AT_ONCE: Quantum = Quantum::new(1..=64);

/// The pause after so many: other proposals go first.
const PAUSE: Duration = Duration::from_millis(20);

/// How long the outcome of a proposal is waited for. The next round proposes again.
const DEADLINE: Duration = Duration::from_secs(5);

/// Proposes what is due in the groups that this node leads. Ends if the index fails.
pub(crate) async fn run(groups: Vec<Arc<Group>>, clock: Arc<CheckedClock>, ticks: Ticks) {
    let groups: Vec<_> = groups
        .into_iter()
        .map(|group| Expiry {
            group,
            clock: &clock,
            availability: Mutex::default(),
        })
        .collect();
    // Separate from the rounds, whose duration depends on the backlog.
    let sampling = async {
        loop {
            ticks.wait(INTERVAL).await;
            groups.iter().for_each(|expiry| expiry.sample(expiry.serving_term()));
        }
    };
    let rounds = async {
        loop {
            ticks.wait(INTERVAL).await;
            for expiry in &groups {
                if let Err(error) = expiry.round().await {
                    expiry.group.fatal.fail(format!("the index failed: {error}"));
                    return;
                }
            }
        }
    };
    rt::race(sampling, rounds).await;
}

/// Expiry in one group.
struct Expiry<'a> {
    group: Arc<Group>,
    clock: &'a CheckedClock,
    availability: Mutex<Availability>,
}

impl Expiry<'_> {
    /// Proposes what is due, as long as this node leads the group and gets outcomes.
    async fn round(&self) -> io::Result<()> {
        let (group, clock) = (&self.group, self.clock);
        if group.leader() != Leader::ThisNode {
            // Its stamps are committed or void by its next term, and another leader may set the time back meanwhile.
            group.stamped_ms.store(0, Ordering::Release);
            return Ok(());
        }
        if group.machine.has_timers_to_rewind.swap(false, Ordering::Relaxed) && !self.rewind_timers().await? {
            group.machine.has_timers_to_rewind.store(true, Ordering::Relaxed);
        }
        let mut after = None;
        while group.leader() == Leader::ThisNode {
            let now_ms = group.now_ms(clock.estimate_ms());
            let due = group.machine.due_streams(after.as_ref(), now_ms, AT_ONCE.get())?;
            let proposals = due.iter().map(|(_, stream)| self.expire(stream, now_ms));
            let mut all_done = true;
            for done in join_all(proposals).await {
                all_done &= done?;
            }
            if due.len() < AT_ONCE.get() || !all_done {
                return Ok(());
            }
            // The rows of these streams may still be due. The ones behind them get their turn all the same.
            after = due.into_iter().last().map(|(key, _)| key);
            rt::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Lets the timers of streams that were used before the group's time was set back count from now. Returns whether all do.
    async fn rewind_timers(&self) -> io::Result<bool> {
        let (machine, mut after) = (&self.group.machine, None);
        loop {
            let now_ms = self.group.now_ms(self.clock.estimate_ms());
            let timed = machine.due_streams(after.as_ref(), u64::MAX - 1, AT_ONCE.get())?;
            let mut proposals = Vec::new();
            for (_, stream) in &timed {
                let row = machine.row(&mut machine.state(), stream)?;
                let is_ahead = row.is_some_and(|row| row.has_timer_after(now_ms));
                proposals.extend(is_ahead.then(|| self.propose(stream, Op::RewindTimers)));
            }
            let all_done = join_all(proposals).await.into_iter().all(|done| done);
            if timed.len() < AT_ONCE.get() || !all_done {
                return Ok(all_done);
            }
            after = timed.into_iter().last().map(|(key, _)| key);
            rt::sleep(PAUSE).await;
        }
    }

    /// Proposes what is due in a stream. Returns whether there was an outcome.
    async fn expire(&self, stream: &StreamName, now_ms: u64) -> io::Result<bool> {
        let machine = &self.group.machine;
        let idle_row = || {
            io::Result::Ok(
                machine
                    .row(&mut machine.state(), stream)?
                    .filter(|row| row.is_idle(now_ms)),
            )
        };
        if idle_row()?.is_some_and(|row| !self.may_close(&row) && row.next_expiry_ms().is_none_or(|due| due > now_ms)) {
            return Ok(true);
        }
        // Before a close, this also proves that the group commits, and applies the writes that were in flight.
        if !self.propose(stream, Op::Expire).await {
            return Ok(false);
        }
        if idle_row()?.is_some_and(|row| self.may_close(&row)) {
            return Ok(self.propose(stream, Op::CloseIdle).await);
        }
        Ok(true)
    }

    fn may_close(&self, row: &StreamRow) -> bool {
        let term = self.serving_term();
        row.lifecycle.idle_timeout_s.is_some_and(|seconds| {
            let timeout = Duration::from_secs(seconds.get().into());
            self.availability.acquire().covers(timeout, term, Instant::now())
        })
    }

    /// The term in which this node leads the group, if a quorum responds to it.
    fn serving_term(&self) -> Option<u64> {
        let group = &self.group;
        group
            .leading_term()
            .filter(|_| group.time_since_quorum() <= group.timeouts.silence)
    }

    fn sample(&self, term: Option<u64>) {
        self.availability.acquire().sample(term, Instant::now());
    }

    /// Returns whether there was an outcome.
    async fn propose(&self, stream: &StreamName, op: Op) -> bool {
        let (group, began) = (&self.group, Instant::now());
        let command = Command::new(stream.clone(), op, Bytes::new());
        let result = match self.clock.stamp_ms(group, began + DEADLINE).await {
            Some(now_ms) => group.propose(command, now_ms, began + DEADLINE).await,
            None => Err(ProposeError::NotLeader),
        };
        if result.is_err() || began.elapsed() > STALL {
            self.sample(None);
        }
        match result {
            Ok(Outcome::Alive { .. } | Outcome::Appended { .. } | Outcome::Refused(_)) => true,
            Ok(other) => {
                tracing::error!(?other, "unexpected outcome of an expiry command");
                false
            }
            Err(error) => {
                tracing::debug!(group = group.number.0, %error, "expiry failed; retrying in the next round");
                false
            }
        }
    }
}
