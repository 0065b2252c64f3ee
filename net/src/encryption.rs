//! Encryption of connections, for a server that clients and other nodes connect to. The program supplies it; a simulation needs none.

use std::{fmt::Debug, io, ops::Range};

use futures_util::future::BoxFuture;

use crate::{conn::Replayed, rt::TcpStream};

/// Who has opened an encrypted connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remote {
    /// A client.
    Client,
    /// A node, which has proved that it belongs to the cluster.
    Node,
    /// A client without the certificate that clients must present.
    Uncertified,
}

/// Encrypts and decrypts connections.
pub trait Encryption: Debug + Send + Sync {
    /// Whether clients may connect without encryption.
    fn allows_plain_clients(&self) -> bool;

    /// Whether other nodes may connect without encryption.
    fn allows_plain_nodes(&self) -> bool;

    /// When this node's certificate expires, in Unix milliseconds.
    fn expires_ms(&self) -> Option<u64>;

    /// When this node's certificate became valid, in Unix milliseconds.
    fn valid_from_ms(&self) -> Option<u64> {
        None
    }

    /// The CA certificates on which this node relies: a description of each, and its validity in Unix milliseconds.
    fn authorities(&self) -> Vec<(String, Range<u64>)> {
        Vec::new()
    }

    /// Defects of the certificates that do not prevent their use.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Accepts a connection whose first bytes are [`is_encrypted`].
    fn accept(&self, io: Replayed<TcpStream>) -> BoxFuture<'_, io::Result<(TcpStream, Remote)>>;

    /// Encrypts a connection to the node at `host:port`, if nodes encrypt theirs.
    fn connect<'a>(&'a self, address: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>>;
}

/// Whether the first bytes of a connection begin a TLS handshake. No HTTP request begins like this.
#[must_use]
pub fn is_encrypted(first: &[u8]) -> bool {
    first.starts_with(&[0x16, 0x03])
}
