//! Requests of the subscription workload, each to a random node, and their wire formats.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::request::Builder;
use http::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::history::{Ack, Op, Outcome, RECORD_LEN, Wake};
use super::names::{NO_READY_WORK, is_missing};
use super::subscribers::Subscribers;
use crate::client::{error_code, is_true, position, request, text};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain";

/// Recorded for a successful response that lacks a documented field. No request has a reason to get it.
const MALFORMED: &str = "a malformed response";

const NEXT_OFFSET: &str = "Stream-Next-Offset";

/// The route with which a worker reports on a wake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Ack,
    Callback,
    Release,
}

/// One response to a read.
pub(super) enum Page {
    Data {
        body: Bytes,
        next: u64,
        is_last: bool,
    },
    /// The stream or the offset does not exist.
    Gone,
}

impl Subscribers {
    /// Creates a stream unless it exists. Whether it exists now.
    pub(super) async fn create_stream(&self, stream: &str, content_type: &str) -> bool {
        let request = to_stream(Method::PUT, stream).header("Content-Type", content_type);
        self.send(request, Bytes::new()).await.is_ok()
    }

    pub(super) async fn delete_stream(&self, stream: &str) {
        let request = to_stream(Method::DELETE, stream);
        self.call(stream, Op::DeleteStream, request, Bytes::new(), accepted)
            .await;
    }

    /// Appends a new record.
    pub(super) async fn append(&self, stream: &str) -> Outcome {
        let record = {
            let mut shared = self.shared();
            shared.streams.insert(stream.to_owned());
            shared.records += 1;
            shared.records
        };
        let body = format!("{record:0width$}\n", width = RECORD_LEN as usize - 1);
        let request = to_stream(Method::POST, stream).header("Content-Type", TEXT);
        let parse = |response: &Response<Bytes>| next_offset(response).map(Outcome::Appended);
        self.call(stream, Op::Append { record }, request, body.into(), parse)
            .await
    }

    /// One read, which is not recorded. `more` continues its query. `None` if it failed.
    pub(super) async fn read_page(&self, stream: &str, from: u64, more: &str) -> Option<Page> {
        let request = to_stream(Method::GET, &format!("{stream}?offset={}{more}", offset_text(from)));
        match self.send(request, Bytes::new()).await {
            Ok(response) => Some(Page::Data {
                next: next_offset(&response)?,
                is_last: is_true(response.headers(), "Stream-Up-To-Date"),
                body: response.into_body(),
            }),
            Err(Outcome::Rejected(code)) if is_missing(&code) || code == "offset_beyond_tail" => Some(Page::Gone),
            Err(_) => None,
        }
    }

    /// The records from an offset to the tail; none if the stream or the offset does not exist. `None` if a read failed.
    pub(super) async fn read_records(&self, stream: &str, mut from: u64) -> Option<Vec<u64>> {
        let mut records = Vec::new();
        while let Page::Data { body, next, is_last } = self.read_page(stream, from, "").await? {
            for line in std::str::from_utf8(&body).ok()?.lines() {
                records.push(line.parse().ok()?);
            }
            if is_last || next == from {
                break;
            }
            from = next;
        }
        Some(records)
    }

    /// Reads every stream that may have a record. Returns whether that succeeded.
    pub(super) async fn read_all(&self) -> bool {
        let id = self.invoke("", Op::ReadAll);
        let streams = self.shared().streams.clone();
        let mut contents = BTreeMap::new();
        for stream in streams {
            let Some(records) = self.read_records(&stream, 0).await else {
                return false;
            };
            contents.insert(stream, records);
        }
        self.complete(id, Outcome::Contents(contents));
        true
    }

    /// PUT of a subscription.
    pub(super) async fn subscribe(&self, id: &str, op: Op, body: &Value) -> Outcome {
        let request = to_subscription(Method::PUT, id, "");
        self.call(id, op, request, body.to_string().into(), accepted).await
    }

    pub(super) async fn unsubscribe(&self, id: &str) -> Outcome {
        let request = to_subscription(Method::DELETE, id, "");
        self.call(id, Op::Unsubscribe, request, Bytes::new(), accepted).await
    }

