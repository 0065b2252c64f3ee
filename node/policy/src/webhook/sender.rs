//! One delivery attempt: a `POST` on a new HTTP/1.1 connection to an address that the policy has just allowed.
//!
//! Redirects are not followed and proxies are not used, because either would bypass the policy.

use std::{future, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, client::conn::http1};
use net::{
    conn::HyperIo,
    rt::{self, TcpStream},
};

use super::{
    policy::AddressPolicy,
    slots::{Slot, Slots},
    transport::Webhooks,
    url::{Host, UrlRejected, WebhookUrl},
};

/// For the connection to each address, and for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// For the head of a response, and for its body.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// A 2xx response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// Its body is a JSON object with `"done": true`.
    Done,
    /// It has any other body: the receiver will call back.
    Accepted,
}

/// Why an attempt failed. Messages are shown to clients, so they contain nothing that the receiver sent except its status code.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// The address policy does not allow the host.
    #[error(transparent)]
    Rejected(#[from] UrlRejected),
    /// The host has no address.
    #[error("cannot resolve the webhook host: {0}")]
    Resolve(io::Error),
    /// No address accepted the connection.
    #[error("cannot connect to the receiver: {}", .0.kind())]
    Connect(io::Error),
    /// The TLS handshake failed.
    #[error("TLS handshake with the receiver failed: {0}")]
    Tls(io::Error),
    /// The connection or the TLS handshake took too long.
    #[error("no connection to the receiver within {} s", CONNECT_TIMEOUT.as_secs())]
    ConnectTimeout,
    /// The connection was closed, or the response is not HTTP.
    #[error("no valid response from the receiver: {0}")]
    Http(#[from] hyper::Error),
    /// The request cannot be encoded.
    #[error("invalid webhook request: {0}")]
    Request(#[from] http::Error),
    /// The status is not 2xx.
    #[error("receiver responded with status {0}")]
    Status(u16),
    /// The body of the response is too large.
    #[error("response of the receiver exceeds {} KiB", RESPONSE_BYTES_MAX / 1024)]
    ResponseTooLarge,
}

/// Sends the webhooks of a node.
pub struct Sender {
    policy: AddressPolicy,
    webhooks: Arc<dyn Webhooks>,
    slots: Slots,
}

impl Sender {
    /// A sender with all slots free.
    #[must_use]
    pub fn new(policy: AddressPolicy, webhooks: Arc<dyn Webhooks>) -> Self {
        Self {
            policy,
            webhooks,
            slots: Slots::new(),
        }
    }

    /// See [`AddressPolicy::check_url`].
    ///
    /// # Errors
    /// If the URL is malformed, or certainly not allowed.
    pub fn check_url(&self, text: &str) -> Result<WebhookUrl, UrlRejected> {
        self.policy.check_url(text)
    }

    /// Waits for a free delivery slot, in FIFO order. Cancel-safe.
    pub async fn slot(&self, url: &WebhookUrl) -> Slot {
        self.slots.acquire(url).await
    }

    /// Sends a JSON body with its `Webhook-Signature`. The caller holds a [`Slot`], and limits the wait for the response: dropping
    /// the future closes the connection.
    ///
    /// # Errors
    /// If there is no complete 2xx response. The receiver may have processed the request nevertheless.
    pub async fn post(&self, url: &WebhookUrl, signature: &str, body: Bytes) -> Result<Reply, DeliveryError> {
        let request = Request::post(&url.target)
            .header(header::HOST, &url.authority)
            .header(header::USER_AGENT, concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONNECTION, "close")
            .header("webhook-signature", signature)
            .body(Full::new(body))?;
        let io = self.connect(url).await?;
        // Boxed to keep the future small.
        Box::pin(exchange(io, request)).await
    }

    async fn connect(&self, url: &WebhookUrl) -> Result<TcpStream, DeliveryError> {
        let resolved = match &url.host {
            Host::Name(name) => self.webhooks.resolve(name).await.map_err(DeliveryError::Resolve)?,
            Host::Address(_) | Host::Localhost => Vec::new(),
        };
        let addresses = self.policy.destinations(url, resolved)?;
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
    let reply = async move { read_reply(sender.send_request(request).await?).await };
    // Not a task of its own, which would outlive a cancelled attempt. The connection reports its errors through the response.
    let drive = async move {
        drop(connection.await);
        future::pending().await
    };
    rt::race(reply, drive).await.into_inner()
}

async fn read_reply(response: Response<Incoming>) -> Result<Reply, DeliveryError> {
    let (head, mut body) = response.into_parts();
    if !head.status.is_success() {
        return Err(DeliveryError::Status(head.status.as_u16()));
    }
    let has_length = head.headers.contains_key(header::CONTENT_LENGTH);
    let is_delimited = has_length || head.headers.contains_key(header::TRANSFER_ENCODING);
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = match frame {
            Ok(frame) => frame.into_data().unwrap_or_default(),
            Err(error) if is_delimited => return Err(error.into()),
            // Servers that end a body by closing the connection often omit TLS's `close_notify`.
            Err(_) => break,
        };
        if received.len() + data.len() > RESPONSE_BYTES_MAX {
            return Err(DeliveryError::ResponseTooLarge);
        }
        received.extend_from_slice(&data);
    }
    let is_done = serde_json::from_slice::<serde_json::Value>(&received).is_ok_and(|body| body["done"] == true);
    Ok(if is_done { Reply::Done } else { Reply::Accepted })
}

#[cfg(test)]
mod tests;
