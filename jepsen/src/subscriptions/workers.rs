//! Pull-wake workers and the webhook receiver. They misbehave at random until the run is stopped.

use bytes::Bytes;
use futures_util::future::{join, join_all};
use http::{Response, StatusCode, header::RETRY_AFTER};
use serde_json::{Value, json};

use super::api::{Page, Route, acks_json, parse_wake, response};
use super::history::{Ack, Op, Outcome, RECORD_LEN, Wake};
use super::managers::wake_stream;
use super::names::{LEASE_MS, NO_READY_WORK, RECREATED, is_poison, is_pool};
use super::pools::is_poisoned;
use super::subscribers::Subscribers;

/// An offset beyond the tail of every stream.
const BEYOND_TAIL: u64 = 1 << 40;

/// The most streams in a webhook that the receiver accepts, except from a pool.
const BODY_STREAMS_MAX: usize = 2;

/// How much of a stream a worker acknowledges.
#[derive(Clone, Copy)]
enum Extent {
    /// The first half of what the wake lists.
    Half,
    /// What the wake lists.
    Listed,
    /// Also what was appended since.
    All,
}

impl Subscribers {
    /// Handles the body of a webhook request, and returns the response. It may take longer than the lease, and may be cancelled.
    pub async fn receive(&self, body: &[u8]) -> Response<Bytes> {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let (Some(id), Some(wake)) = (body["subscription_id"].as_str(), parse_wake(&body, "callback_token")) else {
            return response(StatusCode::BAD_REQUEST, "{}");
        };
        if id == super::attempts::OUTAGES {
            return self.receive_with_outages(&body).await;
        }
        self.record(id, Op::Delivery, Outcome::Wake(wake.clone()));
        let generation = wake.generation;
        let response = self.handle(id, wake, body["provisional_results"] == true).await;
        if !response.status().is_success() {
            self.record(id, Op::FailedResponse { generation }, Outcome::Unknown);
        }
        response
    }

