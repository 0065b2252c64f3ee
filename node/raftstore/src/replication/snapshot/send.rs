//! Sending a snapshot: the leader sends the state as it is now, in pieces, without the bytes that the receiver has.

use std::future::{Future, poll_fn};
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use net::rt::{self, Either, Quantum};
use node_membership::peer::Message;
use openraft::RPCTypes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;

use super::pieces::Pieces;
use crate::replication::{
    adapter::types::{Types, Vote},
    read::error::ReadError,
    state_machine::StateMachine,
    transport::{
        client::{PeerClient, decode_answer},
        wire::{self, Offer, OfferReply, Piece, PieceContent, PieceReply},
    },
};

/// Pieces, and offers, that are sent before the first of them is answered.
const UNDER_WAY: Quantum = Quantum::new(2..=4);

/// How long the receiver may take to install a snapshot, which includes a flush of its index, or to read the runs of an offer.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);

type Result<T> = std::result::Result<T, StreamingError<Types>>;

/// The one transfer of a group to a member. Two of them would restart each other for ever.
struct OnlyTransfer<'a>(&'a PeerClient);

impl<'a> OnlyTransfer<'a> {
    fn begin(client: &'a PeerClient) -> Result<Self> {
        if client.network.snapshot_targets.acquire().insert(client.target) {
            return Ok(Self(client));
        }
        Err(unreachable(&io::Error::other("a Raft snapshot is being sent already")))
    }
}

impl Drop for OnlyTransfer<'_> {
    fn drop(&mut self) {
        self.0.network.snapshot_targets.acquire().remove(&self.0.target);
    }
}

impl PeerClient {
    /// Sends the state of a group.
    pub(crate) async fn send_snapshot(
        &self,
        vote: Vote,
        machine: Arc<StateMachine>,
        cancel: impl Future<Output = ReplicationClosed>,
    ) -> Result<SnapshotResponse<Types>> {
        let sending = async {
            let _only = OnlyTransfer::begin(self)?;
            // A node that is down is tried again and again, and a view pins segments. So an empty offer finds out first whether it
            // responds.
            let (id, runs) = (rt::random_u64(), Vec::new());
            self.clone().send_offer(Offer { id, runs }).await?;
            // The entries after the snapshot stay in the log until the receiver has had the time to ask for them.
            let _guard = machine.keep_log();
            let pieces = Pieces::new(machine.clone(), self.network.piece_bytes).map_err(|error| unreachable(&error))?;
            // The state is newer than the vote, so this node may have followed another leader meanwhile.
            if pieces.position().is_beyond(&vote) {
                return Err(StreamingError::Closed(ReplicationClosed::new(
                    "this node no longer leads",
                )));
            }
            self.send_pieces(vote, &machine, pieces).await
        };
        match rt::race(cancel, sending).await {
            Either::Left(closed) => Err(StreamingError::Closed(closed)),
            Either::Right(sent) => sent,
        }
    }

    async fn send_pieces(
        &self,
        vote: Vote,
        machine: &StateMachine,
        mut pieces: Pieces,
    ) -> Result<SnapshotResponse<Types>> {
        let id = rt::random_u64();
        let piece = move |number: u64, content: PieceContent| Piece {
            vote,
            id,
            number,
            content,
        };
        let deadline = self.network.deadline;
        let mut under_way = FuturesOrdered::new();
        let mut number = 0;
        let unreadable = |error: ReadError| {
            // Another leader may be able to read it.
            if matches!(error, ReadError::Damaged { .. } | ReadError::Io(_)) {
                machine.log.report_unreadable();
            }
            unreachable(&error)
        };
        while let Some((content, tail)) = pieces.next().await.map_err(unreadable)? {
            let parts = wire::encode(&piece(number, content), tail);
            under_way.push_back(self.clone().send_piece(parts, deadline).boxed());
            // The first poll sends the piece. Its answer is awaited only when enough are under way, or a long round trip would set the
            // pace. They arrive in order on the one connection. The answer to the first may be that the snapshot is not needed.
            loop {
                let must_wait =
                    number == 0 || under_way.len() >= UNDER_WAY.get() || self.is_backlogged(Message::SnapshotPiece);
                let answer = poll_fn(|cx| match under_way.poll_next_unpin(cx) {
                    Poll::Pending if !must_wait => Poll::Ready(None),
                    answer => answer,
                });
                match answer.await {
                    None => break,
                    Some(answer) => {
                        if let Some(response) = answer? {
                            return Ok(response);
                        }
                    }
                }
            }
            if number == 0 {
                self.leave_out_known(id, &mut pieces).await?;
            }
            number += 1;
        }
        while let Some(answer) = under_way.next().await {
            if let Some(response) = answer? {
                return Ok(response);
            }
        }
        let last = wire::encode(&piece(number, PieceContent::End), Vec::new());
        let response = self.clone().send_piece(last, INSTALL_TIMEOUT).await?;
        response.ok_or_else(|| network_error("the follower did not install the Raft snapshot after its last piece"))
    }

