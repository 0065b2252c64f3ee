//! Proposals: a command goes into the log of its group, and its outcome comes back. There are three endings: an outcome, certainly not
//! stored, or unknown.

use std::sync::atomic::Ordering;

use net::rt::{self, Instant};
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use crate::replication::{
    Groups,
    adapter::types::{Envelope, ProposalResponder, Types},
    group::Group,
};
use crate::stream::{Command, Outcome};

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Certainly not stored: this node does not lead the group, or cannot be sure that it does.
    #[error("this node does not lead the group")]
    NotLeader,
    /// Certainly not stored: too much is under way.
    #[error("too many proposals are under way, or too many bytes in them")]
    Overloaded,
    /// Certainly not stored: the journal holds as much of the group as it may, because the cold store does not take it.
    #[error("the cold store is behind, and the journal holds as much as it may")]
    ColdBehind,
    /// Certainly not stored: the disk is nearly full.
    #[error("the disk is nearly full")]
    DiskFull,
    /// Certainly not stored: the node is ending.
    #[error("the node is ending")]
    Stopped,
    /// It may be stored, now or later.
    #[error("whether it is stored is unknown: {0}")]
    Unknown(String),
}

impl ProposeError {
    /// The outcome did not come before the deadline.
    pub(crate) fn deadline_passed() -> Self {
        Self::Unknown("no majority stored it before the deadline".into())
    }
}

/// A command that was submitted to the log.
pub(crate) struct Proposal(oneshot::Receiver<ClientWriteResult<Types>>);

impl Proposal {
    /// Waits for the outcome.
    ///
    /// # Errors
    /// When there is none; see [`ProposeError`].
    pub(crate) async fn outcome(self) -> Result<Outcome, ProposeError> {
        match self.0.await {
            Ok(Ok(written)) => {
                let outcome = written.data.0;
                outcome.ok_or_else(|| ProposeError::Unknown("it was no command".into()))
            }
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
            Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
            Err(_) => Err(ProposeError::Unknown("this node stopped before the answer came".into())),
        }
    }
}

impl Groups {
    /// Proposes a command to a group that this node leads, stamped with its time, and waits for the outcome.
    ///
    /// # Errors
    /// When there is no outcome; see [`ProposeError`].
    pub async fn propose(&self, group: u32, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let now_ms = self.shared.clock.now_ms();
        self.group(group).propose(command, now_ms, deadline).await
    }

    /// Submits a command to the log of a group that this node leads, stamped with its time. Commands submitted after this has returned come
    /// later in the log.
    ///
    /// # Errors
    /// When the log did not take it; see [`ProposeError`].
    pub(crate) async fn submit(&self, group: u32, command: Command) -> Result<Proposal, ProposeError> {
        self.group(group).submit(command, self.shared.clock.now_ms()).await
    }
}

impl Group {
    /// The time for the next stamp when this node's clock shows `clock_ms`: never before what was stamped or applied.
    pub(super) fn now_ms(&self, clock_ms: u64) -> u64 {
        let applied = self.machine.state().position.last_now_ms;
        clock_ms.max(applied).max(self.stamped_ms.load(Ordering::Acquire))
    }

    /// Proposes a command, stamped with this time, or the last stamp of the group if that is later.
    pub(super) async fn propose(
        &self,
        command: Command,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let proposal = self.submit(command, now_ms).await?;
        rt::timeout_at(deadline, proposal.outcome())
            .await
            .unwrap_or_else(|rt::Elapsed| Err(ProposeError::deadline_passed()))
    }

    async fn submit(&self, mut command: Command, now_ms: u64) -> Result<Proposal, ProposeError> {
        if self.fatal.reason().is_some() {
            return Err(ProposeError::Stopped);
        }
        // The roster is small, and operations are needed most when space is short.
        let takes_space = !command.body.is_empty() && !command.stream.is_reserved();
        if takes_space && self.machine.is_full() {
            return Err(ProposeError::ColdBehind);
        }
        if takes_space && self.machine.journal.is_short_of_space() {
            return Err(ProposeError::DiskFull);
        }
        let overloaded = |_| ProposeError::Overloaded;
        let proposal = self.proposals.clone().try_acquire_owned().map_err(overloaded)?;
        let len = u32::try_from(command.body.len()).unwrap_or(u32::MAX);
        let bytes = self
            .body_bytes
            .clone()
            .try_acquire_many_owned(len)
            .map_err(overloaded)?;
        command.now_ms = now_ms.max(self.stamped_ms.fetch_max(now_ms, Ordering::AcqRel));
        let (meta, body) = command.encode();
        let (responder, answer) = ProposalResponder::new([proposal, bytes]);
        match self
            .raft
            .client_write_ff(Envelope { meta, body }, Some(responder))
            .await
        {
            Ok(()) => Ok(Proposal(answer)),
            // openraft stopped before it took the command.
            Err(Fatal::Stopped) => Err(ProposeError::Stopped),
            Err(error) => Err(ProposeError::Unknown(self.failed(error))),
        }
    }
}