    async fn handle(&self, id: &str, wake: Wake, takes_results: bool) -> Response<Bytes> {
        if self.has_pools() && !is_pool(id) && wake.streams.len() > BODY_STREAMS_MAX {
            return response(StatusCode::PAYLOAD_TOO_LARGE, "{}");
        }
        if self.misbehaves(30) {
            let mut busy = response(StatusCode::TOO_MANY_REQUESTS, "{}");
            busy.headers_mut().insert(RETRY_AFTER, 2.into());
            return busy;
        }
        let is_poisoned = is_poisoned(id, &wake);
        if self.misbehaves(12) || (is_poisoned && self.one_in(2)) {
            return response(StatusCode::INTERNAL_SERVER_ERROR, r#"{"done":true}"#);
        }
        if takes_results && !is_poisoned && self.misbehaves(3) {
            return self.respond_after_result(id, &wake).await;
        }
        // Callbacks extend and end the lease while the request is open.
        if self.misbehaves(8) {
            if self.one_in(2) {
                self.outlast_lease(id, &wake, Route::Callback).await;
            }
            self.work(id, &wake, Route::Callback).await;
            return response(StatusCode::OK, "{}");
        }
        if self.one_in(3) {
            self.shared().callbacks.push_back((id.to_owned(), wake));
            return response(StatusCode::OK, "{}");
        }
        let Some(acks) = self.process(id, &wake, Extent::Listed).await else {
            return response(StatusCode::SERVICE_UNAVAILABLE, "{}");
        };
        if self.misbehaves(12) {
            self.stall().await;
        } else if self.misbehaves(2) {
            self.pause(0..400).await;
        }
        let generation = wake.generation;
        self.record(id, Op::DoneResponse { generation, acks }, Outcome::Unknown);
        let failed = if is_poisoned { self.poison_report() } else { Value::Null };
        response(StatusCode::OK, json!({ "done": true, "failed": failed }).to_string())
    }

    /// Processes half of a wake, or nothing. Either the provisional result says so, or it claims the whole wake and the
    /// response contradicts it. The receiver may also roll back, and respond with an error.
    async fn respond_after_result(&self, id: &str, wake: &Wake) -> Response<Bytes> {
        let Some(mut acks) = self.process(id, wake, Extent::Half).await else {
            return response(StatusCode::SERVICE_UNAVAILABLE, "{}");
        };
        if self.one_in(3) {
            acks.clear();
        }
        let failed = json!([{ "interrupted": true, "delay_ms": 0 }]);
        let if_response = if self.one_in(2) { "done" } else { "2xx" };
        let is_accurate = self.one_in(2);
        let result = json!({ "if_response": if_response, "failed": is_accurate.then_some(&failed) });
        let prepared = self
            .prepare(id, wake, if is_accurate { &acks } else { &[] }, result)
            .await;
        let body = if is_accurate && prepared == Outcome::Accepted {
            json!({ "done": if_response == "done" || self.one_in(2) })
        } else {
            // A stream that is neither in `acks` nor in `failed` would be acknowledged in full.
            let has_failed = acks.len() < wake.pending().count() || self.one_in(2);
            json!({ "done": true, "acks": acks_json(&acks), "failed": has_failed.then_some(failed) })
        };
        if self.one_in(4) {
            return response(StatusCode::INTERNAL_SERVER_ERROR, body.to_string());
        }
        let generation = wake.generation;
        self.record(id, Op::DoneResponse { generation, acks }, Outcome::Unknown);
        response(StatusCode::OK, body.to_string())
    }

    /// Works on the wakes that the receiver has accepted. It never returns.
    pub(super) async fn call_back(&self) {
        loop {
            self.pause(50..400).await;
            // The newest first: older ones have probably lost their lease.
            let next = self.shared().callbacks.pop_back();
            if let Some((id, wake)) = next {
                self.work(&id, &wake, Route::Callback).await;
            }
        }
    }

    /// Claims and works on the wakes of a subscription. It never returns.
    ///
    /// After the run was stopped it claims only after a wake event, so that polling does not hide a lost event.
    pub(super) async fn pull(&self, id: &str, number: u32) {
        let worker = format!("worker-{number}");
        let wakes = wake_stream(id);
        let mut era = self.era();
        let mut offset = 0;
        let mut is_woken = false;
        let mut loses_last_claim = true;
        loop {
            self.pause(50..500).await;
            if era != self.era() {
                era = self.era();
                offset = 0;
            }
            let claims_unasked = self.misbehaves(6);
            let live = if is_woken || claims_unasked {
                ""
            } else {
                "&live=long-poll"
            };
            match self.read_page(&wakes, offset, live).await {
                Some(Page::Data { next, .. }) => {
                    is_woken |= next > offset;
                    offset = next;
                }
                Some(Page::Gone) => offset = 0,
                None => {}
            }
            let is_ending = self.shared().is_ending;
            // Every worker loses its claim for the last append, so that no later one hides the loss.
            if is_woken
                && self.has_pools()
                && (self.misbehaves(8) || (is_ending && std::mem::take(&mut loses_last_claim)))
            {
                is_woken = false;
            }
            if !is_woken && !claims_unasked {
                continue;
            }
            match self.claim(id, &worker).await {
                Outcome::Wake(wake) => {
                    is_woken = false;
                    self.work(id, &wake, Route::Ack).await;
                }
                Outcome::Rejected(code)
                    if ["ALREADY_CLAIMED", "NO_PENDING_WORK", NO_READY_WORK].contains(&code.as_str()) =>
                {
                    is_woken = false
                }
                _ => {}
            }
        }
    }

    /// Processes a wake, and reports on it.
    async fn work(&self, id: &str, wake: &Wake, route: Route) {
        let extent = match (self.misbehaves(6), self.one_in(4)) {
            (true, _) => Extent::Half,
            (false, true) => Extent::All,
            (false, false) => Extent::Listed,
        };
        let Some(acks) = self.process(id, wake, extent).await else {
            self.give_up(id, wake, route).await;
            return;
        };
        // The operator's requests matter most while a wake is in flight.
        if is_pool(id) && self.misbehaves(4) {
            self.meddle(id).await;
        }
        if !self.misbehaves(2) {
            self.report(id, wake, route, &acks, true).await;
            return;
        }
        match self.random(0..11) {
            // A crash.
            0 => {}
            1 => {
                self.give_up(id, wake, route).await;
            }
            2 => {
                self.stall().await;
                self.report(id, wake, route, &acks, true).await;
            }
            // A heartbeat, the end, and a late repetition.
            3 | 4 => {
                self.report(id, wake, route, &acks, false).await;
                self.report(id, wake, route, &acks, true).await;
                self.report(id, wake, route, &acks, false).await;
            }
            5 => {
                self.report_nonsense(id, wake, route, &acks).await;
                self.report(id, wake, route, &acks, true).await;
            }
            6 => {
                self.outlast_lease(id, wake, route).await;
                self.report(id, wake, route, &acks, true).await;
            }
            // Both may be proposed before either is applied.
            _ => {
                join(self.give_up(id, wake, route), self.report(id, wake, route, &acks, true)).await;
            }
        }
    }

    /// Works for longer than a lease, and extends it in time.
    async fn outlast_lease(&self, id: &str, wake: &Wake, route: Route) {
        for _ in 0..3 {
            self.report(id, wake, route, &[], false).await;
            self.pause(LEASE_MS * 2 / 5..LEASE_MS / 2).await;
        }
    }

    /// Ends a wake without progress.
    async fn give_up(&self, id: &str, wake: &Wake, route: Route) -> Outcome {
        let route = if route == Route::Ack { Route::Release } else { route };
        self.report(id, wake, route, &[], true).await
    }

    /// Reports with a wrong token, and with an offset beyond the tail or outside the wake.
    async fn report_nonsense(&self, id: &str, wake: &Wake, route: Route, acks: &[Ack]) {
        let with_wrong_token = Wake {
            token: wake.token.chars().rev().collect(),
            ..wake.clone()
        };
        self.report_invalid(id, &with_wrong_token, route, acks).await;
        if id == self.parallel_pool {
            let outside = Ack {
                stream: "feeds/unlisted/0".to_owned(),
                offset: 0,
                records: Vec::new(),
            };
            self.report_invalid(id, wake, route, &[outside]).await;
        }
        // The server ignores an ack for a link that was replaced, or whose cursor a seek has set.
        let may_be_ignored = |stream: &str| stream.starts_with(RECREATED) || is_pool(id) && stream == self.sought;
        if let Some(ack) = acks.iter().find(|ack| !may_be_ignored(&ack.stream)) {
            let beyond_tail = Ack {
                offset: BEYOND_TAIL,
                ..ack.clone()
            };
            self.report_invalid(id, wake, route, &[beyond_tail]).await;
        }
    }

    /// Reads the pending records of a wake, and returns their acks. `None` if a read failed.
    async fn process(&self, id: &str, wake: &Wake, extent: Extent) -> Option<Vec<Ack>> {
        let pending: Vec<_> = wake
            .streams
            .iter()
            .filter(|(stream, range)| !range.is_empty() && !is_poison(id, stream))
            .collect();
        let reads = pending
            .iter()
            .map(|(stream, range)| self.read_records(stream, range.start));
        let contents = join_all(reads).await;
        let mut acks = Vec::new();
        for ((stream, range), records) in pending.into_iter().zip(contents) {
            let mut records = records?;
            let listed = ((range.end - range.start) / RECORD_LEN) as usize;
            match extent {
                Extent::Half => records.truncate(listed.div_ceil(2)),
                Extent::Listed => records.truncate(listed),
                Extent::All => {}
            }
            if !records.is_empty() {
                acks.push(Ack {
                    stream: stream.clone(),
                    offset: range.start + records.len() as u64 * RECORD_LEN,
                    records,
                });
            }
        }
        Some(acks)
    }

    /// Waits until about the end of the lease, or longer.
    async fn stall(&self) {
        self.pause(LEASE_MS * 3 / 4..LEASE_MS * 2).await;
    }

    pub(super) fn misbehaves(&self, one_in: u64) -> bool {
        !self.state.is_stopped() && self.one_in(one_in)
    }

    fn record(&self, id: &str, op: Op, outcome: Outcome) {
        let now_ns = self.transport.now_ns();
        self.shared().history.record(id, op, outcome, now_ns);
    }
}
