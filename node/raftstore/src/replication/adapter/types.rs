//! Types that openraft is instantiated with.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use node_model::ids::MemberId;
use node_model::stream::Outcome;
use openraft::errors::{EmptyMembership, NodeNotFound};
use openraft::raft::responder::Responder;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::replication::adapter::runtime::Runtime;

/// The types of a group: one leader in each term, log ids of (term, index).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Envelope;
    type R = ApplyResult;
    type NodeId = MemberId;
    type Node = Member;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, MemberId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::impls::ChangeMembers<MemberId, Member>;
    type Payload = Payload;
    type Entry = openraft::impls::Entry<<Self::LeaderId as openraft::vote::RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// (term, index).
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
/// Term, candidate, and whether a quorum granted it.
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
/// A log id and its payload.
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
/// The payload of an entry.
pub(crate) type Payload = openraft::impls::EntryPayload<Envelope, Membership>;
/// Voters and learners.
pub(crate) type Membership = openraft::impls::Membership<MemberId, Member>;
/// Voters and learners, and the log id of their entry.
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;

/// The log id of a term and an index.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(openraft::alias::CommittedLeaderIdOf::<Types>::new(term), index)
}

/// Why voters and members do not form a membership.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidMembership {
    #[error(transparent)]
    NoVoters(#[from] EmptyMembership),
    #[error(transparent)]
    UnknownVoter(#[from] NodeNotFound<MemberId>),
}

/// Validates a membership from a peer, a disk or a backup. openraft rejects empty voter sets only in proposals.
pub(crate) fn checked_membership(
    voters: Vec<BTreeSet<MemberId>>,
    members: BTreeMap<MemberId, Member>,
) -> Result<Membership, InvalidMembership> {
    if voters.iter().any(BTreeSet::is_empty) {
        return Err(EmptyMembership {}.into());
    }
    Ok(Membership::new(voters, members)?)
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Its address, `host:port`. Shared, because openraft clones it often.
    pub addr: Arc<str>,
}

impl Member {
    /// Members, by node id and address.
    pub(crate) fn all(addresses: BTreeMap<MemberId, String>) -> BTreeMap<MemberId, Self> {
        let member = |(id, addr): (MemberId, String)| (id, Self { addr: addr.into() });
        addresses.into_iter().map(member).collect()
    }
}

/// An encoded [`Command`](node_model::stream::Command): the log carries it without looking inside.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Envelope {
    /// Everything except the body.
    pub meta: Bytes,
    /// The bytes to store, shared and not copied.
    pub body: Bytes,
}

impl fmt::Debug for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Envelope({} + {} bytes)", self.meta.len(), self.body.len())
    }
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry: the outcome of its command, if it has one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApplyResult(pub Option<Outcome>);

/// The sender of a proposal's result. Holds the permits of the proposal and of its body until there is a result, also if the client hangs
/// up: that must not make place for another proposal.
pub(crate) struct ProposalResponder<T> {
    sender: oneshot::Sender<T>,
    _held: [OwnedSemaphorePermit; 2],
}

impl<T> ProposalResponder<T> {
    /// The sender, and the receiver of the result.
    pub(crate) fn new(held: [OwnedSemaphorePermit; 2]) -> (Self, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, _held: held }, receiver)
    }
}

impl<T: openraft::OptionalSend + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        // The client may have hung up, or its deadline have passed.
        drop(self.sender.send(result));
    }
}
