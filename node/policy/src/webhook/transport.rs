//! The parts of a delivery that the environment supplies: name resolution and TLS.

use std::{io, net::IpAddr};

use futures_util::future::{self, BoxFuture};
use net::rt::TcpStream;

/// Name resolution and TLS for webhook deliveries. The node checks the addresses, connects, and speaks HTTP/1.1 itself.
pub trait Webhooks: Send + Sync {
    /// All addresses of the host `name`.
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>>;

    /// Performs the TLS handshake, and verifies that the certificate is valid for `host`: a name, or an IP address without brackets.
    fn encrypt<'a>(&'a self, host: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>>;
}

/// For a node without a resolver and TLS: it reaches only `http` receivers on loopback.
#[derive(Debug, Clone, Copy, Default)]
pub struct LoopbackWebhooks;

impl Webhooks for LoopbackWebhooks {
    fn resolve<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        let error = io::Error::new(io::ErrorKind::Unsupported, "this node has no resolver");
        Box::pin(future::ready(Err(error)))
    }

    fn encrypt<'a>(&'a self, _host: &'a str, _io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
        let error = io::Error::new(io::ErrorKind::Unsupported, "this node has no TLS client");
        Box::pin(future::ready(Err(error)))
    }
}
