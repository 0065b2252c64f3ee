//! What nodes need for subscriptions: seeded entropy, and a resolver that knows the host of the webhook receivers.

use std::io;
use std::net::{IpAddr, SocketAddr};

use futures_util::future::{self, BoxFuture};
use net::entropy::Entropy;
use net::rng::RngStream;
use net::rt::TcpStream;
use node::webhook::Webhooks;
use rand::Rng;

use super::Cluster;
use crate::engine::HostId;
use crate::net::Net;
use crate::thread_bound::ThreadBound;

/// The addresses of all simulated hosts, for `subscriptions.webhook_networks`.
pub(super) const NETWORK: &str = "10.0.0.0/8";

const RECEIVER_NAME: &str = "receiver.test";
const RECEIVER_PORT: u16 = 8443;

/// Where a scenario may serve webhooks: plain HTTP/1.1, since the simulation has no TLS.
#[derive(Clone, Debug)]
pub struct WebhookEndpoint {
    /// The client host on which the receiver runs.
    pub host: HostId,
    /// The address that it listens on.
    pub addr: SocketAddr,
    /// The URL by which nodes reach it.
    pub url: String,
}

impl Cluster {
    /// The only webhook endpoint that nodes can resolve.
    #[must_use]
    pub fn webhook_endpoint(&self) -> Option<WebhookEndpoint> {
        let host = *self.clients().first()?;
        Some(WebhookEndpoint {
            host,
            addr: Net::addr(host, RECEIVER_PORT),
            url: format!("https://{RECEIVER_NAME}:{RECEIVER_PORT}/wake"),
        })
    }
}

/// Resolves the name of the [`WebhookEndpoint`], and leaves connections unencrypted.
pub(super) struct SimulatedWebhooks {
    pub(super) receiver: Option<IpAddr>,
}

impl Webhooks for SimulatedWebhooks {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        let ip = self.receiver.filter(|_| name == RECEIVER_NAME);
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "unknown host");
        Box::pin(future::ready(ip.map(|ip| vec![ip]).ok_or_else(unknown)))
    }

    fn encrypt<'a>(&'a self, _host: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(future::ready(Ok(io)))
    }
}

/// Secrets and keys as a function of the seed.
pub(super) struct SeededEntropy(ThreadBound<RngStream>);

impl SeededEntropy {
    pub(super) fn new(rng: RngStream) -> Self {
        Self(ThreadBound::new(rng))
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.borrow_mut().fill_bytes(bytes);
    }
}
