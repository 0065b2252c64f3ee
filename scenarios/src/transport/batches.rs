//! Sends the writes of all clients as items of `POST /v1/append`. An item is defined as its single request, so the clients
//! and their checkers do not know of it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use jepsen::client::batch;
use jepsen::transport::{Piece, Transport, TransportError};
use net::rt;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::{SimTransport, sent};
use crate::lock;

/// How long the first item of a request waits for others at most.
pub(crate) const LINGER_MAX: Duration = Duration::from_millis(80);

/// These keep a request below the least `http.max_body` of the swarm, even if every byte is escaped.
const ITEMS_MAX: usize = 8;
const BODY_BYTES_MAX: usize = 2048;

type Outcome = Result<Response<Bytes>, TransportError>;

/// The items of the next request to each node, with the clients that wait for them.
type Queues = BTreeMap<usize, Vec<(Value, oneshot::Sender<Outcome>)>>;

/// The clients that still wait for a line of a response, by the index of their item.
type Waiting = BTreeMap<usize, oneshot::Sender<Outcome>>;

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct Batches {
    transport: Arc<SimTransport>,
    /// That of a client's request.
    deadline: Duration,
    queues: Arc<Mutex<Queues>>,
}

impl Batches {
    pub(crate) fn new(transport: Arc<SimTransport>, deadline: Duration) -> Self {
        Self {
            transport,
            deadline,
            queues: Arc::default(),
        }
    }

    /// The item for a request to a node. `None`: it is sent alone.
    pub(super) fn item(&self, request: &Request<Bytes>) -> Option<Value> {
        // Retries must also be recognized when they change between the two forms.
        let is_chosen = lock(&self.transport.rng).random_bool(0.8);
        (is_chosen && request.body().len() <= BODY_BYTES_MAX).then(|| batch::item(request))?
    }

    /// Adds an item to the next request, and waits for its result. `None`: it does not fit, and nothing was sent.
    pub(super) async fn call(&self, node: usize, item: Value, deadline: Duration) -> Option<Outcome> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut queues = lock(&self.queues);
            let queue = queues.entry(node).or_default();
            // An item would wait for an earlier one of its stream, and might miss its deadline although it must succeed.
            if queue.len() == ITEMS_MAX || queue.iter().any(|(other, _)| other["stream"] == item["stream"]) {
                return None;
            }
            if queue.is_empty() {
                drop(rt::spawn("batch", self.clone().send(node)));
            }
            queue.push((item, sender));
        }
        let outcome = rt::timeout(deadline, receiver).await.ok().and_then(Result::ok);
        Some(outcome.unwrap_or_else(|| Err(sent("no result before the deadline"))))
    }

    async fn send(self, node: usize) {
        let linger = lock(&self.transport.rng).random_range(Duration::ZERO..LINGER_MAX);
        self.transport.sleep(linger).await;
        let (mut items, senders): (Vec<_>, Vec<_>) = lock(&self.queues).remove(&node).into_iter().flatten().unzip();
        // A shorter wait would fail writes that are entitled to succeed.
        let wait_ms = self.deadline.saturating_sub(LINGER_MAX * 2).as_millis();
        let target = match lock(&self.transport.rng).random() {
            true => format!("/v1/append?wait_ms={wait_ms}"),
            false => "/v1/append".to_owned(),
        };
        let body = match lock(&self.transport.rng).random() {
            true => json!({ "headers": take_defaults(&mut items), "items": items }),
            false => json!({ "items": items }),
        };
        let request = Request::post(target).header("content-type", "application/json");
        let request = request.body(body.to_string().into()).expect("a valid request");
        let mut waiting = senders.into_iter().enumerate().collect();
        let outcome = self.exchange(node, &request, &mut waiting).await;
        for sender in waiting.into_values() {
            // Fails if its client has timed out.
            sender.send(outcome.clone()).ok();
        }
    }

    /// Hands each line to its client when it arrives. Returns the outcome of the items that got none.
    async fn exchange(&self, node: usize, request: &Request<Bytes>, waiting: &mut Waiting) -> Outcome {
        let response = self.transport.open(node, request.clone(), self.deadline).await?;
        let (head, mut pieces) = response.into_parts();
        let (status, mut unread) = (head.status, Vec::new());
        let malformed = || {
            self.transport
                .report_format(request, status, "each item has exactly one valid line");
            sent("malformed response")
        };
        loop {
            match pieces.next(self.deadline).await {
                Piece::Bytes(bytes) => unread.extend(bytes),
                Piece::End if status == StatusCode::OK && !(waiting.is_empty() && unread.is_empty()) => {
                    return Err(malformed());
                }
                Piece::End => return Ok(Response::from_parts(head, unread.into())),
                Piece::Late => return Err(sent("no result before the deadline")),
                Piece::Broken(why) => return Err(sent(&why)),
            }
            while status == StatusCode::OK
                && let Some(end) = unread.iter().position(|byte| *byte == b'\n')
            {
                let (index, response) = batch::result(unread.drain(..=end).as_slice()).ok_or_else(malformed)?;
                waiting.remove(&index).ok_or_else(malformed)?.send(Ok(response)).ok();
            }
        }
    }
}

/// Turns some headers of the first item into defaults, which each item inherits, overrides, or removes with `null`.
fn take_defaults(items: &mut [Value]) -> Value {
    let mut defaults = items[0]["headers"].as_object().cloned().unwrap_or_default();
    defaults.retain(|name, _| ["content-type", "if-match", "stream-closed", "stream-seq"].contains(&name.as_str()));
    for headers in items.iter_mut().filter_map(|item| item["headers"].as_object_mut()) {
        for (name, default) in &defaults {
            if headers.entry(name).or_insert(Value::Null) == default {
                headers.remove(name);
            }
        }
    }
    defaults.into()
}
