//! Refill of a released replica that is a member again.
//!
//! Its last log id matches the leader's log, so openraft would send it the entries that follow. But it has no rows to apply them to. So
//! it rejects them, and asks the leader for a Raft snapshot.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rt;
use node_membership::peer::{Message, PeerError};
use node_model::ids::MemberId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ReplicationClosed;
use tokio::sync::oneshot;

use crate::replication::{
    adapter::types::Vote,
    error::RequestError,
    group::Group,
    transport::{client::PeerClient, wire},
};

/// How long a request waits for the end of the transfer. A longer transfer goes on, and the next requests are rejected until it ends.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

impl Group {
    /// Asks the leader for a Raft snapshot, and waits until it has been sent.
    pub(super) async fn ask_for_refill(&self, leader: MemberId) -> Result<(), PeerError> {
        let parts = wire::encode(&self.member_id, Vec::new());
        let asking = self
            .transport
            .request(leader, Message::Refill, self.number, parts, REQUEST_TIMEOUT);
        asking.await.map(drop)
    }

    /// Handles [`Message::Refill`]. The transfer ends with the request's connection, this node's leadership, or the sender's membership.
    ///
    /// # Errors
    /// If the snapshot was not sent.
    pub(in crate::replication) async fn refill(self: &Arc<Self>, payload: &Bytes) -> Result<Vec<Bytes>, RequestError> {
        let (target, _) = wire::decode::<MemberId>("refill", payload)?;
        let vote = self.vote_for_replicating_to(target).ok_or(RequestError::NotLeader)?;
        let (mut done, sent) = oneshot::channel();
        let group = self.clone();
        // A task of its own, so that it does not delay the other requests of the connection.
        drop(rt::spawn("raft: refill", async move {
            let cancelled = async {
                while group.vote_for_replicating_to(target) == Some(vote) {
                    if rt::timeout(group.network.pause, done.closed()).await.is_ok() {
                        break;
                    }
                }
                ReplicationClosed::new("the refill is no longer needed")
            };
            let client = PeerClient {
                network: group.network.clone(),
                target,
                is_urgent: false,
            };
            let result = client.send_snapshot(vote, group.machine.clone(), cancelled).await;
            // The replica has rejected entries so far, so openraft backs off. Its reads would wait for the end of that pause.
            if result.is_ok()
                && let Err(error) = group.raft.trigger().reset_backoff([target]).await
            {
                group.failed(error);
            }
            // The request may have ended.
            drop(done.send(result.map(drop).map_err(|error| error.to_string())));
        }));
        let sent = sent.await.unwrap_or_else(|error| Err(error.to_string()));
        sent.map(|()| Vec::new()).map_err(RequestError::NotRefilled)
    }

    /// This node's vote, if it leads the group and `member` belongs to that.
    fn vote_for_replicating_to(&self, member: MemberId) -> Option<Vote> {
        let members = self.raft.metrics().borrow_watched().membership_config.clone();
        members.membership().get_node(&member).and(self.leading_vote())
    }
}
