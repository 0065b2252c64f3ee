//! Proposals: a command goes into the log of its group, and its outcome comes back. There are three endings: an outcome, certainly not
//! stored, or unknown.

use std::sync::atomic::Ordering;

use net::rt::{self, Instant};
use node_model::stream::{Command, Op, Outcome};
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use super::{Group, PROPOSALS};
use crate::replication::adapter::types::{Envelope, ProposalResponder, Types};

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Certainly not stored: this node does not lead the group, or cannot be sure that it does.
    #[error("this node is not the leader of the group")]
    NotLeader,
    /// Certainly not stored: too much is under way.
    #[error("too many proposals or bytes in flight")]
    Overloaded,
    /// Certainly not stored: the journal holds as much of the group as it may, because the cold store does not take it.
    #[error("tiering to the object store is behind, and the group has reached its limit in the journal")]
    ColdBehind,
    /// Certainly not stored: the disk is nearly full.
    #[error("the disk is nearly full")]
    DiskFull,
    /// Certainly not stored: the node is ending.
    #[error("this node is shutting down")]
    Stopped,
    /// It may be stored, now or later.
    #[error("the outcome of the write is unknown: {0}")]
    Unknown(String),
}

impl ProposeError {
    /// The outcome did not come before the deadline.
    pub fn deadline_passed() -> Self {
        Self::Unknown("timed out waiting for a quorum".into())
    }
}

/// A command that was submitted to the log.
pub struct Proposal(oneshot::Receiver<ClientWriteResult<Types>>);

impl Proposal {
    /// Waits for the outcome.
    ///
    /// # Errors
    /// When there is none; see [`ProposeError`].
    pub async fn outcome(self) -> Result<Outcome, ProposeError> {
        match self.0.await {
            Ok(Ok(written)) => {
                let outcome = written.data.0;
                outcome.ok_or_else(|| ProposeError::Unknown("the applied entry has no command".into()))
            }
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
            Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
            Err(_) => Err(ProposeError::Unknown(
                "this node stopped before the entry was applied".into(),
            )),
        }
    }
}

impl Group {
    /// The time for the next stamp when this node's clock shows `clock_ms`: never before what was stamped or applied.
    pub(crate) fn now_ms(&self, clock_ms: u64) -> u64 {
        let applied = self.machine.state().position().last_now_ms;
        clock_ms.max(applied).max(self.stamped_ms.load(Ordering::Acquire))
    }

    /// Proposes a command, stamped with this time, or the last stamp of the group if that is later.
    pub(crate) async fn propose(
        &self,
        command: Command,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let proposal = self.submit(&command, now_ms).await?;
        rt::timeout_at(deadline, proposal.outcome())
            .await
            .unwrap_or_else(|rt::Elapsed| Err(ProposeError::deadline_passed()))
    }

    /// Sets the time of a command. One that may delete a snapshot that its row does not record is made to record it.
    fn stamp(&self, mut command: Command, now_ms: u64) -> Command {
        let may_delete_snapshot = match command.op {
            Op::Expire | Op::SetRetention(_) | Op::Delete(_) | Op::Import(_) => true,
            // The option enlarges the entry, and a lookup of the row would wait for the group's lock.
            Op::Append(_) => self.machine.has_unrecorded_snapshots.load(Ordering::Relaxed),
            _ => false,
        };
        command.options.lifecycle.records_snapshot |= may_delete_snapshot;
        command.now_ms = now_ms;
        command
    }

    pub(crate) async fn submit(&self, command: &Command, now_ms: u64) -> Result<Proposal, ProposeError> {
        if self.fatal.reason().is_some() {
            return Err(ProposeError::Stopped);
        }
        // The roster is small, and operations are needed most when space is short.
        let takes_space = !command.body.is_empty() && !command.stream.is_reserved();
        if takes_space && self.machine.is_full() {
            return Err(ProposeError::ColdBehind);
        }
        if takes_space && self.machine.journal.refuses_append() {
            return Err(ProposeError::DiskFull);
        }
        let rewinds = command.op == Op::RewindTime;
        if rewinds && self.stamped_ms.load(Ordering::Acquire) > now_ms.saturating_add(Op::AHEAD_MS_MAX) {
            self.stamped_ms.store(now_ms, Ordering::Release);
            // A command that was stamped before must not follow this one, or it would advance the time again.
            drop(Box::pin(self.proposals.acquire_many(PROPOSALS.get() as u32)).await);
        }
        let overloaded = |_| ProposeError::Overloaded;
        let proposal = self.proposals.clone().try_acquire_owned().map_err(overloaded)?;
        let len = u32::try_from(command.body.len()).unwrap_or(u32::MAX);
        let bytes = self
            .body_bytes
            .clone()
            .try_acquire_many_owned(len)
            .map_err(overloaded)?;
        let now_ms = now_ms.max(self.stamped_ms.fetch_max(now_ms, Ordering::AcqRel));
        let (meta, body) = self.stamp(command.clone(), now_ms).encode();
        let (responder, answer) = ProposalResponder::new([proposal, bytes]);
        match self
            .raft
            .client_write_ff(Envelope { meta, body }, Some(responder))
            .await
        {
            Ok(()) => Ok(Proposal(answer)),
            // openraft stopped before it took the command.
            Err(Fatal::Stopped) => Err(ProposeError::Stopped),
            Err(error) => Err(ProposeError::Unknown(self.failed(error).to_string())),
        }
    }
}
