//! The lease on a wake: claim, renewal, acknowledgement and end.

use std::time::Duration;

use http::{Request, Uri, header};
use net::rt::{self, Instant};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli::{
    access_token::AccessToken,
    client::{Server, parse},
    failure::Failure,
    target,
};

/// A lease is renewed this many times within its duration, so that it outlasts a failover.
const RENEWALS_PER_LEASE: u32 = 4;

/// The delay before a request is repeated. There is no backoff: the lease bounds the attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long a claim waits for one of several nodes: longer than a node takes to report a failure by default.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of a claim.
pub(super) enum Claim<'a> {
    Granted(Box<Lease<'a>>),
    /// Work is pending, but it is in other wakes or waits after a failure.
    Later,
    /// No work is pending, except in so many parked streams.
    Idle {
        parked: u64,
    },
}

/// The body of a successful claim.
#[derive(Deserialize)]
pub(super) struct Wake {
    wake_id: String,
    pub(super) generation: u64,
    token: String,
    streams: Vec<WakeLink>,
    lease_ttl_ms: u32,
}

/// A stream in a wake.
#[derive(Deserialize)]
pub(super) struct WakeLink {
    pub(super) path: String,
    pub(super) acked_offset: String,
    pub(super) tail_offset: String,
    has_pending: bool,
    pub(super) incarnation: Option<String>,
    /// `None` if the server supports none of `park`, `interrupted` and `access_token`.
    pub(super) attempt: Option<u64>,
    #[serde(default)]
    pub(super) closed: bool,
}

/// The offset up to which a stream is processed.
#[derive(Serialize)]
pub(super) struct Ack<'a> {
    pub(super) stream: &'a str,
    pub(super) offset: String,
}

/// A stream that was not processed.
#[derive(Serialize)]
pub(super) struct Failed<'a> {
    pub(super) stream: &'a str,
    pub(super) error: String,
    /// `None` for the server's backoff.
    pub(super) delay_ms: Option<u64>,
    pub(super) park: bool,
    /// Whether the cause lies outside the stream.
    pub(super) interrupted: bool,
}

pub(super) struct Lease<'a> {
    server: &'a Server,
    pub(super) wake: Wake,
    ack_url: Uri,
    /// When the claim was sent. The server started the lease no earlier.
    claimed_at: Instant,
}

impl<'a> Lease<'a> {
    /// Sends one claim. With the `claim_id` of one whose response was lost, it gets the wake of that.
    pub(super) async fn claim(server: &'a Server, id: &str, worker: &str, claim_id: u64) -> Result<Claim<'a>, Failure> {
        let url = |route| target::subscription(&server.url, id, route);
        let request = Request::post(url("/claim")?).header(header::CONTENT_TYPE, "application/json");
        let claimed_at = Instant::now();
        match server
            .call_within(
                CLAIM_TIMEOUT,
                request,
                json!({ "worker": worker, "claim_id": claim_id.to_string() }).to_string(),
            )
            .await
        {
            Ok(response) => Ok(Claim::Granted(Box::new(Self {
                server,
                wake: parse(response.body())?,
                ack_url: url("/ack")?,
                claimed_at,
            }))),
            Err(failure) if failure.code() == "ALREADY_CLAIMED" => Ok(Claim::Later),
            Err(failure) if failure.code() == "NO_PENDING_WORK" => {
                let [pending, parked] =
                    ["pending_streams", "parked_streams"].map(|name| failure.field(name).as_u64().unwrap_or(0));
                Ok(if pending > parked {
                    Claim::Later
                } else {
                    Claim::Idle { parked }
                })
            }
            Err(failure) => Err(failure),
        }
    }

    /// The streams that have data or a close.
    pub(super) fn pending(&self) -> impl Iterator<Item = &WakeLink> {
        self.wake.streams.iter().filter(|link| link.has_pending)
    }

    fn ttl(&self) -> Duration {
        Duration::from_millis(self.wake.lease_ttl_ms.into())
    }

    /// Renews the lease until it is lost, and returns the reason. That is no later than another worker can claim it.
    pub(super) async fn keep(&self) -> Failure {
        let mut renewed_at = self.claimed_at;
        loop {
            rt::sleep_until(renewed_at + self.ttl() / RENEWALS_PER_LEASE).await;
            let renewal = self.send(json!({}));
            match rt::timeout_at(renewed_at + self.ttl(), renewal).await {
                Ok(Ok((sent_at, _))) => renewed_at = sent_at,
                Ok(Err(failure)) => return failure,
                Err(rt::Elapsed) => return expired(),
            }
        }
    }

    /// Moves the cursor of a stream. Retries without a limit, so it must be raced with [`Self::keep`].
    pub(super) async fn acknowledge(&self, ack: &Ack<'_>) -> Result<(), Failure> {
        self.send(json!({ "acks": [ack] })).await.map(drop)
    }

    /// Acknowledges a last stream, and ends the wake. The server issues another one for whatever is not acknowledged. Returns
    /// whether it delays the failed streams.
    pub(super) async fn end(&self, last: Option<&Ack<'_>>, failed: &[Failed<'_>]) -> Result<bool, Failure> {
        let body = json!({ "acks": Vec::from_iter(last), "failed": failed, "done": true });
        match rt::timeout(self.ttl(), self.send(body)).await {
            // It has ended already, perhaps by an attempt whose response was lost.
            Ok(Err(failure)) if failure.code() == "FENCED" => Ok(false),
            Ok(result) => result.map(|(_, response)| response["failed"].is_number()),
            Err(rt::Elapsed) => Err(expired()),
        }
    }

    /// Sends an acknowledgement until it succeeds or is rejected. Returns when the successful attempt was sent, and its response.
    async fn send(&self, mut body: Value) -> Result<(Instant, Value), Failure> {
        body["wake_id"] = json!(self.wake.wake_id);
        body["generation"] = json!(self.wake.generation);
        let access_token = self.server.access_token.as_ref();
        loop {
            let fresh_token = access_token.and_then(AccessToken::refreshed);
            body["access_token"] = json!(fresh_token);
            let request = Request::post(&self.ack_url)
                .header(header::CONTENT_TYPE, "application/json")
                .header(header::AUTHORIZATION, format!("Bearer {}", self.wake.token));
            let sent_at = Instant::now();
            match self
                .server
                .call_within(self.ttl() / RENEWALS_PER_LEASE, request, body.to_string())
                .await
            {
                Ok(response) => return Ok((sent_at, parse(response.body())?)),
                Err(failure) if failure.is_transient() => rt::sleep(failure.retry_after().unwrap_or(RETRY_DELAY)).await,
                // The file may be refreshed while the lease lasts.
                Err(failure) if fresh_token.is_some() && failure.code() == "unauthorized" => {
                    rt::sleep(RETRY_DELAY).await
                }
                Err(failure) => return Err(failure),
            }
        }
    }
}

fn expired() -> Failure {
    Failure::refused(
        "lease_expired",
        "the lease expired while the server was unavailable or rejected the access token",
    )
}
