//! What is known of the connection that a request came by.

use std::net::IpAddr;

use http::request::Parts;
use node_policy::budget::ClientId;

/// Attributes a request and its connection to a client.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    /// The client of a request without a token.
    pub(crate) address: ClientId,
    /// The remote address, for the audit log.
    pub(crate) ip: Option<IpAddr>,
    /// Whether the connection may send admin requests without an access token.
    pub(crate) from_operator: bool,
    /// Called with the client of a request with a token.
    pub(crate) on_authenticated: &'a (dyn Fn(ClientId) + Sync),
}

/// An extension of requests. Absent from those without anything special.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ConnectionInfo {
    /// It is encrypted.
    pub(crate) is_encrypted: bool,
}

impl ConnectionInfo {
    pub(super) fn of(head: &Parts) -> Self {
        head.extensions.get().copied().unwrap_or_default()
    }
}
