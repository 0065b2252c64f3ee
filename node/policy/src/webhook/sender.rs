//! One delivery attempt: a `POST` on a new HTTP/1.1 connection to an address that the policy has just allowed.
//!
//! Redirects are not followed and proxies are not used, because either would bypass the policy.

use std::{future, io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::Full;
use hyper::client::conn::http1;
use net::{
    conn::HyperIo,
    rt::{self, TcpStream},
};

use super::{
    policy::AddressPolicy,
    reply::{self, CONNECT_TIMEOUT, DeliveryError, RESPONSE_BYTES_MAX, Reply},
    slots::{DeliveryLimits, Slot, Slots},
    transport::Webhooks,
    url::{Host, UrlRejected, WebhookUrl},
};

/// Sends the webhooks of a node.
pub struct Sender {
    policy: AddressPolicy,
    webhooks: Arc<dyn Webhooks>,
    slots: Slots,
}

impl Sender {
    /// A sender with all slots free.
    #[must_use]
    pub fn new(policy: AddressPolicy, limits: DeliveryLimits, webhooks: Arc<dyn Webhooks>) -> Self {
        Self {
            policy,
            webhooks,
            slots: Slots::new(limits),
        }
    }

    /// See [`AddressPolicy::check_url`].
    ///
    /// # Errors
    /// If the URL is malformed, or certainly not allowed.
    pub fn check_url(&self, text: &str) -> Result<WebhookUrl, UrlRejected> {
        self.policy.check_url(text)
    }

    /// Waits for a free delivery slot, in FIFO order. `is_additional`: the caller has other deliveries in flight. Cancel-safe.
    pub async fn slot(&self, url: &str, is_additional: bool) -> Slot {
        // An invalid URL fails in `post`, without a connection.
        let receiver = url
            .parse::<WebhookUrl>()
            .map_or((Host::Localhost, 0), |url| (url.host, url.port));
        self.slots.acquire(receiver, is_additional).await
    }

    /// Sends a JSON body with its `Webhook-Signature`. The caller holds a [`Slot`], and limits the wait for the response: dropping
    /// the future closes the connection. Consecutive values of `turn` try another address of the host first, so one that accepts
    /// connections but fails does not get every retry.
    ///
    /// # Errors
    /// If there is no complete 2xx response. The receiver may have processed the request nevertheless.
    pub async fn post(
        &self,
        url: &WebhookUrl,
        signature: &str,
        body: Bytes,
        turn: u64,
    ) -> Result<Reply, DeliveryError> {
        let request = Request::post(&url.target)
            .header(header::HOST, &url.authority)
            .header(header::USER_AGENT, concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT_ENCODING, "identity")
            .header(header::CONNECTION, "close")
            .header("webhook-signature", signature)
            .body(Full::new(body))?;
        let io = self.connect(url, turn).await?;
        // Boxed to keep the future small.
        Box::pin(exchange(io, request)).await
    }

    async fn connect(&self, url: &WebhookUrl, turn: u64) -> Result<TcpStream, DeliveryError> {
        let resolved = match &url.host {
            Host::Name(name) => self.webhooks.resolve(name).await.map_err(DeliveryError::Resolve)?,
            Host::Address(_) | Host::Localhost => Vec::new(),
        };
        let mut addresses = self.policy.destinations(url, resolved)?;
        let first = turn.checked_rem(addresses.len() as u64).unwrap_or(0);
        addresses.rotate_left(first as usize);
        let addresses = Vec::from_iter(addresses.into_iter().map(|ip| SocketAddr::new(ip, url.port)));
        let connected = TcpStream::connect_any(&addresses, CONNECT_TIMEOUT).await;
        let io = connected.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => DeliveryError::Resolve(error),
            io::ErrorKind::TimedOut => DeliveryError::ConnectTimeout,
            _ => DeliveryError::Connect(error),
        })?;
        io.set_nodelay(true).map_err(DeliveryError::Connect)?;
        if !url.is_https {
            return Ok(io);
        }
        let encrypted = rt::timeout(CONNECT_TIMEOUT, self.webhooks.encrypt(&url.server_name, io)).await;
        let encrypted = encrypted.map_err(|_| DeliveryError::ConnectTimeout)?;
        encrypted.map_err(DeliveryError::Tls)
    }
}

async fn exchange(io: TcpStream, request: Request<Full<Bytes>>) -> Result<Reply, DeliveryError> {
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_buf_size(RESPONSE_BYTES_MAX)
        .handshake(HyperIo::new(io))
        .await?;
    let reply = async move { reply::read(sender.send_request(request).await?).await };
    // Not a task of its own, which would outlive a cancelled attempt. The connection reports its errors through the response.
    let drive = async move {
        drop(connection.await);
        future::pending().await
    };
    rt::race(reply, drive).await.into_inner()
}

#[cfg(test)]
mod tests;
