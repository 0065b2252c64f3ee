//! Responses to the Raft messages of other nodes.

use std::time::Duration;

use bytes::Bytes;
use net::rt;
use node_membership::peer::Message;
use serde::Serialize;

use super::Group;
use crate::replication::{
    adapter::{shapes::Shaped, types::Vote},
    error::RequestError,
    transport::wire::{self, AppendResponse, Appended, TransferRequest, VoteRequest, decode},
};

/// Long-pollers and local readers are not always present. For so long after the last one, commits reach the replica without delay.
const READERS_RETURN_WITHIN: Duration = Duration::from_secs(10);

impl Group {
    /// Responds to a Raft message. After an error, nothing was done.
    pub(crate) async fn handle(&self, message: Message, payload: Bytes) -> Result<Vec<Bytes>, RequestError> {
        match message {
            Message::AppendEntries => {
                let arrived = rt::Instant::now();
                let request = wire::decode_append(&payload)?;
                drop(payload);
                if !self.has_space_for(&request) {
                    return Err(RequestError::DiskFull);
                }
                let admitted = self.locality.admit_append().filter(|_| !self.machine.is_released());
                // openraft rejects a deposed leader, which may have no other way to learn that it is.
                if admitted.is_none() && self.machine.log.state().vote.is_none_or(|own| own <= request.vote) {
                    return Err(RequestError::Released);
                }
                let appended = self.raft.append_entries(request).await.map(AppendResponse::from);
                self.locality.note_progress();
                if !matches!(appended, Ok(AppendResponse::HigherVote(_))) {
                    self.last_heard.note(arrived);
                }
                let appended = Appended {
                    response: appended.map_err(|error| self.raft_failed(error))?,
                    may_delay_commits: !self.has_had_readers(arrived),
                };
                Ok(appended.encode())
            }
            Message::Vote | Message::PreVote => {
                let (Shaped(mut request), _) = decode::<Shaped<VoteRequest>>("RequestVote", &payload)?;
                let is_transfer = request.leadership_transfer_from.is_some();
                // A leader that transfers its leadership has given up its lease.
                if is_transfer {
                    request.leadership_transfer_from = self.predecessor_of(&request.vote);
                } else if rt::Instant::now() < self.votes_from {
                    return Err(RequestError::VoteWithheld);
                }
                if message == Message::PreVote {
                    self.order_pre_votes(&request)?;
                }
                let voted = match message {
                    Message::Vote => self.raft.vote(request).await,
                    _ => self.raft.pre_vote(request).await,
                };
                if message == Message::Vote && voted.as_ref().is_ok_and(|response| response.vote_granted) {
                    debug_assert!(
                        is_transfer || self.votes_from <= rt::Instant::now(),
                        "a vote breaks the promise of an earlier process"
                    );
                    self.last_heard.note(rt::Instant::now());
                }
                answer(voted.map(Shaped).map_err(|error| self.raft_failed(error)))
            }
            Message::TransferLeader => {
                let (Shaped(request), _) = decode::<Shaped<TransferRequest>>("transfer", &payload)?;
                let transferred = self.raft.handle_transfer_leader(request).await;
                answer(transferred.map(Shaped).map_err(|error| self.failed(error)))
            }
            Message::SnapshotPiece => {
                let (piece, tail) = decode::<wire::Piece>("snapshot", &payload)?;
                drop(payload);
                let (arrived, sender) = (rt::Instant::now(), piece.vote);
                let reply = Box::pin(self.receive_piece(piece, tail)).await;
                self.locality.note_progress();
                // The leader extends its lease by this reply, as by that to an AppendEntries.
                if matches!(reply, Ok(wire::PieceReply::Done(vote)) if vote == sender) {
                    self.last_heard.note(arrived);
                }
                answer(reply)
            }
            Message::SnapshotOffer => {
                let offer = wire::Offer::decode(&payload)?;
                answer(self.receive_offer(offer).await)
            }
            other => Err(RequestError::NotRaft(other)),
        }
    }

    /// The leader that has transferred its leadership to a candidate, which the wire format omits: it is the leader of
    /// the preceding term. openraft overrides a lease only if it belongs to that leader.
    fn predecessor_of(&self, candidate: &Vote) -> Option<Vote> {
        let own = self.machine.log.state().vote?.leader_id;
        let precedes = candidate.leader_id.term.checked_sub(1) == Some(own.term);
        precedes.then(|| Vote::new_committed(own.term, own.voted_for))
    }

    /// Lets either a pre-vote or this node's own succeed. If both did, they would split the vote.
    fn order_pre_votes(&self, request: &VoteRequest) -> Result<(), RequestError> {
        if self.takes_precedence_over(request) {
            return Err(RequestError::PreVotesCrossed);
        }
        // This precedes openraft's decision, during which this node's turn may come.
        if request.last_log_id >= self.machine.log.state().last() {
            self.yields_until.note(rt::Instant::now() + self.timeouts.stagger / 2);
        }
        Ok(())
    }

    /// Whether a pre-vote has crossed this node's own, and must yield to it.
    fn takes_precedence_over(&self, request: &VoteRequest) -> bool {
        self.pre_votes_until
            .get()
            .is_some_and(|until| rt::Instant::now() < until)
            && self.member_id < request.vote.leader_id.voted_for
            && self.machine.log.state().last() >= request.last_log_id
    }

    /// Whether this replica has recently had readers that do not ask the leader for a read index.
    fn has_had_readers(&self, now: rt::Instant) -> bool {
        if self.machine.observer.has_waiters(self.number) {
            self.last_read.note(now);
        }
        self.last_read.get().is_some_and(|at| now < at + READERS_RETURN_WITHIN)
    }
}

fn answer(result: Result<impl Serialize, impl Into<RequestError>>) -> Result<Vec<Bytes>, RequestError> {
    result.map(|answer| wire::encode_answer(&answer)).map_err(Into::into)
}
