//! The shapes in which openraft's types are stored and sent. They are ours: another version of openraft may write its types in another way,
//! but has to read what this one wrote.
//!
//! A field gets its shape by `#[serde(with = "shapes")]`, and a whole message by [`Shaped`].

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::MemberId;
use openraft::impls::leader_id_std::LeaderId;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::types::{
    InvalidMembership, LogId, Member, Membership, StoredMembership, Types, Vote, checked_membership, log_id,
};

/// Why no value has a shape.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidShape {
    #[error("the vote has no candidate")]
    NoCandidate,
    #[error(transparent)]
    Membership(#[from] InvalidMembership),
}

/// A type of openraft.
pub(crate) trait HasShape: Sized {
    /// What is written instead.
    type Shape: Serialize + DeserializeOwned;

    fn shape(&self) -> Self::Shape;

    /// # Errors
    /// When no value has this shape.
    fn from_shape(shape: Self::Shape) -> Result<Self, InvalidShape>;
}

pub(crate) fn serialize<T: HasShape, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.shape().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: HasShape, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_shape(T::Shape::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// A message of openraft, written in its shape.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "T: HasShape")]
pub(crate) struct Shaped<T>(#[serde(with = "self")] pub(crate) T);

impl<T: HasShape> HasShape for Option<T> {
    type Shape = Option<T::Shape>;

    fn shape(&self) -> Self::Shape {
        self.as_ref().map(T::shape)
    }

    fn from_shape(shape: Self::Shape) -> Result<Self, InvalidShape> {
        shape.map(T::from_shape).transpose()
    }
}

impl HasShape for LogId {
    /// Term and index.
    type Shape = (u64, u64);

    fn shape(&self) -> Self::Shape {
        (self.leader_id.term, self.index)
    }

    fn from_shape((term, index): Self::Shape) -> Result<Self, InvalidShape> {
        Ok(log_id(term, index))
    }
}

impl HasShape for Vote {
    /// Term, candidate, and whether a quorum granted it.
    type Shape = (u64, Option<MemberId>, bool);

    fn shape(&self) -> Self::Shape {
        (self.leader_id.term, Some(self.leader_id.voted_for), self.committed)
    }

    fn from_shape((term, candidate, is_committed): Self::Shape) -> Result<Self, InvalidShape> {
        let voted_for = candidate.ok_or(InvalidShape::NoCandidate)?;
        Ok(Self {
            leader_id: LeaderId { term, voted_for },
            committed: is_committed,
        })
    }
}

impl HasShape for Membership {
    /// Sets of voters, and all members.
    type Shape = (Vec<BTreeSet<MemberId>>, BTreeMap<MemberId, Member>);

    fn shape(&self) -> Self::Shape {
        let members = self.nodes().map(|(id, member)| (*id, member.clone()));
        (self.get_joint_config().clone(), members.collect())
    }

    fn from_shape((voters, members): Self::Shape) -> Result<Self, InvalidShape> {
        Ok(checked_membership(voters, members)?)
    }
}

impl HasShape for StoredMembership {
    /// Where the log has it, and the members.
    type Shape = (Option<(u64, u64)>, <Membership as HasShape>::Shape);

    fn shape(&self) -> Self::Shape {
        (self.log_id().shape(), self.membership().shape())
    }

    fn from_shape((at, membership): Self::Shape) -> Result<Self, InvalidShape> {
        Ok(Self::new(Option::from_shape(at)?, Membership::from_shape(membership)?))
    }
}

type VoteRequest = openraft::raft::VoteRequest<Types>;

impl HasShape for VoteRequest {
    /// The vote, the candidate's last entry, and whether the leader hands over.
    type Shape = (<Vote as HasShape>::Shape, Option<(u64, u64)>, bool);

    fn shape(&self) -> Self::Shape {
        (
            self.vote.shape(),
            self.last_log_id.shape(),
            self.leadership_transfer_from.is_some(),
        )
    }

    fn from_shape((vote, last, is_transfer): Self::Shape) -> Result<Self, InvalidShape> {
        let mut request = Self::new(Vote::from_shape(vote)?, Option::from_shape(last)?);
        // The shape does not name the leader. Until the voter fills that in, the candidate's uncommitted vote marks the
        // transfer, and overrides no lease.
        request.leadership_transfer_from = is_transfer.then_some(request.vote);
        Ok(request)
    }
}

type VoteResponse = openraft::raft::VoteResponse<Types>;

impl HasShape for VoteResponse {
    /// The voter's vote, whether it was granted, and the voter's last entry.
    type Shape = (<Vote as HasShape>::Shape, bool, Option<(u64, u64)>);

    fn shape(&self) -> Self::Shape {
        (self.vote.shape(), self.vote_granted, self.last_log_id.shape())
    }

    fn from_shape((vote, is_granted, last): Self::Shape) -> Result<Self, InvalidShape> {
        Ok(Self::new(
            Vote::from_shape(vote)?,
            Option::from_shape(last)?,
            is_granted,
        ))
    }
}

type TransferRequest = openraft::raft::TransferLeaderRequest<Types>;

impl HasShape for TransferRequest {
    /// The leader's vote, the next leader, and the last entry.
    type Shape = (<Vote as HasShape>::Shape, MemberId, Option<(u64, u64)>);

    fn shape(&self) -> Self::Shape {
        let last = self.last_log_id().copied();
        (self.from_leader().shape(), *self.to_node_id(), last.shape())
    }

    fn from_shape((leader, to, last): Self::Shape) -> Result<Self, InvalidShape> {
        Ok(Self::new(Vote::from_shape(leader)?, to, Option::from_shape(last)?))
    }
}

type TransferError = openraft::raft::TransferLeaderError<Types>;

/// The shape of a refusal to take over: what was expected, and what there is.
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged(<Vote as HasShape>::Shape, <Vote as HasShape>::Shape),
    LogNotFlushed(Option<(u64, u64)>, Option<(u64, u64)>),
}

impl HasShape for openraft::raft::TransferLeaderResponse<Types> {
    type Shape = Result<(), TransferRefusal>;

    fn shape(&self) -> Self::Shape {
        match self {
            Ok(()) => Ok(()),
            Err(TransferError::VoteChanged { expected, actual }) => {
                Err(TransferRefusal::VoteChanged(expected.shape(), actual.shape()))
            }
            Err(TransferError::LogNotFlushed { expected, actual }) => {
                Err(TransferRefusal::LogNotFlushed(expected.shape(), actual.shape()))
            }
        }
    }

    fn from_shape(shape: Self::Shape) -> Result<Self, InvalidShape> {
        Ok(match shape {
            Ok(()) => Ok(()),
            Err(TransferRefusal::VoteChanged(expected, actual)) => Err(TransferError::VoteChanged {
                expected: Vote::from_shape(expected)?,
                actual: Vote::from_shape(actual)?,
            }),
            Err(TransferRefusal::LogNotFlushed(expected, actual)) => Err(TransferError::LogNotFlushed {
                expected: Option::from_shape(expected)?,
                actual: Option::from_shape(actual)?,
            }),
        })
    }
}
