//! Release of a replica: its rows, bytes and log are deleted, once the group no longer counts on them.
//!
//! 1. The node stops accepting entries and Raft snapshots.
//! 2. The leader commits an entry on the condition that the node is no member, and returns its applied position. So no quorum includes
//!    what the node has acknowledged before step 1.
//! 3. The node installs a Raft snapshot without rows at that position, which completes the release.
//!
//! The vote and the last log id remain. Without them, released replicas could elect a former member that has missed its removal.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use net::rt;
use node_membership::peer::{Message, PeerError};
use node_model::ids::MemberId;
use node_model::stream::BadFormat;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::Precondition;
use openraft::storage::Snapshot;
use serde::{Deserialize, Serialize};

use crate::replication::{
    adapter::{
        shapes,
        types::{Payload, Vote},
    },
    applier::GroupSnapshot,
    error::{GroupError, RequestError},
    group::{Group, locality::Members},
    snapshot::incoming::IncomingSnapshot,
    state_machine::position::{AppliedPosition, meta_of},
    transport::wire,
};

/// The payload of [`Message::Release`].
#[derive(Debug, Serialize, Deserialize)]
struct ReleaseRequest {
    member: MemberId,
    /// The term of its vote.
    term: u64,
}

/// The leader's confirmation that a node is no member.
#[derive(Debug, Serialize, Deserialize)]
struct Confirmation {
    #[serde(with = "shapes")]
    vote: Vote,
    /// Past an entry that was proposed after the request.
    position: AppliedPosition,
}

/// Why a replica was not released.
#[derive(Debug, thiserror::Error)]
pub(in crate::replication) enum ReleaseError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Malformed(#[from] BadFormat),
    #[error("this node has seen a later term than that of the leader")]
    Outdated,
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl Group {
    /// Releases the replica, if the leader confirms that this node is no member.
    pub(in crate::replication) async fn release(&self, leader: MemberId) -> Result<(), ReleaseError> {
        let _turn = self.snapshots.turn.lock().await;
        self.locality.close().await;
        self.update_locality();
        let released = match self.ask_for_confirmation(leader).await {
            Ok(confirmation) => self.vacate(confirmation).await,
            Err(error) => Err(error),
        };
        if !matches!(released, Err(ReleaseError::Group(_))) {
            self.locality.reopen();
        }
        released
    }

    async fn ask_for_confirmation(&self, leader: MemberId) -> Result<Confirmation, ReleaseError> {
        let request = ReleaseRequest {
            member: self.member_id,
            term: self.raft.metrics().borrow_watched().current_term,
        };
        let (parts, timeout) = (wire::encode(&request, Vec::new()), self.network.deadline);
        let asking = self
            .transport
            .request(leader, Message::Release, self.number, parts, timeout);
        Ok(wire::decode_answer("confirmation of a release", &asking.await?)?)
    }

    async fn vacate(&self, Confirmation { vote, position }: Confirmation) -> Result<(), ReleaseError> {
        debug_assert!(
            !Members::of(&position.membership).all.contains(&self.member_id),
            "a member of group {} releases its replica",
            self.number
        );
        let unfinished = self.snapshots.incoming().take();
        drop(unfinished);
        self.snapshots.progress.store(0, Ordering::Relaxed);
        let snapshot = Snapshot {
            meta: meta_of(&position),
            snapshot: GroupSnapshot::Received(Box::new(IncomingSnapshot::released(&self.machine, position))),
        };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        installed.map_err(|error| self.failed(error))?;
        debug_assert!(
            !self.machine.is_released()
                || !self
                    .machine
                    .visibly(|state| state.hot_bytes() > 0 || !state.tiers().objects().is_empty()),
            "the released replica of group {} still has data",
            self.number
        );
        self.machine.is_released().then_some(()).ok_or(ReleaseError::Outdated)
    }

    /// Handles [`Message::Release`].
    ///
    /// # Errors
    /// If the sender is a member, or this node cannot confirm the opposite.
    pub(in crate::replication) async fn confirm_release(&self, payload: &Bytes) -> Result<Vec<Bytes>, RequestError> {
        let (ReleaseRequest { member, term }, _) = wire::decode("release", payload)?;
        let own_term = self.leading_term().ok_or(RequestError::NotLeader)?;
        if term > own_term {
            // It was a candidate before it was cut off. It accepts nothing from an earlier term, so the group moves on to a later one.
            self.transfer_to_any(self.timeouts.lease).await;
            return Err(RequestError::NotLeader);
        }
        let members = self.raft.metrics().borrow_watched().membership_config.clone();
        if Members::of(&members).all.contains(&member) {
            return Err(RequestError::StillMember(member.node()));
        }
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *members.log_id(),
        };
        let same = members.membership().clone();
        let committing = self.raft.append_membership(same, Payload::Blank, [unchanged]);
        match rt::timeout(self.network.deadline, committing).await {
            Ok(Ok(_)) => {}
            Ok(Err(RaftError::Fatal(error))) => return Err(self.failed(error).into()),
            Ok(Err(RaftError::APIError(_))) | Err(rt::Elapsed) => return Err(RequestError::NotLeader),
        }
        let position = self.machine.state().position().clone();
        if Members::of(&position.membership).all.contains(&member) {
            return Err(RequestError::StillMember(member.node()));
        }
        let covers = |vote: &Vote| {
            position
                .applied
                .is_some_and(|id| id.leader_id.term == vote.leader_id.term)
        };
        let vote = self.leading_vote().filter(covers).ok_or(RequestError::NotLeader)?;
        Ok(wire::encode_answer(&Confirmation { vote, position }))
    }

    /// Transfers the leadership to a voter that has responded within this time, if there is one.
    async fn transfer_to_any(&self, response_age_max: Duration) {
        let is_successor = |voter: &MemberId| *voter != self.member_id && self.is_up_to_date(*voter, response_age_max);
        if let Some(successor) = self.voters().into_iter().find(is_successor) {
            self.transfer(successor).await;
        }
    }
}
