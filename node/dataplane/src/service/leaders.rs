//! Leaders of groups, as this node reaches them: read indexes and barriers.
//!
//! A linearizable read asks the leader of its group for a read index, which a majority confirms, and waits until this node has
//! applied as much; without a replica, its next queries demand that of another one. The leader's time comes with the index: by it all nodes agree on which streams have expired.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use net::rt::{self, Backoff, Instant};
use node_membership::peer::{Message, NotExecuted, PeerError, Peers};
use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::config::Config;
use node_raftstore::coalesce::Coalescer;
use node_raftstore::replication::{Groups, Leader, ReadIndexError};
use tokio::sync::Semaphore;

use super::{
    error::ReadError,
    outages::Outages,
    peer_reports::{FullPeers, LastPoll},
    replica_states::CatchUp,
};

/// Requests for read indexes that are under way at once: thousands of readers that wake together must not crowd out Raft.
const REQUESTS_MAX: usize = 256;

/// The pauses between attempts that found no leader.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// As of when a read may be answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndex {
    /// The log index that must have been applied.
    pub index: u64,
    /// The leader's time, in Unix milliseconds: no earlier than what it has stamped on commands.
    now_ms: u64,
}

impl ReadIndex {
    /// Decodes the response of a node to [`Message::ReadIndex`].
    fn decode(mut response: Bytes, node: NodeId) -> Result<Self, LeaderError> {
        match (response.try_get_u64(), response.try_get_u64()) {
            (Ok(index), Ok(now_ms)) => Ok(Self { index, now_ms }),
            _ => Err(LeaderError::Malformed { node }),
        }
    }
}

/// Why the leader of a group did not provide a read index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeaderError {
    #[error("no leader")]
    NoLeader,
    #[error("too many read index requests in flight")]
    Overloaded,
    /// This node leads the group, and could not confirm that.
    #[error(transparent)]
    Unconfirmed(#[from] ReadIndexError),
    #[error("node {node}: {error}")]
    Peer { node: NodeId, error: PeerError },
    #[error("node {node}: timed out waiting for a read index")]
    TimedOut { node: NodeId },
    #[error("malformed read index from node {node}")]
    Malformed { node: NodeId },
}

/// The leaders of all groups, on this node or elsewhere.
pub struct Leaders {
    pub config: Arc<Config>,
    pub groups: Groups,
    pub peers: Peers,
    requests: Semaphore,
    /// For groups that are not local: a node that fans out reads must not pass their number on to the leader.
    shared_requests: Coalescer<(GroupId, MemberId), Result<ReadIndex, LeaderError>>,
    pub(super) outages: Outages,
    pub(super) last_poll: LastPoll,
    pub(super) catch_up: CatchUp,
    pub(super) full_peers: FullPeers,
}

impl Leaders {
    pub(super) fn new(config: Arc<Config>, groups: Groups, peers: Peers) -> Self {
        Self {
            catch_up: CatchUp::new(groups.count()),
            full_peers: FullPeers::default(),
            config,
            groups,
            peers,
            requests: Semaphore::new(REQUESTS_MAX),
            shared_requests: Coalescer::default(),
            outages: Outages::default(),
            last_poll: LastPoll::default(),
        }
    }

    /// How many requests for a read index are in flight.
    pub(super) fn read_index_requests(&self) -> u64 {
        (REQUESTS_MAX - self.requests.available_permits()) as u64
    }

    /// The pauses between attempts to reach a leader.
    pub(super) fn backoff(deadline: Instant) -> Backoff {
        Backoff::new(PAUSE_MIN, PAUSE_MAX, deadline)
    }

    /// Waits until reads on this node see whatever was committed before this call, and returns the leader's time.
    pub async fn barrier(&self, group: GroupId, deadline: Instant) -> Result<u64, ReadError> {
        let began = Instant::now();
        let (mut backoff, mut attempt_began) = (Self::backoff(deadline), began);
        loop {
            let leader = self.groups.leader(group);
            let until = self.may_wait(group, began, deadline);
            let because = match self.read_index(group, until).await {
                Ok(ReadIndex { index, now_ms }) => {
                    self.note_reached(group);
                    self.wait_applied(group, index, began, deadline).await?;
                    debug_assert!(
                        !self.groups.may_miss(group, index),
                        "a barrier ends before its read index {index} is applied"
                    );
                    self.groups.note_caught_up(group);
                    self.catch_up.caught_up(group);
                    return Ok(now_ms);
                }
                Err(error) => error.to_string(),
            };
            self.note_missed(group, leader, attempt_began, &because);
            backoff.deadline = self.may_wait(group, began, deadline);
            if !backoff.wait().await {
                let because = self.explain(group, because);
                return Err(ReadError::Unavailable { because });
            }
            attempt_began = Instant::now();
        }
    }

