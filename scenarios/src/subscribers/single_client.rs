//! `subscription-model`: one client is the writer, the consumer and the operator of a subscription. It draws every
//! option, step and webhook response independently, and compares each response and then the status with the [`Model`].
//!
//! A *round* has a subscription and streams of its own, and ends at the first write with an unknown outcome. A webhook
//! subscription is paused except while the client waits for wakes, so that none races with another step.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use jepsen::transport::Transport;
use jepsen::workload::RunState;
use net::rng::RngStream;
use node::stream::subscription::{LINKS_PER_STREAM_MAX, WORKER_BYTES_MAX};
use rand::RngExt;
use serde_json::{Value, json};
use sim::cluster::{Cluster, Exemption};
use tokio::sync::{mpsc, oneshot};

use super::ANY_FAULT;
use super::model::{LEASE_STEP_MS, LONG_DELAY_MS, Link, MESSAGE_LEN, Model, Wake, error, matches, merge, offset_text};
use crate::actor::{self, json_body, request};
use crate::finding::{Excuse, Finding};
use crate::transport::{DEADLINE, SimTransport, compress};

const PROPERTY: &str = "subscription-model";
const WAKE_STREAM: &str = "wakes/model";

/// The rounds after the run was stopped, which no fault excuses.
const FINAL_ROUNDS: usize = 3;

/// The pauses between polls for an effect that follows its response.
const POLLS_MS: [u64; 7] = [10, 50, 100, 200, 400, 800, 1600];

/// Clocks count whole milliseconds, and may tick in steps.
const MARGIN_MS: u64 = 50;

/// The body of a webhook, and the channel for its response.
pub(super) type Webhook = (Value, oneshot::Sender<Response<Bytes>>);

/// Why a round ends early.
enum Stop {
    UnknownOutcome,
    Mismatch(String),
}

type Step<T = ()> = Result<T, Stop>;

/// See the [module](self).
pub(super) struct SingleClient<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) transport: &'a SimTransport,
    pub(super) state: &'a RunState,
    pub(super) webhook_url: String,
    pub(super) webhooks: mpsc::UnboundedReceiver<Webhook>,
    pub(super) rng: RngStream,
}

struct Round<'a, 'b> {
    client: &'a mut SingleClient<'b>,
    id: String,
    model: Model,
    /// The body of the first `PUT`.
    original: Value,
    /// The webhooks that await their response, by generation.
    open: BTreeMap<u64, oneshot::Sender<Response<Bytes>>>,
    /// The wake of the last request, which may have ended.
    last_wake: Option<Wake>,
    /// The counter `round` of `positions`.
    positions_round: u64,
    /// Whether a fault could explain a mismatch now: it may delay a notification, or break a webhook's connection.
    needs_progress: bool,
    /// Whether the webhook subscription was resumed in this step.
    expects_webhooks: bool,
}

impl SingleClient<'_> {
    /// Runs rounds until the run is stopped, and then [`FINAL_ROUNDS`].
    pub(super) async fn run(mut self) {
        let (mut final_rounds, mut undeleted) = (0, Vec::new());
        for number in 0.. {
            final_rounds += usize::from(self.state.is_stopped());
            if final_rounds > FINAL_ROUNDS {
                return;
            }
            self.cluster.sleep(Duration::from_millis(200)).await;
            let mut round = Round {
                client: &mut self,
                id: format!("model-{number}"),
                model: Model::default(),
                original: Value::Null,
                open: BTreeMap::new(),
                last_wake: None,
                positions_round: 0,
                needs_progress: false,
                expects_webhooks: false,
            };
            round.run(final_rounds == FINAL_ROUNDS).await;
            undeleted.push(round.target(""));
            while let Some(target) = undeleted.last()
                && round.call("DELETE", target, &Value::Null, None).await.is_ok()
            {
                undeleted.pop();
            }
        }
    }
}

