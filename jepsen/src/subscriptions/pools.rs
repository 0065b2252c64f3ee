//! The subscriptions with several wakes in flight, the stream on which their consumers always fail, and their operator.

use http::Method;
use serde_json::{Value, json};

use super::api::offset_text;
use super::history::{Event, Op, Outcome, Wake};
use super::names::{CONCURRENCY_MAX, LEASE_MS, POISON, is_pool};
use super::subscribers::Subscribers;

/// A delay that outlasts the run, in milliseconds.
const FOR_GOOD_MS: u64 = 3_600_000;

/// Whether a wake lists data on which its consumer fails.
pub(super) fn is_poisoned(id: &str, wake: &Wake) -> bool {
    is_pool(id) && wake.streams.get(POISON).is_some_and(|pending| !pending.is_empty())
}

impl Subscribers {
    pub(super) async fn write_poison(&self) {
        while self.next_turn(500..3000).await {
            self.write(POISON).await;
        }
    }

    /// The value of `failed` at the end of a wake. Until the run is stopped, a consumer often keeps quiet about its failure.
    pub(super) fn failures(&self, id: &str, wake: &Wake) -> Value {
        if !is_poisoned(id, wake) || self.misbehaves(2) {
            return Value::Null;
        }
        self.poison_report()
    }

    pub(super) fn poison_report(&self) -> Value {
        let delay_ms = match self.state.is_stopped() {
            true => Some(FOR_GOOD_MS),
            false => self.one_in(2).then(|| self.random(0..2000)),
        };
        json!([{ "stream": POISON, "error": "poison", "delay_ms": delay_ms }])
    }

    /// Sends a random request of an operator to a pool.
    pub(super) async fn meddle(&self, id: &str) {
        let stream = if self.one_in(3) { POISON } else { &self.sought };
        let seek = |offset| json!({ "stream": stream, "offset": offset_text(offset) });
        let (op, method, route, body) = match self.random(0..8) {
            0 => (Op::Operate, Method::PATCH, String::new(), self.random_change(id)),
            1 if self.one_in(2) => return self.retry(id, json!([stream])).await,
            1 => (Op::Operate, Method::POST, "/retry".to_owned(), json!({})),
            2 => {
                let Some(generation) = self.any_recent(id, |event| Some(event.wake()?.generation)) else {
                    return;
                };
                let end = Op::Ack {
                    generation,
                    acks: Vec::new(),
                    ends_wake: true,
                };
                (end, Method::DELETE, format!("/wakes/{generation}"), json!({}))
            }
            3 | 4 => {
                let appended = |event: &Event| match event.outcome {
                    Outcome::Appended(end) => Some(end),
                    _ => None,
                };
                let Some(end) = self.any_recent(stream, appended) else {
                    return;
                };
                let (stream, offset) = (stream.to_owned(), if self.one_in(3) { 0 } else { end });
                (
                    Op::Seek { stream, offset },
                    Method::POST,
                    "/seek".to_owned(),
                    seek(offset),
                )
            }
            5 if self.one_in(2) => (
                Op::InvalidAck,
                Method::PATCH,
                String::new(),
                json!({ "concurrency": 0 }),
            ),
            5 => (Op::InvalidAck, Method::POST, "/seek".to_owned(), seek(1 << 40)),
            _ => return,
        };
        self.operate(id, op, method, &route, &body).await;
    }

    /// The body of a `PATCH`.
    fn random_change(&self, id: &str) -> Value {
        let lowest = if id == self.parallel_pool { 2 } else { 1 };
        let mut change = json!({ "description": "changed" });
        for (field, range) in [
            ("concurrency", lowest..CONCURRENCY_MAX + 1),
            ("max_streams", 1..4),
            ("max_attempts", 2..6),
            ("lease_ttl_ms", LEASE_MS..LEASE_MS * 2),
        ] {
            if self.one_in(2) {
                change[field] = self.random(range).into();
            }
        }
        change
    }

    /// One of the last few values that the events of a stream or a subscription have.
    fn any_recent(&self, subject: &str, value: fn(&Event) -> Option<u64>) -> Option<u64> {
        let back = self.random(1..4) as usize;
        self.shared()
            .history
            .recent(subject)
            .filter_map(value)
            .take(back)
            .last()
    }

    /// Retries the streams that were parked because workers misbehaved.
    pub(super) async fn unpark(&self, id: &str) {
        if let Outcome::Backlog { mut parked, .. } = self.status(id).await {
            parked.remove(POISON);
            if !parked.is_empty() {
                self.retry(id, json!(parked)).await;
            }
        }
    }

    /// Makes the consumers of the pools fail once more, so that the poison stream waits during the last append.
    pub(super) async fn fail_again(&self, pools: &[&str]) {
        self.write(POISON).await;
        for id in pools {
            self.retry(id, json!([POISON])).await;
        }
        self.pause(1000..1500).await;
    }

    async fn retry(&self, id: &str, streams: Value) {
        self.operate(id, Op::Operate, Method::POST, "/retry", &json!({ "streams": streams }))
            .await;
    }
}
