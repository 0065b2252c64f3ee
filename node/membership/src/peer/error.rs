//! Errors of connections and calls to peers.

use std::{fmt, io};

use node_model::ids::MemberId;

/// The request had no effect, for this reason: the caller may safely send it elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotExecuted(pub String);

/// The reason of a rejection that a retry may overcome.
pub(super) const OVERLOADED: &str = "too many concurrent requests from one peer";

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The socket or TLS failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The name could not be resolved, for this reason.
    #[error("{0}")]
    Resolve(String),
    /// The TLS handshake did not complete in time.
    #[error("TLS handshake timed out")]
    TlsTimeout,
    /// The hello did not arrive in time.
    #[error("handshake timed out")]
    HandshakeTimeout,
    /// The peer disconnected before its hello.
    #[error("the peer closed the connection during the handshake")]
    Closed,
    /// The peer speaks another version of the protocol.
    #[error("the peer uses version {theirs} of the peer protocol, but this node uses version {ours}")]
    Version {
        /// The peer's version.
        theirs: u8,
        /// This node's version.
        ours: u8,
    },
    /// The hello cannot be decoded.
    #[error("malformed handshake: {0}")]
    Malformed(&'static str),
    /// One of the two nodes rejected the other, for this reason.
    #[error("{0}")]
    Rejected(String),
    /// Another node listens at the address.
    #[error("expected node {expected} at {address}, but found node {found}")]
    WrongNode {
        /// The address.
        address: String,
        /// The member that was expected.
        expected: MemberId,
        /// The member that responded.
        found: MemberId,
    },
}

impl ConnectError {
    /// Whether the operating system at the address reported that no process listens there.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct PeerError {
    /// Whether the peer may have executed the request. If `false`, it certainly has not, and the request may be sent
    /// again, to any node.
    pub sent: bool,
    /// What happened.
    pub kind: PeerErrorKind,
}

/// What happened to a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerErrorKind {
    /// No address is known for this node.
    #[error("the address of the peer is unknown")]
    NoAddress,
    /// There is no connection; the text says why the last attempt failed.
    #[error("not connected: {0}")]
    NotConnected(String),
    /// The connection ended while the call waited; the text says why.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The answer did not come in time.
    #[error("request timed out")]
    Deadline,
    /// Too many calls or bytes wait for this peer already.
    #[error("too many requests are pending for the peer")]
    Overloaded,
    /// The peer answered that the request had no effect, and why.
    #[error("rejected: {0}")]
    NotExecuted(String),
    /// The payload is larger than a frame may be, in bytes.
    #[error("payload of {0} bytes exceeds the maximum frame size")]
    TooLarge(usize),
    /// This node is shutting down.
    #[error("this node is shutting down")]
    Closed,
}

impl PeerError {
    pub(super) fn unsent(kind: PeerErrorKind) -> PeerError {
        PeerError { sent: false, kind }
    }

    /// Whether the peer received the request and rejected it.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        matches!(self.kind, PeerErrorKind::NotExecuted(_))
    }

    /// Whether the peer rejected the request because it is serving too many.
    #[must_use]
    pub fn is_overload(&self) -> bool {
        matches!(&self.kind, PeerErrorKind::NotExecuted(reason) if reason == OVERLOADED)
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            PeerErrorKind::Deadline if !self.sent => f.write_str("request timed out before it was sent"),
            kind => kind.fmt(f),
        }
    }
}
