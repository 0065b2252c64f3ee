//! Conditional imports (`Stream-If-Unmodified`): an import that must not follow a client's write.
//!
//! The state machine stores an import only at the tail that it names, which excludes every write with data. A claim
//! leaves the tail where it is, so its writer would find the imported data in front of its own. Replicas of log format
//! 12 must all apply an import alike, so the leader evaluates the condition instead, before it proposes the import:
//!
//! 1. Claims and conditional imports take a lock until they are handed to the log, so no claim can overtake the check.
//! 2. The import waits until every claim that precedes it in the log is applied.
//! 3. The leader reads the stream's row, and rejects the import if a client has written to it.

use bytes::Bytes;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_model::stream::{Command, Op, Outcome, Refusal, StreamRow, copy::CopyStatus, group_of};
use node_raftstore::replication::Groups;
use tokio::sync::{Mutex, MutexGuard};

/// A prime, so that the lock of a name is independent of its group.
const LOCKS_PER_GROUP: u32 = 13;

/// Makes an import conditional. The state machine ignores this option of an import, so it reaches the leader without a
/// new log format.
pub fn make_conditional(import: &mut Command) {
    debug_assert!(matches!(import.op, Op::Import(_)), "it would make a producer transient");
    import.options.lifecycle.is_transient = true;
}

/// The rejection of a conditional import, if a client has written to the stream since the last import; or, before the
/// first one, has given it a `Stream-Seq`.
#[must_use]
pub fn rejection(row: &StreamRow) -> Option<Outcome> {
    let is_modified = match row.copy_status() {
        Some(status) => status == CopyStatus::Modified,
        None => row.last_seq.is_some(),
    };
    let position = Some(row.position());
    (is_modified && !row.is_tombstone).then_some(Outcome::Refused(Refusal::IfMatch { position }))
}

/// See the [module](self).
pub(super) struct ClaimOrder {
    /// Each tells whether a claim of its streams may be in the log without having been applied.
    locks: Vec<Mutex<bool>>,
}

/// What becomes of a command.
pub(super) enum Verdict<'a> {
    /// The lock must be held until the log has the command.
    Propose(MutexGuard<'a, bool>),
    Reject(Outcome),
}

impl ClaimOrder {
    pub(super) fn new(groups: u32) -> Self {
        Self {
            locks: (0..groups * LOCKS_PER_GROUP).map(|_| Mutex::new(false)).collect(),
        }
    }

    /// Whether a command is a claim or a conditional import.
    pub(super) fn concerns(command: &Command) -> bool {
        match &command.op {
            Op::Append(append) => append.is_claim(command.body_len()),
            Op::Import(_) => command.options.lifecycle.is_transient,
            _ => false,
        }
    }

    /// Precedes the proposal of a command that it [concerns](Self::concerns).
    ///
    /// # Errors
    /// Why the command cannot be proposed now. It is not stored.
    pub(super) async fn admit(
        &self,
        groups: &Groups,
        group: GroupId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Verdict<'_>, String> {
        let stream = &command.stream;
        let lock = &self.locks[group.index() * LOCKS_PER_GROUP as usize + group_of(stream, LOCKS_PER_GROUP).index()];
        let admit = async {
            let mut has_claims = lock.lock().await;
            if matches!(command.op, Op::Append(_)) {
                *has_claims = true;
                return Ok(Verdict::Propose(has_claims));
            }
            if *has_claims {
                // A barrier: it follows the claims in the log, and applies only what is due anyway.
                let barrier = Command::new(stream.clone(), Op::Expire, Bytes::new());
                groups.propose(group, barrier, deadline).await.map_err(text)?;
                *has_claims = false;
            }
            // This covers the claims that earlier leaders have proposed.
            let index = groups.read_index(group, deadline).await.map_err(text)?;
            groups.wait_applied(group, index).await.map_err(text)?;
            let row = groups.view(group).row(stream).map_err(text)?;
            let rejected = row.as_deref().and_then(rejection);
            Ok(rejected.map_or(Verdict::Propose(has_claims), Verdict::Reject))
        };
        let admitted = rt::timeout_at(deadline, admit).await;
        admitted.unwrap_or_else(|rt::Elapsed| Err("timed out waiting for earlier writes".to_owned()))
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
