//! Expiry: proposes what time makes due, such as the end of an expired stream, or of bytes that are too old.
//!
//! Only the leader does, by its own clock, and it decides nothing: the stream state machine checks the row again by the stamped time. So a
//! leader with a slow clock, or an old leader, proposes in vain, and a stream that was used meanwhile stays. A leader whose clock is ahead
//! makes the time of the whole group pass (docs/operations.md).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::clock::Clock;
use net::rt::{self, Instant, Quantum};

use crate::keys::{Key, KeyRange};
use crate::replication::{
    group::{Group, Leader},
    state_machine::{StateMachine, rows::next_key},
};
use crate::stream::{Command, Op, Outcome, StreamName};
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
pub(crate) async fn run(groups: Vec<Arc<Group>>, clock: Arc<dyn Clock>, ticks: Ticks) {
    loop {
        ticks.wait(INTERVAL).await;
        for group in &groups {
            if let Err(error) = expire_due(group, &*clock).await {
                group.fatal.fail(format!("the index failed: {error}"));
                return;
            }
        }
    }
}

/// Proposes what is due in a group, as long as this node leads it and gets outcomes.
async fn expire_due(group: &Group, clock: &dyn Clock) -> io::Result<()> {
    let mut after = None;
    while group.leader() == Leader::ThisNode {
        let now_ms = group.now_ms(clock.now_ms());
        let due = group.machine.due_streams(after.as_ref(), now_ms, AT_ONCE.get())?;
        let proposals = due.iter().map(|(_, stream)| expire(group, clock, stream.clone()));
        let all_done = join_all(proposals).await.into_iter().all(|done| done);
        if due.len() < AT_ONCE.get() || !all_done {
            return Ok(());
        }
        // The rows of these streams should be gone or moved now. If not, the ones behind them still get their turn.
        after = due.into_iter().last().map(|(key, _)| key);
        rt::sleep(PAUSE).await;
    }
    Ok(())
}

/// Proposes what is due in a stream. Returns whether there was an outcome.
async fn expire(group: &Group, clock: &dyn Clock, stream: StreamName) -> bool {
    let command = Command::new(stream, Op::Expire, Bytes::new());
    let deadline = Instant::now() + DEADLINE;
    match group.propose(command, clock.now_ms(), deadline).await {
        Ok(Outcome::Alive { .. } | Outcome::Refused(_)) => true,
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

impl StateMachine {
    /// Up to `limit` streams that are due at this time, behind the key `after`, the longest due first. With the keys of their deadlines.
    ///
    /// # Errors
    /// If the index fails.
    pub(crate) fn due_streams(
        &self,
        after: Option<&Bytes>,
        now_ms: u64,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, StreamName)>> {
        let mut state = self.state();
        let mut range = KeyRange::deadlines(self.group, state.generation, now_ms);
        if let Some(after) = after {
            range.from = range.from.max(next_key(after));
        }
        let page = state.backlog.deadlines.scan(&*self.index, &range, limit)?.into_iter();
        let streams = page.map(|(key, _)| match Key::decode(&key)? {
            Key::Deadline { bucket, name, .. } => {
                let stream = StreamName::from_parts(bucket, name);
                Ok((key, stream))
            }
            _ => Err(io::Error::other("unexpected key in the deadline range of the index")),
        });
        streams.collect()
    }
}
