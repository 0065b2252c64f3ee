//! The leader's proposal of [`Op::StartHistory`], which writes the [`History`](node_model::stream::History) row.
//!
//! It is due in a group without that row, and again after each restore or forced recovery. It is committed before the
//! next write is submitted. So every write to a new cluster has a commit time, and every incarnation token is checked
//! against the last restore, while the entries of a backup are replayed with the row that they were first applied with.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Instant};
use node_model::stream::{Command, Op, Tiered};

use super::{Group, propose::ProposeError};

/// How long one attempt waits for its outcome.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

impl Group {
    /// Commits [`Op::StartHistory`], unless the row is current.
    ///
    /// # Errors
    /// Never [`ProposeError::Unknown`]: the error is that of the command that waits, which is not submitted.
    pub(crate) async fn start_history(&self, now_ms: u64, deadline: Instant) -> Result<(), ProposeError> {
        let starting = async {
            let _turn = self.history_start.turn.lock().await;
            if self.has_current_history() {
                return Ok(());
            }
            let restores = self.machine.cluster.restores();
            let op = Op::StartHistory { restores };
            let command = Command::new(Tiered::placeholder_stream(), op, Bytes::new());
            self.submit(&command, now_ms).await?.outcome().await.map(drop)
        };
        match rt::timeout_at(deadline.min(Instant::now() + ATTEMPT_TIMEOUT), starting).await {
            Ok(Err(ProposeError::Unknown(_))) | Err(rt::Elapsed) => Err(ProposeError::NotLeader),
            Ok(result) => result,
        }
    }

    /// Whether the row exists and names the last restore.
    pub(crate) fn has_current_history(&self) -> bool {
        let (is_done, restores) = (&self.history_start.is_done, self.machine.cluster.restores());
        let history = || self.machine.state().history();
        if !is_done.load(Ordering::Relaxed) && history().is_some_and(|row| row.restores == restores) {
            is_done.store(true, Ordering::Relaxed);
        }
        is_done.load(Ordering::Relaxed)
    }
}