impl Round<'_, '_> {
    async fn run(&mut self, loses_worker: bool) {
        let (cluster, transport) = (self.client.cluster, self.client.transport);
        let (began_ns, rollbacks) = (transport.now_ns(), cluster.rollbacks().len());
        let ended = match loses_worker {
            true => self.lose_worker().await,
            false if self.one_in(16) => self.exceed_link_limit().await,
            false => self.take_steps().await,
        };
        if let Err(Stop::Mismatch(because)) = ended {
            let may_be_rolled_back = cluster.is_restoring() || cluster.rollbacks().len() > rollbacks;
            let is_exact = !self.needs_progress && !may_be_rolled_back && cluster.has_right_clocks();
            transport.report(Finding {
                property: PROPERTY,
                because: format!("{}: {because}", self.id),
                period: began_ns..transport.now_ns(),
                excuse: if is_exact { Excuse::Never } else { ANY_FAULT },
            });
        }
    }

    async fn take_steps(&mut self) -> Step {
        let mut config = self.changes();
        let options = self.options(json!({
            "start": ["now", "earliest", "earliest", null], "wake_on_close": [true, true, true, false],
            "start_paused": [true, false, null], "unknown": [1],
        }));
        merge(&mut config, options);
        if self.one_in(2) {
            config["webhook"] = json!({ "url": self.client.webhook_url });
            merge(&mut config, json!({ "type": "webhook", "start_paused": true }));
        }
        self.create(config).await?;
        for _ in 0..50 {
            let path = self.any_path();
            self.model.now_ms = self.client.transport.now_ns() / 1_000_000;
            self.needs_progress = self.model.is_webhook();
            let pause_ms = self.random(60);
            self.sleep(pause_ms).await;
            match self.random(24) {
                0..5 => self.write(&path).await?,
                5..10 if self.model.is_webhook() => self.await_webhooks().await?,
                5..10 => {
                    let mut claim = self.options(json!({ "claim_id": ["a", "b", null] }));
                    claim["worker"] = self.one_of(&json!(["one", "two"]));
                    self.claim(&claim).await?;
                }
                10..19 => self.consume().await?,
                _ => self.operate(&path).await?,
            }
            self.compare_status().await?;
            self.expects_webhooks = false;
        }
        Ok(())
    }

    /// A worker dies twice with two wakes, whose leases expire one after the other. No loss may count.
    async fn lose_worker(&mut self) -> Step {
        let config = json!({ "lease_ttl_ms": 1000, "concurrency": 2, "max_attempts": 1, "start": "earliest" });
        self.create(config).await?;
        let [.., third] = self.paths();
        let seek = json!({ "stream": third, "offset": "now" });
        self.expect("POST", "/seek", &seek, json!({ "http": 200 })).await?;
        self.model.seek(&third, u64::MAX, true);
        for _ in 0..2 {
            self.claim(&json!({ "worker": "lost" })).await?;
            self.sleep(200).await;
            self.claim(&json!({ "worker": "lost" })).await?;
            for generation in Vec::from_iter(self.model.wakes.keys().copied()) {
                self.model.interrupt(generation);
            }
            self.sleep(1000).await;
            self.compare_status().await?;
        }
        Ok(())
    }

    /// A request that names a stream with too many links must be undone as a whole, and must keep the earlier links.
    async fn exceed_link_limit(&mut self) -> Step {
        let ([full, other, earlier], created) = (self.paths(), json!({ "http": 201 }));
        let body = |streams: &[&str]| json!({ "type": "pull-wake", "wake_stream": WAKE_STREAM, "streams": streams });
        let rejected = error(409, "SUBSCRIPTION_LIMIT");
        self.write_stream("PUT", WAKE_STREAM, &Value::Null, None).await?;
        for number in 0..LINKS_PER_STREAM_MAX {
            self.expect("PUT", &format!("-{number}"), &body(&[&full]), created.clone())
                .await?;
        }
        self.expect("PUT", "", &body(&[&full, &other]), rejected.clone())
            .await?;
        self.expect("GET", "", &Value::Null, json!({ "http": 404 })).await?;
        self.expect("PUT", "", &body(&[&earlier]), created).await?;
        self.expect(
            "POST",
            "/streams",
            &json!({ "streams": [full, other, earlier] }),
            rejected,
        )
        .await?;
        self.expect("GET", "", &Value::Null, json!({ "streams": [{ "path": earlier }] }))
            .await?;
        let claim = json!({ "worker": "w".repeat(WORKER_BYTES_MAX + 1) });
        self.expect("POST", "/claim", &claim, error(400, "INVALID_REQUEST"))
            .await
    }

