//! The network as openraft calls it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, FutureExt, ready};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use node_membership::peer::Message;
use node_model::ids::MemberId;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::SnapshotResponse;
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};

use crate::replication::{
    adapter::types::{Member, Types, Vote},
    applier::{GroupSnapshot, RaftSnapshot},
    log::codec::next_index,
    transport::{
        client::{Network, PeerClient},
        piggyback::Piggybacked,
        pipeline::{Pipeline, ReplicationResult},
        transmission_time,
        wire::{self, AppendRequest, TransferRequest, TransferResponse, VoteRequest, VoteResponse},
    },
};

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: MemberId, _node: &Member) -> PeerClient {
        PeerClient {
            network: self.clone(),
            target,
            is_urgent: false,
        }
    }

    /// Heartbeats of quiet groups must not wait behind the entries of busy ones, or the quiet groups lose their leaders. They may overtake:
    /// a heartbeat ends at an entry that the follower is known to have.
    async fn new_heartbeat_client(&mut self, target: MemberId, node: &Member) -> PeerClient {
        PeerClient {
            is_urgent: true,
            ..self.new_client(target, node).await
        }
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = GroupSnapshot;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> ReplicationResult {
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        let appended = self
            .append(wire::encode_append(&request), self.deadline(&option))
            .await?;
        appended.response.into_result(prev, last)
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
        let may_delay = Arc::new(AtomicBool::new(false));
        let input = Piggybacked::new(input, self.network.log.shared.news.clone(), may_delay.clone());
        let shared = Arc::new((self.clone(), may_delay));
        let link = shared.clone();
        let is_backlogged = move || link.0.is_backlogged(Message::AppendEntries);
        let send = move |request: AppendRequest, bytes_before| {
            let client = &shared.0;
            // A request without entries needs nothing of the log: a follower that waits for a snapshot still hears the leader.
            let is_sent = request.entries.is_empty()
                || next_index(request.prev_log_id) >= client.network.first_sent.load(Ordering::Relaxed);
            // openraft sends no entries if it cannot read them. Only after an error does it pause, and purge what it was sending.
            let is_unreadable =
                request.entries.is_empty() && client.network.log.take_unreadable(next_index(request.prev_log_id));
            let (shared, parts) = (shared.clone(), wire::encode_append(&request));
            let deadline = deadline + transmission_time(bytes_before);
            async move {
                if is_unreadable {
                    let error = io::Error::other("cannot read the follower's next entries from the journal");
                    return Err(RPCError::Unreachable(Unreachable::new(&error)));
                }
                if !is_sent {
                    let error = io::Error::other("the follower's next entries are purged; it needs a Raft snapshot");
                    return Err(RPCError::Unreachable(Unreachable::new(&error)));
                }
                let (client, may_delay) = &*shared;
                let appended = client.append(parts, deadline).await?;
                may_delay.store(appended.may_delay_commits, Ordering::Relaxed);
                Ok(appended.response)
            }
        };
        let pipeline = Pipeline::new(input, self.network.window, send, is_backlogged);
        ready(Ok(pipeline.boxed())).boxed()
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<Types>> {
        self.ask(Message::Vote, RPCTypes::Vote, request, &option).await
    }

    async fn pre_vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<Types>> {
        self.ask(Message::PreVote, RPCTypes::PreVote, request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let GroupSnapshot::Here(machine) = snapshot.snapshot else {
            let error = io::Error::other("cannot send a Raft snapshot that was received from another node");
            return Err(StreamingError::Network(NetworkError::new(&error)));
        };
        self.send_snapshot(vote, machine, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RPCError<Types>> {
        self.ask(Message::TransferLeader, RPCTypes::TransferLeader, request, &option)
            .await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.network.pause)))
    }
}
