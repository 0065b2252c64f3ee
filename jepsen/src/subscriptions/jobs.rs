//! A job queue: a subscription that starts with existing data and is woken by closes. Its workers take turns, fail,
//! park streams and crash, and an operator pauses it. It has events of its own, because its links do not start at the
//! tail.

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::api::{JSON, TEXT, offset, offset_text, to_stream, to_subscription};
use super::history::{JobEvent, JobOp, Outcome, Report, Turn};
use super::names::{JOB_LEASE_MS, JOB_STREAMS};
use super::subscribers::Subscribers;

/// The id of the job queue's subscription.
pub const JOB_QUEUE: &str = "job-queue";

/// The content of each stream. Each byte is a job.
const JOBS: &[u8] = b"1234";

pub(super) const WAKE_STREAM: &str = "wakes/job-queue";

impl Turn {
    pub(super) fn of(wake: &Value) -> Option<Self> {
        let listed = &wake["streams"][0];
        let acked = offset(&listed["acked_offset"])?;
        Some(Self {
            generation: wake["generation"].as_u64()?,
            stream: listed["path"].as_str()?.to_owned(),
            acked,
            attempt: listed["attempt"].as_u64()?,
            is_last: listed["closed"] == true && acked + 1 >= JOBS.len() as u64,
        })
    }
}

impl Subscribers {
    /// Records that the group of [`JOB_QUEUE`] has got another leader, after the previous one was seen at this time.
    pub fn record_failover(&self, previous_seen_ns: u64) {
        self.record_job(previous_seen_ns, true, JobOp::Failover);
    }

    /// Creates the job queue, and then pauses it, retries streams and closes them until the run is stopped.
    pub(super) async fn manage_jobs(&self) {
        let mut installed_in = None;
        while self.next_turn(300..1500).await {
            let era = self.era();
            if era != installed_in {
                if self.install_jobs().await {
                    installed_in = era;
                }
                continue;
            }
            match self.random(0..5) {
                0 => {
                    self.operate_jobs("/pause", JobOp::Pause).await;
                    self.pause(200..1000).await;
                    self.operate_jobs("/resume", JobOp::Resume).await;
                }
                1 => {
                    self.close(JOB_STREAMS[self.random(0..JOB_STREAMS.len() as u64) as usize])
                        .await
                }
                2 => self.operate_jobs("/resume", JobOp::Resume).await,
                _ => self.operate_jobs("/retry", JobOp::Retry).await,
            }
        }
    }

    /// Closes all streams, and removes every obstacle, until the workers have finished.
    pub(super) async fn drain_jobs(&self) {
        while !self.are_jobs_finished() {
            self.install_jobs().await;
            for stream in JOB_STREAMS {
                self.close(stream).await;
            }
            self.operate_jobs("/resume", JobOp::Resume).await;
            self.operate_jobs("/retry", JobOp::Retry).await;
            self.pause(1000..2000).await;
        }
    }

    /// Runs one job in each wake. It never returns.
    pub(super) async fn run_jobs(&self) {
        loop {
            self.pause(100..600).await;
            if !self.are_jobs_finished() {
                self.take_turn().await;
            }
        }
    }

    fn are_jobs_finished(&self) -> bool {
        super::checker::are_jobs_finished(&self.shared().history)
    }

    /// `None` if there was no wake, or the worker has crashed.
    async fn take_turn(&self) -> Option<()> {
        let invoked_ns = self.transport.now_ns();
        let claim = json!({ "worker": format!("worker-{}", self.random(0..4)) });
        let wake = self.call_job_queue(Method::POST, "/claim", &claim).await.ok()?;
        let turn = Turn::of(&wake)?;
        self.record_job(invoked_ns, true, JobOp::Claim(turn.clone()));
        let report = match self.random(0..10) {
            0..=2 if !self.state.is_stopped() => return None,
            3 if !self.state.is_stopped() => Report::Failed,
            4 if !self.state.is_stopped() => Report::Parked,
            5 if !self.state.is_stopped() => Report::Interrupted,
            _ => Report::Done((turn.acked + 1).min(JOBS.len() as u64)),
        };
        self.end_turn(&wake, &turn, report).await;
        Some(())
    }