    /// Creates the streams, and then the subscription with these options.
    async fn create(&mut self, options: Value) -> Step {
        let (has_pattern, mut streams) = (!self.one_in(3), Vec::new());
        self.write_stream("PUT", WAKE_STREAM, &Value::Null, None).await?;
        for path in self.paths() {
            let is_explicit = !has_pattern || self.one_in(3);
            streams.extend(is_explicit.then(|| path.clone()));
            self.model.links.insert(path.clone(), Link::default());
            self.create_stream(&path).await?;
            let link = self.model.link(&path);
            link.is_explicit = is_explicit;
            link.acked = if options["start"] == "earliest" { 0 } else { link.tail };
        }
        let bucket = if self.one_in(8) { "*" } else { "batches" };
        let pattern = has_pattern.then(|| format!("{bucket}/{}/*", self.id));
        let wake_stream = options["webhook"].is_null().then_some(WAKE_STREAM);
        self.original = json!({
            "type": "pull-wake", "wake_stream": wake_stream, "pattern": pattern,
            "streams": streams, "lease_ttl_ms": 3 * LEASE_STEP_MS,
        });
        merge(&mut self.original, options);
        self.model.config = self.original.clone();
        self.model.is_paused = self.original["start_paused"] == true;
        let mut created = self.model.description(false);
        created["http"] = 201.into();
        self.expect("PUT", "", &self.original.clone(), created).await?;
        self.needs_progress = true;
        self.compare_status().await
    }

    async fn create_stream(&mut self, path: &str) -> Step {
        let created = self.write_stream("PUT", path, &json!([1, 2]), None).await?;
        let link = self.model.link(path);
        link.incarnation = created["incarnation"].as_str().unwrap_or_default().to_owned();
        link.tail = 2 * MESSAGE_LEN;
        Ok(())
    }

    /// Appends to a stream, closes it, does both, or recreates it.
    async fn write(&mut self, path: &str) -> Step {
        self.needs_progress = true;
        if self.model.link(path).is_closed && self.one_in(2) || self.one_in(10) {
            self.write_stream("DELETE", path, &Value::Null, None).await?;
            let link = self.model.link(path);
            (link.tail, link.is_closed) = (0, false);
            link.restart(0, false);
            // Otherwise the status of the old incarnation could pass for that of the new one.
            self.compare_status().await?;
            return self.create_stream(path).await;
        }
        // A later write races with the notification of an earlier one.
        while !self.model.link(path).is_closed {
            let closes = self.one_in(6);
            let has_data = !(closes && self.one_in(2));
            let message = json!(has_data.then_some(1));
            self.write_stream("POST", path, &message, closes.then_some(("Stream-Closed", "true")))
                .await?;
            self.model.link(path).tail += if has_data { MESSAGE_LEN } else { 0 };
            if closes {
                self.model.close(path);
            } else if self.one_in(2) {
                break;
            }
        }
        Ok(())
    }

    async fn claim(&mut self, claim: &Value) -> Step {
        let rejection = self.model.claim(claim);
        let response = self.call("POST", &self.target("/claim"), claim, None).await?;
        // The end of a backoff is not predicted.
        let may_begin = !self.model.is_paused && response["http"] == 200;
        match rejection {
            Some(pattern) if !may_begin || pattern["http"] == 200 => {
                compare(&format!("claim {claim}"), &response, &pattern)
            }
            _ => self.begin(&response, claim),
        }
    }

    fn begin(&mut self, wake: &Value, claim: &Value) -> Step {
        self.needs_progress |= lacks_incarnation(&wake["streams"]);
        let begun = self.model.begin(wake, claim);
        let not_before_ms = begun.map_err(|why| Stop::Mismatch(format!("the wake {wake} is wrong: {why}")))?;
        let cluster = self.client.cluster;
        let is_early = self.client.transport.now_ns() / 1_000_000 + MARGIN_MS < not_before_ms;
        if is_early && !cluster.exempt_if(!cluster.has_right_clocks(), Exemption::EarlySubscriptionTimer) {
            let because = format!("the wake {wake} begins before {not_before_ms} ms");
            return Err(Stop::Mismatch(because));
        }
        Ok(())
    }

