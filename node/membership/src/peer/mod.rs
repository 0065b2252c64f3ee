//! Connections between nodes: two long-lived connections for each ordered pair, shared by all groups.
//!
//! The node that connects sends requests, and the other one answers them. Urgent requests have the second connection to
//! themselves, so that no frame or socket buffer delays them; while there is none, they use the main one.
//! Both use the same port as HTTP: a connection begins with [`MAGIC`], both nodes introduce themselves (`handshake`), then
//! frames follow (`frame`). Requests are multiplexed and answered in any order. Every call has a deadline, and every
//! queue is bounded.
//!
//! | file | contents |
//! |---|---|
//! | `peers` | all connections of a node |
//! | `messages` | the table of all requests: kind, lane, payloads |
//! | `dialer` | keeps the connections to one peer open |
//! | `resolver` | name resolution |
//! | `link` | the calls to one peer and their queues |
//! | `progress` | what extends the deadline of a transfer |
//! | `handshake`, `question` | the introduction of both nodes; a request to one that is not admitted yet |
//! | `connection` | an established connection: what both sides share |
//! | `outbound`, `inbound` | the side that sends requests, and the side that answers them |
//! | `frame` | the format of frames, and writing many of them without copies |
//! | `batching` | yielding to other tasks, so that one write carries more frames |
//! | `options`, `status`, `error` | bounds and intervals; what operators see; why calls fail |
//!
//! This module does not interpret requests: a payload is bytes.

mod batching;
mod connection;
mod dialer;
mod error;
mod frame;
mod handshake;
mod inbound;
mod link;
mod messages;
mod options;
mod outbound;
mod peers;
mod progress;
mod question;
mod resolver;
mod status;
#[cfg(test)]
mod tests;

pub use batching::Batching;
pub use error::{ConnectError, NotExecuted, PeerError, PeerErrorKind};
pub use frame::detach_short;
pub(crate) use handshake::identify;
pub use handshake::{HandshakePolicy, HandshakeRefusal};
pub use inbound::{Handler, Reply};
pub use messages::{BULK, Lane, Message};
pub use options::PeerOptions;
pub use peers::Peers;
pub(crate) use question::ask;
pub use resolver::Resolver;
pub use status::{PeerState, PeerStatus};

/// The first bytes of a connection between nodes, by which the listener tells it from HTTP.
pub use net::serve::PEER_MAGIC as MAGIC;
