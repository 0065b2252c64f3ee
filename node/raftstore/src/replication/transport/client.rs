//! Client of one group for one peer: calls with deadlines, and their errors as openraft expects them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use net::rt::Mutex;
use node_membership::peer::{Message, PeerError, PeerErrorKind};
use node_model::ids::{GroupId, MemberId};
use openraft::RPCTypes;
use openraft::errors::{NetworkError, RPCError, Timeout, Unreachable};
use openraft::network::RPCOption;
use serde::de::DeserializeOwned;

use super::{
    Transport,
    pipeline::Window,
    transmission_time,
    wire::{self, Appended},
};
use crate::replication::{
    adapter::{
        shapes::{HasShape, Shaped},
        types::Types,
    },
    log::GroupLog,
};

/// What all clients of one group share.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) member_id: MemberId,
    pub(crate) group: GroupId,
    pub(crate) transport: Arc<dyn Transport>,
    /// The deadline of calls that are not repeated soon.
    pub(crate) deadline: Duration,
    /// The pause before a node that could not be reached is tried again.
    pub(crate) pause: Duration,
    /// What may be on its way to one follower.
    pub(crate) window: Window,
    /// Bytes in one piece of a snapshot.
    pub(crate) piece_bytes: usize,
    /// The first entry that followers are sent, see [`LogRetention`](crate::replication::state_machine::retention::LogRetention).
    pub(crate) first_sent: Arc<AtomicU64>,
    /// The log that entries are sent from.
    pub(crate) log: GroupLog,
    /// The members that a Raft snapshot is being sent to.
    pub(crate) snapshot_targets: Arc<Mutex<BTreeSet<MemberId>>>,
}

/// Calls of one group to one node.
#[derive(Clone)]
pub(crate) struct PeerClient {
    pub(crate) network: Network,
    pub(crate) target: MemberId,
    /// Whether it sends heartbeats, which go before other calls.
    pub(crate) is_urgent: bool,
}

impl PeerClient {
    pub(crate) async fn call<A: DeserializeOwned>(
        &self,
        message: Message,
        action: RPCTypes,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> Result<A, RPCError<Types>> {
        decode_answer(&self.call_raw(message, action, parts, deadline).await?)
    }

    /// Sends an encoded AppendEntries.
    pub(crate) async fn append(&self, parts: Vec<Bytes>, deadline: Duration) -> Result<Appended, RPCError<Types>> {
        let called = self.call_raw(Message::AppendEntries, RPCTypes::AppendEntries, parts, deadline);
        Appended::decode(&called.await?).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn call_raw(
        &self,
        message: Message,
        action: RPCTypes,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> Result<Bytes, RPCError<Types>> {
        let timeout = deadline + transmission_time(parts.iter().map(Bytes::len).sum());
        let Network { transport, group, .. } = &self.network;
        let called = if self.is_urgent {
            transport.call_urgent(self.target, message.kind(), *group, parts, timeout)
        } else {
            transport.request(self.target, message, *group, parts, timeout)
        };
        match called.await {
            Ok(answer) => Ok(answer),
            Err(PeerError {
                sent: true,
                kind: PeerErrorKind::Deadline,
            }) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.network.member_id,
                target: self.target,
                timeout,
            })),
            // It was not even sent: a retry can wait.
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }

    /// See [`Transport::is_backlogged`].
    pub(crate) fn is_backlogged(&self, message: Message) -> bool {
        self.network.transport.is_backlogged(self.target, message)
    }

    /// Sends a request of openraft that has no entries.
    pub(crate) async fn ask<Q: HasShape, A: HasShape>(
        &self,
        message: Message,
        action: RPCTypes,
        request: Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<Types>> {
        let parts = wire::encode(&Shaped(request), Vec::new());
        // openraft does not enforce its limit, and would count a late pre-vote towards a later round.
        let deadline = self.deadline(option).min(option.hard_ttl());
        let answer = self.call(message, action, parts, deadline).await;
        answer.map(|Shaped(answer)| answer)
    }

    /// The deadline of a call that openraft gives this option.
    pub(crate) fn deadline(&self, option: &RPCOption) -> Duration {
        if self.is_urgent {
            // openraft sends a follower no heartbeat while the previous one is in flight.
            return option.hard_ttl();
        }
        option.soft_ttl().max(self.network.deadline)
    }
}

pub(crate) fn decode_answer<A: DeserializeOwned>(answer: &[u8]) -> Result<A, RPCError<Types>> {
    wire::decode_answer("answer", answer).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}
