//! The status of connections to other nodes, for operators.

use node_model::ids::MemberId;
use serde::Serialize;

use crate::identity::numbers;

/// One peer, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PeerStatus {
    /// The peer's id as a member; people are shown its number.
    #[serde(rename = "node_id", serialize_with = "numbers::one")]
    pub member_id: MemberId,
    /// The address that this node connects to.
    pub address: String,
    /// The connection by which this node sends it requests.
    pub state: PeerState,
    /// Whether the peer has a connection by which it sends requests to this node.
    pub calls_us: bool,
    /// Why the last connection or attempt ended; absent while there is a connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Calls waiting for an answer.
    pub waiting: usize,
    /// Payload bytes waiting to be sent.
    pub queued_bytes: usize,
    /// Round-trip time of the last heartbeat, vote or ping, in microseconds. Absent until there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// Milliseconds since its last answer to anything, on this connection or an earlier one. Absent until there was
    /// one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_answer_ms: Option<u64>,
}

/// The state of a connection, as the side sees it that opens it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    /// An attempt is under way.
    Connecting,
    /// Open, after the handshake.
    Connected,
    /// The last attempt failed; the next one follows after a pause.
    Unreachable,
    /// This node is shutting down.
    Closed,
}