    pub(super) async fn link(&self, id: &str, stream: &str) -> Outcome {
        let request = to_subscription(Method::POST, id, "/streams");
        let body = json!({ "streams": [stream] }).to_string();
        let op = Op::Link { stream: stream.into() };
        self.call(id, op, request, body.into(), accepted).await
    }

    pub(super) async fn unlink(&self, id: &str, stream: &str) {
        let request = to_subscription(Method::DELETE, id, &format!("/streams/{stream}"));
        let op = Op::Unlink { stream: stream.into() };
        self.call(id, op, request, Bytes::new(), accepted).await;
    }

    /// GET of a subscription. The workload has fewer streams than fit in one page.
    pub(super) async fn inspect(&self, id: &str) {
        let request = to_subscription(Method::GET, id, "");
        self.call(id, Op::Inspect, request, Bytes::new(), cursors).await;
    }

    pub(super) async fn claim(&self, id: &str, worker: &str) -> Outcome {
        let request = to_subscription(Method::POST, id, "/claim");
        let body = json!({ "worker": worker }).to_string();
        let parse = |response: &Response<Bytes>| {
            let body = serde_json::from_slice(response.body()).ok()?;
            parse_wake(&body, "token").map(Outcome::Wake)
        };
        self.call(id, Op::Claim { worker: worker.into() }, request, body.into(), parse)
            .await
    }

    /// Sends a provisional result. By itself it only extends the lease, and so it is recorded without its acks.
    pub(super) async fn prepare(&self, id: &str, wake: &Wake, acks: &[Ack], fields: Value) -> Outcome {
        let op = Op::Ack {
            generation: wake.generation,
            acks: Vec::new(),
            ends_wake: false,
        };
        let (request, body) = report_request(id, wake, Route::Callback, acks, true, fields);
        self.call(id, op, request, body, accepted).await
    }

    /// Sends an ack, a callback or a release.
    pub(super) async fn report(&self, id: &str, wake: &Wake, route: Route, acks: &[Ack], ends_wake: bool) -> Outcome {
        let op = Op::Ack {
            generation: wake.generation,
            acks: acks.to_vec(),
            ends_wake,
        };
        let failed = if ends_wake {
            self.failures(id, wake)
        } else {
            Value::Null
        };
        let (request, body) = report_request(id, wake, route, acks, ends_wake, json!({ "failed": failed }));
        self.call(id, op, request, body, accepted).await
    }

    /// Sends an ack or a callback that the server must reject.
    pub(super) async fn report_invalid(&self, id: &str, wake: &Wake, route: Route, acks: &[Ack]) {
        let (request, body) = report_request(id, wake, route, acks, true, json!({ "failed": null }));
        self.call(id, Op::InvalidAck, request, body, accepted).await;
    }

    /// GET of a subscription's status.
    pub(super) async fn status(&self, id: &str) -> Outcome {
        let request = to_subscription(Method::GET, id, "/status");
        self.call(id, Op::Status, request, Bytes::new(), backlog).await
    }

    /// Sends a request of an operator to a subscription, or to a route below it.
    pub(super) async fn operate(&self, id: &str, op: Op, method: Method, route: &str, body: &Value) {
        let request = to_subscription(method, id, route);
        self.call(id, op, request, body.to_string().into(), accepted).await;
    }

    fn invoke(&self, subject: &str, op: Op) -> usize {
        let now_ns = self.transport.now_ns();
        self.shared().history.invoke(subject, op, now_ns)
    }

    fn complete(&self, id: usize, outcome: Outcome) {
        let now_ns = self.transport.now_ns();
        self.shared().history.complete(id, outcome, now_ns);
    }

    /// Sends and records a request. `parse` gets a successful response.
    async fn call(
        &self,
        subject: &str,
        op: Op,
        request: Builder,
        body: Bytes,
        parse: fn(&Response<Bytes>) -> Option<Outcome>,
    ) -> Outcome {
        let id = self.invoke(subject, op);
        let outcome = match self.send(request, body).await {
            Ok(response) => parse(&response).unwrap_or_else(|| Outcome::Rejected(MALFORMED.into())),
            Err(outcome) => outcome,
        };
        self.complete(id, outcome.clone());
        outcome
    }