    /// Resumes the subscription until a webhook arrives, if one is due.
    async fn await_webhooks(&mut self) -> Step {
        self.set_paused(false).await?;
        let is_due = self.model.is_due();
        for pause_ms in POLLS_MS {
            self.sleep(pause_ms).await;
            if self.receive()? || !is_due {
                self.set_paused(true).await?;
                // Further wakes may have begun before the pause.
                self.expects_webhooks = true;
                return Ok(());
            }
        }
        Err(Stop::Mismatch("a webhook is due, but none arrives".into()))
    }

    /// Checks the webhooks that have arrived, and returns whether there was one. Those of earlier rounds are dropped.
    fn receive(&mut self) -> Step<bool> {
        let count = self.open.len();
        while let Ok((body, response)) = self.client.webhooks.try_recv() {
            if body["subscription_id"] == self.id {
                let capabilities = json!({ "response_acks": true, "provisional_results": true });
                compare("a webhook", &body, &capabilities)?;
                self.begin(&body, &Value::Null)?;
                self.open.insert(generation(&body), response);
            }
        }
        Ok(self.open.len() > count)
    }

    /// Reports on a wake, responds to its webhook, or ends it as an operator. It may have ended before.
    async fn consume(&mut self) -> Step {
        let wakes = Vec::from_iter(self.model.wakes.values().cloned());
        if !wakes.is_empty() && !self.one_in(8) {
            self.last_wake = Some(wakes[self.random(wakes.len() as u64) as usize].clone());
        }
        let Some(wake) = self.last_wake.clone() else {
            return Ok(());
        };
        let (generation, is_webhook) = (generation(&wake.body), self.model.is_webhook());
        if self.one_in(16) {
            let pattern = match self.model.wakes.remove(&generation) {
                Some(_) => json!({ "http": 204 }),
                None => error(409, "FENCED"),
            };
            let route = format!("/wakes/{generation}");
            return self.expect("DELETE", &route, &Value::Null, pattern).await;
        }
        if self.one_in(2) && self.open.contains_key(&generation) {
            self.respond(&wake);
            return Ok(());
        }
        let is_provisional = if is_webhook { !self.one_in(3) } else { self.one_in(30) };
        let mut body = self.result(&wake, is_provisional);
        if is_provisional {
            body["if_response"] = self.one_of(&json!(["done", "2xx"]));
        }
        for (field, wrong) in [("wake_id", json!("w_0")), ("generation", json!(generation + 1))] {
            let right = wake.body[field].clone();
            body[field] = if self.one_in(30) { wrong } else { right };
        }
        let token = wake.body["token"].as_str().or(wake.body["callback_token"].as_str());
        let mut token = token.unwrap_or_default().to_owned();
        let route = match (is_webhook != self.one_in(30), self.one_in(5)) {
            (true, _) => "/callback",
            (false, true) => "/release",
            (false, false) => "/ack",
        };
        let pattern = if self.one_in(30) {
            token = token.chars().rev().collect();
            error(401, "TOKEN_INVALID")
        } else if is_webhook != (route == "/callback") {
            error(400, "INVALID_REQUEST")
        } else {
            self.model.report(generation, route == "/release", &body)
        };
        let (target, bearer) = (self.target(route), format!("Bearer {token}"));
        let response = self
            .call("POST", &target, &body, Some(("Authorization", &bearer)))
            .await?;
        compare(&format!("{route} {body}"), &response, &pattern)
    }

    fn respond(&mut self, wake: &Wake) {
        let mut statuses = vec![
            200, 200, 200, 200, 200, 200, 200, 201, 202, 204, 400, 413, 429, 500, 500,
        ];
        if !self.model.may_have_suspect(wake) {
            statuses.extend([302, 404, 503]);
        }
        let status = statuses[self.random(statuses.len() as u64) as usize];
        let retry_after = self.one_in(8).then_some(2);
        let body = match self.random(6) {
            0 => json!("ok"),
            1 => json!({ "done": true }),
            _ => self.result(wake, false),
        };
        self.model.respond(generation(&wake.body), status, retry_after, &body);
        let mut response = Response::builder().status(status);
        let mut bytes = Bytes::from(body.to_string());
        if let Some(seconds) = retry_after {
            response = response.header("Retry-After", seconds);
        }
        if self.one_in(4) {
            bytes = compress(&bytes);
            response = response.header("Content-Encoding", "gzip");
        }
        let channel = self.open.remove(&generation(&wake.body)).expect("the webhook is open");
        // The node closes the connection once the wake has ended.
        drop(channel.send(response.body(bytes).expect("a valid response")));
    }