    /// Sends a piece. `Some`: the transfer is over.
    async fn send_piece(self, parts: Vec<bytes::Bytes>, deadline: Duration) -> Result<Option<SnapshotResponse<Types>>> {
        let reply = self
            .call(Message::SnapshotPiece, RPCTypes::InstallSnapshot, parts, deadline)
            .await;
        match reply.map_err(streaming)? {
            PieceReply::Next => Ok(None),
            PieceReply::Done(vote) | PieceReply::Higher(vote) => Ok(Some(SnapshotResponse { vote })),
            PieceReply::Restart(why) => {
                tracing::info!(
                    event = "snapshot_restarted",
                    group = self.network.group.0,
                    target = self.target.0,
                    why,
                    "restarting a Raft snapshot transfer"
                );
                Err(unreachable(&io::Error::other(why)))
            }
        }
    }

    /// Asks which of these runs the receiver has.
    async fn send_offer(self, offer: Offer) -> Result<OfferReply> {
        let parts = offer.encode();
        let (transport, group) = (&self.network.transport, self.network.group);
        match transport
            .request(self.target, Message::SnapshotOffer, group, parts, INSTALL_TIMEOUT)
            .await
        {
            Ok(answer) => decode_answer(&answer).map_err(streaming),
            // A node without that replica needs all runs.
            Err(error) if error.is_rejection() => Ok(OfferReply::Nothing),
            Err(error) => Err(unreachable(&error)),
        }
    }

    /// Leaves out the runs that the receiver has, from this transfer or from before.
    async fn leave_out_known(&self, id: u64, pieces: &mut Pieces) -> Result<()> {
        let mut offers = pieces.offers();
        let mut under_way = FuturesOrdered::new();
        let mut bytes = 0;
        // The first goes alone: a new node has nothing, and says so.
        let mut at_once = 1;
        loop {
            while under_way.len() < at_once
                && let Some((first, runs)) = offers.next().await.map_err(|error| unreachable(&error))?
            {
                let lens: Vec<u32> = runs.iter().map(|run| run.len).collect();
                let reply = self.clone().send_offer(Offer { id, runs });
                under_way.push_back(reply.map(move |reply| (first, lens, reply)).boxed());
            }
            let Some((first, lens, reply)) = under_way.next().await else {
                break;
            };
            match reply? {
                OfferReply::Present(places) => {
                    for place in places.into_iter().map(|place| place as usize) {
                        let len = lens.get(place);
                        bytes += u64::from(
                            *len.ok_or_else(|| network_error("the follower acknowledged data that was not offered"))?,
                        );
                        pieces.leave_out(first + place);
                    }
                }
                OfferReply::Nothing if at_once == 1 => return Ok(()),
                OfferReply::Nothing => {}
            }
            at_once = UNDER_WAY.get();
        }
        if bytes > 0 {
            let (group, target) = (self.network.group, self.target);
            tracing::info!(
                group = group.0,
                target = target.0,
                bytes,
                "skipping Raft snapshot data that the follower already has"
            );
        }
        Ok(())
    }
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> StreamingError<Types> {
    StreamingError::Unreachable(Unreachable::new(error))
}

fn network_error(why: &'static str) -> StreamingError<Types> {
    StreamingError::Network(NetworkError::new(&io::Error::other(why)))
}

fn streaming(error: RPCError<Types>) -> StreamingError<Types> {
    match error {
        RPCError::Timeout(timeout) => StreamingError::Timeout(timeout),
        RPCError::Unreachable(unreachable) => StreamingError::Unreachable(unreachable),
        RPCError::Network(network) => StreamingError::Network(network),
        RPCError::RemoteError(remote) => match remote.source {},
    }
}
