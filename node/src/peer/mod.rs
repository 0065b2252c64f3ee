//! Connections between nodes: one long-lived connection for each ordered pair, shared by all groups.
//!
//! The node that connects sends requests, the other one answers them, so two nodes have at most two connections. They
//! use the same port as HTTP: a connection begins with [`MAGIC`], both nodes introduce themselves (`handshake`), then
//! frames follow (`frame`). Requests are multiplexed and answered in any order. Every call has a deadline, and every
//! queue has bounds in bytes and calls.
//!
//! | file | contents |
//! |---|---|
//! | `peers` | all connections of a node |
//! | `link` | the calls to one peer: their queues, and reconnecting |
//! | `handshake` | the introduction of both nodes |
//! | `connection` | an established connection: what both sides share |
//! | `outbound`, `inbound` | the side that sends requests, and the side that answers them |
//! | `frame` | the format of frames, and writing many of them without copies |
//! | `batching` | yielding to other tasks, so that one write carries more frames |
//! | `options`, `status`, `error` | bounds and intervals; what operators see; why calls fail |
//!
//! This module does not know what the requests mean: a kind is a number, and a payload is bytes.

mod batching;
mod connection;
mod error;
mod frame;
mod handshake;
mod inbound;
mod link;
mod options;
mod outbound;
mod peers;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use batching::Batching;
pub use error::{PeerError, PeerErrorKind};
pub(crate) use frame::detach_short;
pub(crate) use handshake::identify;
pub use handshake::{HandshakePolicy, HandshakeRefusal};
pub use inbound::{Handler, NotExecuted, Reply};
pub use options::PeerOptions;
pub use peers::Peers;
pub use status::{PeerState, PeerStatus};

/// The first bytes of a connection between nodes, by which the listener tells it from HTTP.
pub use net::serve::PEER_MAGIC as MAGIC;

/// Requests of this kind and above are bulk: they are sent after the others and have bounds of their own, so that
/// neither forwarded writes nor snapshots delay log entries. [Urgent calls](Peers::call_urgent) are sent before both.
pub const BULK: u8 = 0x80;