    /// The fields `done`, `acks` and `failed` of a request or a response.
    fn result(&mut self, wake: &Wake, is_provisional: bool) -> Value {
        let (mut acks, mut failed) = (Vec::new(), Vec::new());
        let (has_acks, has_failures) = (!self.one_in(3), self.one_in(3) || is_provisional && self.one_in(2));
        for path in self.paths() {
            let name = self.one_of(&json!(["stream", "path"]));
            let spelled = self.one_of(&json!([path, format!("/{path}/")]));
            let named = json!({ name.as_str().unwrap_or_default(): spelled });
            let is_listed = wake.listed.contains_key(&path);
            // An exclusive wake may acknowledge any stream, depending on the age of its link.
            if has_acks && (is_listed && !self.one_in(4) || !is_listed && !wake.is_exclusive && self.one_in(20)) {
                let mut ack = json!({ "offset": self.offset(wake, &path) });
                merge(&mut ack, named.clone());
                acks.push(ack);
            }
            if has_failures && self.one_in(if is_listed { 2 } else { 20 }) {
                failed.push(self.failure(named));
            }
        }
        if has_failures && self.one_in(3) {
            failed.insert(self.random(failed.len() as u64 + 1) as usize, self.failure(json!({})));
        }
        let mut result = json!({ "done": self.one_of(&json!([true, true, true, true, true, false, null])) });
        for (name, entries) in [("acks", acks), ("failed", failed)] {
            if !entries.is_empty() || self.one_in(3) {
                result[name] = entries.into();
            }
        }
        result
    }

    fn failure(&mut self, mut failure: Value) -> Value {
        let options = self.options(json!({
            "delay_ms": [0, 0, 300, LONG_DELAY_MS, null], "error": ["failed", "x".repeat(300), null],
            "park": [true, false, false, null], "interrupted": [true, false],
        }));
        merge(&mut failure, options);
        failure
    }

    /// An offset to acknowledge, in any spelling. It may be invalid.
    fn offset(&mut self, wake: &Wake, path: &str) -> String {
        let Some(listed) = wake.listed.get(path) else {
            return "now".into();
        };
        let tail = self.model.links[path].tail;
        let offset = offset_text(match self.random(12) {
            0 => return "now".into(),
            1 => return "-1".into(),
            2 => tail,
            3 | 4 => self.random(tail + 3),
            5 | 6 => listed.acked + MESSAGE_LEN,
            _ => listed.tail,
        });
        let incarnation: u64 = listed.incarnation.parse().unwrap_or(0);
        match self.random(8) {
            0 => format!("{offset}~{}", incarnation + 1),
            1 | 2 => format!("{offset}~{incarnation}"),
            _ => offset,
        }
    }