    /// Ends a wake. Returns whether that is confirmed.
    pub(super) async fn end_turn(&self, wake: &Value, turn: &Turn, report: Report) -> bool {
        let (field, item) = match report {
            Report::Failed => ("failed", json!({ "delay_ms": self.random(0..500) })),
            Report::Parked => ("failed", json!({ "park": true })),
            Report::Interrupted => ("failed", json!({ "interrupted": true })),
            Report::Done(next) => ("acks", json!({ "stream": turn.stream, "offset": offset_text(next) })),
        };
        let request = self.acknowledge_job(wake, json!({ "done": true, field: [item] }));
        self.track_job(JobOp::End(turn.generation, report), request).await
    }

    pub(super) async fn acknowledge_job(&self, wake: &Value, mut body: Value) -> Result<(), Outcome> {
        for field in ["wake_id", "generation"] {
            body[field] = wake[field].clone();
        }
        let authorization = format!("Bearer {}", wake["token"].as_str().unwrap_or_default());
        let request = to_subscription(Method::POST, JOB_QUEUE, "/ack").header("Authorization", authorization);
        self.send(request, body.to_string().into()).await.map(drop)
    }

    /// Creates the streams, and then the subscription. Returns whether that is confirmed.
    async fn install_jobs(&self) -> bool {
        self.create_stream(WAKE_STREAM, JSON).await;
        for stream in JOB_STREAMS {
            let request = to_stream(Method::PUT, stream).header("Content-Type", TEXT);
            // It may be closed already. One that is missing is created at the end of the run.
            drop(self.send(request, Bytes::from_static(JOBS)).await);
        }
        let config = json!({
            "type": "pull-wake", "pattern": "batches/*", "wake_stream": WAKE_STREAM, "lease_ttl_ms": JOB_LEASE_MS,
            "concurrency": 3, "max_attempts": 3, "start": "earliest", "wake_on_close": true,
        });
        let invoked_ns = self.transport.now_ns();
        let is_installed = self.call_job_queue(Method::PUT, "", &config).await.is_ok();
        if is_installed {
            self.record_job(invoked_ns, true, JobOp::Subscribe);
        }
        is_installed
    }

    async fn close(&self, stream: &str) {
        let request = to_stream(Method::POST, stream).header("Stream-Closed", "true");
        // It is repeated at the end of the run.
        drop(self.send(request, Bytes::new()).await);
    }

    async fn operate_jobs(&self, route: &str, op: JobOp) {
        self.track_job(op, self.call_job_queue(Method::POST, route, &json!({})))
            .await;
    }

    pub(super) async fn call_job_queue(&self, method: Method, route: &str, body: &Value) -> Result<Value, Outcome> {
        let response = self
            .send(to_subscription(method, JOB_QUEUE, route), body.to_string().into())
            .await?;
        Ok(serde_json::from_slice(response.body()).unwrap_or_default())
    }

    /// Records a request before it is sent. Its outcome stays unknown unless it succeeds, which is returned.
    pub(super) async fn track_job<T>(&self, op: JobOp, request: impl Future<Output = Result<T, Outcome>>) -> bool {
        let at = self.record_job(self.transport.now_ns(), false, op);
        let is_confirmed = request.await.is_ok();
        if is_confirmed {
            self.shared().history.jobs[at].confirmed_ns = Some(self.transport.now_ns());
        }
        is_confirmed
    }

    pub(super) fn record_job(&self, invoked_ns: u64, is_confirmed: bool, op: JobOp) -> usize {
        let event = JobEvent {
            invoked_ns,
            confirmed_ns: is_confirmed.then(|| self.transport.now_ns()),
            is_after_rollback: self.era() != Some(0),
            era: self.era(),
            op,
        };
        let jobs = &mut self.shared().history.jobs;
        jobs.push(event);
        jobs.len() - 1
    }
}
