//! A workload for the attempt numbers of jobs: one worker and one webhook receiver, each with a single stream, so that
//! no other wake excuses a failure. A lease is nearly always in flight. The server must write log format 11 or later.

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{join, select};
use http::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::api::{JSON, TEXT, response, to_stream, to_subscription};
use super::history::{JobOp, Outcome, Report, Turn};
use super::jobs::JOB_QUEUE;
use super::jobs::WAKE_STREAM;
use super::names::JOB_LEASE_MS;
use super::subscribers::{DRAINS_WITHIN, Subscribers};

/// The subscription whose receiver has outages, but no failures of its handler.
pub(super) const OUTAGES: &str = "receiver-outages";

const WORKER_STREAM: &str = "batches/worker";
const RECEIVER_STREAM: &str = "batches/receiver";

/// Each byte is a job. No run completes them all.
const JOBS: [u8; 1000] = [b'1'; 1000];

impl Subscribers {
    /// Runs instead of [`Subscribers::run`], and checks only which failures count towards parking a stream.
    pub async fn run_attempts(&self) {
        let feed = async {
            let mut installed_in = None;
            while self.next_turn(200..800).await {
                // A rollback may lose the streams and the subscriptions.
                let era = self.era();
                if era != installed_in && self.install_attempts().await {
                    installed_in = era;
                }
                let request = to_stream(Method::POST, RECEIVER_STREAM).header("Content-Type", TEXT);
                // The next append replaces one that fails.
                drop(self.send(request, Bytes::from_static(b"1")).await);
            }
        };
        let work = async {
            // Progress after each failure keeps the backoff short.
            let mut may_fail = true;
            while self.next_turn(10..100).await {
                match self.claim_idempotently().await {
                    Some((wake, turn)) => may_fail = self.attempt(&wake, &turn, may_fail && !self.one_in(4)).await,
                    None => self.pause(100..500).await,
                }
            }
        };
        join(feed, work).await;
        let hang = self.track_job(JobOp::HangUntilParked, self.hang_until_parked());
        select(pin!(hang), self.transport.sleep(DRAINS_WITHIN)).await;
    }

    /// Responds to a webhook of [`OUTAGES`].
    pub(super) async fn receive_with_outages(&self, body: &Value) -> Response<Bytes> {
        let attempt = body["streams"][0]["attempt"].as_u64().unwrap_or_default();
        self.record_job(self.transport.now_ns(), true, JobOp::Webhook(attempt));
        match self.random(0..8) {
            _ if self.state.is_stopped() => {}
            0 => return response(StatusCode::BAD_GATEWAY, ""),
            // It is frozen beyond the end of the lease.
            1..=3 => self.pause(1500..2500).await,
            _ => {}
        }
        response(StatusCode::OK, r#"{"done":true}"#)
    }

    async fn install_attempts(&self) -> bool {
        let mut requests = Vec::new();
        for (stream, content_type, body) in [
            (WAKE_STREAM, JSON, &[][..]),
            (RECEIVER_STREAM, TEXT, &[]),
            (WORKER_STREAM, TEXT, &JOBS),
        ] {
            requests.push((
                to_stream(Method::PUT, stream).header("Content-Type", content_type),
                body.to_vec(),
            ));
        }
        let pull = json!({
            "type": "pull-wake", "streams": [WORKER_STREAM], "wake_stream": WAKE_STREAM, "lease_ttl_ms": JOB_LEASE_MS,
            "max_attempts": 3, "start": "earliest",
        });
        requests.push((
            to_subscription(Method::PUT, JOB_QUEUE, ""),
            pull.to_string().into_bytes(),
        ));
        if let Some(url) = &self.options.webhook_url {
            let push = json!({
                "type": "webhook", "streams": [RECEIVER_STREAM], "webhook": { "url": url }, "lease_ttl_ms": 1000,
            });
            requests.push((to_subscription(Method::PUT, OUTAGES, ""), push.to_string().into_bytes()));
        }
        for (request, body) in requests {
            if self.send(request, body.into()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Repeats a claim while its outcome is unknown, and sometimes as if its response were lost.
    async fn claim_idempotently(&self) -> Option<(Value, Turn)> {
        let invoked_ns = self.transport.now_ns();
        let claim = json!({ "worker": "worker", "claim_id": invoked_ns.to_string() });
        let (era, mut lost) = (self.era(), None);
        loop {
            let wake = match self.call_job_queue(Method::POST, "/claim", &claim).await {
                Ok(wake) => wake,
                Err(Outcome::Rejected(_)) => Value::Null,
                Err(_) if self.state.is_stopped() => return None,
                Err(_) => {
                    self.pause(50..200).await;
                    continue;
                }
            };
            if let Some(lost) = lost.filter(|_| era.is_some() && era == self.era()) {
                self.record_job(invoked_ns, true, JobOp::Reclaim(lost, wake["generation"].as_u64()));
            }
            let turn = Turn::of(&wake)?;
            if !self.one_in(3) {
                self.record_job(invoked_ns, true, JobOp::Claim(turn.clone()));
                return Some((wake, turn));
            }
            lost = Some(turn.generation);
        }
    }

    /// Works on one job. Returns whether it is acknowledged.
    async fn attempt(&self, wake: &Value, turn: &Turn, fails: bool) -> bool {
        if !fails {
            return self.end_turn(wake, turn, Report::Done(turn.acked + 1)).await;
        }
        if self.one_in(5) {
            // The job outlasts its first lease, until the worker's time limit ends it.
            for _ in 0..4 {
                self.pause(JOB_LEASE_MS / 4..JOB_LEASE_MS / 3).await;
                drop(self.acknowledge_job(wake, json!({})).await);
            }
            self.end_turn(wake, turn, Report::Failed).await;
        } else {
            self.pause(JOB_LEASE_MS..JOB_LEASE_MS + 100).await;
        }
        false
    }

    /// Lets every lease expire, as a job does that blocks its worker.
    async fn hang_until_parked(&self) -> Result<(), Outcome> {
        while !self.install_attempts().await {
            self.pause(500..1000).await;
        }
        loop {
            self.claim_idempotently().await;
            self.pause(500..1000).await;
            let status = self
                .send(to_subscription(Method::GET, JOB_QUEUE, "/status"), Bytes::new())
                .await;
            let status = status
                .ok()
                .and_then(|status| serde_json::from_slice::<Value>(status.body()).ok());
            if status.is_some_and(|status| status["parked_streams"] == 1) {
                return Ok(());
            }
        }
    }
}