    /// A request of an operator.
    async fn operate(&mut self, path: &str) -> Step {
        let link = self.model.links[path].clone();
        let offset = self.random(link.tail / MESSAGE_LEN + 2) * MESSAGE_LEN;
        let (accepted, invalid) = (json!({ "http": 204 }), error(400, "INVALID_REQUEST"));
        let (method, route, body, pattern) = match self.random(12) {
            0 | 1 => {
                let mut changes = self.changes();
                if self.model.is_webhook() && self.one_in(2) {
                    let suffix = self.random(2);
                    changes["webhook"] = json!({ "url": format!("{}{suffix}", self.client.webhook_url) });
                }
                if self.one_in(4) {
                    let (name, value) =
                        [("start", json!("now")), ("concurrency", json!(0))][self.random(2) as usize].clone();
                    changes[name] = value;
                    return self.expect("PATCH", "", &changes, invalid).await;
                }
                self.model.change(&changes);
                ("PATCH", "", changes, accepted)
            }
            2 => {
                let offset = offset + u64::from(self.one_in(8));
                let seek = json!({ "stream": path, "offset": offset_text(offset) });
                if offset > link.tail || !offset.is_multiple_of(MESSAGE_LEN) {
                    return self.expect("POST", "/seek", &seek, invalid).await;
                }
                self.model.seek(path, offset, true);
                let moved = json!({ "acked_offset": link.printed(offset), "tail_offset": link.printed(link.tail) });
                ("POST", "/seek", seek, moved)
            }
            3 | 4 => {
                // Whether a backoff has ended decides whether a retry of all streams includes it.
                let streams = json!((self.model.has_backoffs() || self.one_in(2)).then_some([path]));
                let retried = json!({ "retried": self.model.retry(&streams) });
                ("POST", "/retry", json!({ "streams": streams }), retried)
            }
            5 | 6 => {
                let action = self.one_of(&json!(["suspend", "suspend", "release", "release", "cancel", "set"]));
                // A stream without pending data may have no link yet, which would start at any released offset.
                let is_idle_release = action == "release" && !link.is_pending();
                let offset = if is_idle_release { link.tail } else { offset };
                let acks_close = self.one_in(2);
                let entry = json!({
                    "path": path, "action": action, "acked_offset": offset_text(offset), "close_acked": acks_close,
                });
                let current = self.positions_round;
                let round = self.one_of(&json!([current, current.saturating_sub(1), null]));
                let body = json!({ "round": round, "streams": [entry] });
                if round.as_u64().is_some_and(|round| round != current) {
                    return self.expect("POST", "/positions", &body, error(409, "FENCED")).await;
                }
                self.model
                    .position(path, action.as_str().unwrap_or_default(), offset, acks_close);
                self.positions_round += u64::from(action != "suspend");
                ("POST", "/positions", body, json!({ "round": self.positions_round }))
            }
            7 if self.model.config["pattern"].is_string() && link.is_explicit => {
                self.model.link(path).is_explicit = false;
                ("DELETE", &*format!("/streams/{path}"), Value::Null, accepted)
            }
            7 => {
                self.model.link(path).is_explicit = true;
                ("POST", "/streams", json!({ "streams": [path] }), accepted)
            }
            8 => {
                let mut body = match self.one_in(2) {
                    true => self.original.clone(),
                    false => self.model.config.clone(),
                };
                let differences = self.options(json!({
                    "wake_on_close": [body["wake_on_close"] != true], "max_attempts": [9], "streams": [["other"]],
                }));
                if differences.as_object().is_some_and(|fields| fields.len() == 1) {
                    merge(&mut body, differences);
                    ("PUT", "", body, error(409, "SUBSCRIPTION_ALREADY_EXISTS"))
                } else {
                    ("PUT", "", body, self.model.description(false))
                }
            }
            9 => ("GET", "/positions", Value::Null, self.model.description(true)),
            _ if self.model.is_webhook() => ("GET", "", Value::Null, self.model.description(false)),
            _ => {
                let is_paused = !self.model.is_paused && self.one_in(2);
                return self.set_paused(is_paused).await;
            }
        };
        self.expect(method, route, &body, pattern).await
    }

    /// Any of the settings that a `PATCH` may change.
    fn changes(&mut self) -> Value {
        let leases_ms = [3, 4, 5, 6].map(|steps| steps * LEASE_STEP_MS);
        self.options(json!({
            "lease_ttl_ms": leases_ms, "concurrency": [1, 2, 2, 3, null], "max_streams": [1, 2, 3, null],
            "max_attempts": [1, 2, 3, null], "description": ["one", "two", null],
        }))
    }

    async fn set_paused(&mut self, is_paused: bool) -> Step {
        self.model.is_paused = is_paused;
        let route = if is_paused { "/pause" } else { "/resume" };
        self.expect("POST", route, &Value::Null, json!({ "http": 204 })).await
    }

    /// Compares the status with the model, repeatedly if an effect may be outstanding.
    async fn compare_status(&mut self) -> Step {
        let mut pauses_ms = POLLS_MS.into_iter();
        loop {
            let mut status = self.call("GET", &self.target("/status"), &Value::Null, None).await?;
            for wake in status["wakes"].as_array_mut().into_iter().flatten() {
                let [start, end] =
                    ["started_at_ms", "lease_expires_at_ms"].map(|name| wake[name].as_u64().unwrap_or(0));
                wake["lease_ms"] = (end.saturating_sub(start) / LEASE_STEP_MS * LEASE_STEP_MS).into();
            }
            if self.expects_webhooks {
                self.receive()?;
            }
            let compared = compare("the status", &status, &self.model.status());
            match pauses_ms.next().filter(|_| compared.is_err() && self.needs_progress) {
                Some(pause_ms) => self.sleep(pause_ms).await,
                None => return compared,
            }
        }
    }

