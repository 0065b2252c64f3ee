//! Evidence from peers: whether they reach the groups that this node does not.
//!
//! A node cannot tell by itself whether a group has lost its quorum, or only its own link to the leader has failed. While a group is
//! unreachable, it therefore polls its peers in the background. A healthy node sends nothing.

use std::time::Duration;

use futures_util::future::join_all;
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};

use super::leaders::Leaders;
use super::peer_reports::{PeerReach, Reach};

/// The pause between two polls.
const POLL_EVERY: Duration = Duration::from_millis(500);

impl Leaders {
    /// What the peers have last reported.
    pub fn peer_reach(&self) -> PeerReach {
        self.last_poll.0.acquire().clone()
    }

    /// Polls the peers whenever a group is unreachable, until it is dropped.
    pub(super) async fn poll_peers(&self) {
        let mut is_polling = false;
        loop {
            self.groups.ticks().wait(POLL_EVERY).await;
            let doubted = self.doubted_groups();
            let was_polling = std::mem::replace(&mut is_polling, !doubted.is_empty());
            let mut responses = PeerReach::new();
            if is_polling {
                let peers = self.peers.known().into_keys();
                let calls = peers.map(async |peer| Some((peer, self.ask_reach(peer, &doubted).await?)));
                responses.extend(join_all(calls).await.into_iter().flatten());
            }
            if is_polling || was_polling {
                *self.last_poll.0.acquire() = responses;
            }
        }
    }

    /// `None`: the peer did not respond.
    async fn ask_reach(&self, peer: MemberId, groups: &[GroupId]) -> Option<Reach> {
        let payload = vec![serde_json::to_vec(groups).ok()?.into()];
        let timeout = self.confirmation_timeout();
        let response = self.peers.request(peer, Message::Reach, GroupId(0), payload, timeout);
        serde_json::from_slice(&response.await.ok()?).ok()
    }
}
