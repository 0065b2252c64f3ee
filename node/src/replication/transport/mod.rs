//! Transport: openraft's calls to other nodes, over the connections that all groups share. Every call has a deadline.
//!
//! | file | what it does |
//! |---|---|
//! | `wire` | messages and their encoding |
//! | `pipeline` | several AppendEntries under way to one follower |
//!
//! How a snapshot is sent is in `snapshot::send`.

pub(super) mod pipeline;
pub(super) mod wire;

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use net::rt::Instant;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::SnapshotResponse;
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;

use crate::peer::{PeerError, PeerErrorKind, Peers};
use crate::replication::{
    adapter::{
        shapes::{HasShape, Shaped},
        types::{Member, Types, Vote},
    },
    log::{GroupLog, codec::next_index},
    state_machine::applier::{GroupSnapshot, RaftSnapshot},
};
use pipeline::{Pipeline, ReplicationResult, Window};
use wire::{
    APPEND, AppendRequest, AppendResponse, PRE_VOTE, TRANSFER, TransferRequest, TransferResponse, VOTE, VoteRequest,
    VoteResponse,
};

/// The way to other nodes: their connections, or something simpler in a test.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request. As [`Peers::call`].
    fn call(
        &self,
        to: u64,
        kind: u8,
        group: u32,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>>;

    /// Sends a request before others that wait. As [`Peers::call_urgent`].
    fn call_urgent(
        &self,
        to: u64,
        kind: u8,
        group: u32,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        self.call(to, kind, group, parts, deadline)
    }

    /// When a node last refused a connection. As [`Peers::refused_at`].
    fn refused_at(&self, _node: u64) -> Option<Instant> {
        None
    }

    /// The other nodes of the cluster, whether or not they are reachable.
    fn peers(&self) -> Vec<u64> {
        Vec::new()
    }
}

impl Transport for Peers {
    fn call(
        &self,
        to: u64,
        kind: u8,
        group: u32,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(Peers::call(self, to, kind, group, parts, deadline))
    }

    fn call_urgent(
        &self,
        to: u64,
        kind: u8,
        group: u32,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(Peers::call_urgent(self, to, kind, group, parts, deadline))
    }

    fn refused_at(&self, node: u64) -> Option<Instant> {
        Peers::refused_at(self, node)
    }

    fn peers(&self) -> Vec<u64> {
        self.known().into_keys().collect()
    }
}

/// What all clients of one group share.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) node_id: u64,
    pub(crate) group: u32,
    pub(crate) transport: Arc<dyn Transport>,
    /// The deadline of calls that are not repeated soon.
    pub(crate) deadline: Duration,
    /// The pause before a node that could not be reached is tried again.
    pub(crate) pause: Duration,
    /// What may be on its way to one follower.
    pub(crate) window: Window,
    /// Bytes in one piece of a snapshot.
    pub(crate) piece_bytes: usize,
    /// The first entry that followers are sent, see [`LogRetention`](crate::replication::log::retention::LogRetention).
    pub(crate) first_sent: Arc<AtomicU64>,
    /// The log that entries are sent from.
    pub(crate) log: GroupLog,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &Member) -> PeerClient {
        PeerClient {
            network: self.clone(),
            target,
            is_urgent: false,
        }
    }

    /// Heartbeats of quiet groups must not wait behind the entries of busy ones, or the quiet groups lose their leaders. They may overtake:
    /// a heartbeat ends at an entry that the follower is known to have.
    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> PeerClient {
        PeerClient {
            is_urgent: true,
            ..self.new_client(target, node).await
        }
    }
}

/// Calls of one group to one node.
#[derive(Clone)]
pub(crate) struct PeerClient {
    pub(crate) network: Network,
    pub(crate) target: u64,
    /// Whether its calls go before others.
    is_urgent: bool,
}

/// How long so many bytes take on the slowest supported connection: 1 MiB a second.
pub(super) fn transmission_time(bytes: usize) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(1_000_000) >> 20)
}