    async fn expect(&mut self, method: &str, route: &str, body: &Value, pattern: Value) -> Step {
        let response = self.call(method, &self.target(route), body, None).await?;
        compare(&format!("{method} {route} {body}"), &response, &pattern)
    }

    async fn write_stream(
        &mut self,
        method: &str,
        path: &str,
        body: &Value,
        header: Option<(&str, &str)>,
    ) -> Step<Value> {
        let response = self.call(method, path, body, header).await?;
        match response["error"].is_null() {
            true => Ok(response),
            false => Err(Stop::Mismatch(format!("{method} {path} returned {response}"))),
        }
    }

    /// The body of the response, with the fields `http` and `incarnation`. A request without effect is repeated.
    async fn call(&mut self, method: &str, path: &str, body: &Value, header: Option<(&str, &str)>) -> Step<Value> {
        let headers = Vec::from_iter(header.into_iter().chain([("Content-Type", "application/json")]));
        let request = request(&format!("{method} /v1/stream/{path}"), &headers, json_body(body));
        for pause_ms in POLLS_MS {
            let nodes = self.client.state.present_nodes();
            let node = nodes[self.random(nodes.len() as u64) as usize];
            let is_sent = match self.client.transport.call(node, request.clone(), DEADLINE).await {
                Ok(response) if response.status().is_success() || response.status().is_client_error() => {
                    let mut fields = serde_json::from_slice(response.body()).unwrap_or(json!({}));
                    fields["incarnation"] = json!(actor::header(response.headers(), "Stream-Incarnation"));
                    fields["http"] = response.status().as_u16().into();
                    let lists = ["streams", "oldest_streams", "deferred_streams"].map(|name| &fields[name]);
                    // Positions have their incarnation in a field of its own.
                    self.needs_progress |= !path.ends_with("/positions") && lists.into_iter().any(lacks_incarnation);
                    return Ok(fields);
                }
                Ok(_) => true,
                Err(error) => error.sent,
            };
            if is_sent && method != "GET" {
                break;
            }
            self.sleep(pause_ms).await;
        }
        Err(Stop::UnknownOutcome)
    }

    fn target(&self, route: &str) -> String {
        format!("__ds/subscriptions/{}{route}", self.id)
    }

    fn paths(&self) -> [String; 3] {
        [0, 1, 2].map(|number| format!("batches/{}/{number}", self.id))
    }

    fn any_path(&mut self) -> String {
        self.paths()[self.random(3) as usize].clone()
    }

    /// Some of these fields, each with one of its values.
    fn options(&mut self, choices: Value) -> Value {
        let mut options = json!({});
        for (name, values) in choices.as_object().expect("an object") {
            if !self.one_in(3) {
                options[name] = self.one_of(values);
            }
        }
        options
    }

    fn one_of(&mut self, values: &Value) -> Value {
        let count = values.as_array().expect("an array").len();
        values[self.random(count as u64) as usize].clone()
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random(count) == 0
    }

    fn random(&mut self, end: u64) -> u64 {
        self.client.rng.random_range(0..end)
    }

    async fn sleep(&self, pause_ms: u64) {
        self.client.cluster.sleep(Duration::from_millis(pause_ms)).await;
    }
}

fn generation(wake: &Value) -> u64 {
    wake["generation"].as_u64().unwrap_or(0)
}

/// Offsets omit the incarnation of a stream whose group does not respond.
fn lacks_incarnation(streams: &Value) -> bool {
    let mut streams = streams.as_array().into_iter().flatten();
    let has_it = |stream: &Value| {
        let printed = stream["tail_offset"].as_str().or(stream["acked_offset"].as_str());
        printed.is_some_and(|it| it.contains('~'))
    };
    !streams.all(has_it)
}

/// Names the first field that differs.
fn compare(what: &str, response: &Value, pattern: &Value) -> Step {
    let mut fields = pattern.as_object().expect("an object").iter();
    match fields.find(|(name, field)| !matches(&response[name], field)) {
        Some((name, field)) => Err(Stop::Mismatch(format!(
            "{what}: expected {name} = {field}, but got {response}"
        ))),
        None => Ok(()),
    }
}