    /// The successful response to a request, or the outcome without one.
    pub(super) async fn send(&self, request: Builder, body: Bytes) -> Result<Response<Bytes>, Outcome> {
        let request = request.body(body).map_err(|_| Outcome::NotSent)?;
        let node = self.random_node();
        match self.transport.call(node, request, self.options.deadline).await {
            Ok(response) if response.status().is_success() => Ok(response),
            Ok(response) if response.status().is_client_error() => Err(Outcome::Rejected(rejection(response.body()))),
            Err(error) if !error.sent => Err(Outcome::NotSent),
            _ => Err(Outcome::Unknown),
        }
    }
}

fn rejection(body: &[u8]) -> String {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    match error["error"]["pending_streams"].as_u64() {
        Some(1..) => NO_READY_WORK.to_owned(),
        _ => error_code(body),
    }
}

/// A claim response or a webhook request. They differ in the key of the token.
pub(super) fn parse_wake(body: &Value, token_key: &str) -> Option<Wake> {
    let mut streams = BTreeMap::new();
    for stream in body["streams"].as_array()? {
        let pending = offset(&stream["acked_offset"])?..offset(&stream["tail_offset"])?;
        streams.insert(stream["path"].as_str()?.to_owned(), pending);
    }
    Some(Wake {
        generation: body["generation"].as_u64()?,
        wake_id: body["wake_id"].as_str()?.to_owned(),
        token: body[token_key].as_str()?.to_owned(),
        has_attempts: body["streams"][0]["attempt"].is_u64(),
        streams,
    })
}

fn cursors(response: &Response<Bytes>) -> Option<Outcome> {
    let body: Value = serde_json::from_slice(response.body()).ok()?;
    let mut cursors = BTreeMap::new();
    for stream in body["streams"].as_array()? {
        cursors.insert(stream["path"].as_str()?.to_owned(), offset(&stream["acked_offset"])?);
    }
    Some(Outcome::Cursors(cursors))
}

fn backlog(response: &Response<Bytes>) -> Option<Outcome> {
    let body: Value = serde_json::from_slice(response.body()).ok()?;
    let streams = || {
        ["oldest_streams", "deferred_streams"]
            .into_iter()
            .filter_map(|list| body[list].as_array())
            .flatten()
    };
    let path = |stream: &Value| Some(stream["path"].as_str()?.to_owned());
    Some(Outcome::Backlog {
        pending: streams().map(path).collect::<Option<_>>()?,
        parked: streams()
            .filter(|stream| stream["parked"] == true)
            .map(path)
            .collect::<Option<_>>()?,
    })
}

fn accepted(response: &Response<Bytes>) -> Option<Outcome> {
    Some(match response.status() {
        StatusCode::CREATED => Outcome::Created,
        _ => Outcome::Accepted,
    })
}

/// `body` has the further fields of the request.
fn report_request(
    id: &str,
    wake: &Wake,
    route: Route,
    acks: &[Ack],
    ends_wake: bool,
    mut body: Value,
) -> (Builder, Bytes) {
    body["wake_id"] = wake.wake_id.as_str().into();
    body["generation"] = wake.generation.into();
    if route != Route::Release {
        body["acks"] = acks_json(acks);
        body["done"] = ends_wake.into();
    }
    let suffix = match route {
        Route::Ack => "/ack",
        Route::Callback => "/callback",
        Route::Release => "/release",
    };
    let request = to_subscription(Method::POST, id, suffix).header("Authorization", format!("Bearer {}", wake.token));
    (request, body.to_string().into())
}

pub(super) fn acks_json(acks: &[Ack]) -> Value {
    let to_json = |ack: &Ack| json!({ "stream": ack.stream, "offset": offset_text(ack.offset) });
    acks.iter().map(to_json).collect()
}

pub(super) fn to_stream(method: Method, stream: &str) -> Builder {
    request(method, format!("/v1/stream/{stream}"))
}

pub(super) fn to_subscription(method: Method, id: &str, suffix: &str) -> Builder {
    to_stream(method, &format!("__ds/subscriptions/{id}{suffix}")).header("Content-Type", JSON)
}

fn next_offset(response: &Response<Bytes>) -> Option<u64> {
    position(&text(response.headers(), NEXT_OFFSET)?).parse().ok()
}

pub(super) fn offset(value: &Value) -> Option<u64> {
    position(value.as_str()?).parse().ok()
}

pub(super) fn offset_text(offset: u64) -> String {
    format!("{offset:020}")
}

pub(super) fn response(status: StatusCode, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
}