impl PeerClient {
    pub(crate) async fn call<A: DeserializeOwned>(
        &self,
        kind: u8,
        action: RPCTypes,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> Result<A, RPCError<Types>> {
        // A request that is too long for its deadline would be too late each time, and its group would make no progress.
        let timeout = deadline + transmission_time(parts.iter().map(Bytes::len).sum());
        let Network { transport, group, .. } = &self.network;
        let called = if self.is_urgent || matches!(kind, VOTE | PRE_VOTE) {
            transport.call_urgent(self.target, kind, *group, parts, timeout)
        } else {
            transport.call(self.target, kind, *group, parts, timeout)
        };
        match called.await {
            Ok(answer) => decode_answer(&answer),
            Err(PeerError {
                sent: true,
                kind: PeerErrorKind::Deadline,
            }) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.network.node_id,
                target: self.target,
                timeout,
            })),
            // It was not even sent: a retry can wait.
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }

    /// Sends a request of openraft that has no entries.
    async fn ask<Q: HasShape, A: HasShape>(
        &self,
        kind: u8,
        action: RPCTypes,
        request: Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<Types>> {
        let parts = wire::encode(&Shaped(request), Vec::new());
        let answer = self.call(kind, action, parts, self.deadline(option)).await;
        answer.map(|Shaped(answer)| answer)
    }

    /// The deadline of a call that openraft gives this option.
    fn deadline(&self, option: &RPCOption) -> Duration {
        option.soft_ttl().max(self.network.deadline)
    }
}

pub(crate) fn decode_answer<A: DeserializeOwned>(answer: &[u8]) -> Result<A, RPCError<Types>> {
    wire::decode_answer("answer", answer).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = GroupSnapshot;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResponse, RPCError<Types>> {
        // A late heartbeat is repeated. Entries that take long to store are not.
        let deadline = if request.entries.is_empty() {
            option.soft_ttl()
        } else {
            self.deadline(&option)
        };
        let parts = wire::encode_append(&request);
        let answer = self.call(APPEND, RPCTypes::AppendEntries, parts, deadline).await;
        answer.map(|Shaped(answer)| answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, ReplicationResult>, RPCError<Types>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        // A request waits as long as those before it, with or without entries.
        let deadline = self.deadline(&option);
        let client = self.clone();
        let send = move |request: AppendRequest, bytes_before| {
            // A request without entries needs nothing of the log: a follower that waits for a snapshot still hears the leader.
            let is_sent = request.entries.is_empty()
                || next_index(request.prev_log_id) >= client.network.first_sent.load(Ordering::Relaxed);
            // openraft sends no entries if it cannot read them. Only after an error does it pause, and purge what it was sending.
            let is_unreadable =
                request.entries.is_empty() && client.network.log.take_unreadable(next_index(request.prev_log_id));
            let (client, parts) = (client.clone(), wire::encode_append(&request));
            let deadline = deadline + transmission_time(bytes_before);
            async move {
                if is_unreadable {
                    let error = io::Error::other("the follower's next entries cannot be read here");
                    return Err(RPCError::Unreachable(Unreachable::new(&error)));
                }
                if !is_sent {
                    let error = io::Error::other(
                        "the follower is too slow, and its next entries are purged: it needs a snapshot",
                    );
                    return Err(RPCError::Unreachable(Unreachable::new(&error)));
                }
                let answer = client.call(APPEND, RPCTypes::AppendEntries, parts, deadline).await;
                answer.map(|Shaped(answer)| answer)
            }
        };
        let pipeline = Pipeline::new(input, self.network.window, send);
        ready(Ok(pipeline.boxed())).boxed()
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<Types>> {
        self.ask(VOTE, RPCTypes::Vote, request, &option).await
    }

    async fn pre_vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<Types>> {
        self.ask(PRE_VOTE, RPCTypes::Vote, request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        self.send_snapshot(vote, snapshot.snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RPCError<Types>> {
        self.ask(TRANSFER, RPCTypes::TransferLeader, request, &option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.network.pause)))
    }
}