    /// Waits until this node can answer a read, and returns the leader's time. For a `local` read that is 0 at once, except on a new
    /// member that has yet to catch up.
    pub(super) async fn prepare_read(&self, group: GroupId, local: bool, deadline: Instant) -> Result<u64, ReadError> {
        if local && self.groups.admits_local_read(group) {
            return Ok(0);
        }
        self.barrier(group, deadline).await
    }

    /// The read index of a group. Waits for a leader until the deadline.
    pub async fn commit_index(&self, group: GroupId, deadline: Instant) -> Result<u64, LeaderError> {
        let mut backoff = Self::backoff(deadline);
        loop {
            match self.read_index(group, deadline).await {
                Ok(read_index) => return Ok(read_index.index),
                Err(error) if !backoff.wait().await => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// The read index of a group, from its leader, once a majority has confirmed that it leads.
    pub async fn read_index(&self, group: GroupId, deadline: Instant) -> Result<ReadIndex, LeaderError> {
        match self.groups.leader(group) {
            Leader::ThisNode => self.own_read_index(group, deadline).await,
            Leader::Other { node } if self.groups.is_local(group) => self.ask(node, group, deadline).await,
            // Boxed to keep the future of every read small.
            Leader::Other { node } => Box::pin(self.ask_together(node, group, deadline)).await,
            Leader::Unknown => Err(LeaderError::NoLeader),
        }
    }

    /// As [`Leaders::ask`], in one request with all other reads that are waiting.
    async fn ask_together(&self, node: MemberId, group: GroupId, deadline: Instant) -> Result<ReadIndex, LeaderError> {
        let asking = async {
            self.ask(node, group, Instant::now() + self.config.raft.rpc_deadline)
                .await
        };
        let shared = rt::timeout_at(deadline, self.shared_requests.share((group, node), asking)).await;
        shared.unwrap_or(Err(LeaderError::TimedOut { node: node.node() }))
    }

    /// Asks another node for the read index of a group that it leads.
    async fn ask(&self, node: MemberId, group: GroupId, deadline: Instant) -> Result<ReadIndex, LeaderError> {
        // The semaphore is never closed.
        let Ok(_permit) = rt::timeout_at(deadline, self.requests.acquire()).await else {
            return Err(LeaderError::Overloaded);
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let timeout = left.min(self.config.raft.rpc_deadline);
        match self
            .peers
            .request(node, Message::ReadIndex, group, Vec::new(), timeout)
            .await
        {
            Ok(answer) => ReadIndex::decode(answer, node.node()),
            Err(error) => Err(LeaderError::Peer {
                node: node.node(),
                error,
            }),
        }
    }

    /// Handles [`Message::ReadIndex`]. The response is the index and the time in Unix milliseconds, each a big-endian `u64`.
    pub async fn answer_read_index(&self, group: GroupId) -> Result<Vec<Bytes>, NotExecuted> {
        let deadline = Instant::now() + self.config.raft.rpc_deadline;
        let confirmed = self.own_read_index(group, deadline).await;
        let ReadIndex { index, now_ms } = confirmed.map_err(|error| NotExecuted(error.to_string()))?;
        Ok(vec![Bytes::from([index.to_be_bytes(), now_ms.to_be_bytes()].concat())])
    }

    async fn own_read_index(&self, group: GroupId, deadline: Instant) -> Result<ReadIndex, LeaderError> {
        let index = self.groups.read_index(group, deadline).await?;
        let now_ms = self.groups.read_time_ms(group, deadline).await?;
        Ok(ReadIndex { index, now_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_read_index_is_malformed() {
        let (response, node) = (Bytes::from([7_u64, 9].map(u64::to_be_bytes).concat()), NodeId(2));
        assert_eq!(
            ReadIndex::decode(response.slice(..15), node),
            Err(LeaderError::Malformed { node })
        );
        assert_eq!(ReadIndex::decode(response, node), Ok(ReadIndex { index: 7, now_ms: 9 }));
    }
}
