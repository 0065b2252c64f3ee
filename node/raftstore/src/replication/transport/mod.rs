//! Transport: openraft's calls to other nodes, over the connections that all groups share. Every call has a deadline.
//!
//! | file | what it does |
//! |---|---|
//! | `wire`, `runs`, `packed` | payloads and their encoding; how Raft snapshots describe bytes |
//! | `client` | the calls of one group to one peer |
//! | `pipeline` | several AppendEntries under way to one follower |
//! | `piggyback` | commits that wait for the next entries |
//!
//! How a snapshot is sent is in `snapshot::send`.

pub(super) mod client;
pub(super) mod packed;
pub(super) mod piggyback;
pub(super) mod pipeline;
pub(super) mod runs;
pub(super) mod wire;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt::Instant;
use node_membership::peer::{Lane, Message, PeerError, Peers};
use node_model::ids::{GroupId, MemberId};

/// The way to other nodes: their connections, or something simpler in a test.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request. As [`Peers::call`].
    fn call(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>>;

    /// Sends a request before others that wait. As [`Peers::call_urgent`].
    fn call_urgent(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        self.call(to, kind, group, parts, deadline)
    }

    /// Sends a message in its lane. As [`Peers::request`].
    fn request(
        &self,
        to: MemberId,
        message: Message,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        match message.lane() {
            Lane::Urgent => self.call_urgent(to, message.kind(), group, parts, deadline),
            Lane::Ordinary | Lane::Bulk => self.call(to, message.kind(), group, parts, deadline),
        }
    }

    /// Whether a group should keep at most one such request in flight. As [`Peers::is_backlogged`].
    fn is_backlogged(&self, _to: MemberId, _message: Message) -> bool {
        false
    }

    /// When a node last refused a connection. As [`Peers::refused_at`].
    fn refused_at(&self, _node: MemberId) -> Option<Instant> {
        None
    }

    /// The other nodes of the cluster, whether or not they are reachable.
    fn peers(&self) -> Vec<MemberId> {
        Vec::new()
    }
}

impl Transport for Peers {
    fn call(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(Peers::call(self, to, kind, group, parts, deadline))
    }

    fn call_urgent(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(Peers::call_urgent(self, to, kind, group, parts, deadline))
    }

    fn is_backlogged(&self, to: MemberId, message: Message) -> bool {
        Peers::is_backlogged(self, to, message)
    }

    fn refused_at(&self, node: MemberId) -> Option<Instant> {
        Peers::refused_at(self, node)
    }

    fn peers(&self) -> Vec<MemberId> {
        self.known().into_keys().collect()
    }
}

/// The allowance for the size of a request, 1 s per MiB: for the receiver's disk, and for the network if the receiver is of a version that
/// reports no progress.
pub(super) fn transmission_time(bytes: usize) -> Duration {
    Duration::from_micros((bytes as u64).saturating_mul(1_000_000) >> 20)
}
