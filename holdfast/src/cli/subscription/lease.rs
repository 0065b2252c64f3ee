//! The lease on a wake: claim, renewal, acknowledgement and release.

use std::time::Duration;

use http::{Request, Uri, header};
use net::rt::{self, Instant};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::{
    client::{Server, parse},
    failure::Failure,
    target,
};

/// A lease is renewed this many times within its duration, so that it outlasts a failover.
const RENEWALS_PER_LEASE: u32 = 4;

/// The delay before a request is repeated. There is no backoff: the lease bounds the attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The result of a claim.
pub(super) enum Claim<'a> {
    Granted(Box<Lease<'a>>),
    HeldByAnother,
    NoPendingWork,
}

/// The body of a successful claim.
#[derive(Deserialize)]
pub(super) struct Wake {
    wake_id: String,
    pub(super) generation: u64,
    token: String,
    pub(super) streams: Vec<WakeLink>,
    lease_ttl_ms: u32,
}

/// A stream in a wake.
#[derive(Deserialize)]
pub(super) struct WakeLink {
    pub(super) path: String,
    pub(super) acked_offset: String,
    pub(super) tail_offset: String,
    pub(super) has_pending: bool,
}

pub(super) struct Lease<'a> {
    server: &'a Server,
    pub(super) wake: Wake,
    ack_url: Uri,
    release_url: Uri,
    /// When the claim was sent. The server started the lease no earlier.
    claimed_at: Instant,
}

impl<'a> Lease<'a> {
    /// Sends one claim.
    pub(super) async fn claim(server: &'a Server, id: &str, worker: &str) -> Result<Claim<'a>, Failure> {
        let url = |route| target::subscription(&server.url, id, route);
        let request = Request::post(url("/claim")?).header(header::CONTENT_TYPE, "application/json");
        let claimed_at = Instant::now();
        match server.call(request, json!({ "worker": worker }).to_string()).await {
            Ok(response) => Ok(Claim::Granted(Box::new(Self {
                server,
                wake: parse(response.body())?,
                ack_url: url("/ack")?,
                release_url: url("/release")?,
                claimed_at,
            }))),
            Err(failure) if failure.code() == "ALREADY_CLAIMED" => Ok(Claim::HeldByAnother),
            Err(failure) if failure.code() == "NO_PENDING_WORK" => Ok(Claim::NoPendingWork),
            Err(failure) => Err(failure),
        }
    }

    fn ttl(&self) -> Duration {
        Duration::from_millis(self.wake.lease_ttl_ms.into())
    }

    /// Renews the lease until it is lost, and returns the reason. That is no later than another worker can claim it.
    pub(super) async fn keep(&self) -> Failure {
        let mut renewed_at = self.claimed_at;
        loop {
            rt::sleep_until(renewed_at + self.ttl() / RENEWALS_PER_LEASE).await;
            let renewal = self.send(&self.ack_url, json!({}));
            match rt::timeout_at(renewed_at + self.ttl(), renewal).await {
                Ok(Ok(sent_at)) => renewed_at = sent_at,
                Ok(Err(failure)) => return failure,
                Err(rt::Elapsed) => return expired(),
            }
        }
    }

    /// Moves the cursor of a stream to its tail in the wake. Retries without a limit, so it must be raced with [`Self::keep`].
    pub(super) async fn acknowledge(&self, link: &WakeLink) -> Result<(), Failure> {
        let body = json!({ "acks": [{ "stream": link.path, "offset": link.tail_offset }] });
        self.send(&self.ack_url, body).await.map(drop)
    }

    /// Ends the wake. The server issues another one for whatever is not acknowledged.
    pub(super) async fn end(&self, is_complete: bool) -> Result<(), Failure> {
        let request = match is_complete {
            true => self.send(&self.ack_url, json!({ "done": true })),
            false => self.send(&self.release_url, json!({})),
        };
        match rt::timeout(self.ttl(), request).await {
            // It has ended already, perhaps by an attempt whose response was lost.
            Ok(Err(failure)) if failure.code() == "FENCED" => Ok(()),
            Ok(result) => result.map(drop),
            Err(rt::Elapsed) => Err(expired()),
        }
    }

    /// Sends a request with the wake token until it succeeds or is rejected. Returns when the successful attempt was sent.
    async fn send(&self, url: &Uri, mut body: Value) -> Result<Instant, Failure> {
        body["wake_id"] = json!(self.wake.wake_id);
        body["generation"] = json!(self.wake.generation);
        loop {
            let request = Request::post(url)
                .header(header::CONTENT_TYPE, "application/json")
                .header(header::AUTHORIZATION, format!("Bearer {}", self.wake.token));
            let sent_at = Instant::now();
            match self.server.call(request, body.to_string()).await {
                Ok(_) => return Ok(sent_at),
                Err(failure) if failure.is_transient() => rt::sleep(failure.retry_after().unwrap_or(RETRY_DELAY)).await,
                Err(failure) => return Err(failure),
            }
        }
    }
}

fn expired() -> Failure {
    Failure::refused("lease_expired", "the lease expired while the server was unavailable")
}
