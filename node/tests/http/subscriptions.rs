//! Subscriptions. This file has the requests that the tests share.
//!
//! | file | tests |
//! |---|---|
//! | `lifecycle` | creation, deletion, explicit streams and pages |
//! | `pull_wake` | claims, acknowledgements, leases and fencing |
//! | `webhooks`, `receiver` | deliveries, callbacks, retries and keys; the receiver on loopback |
//! | `invalid`, `limits` | invalid requests; limits |
//! | `pools`, `operators` | concurrent wakes and failing streams; changes of subscriptions, cursors and wakes |
//! | `jobs` | existing data, closes, pausing, and which failures count |
//! | `forks` | where the link of a fork starts |
//! | `permissions`, `quotas` | access rules and wake tokens; quotas |
//! | `faults` | requests while the disk or the index fails, a group is overloaded, or another request undoes them |
//! | `cluster` | three nodes, and the loss of one; nodes without the replicas |

mod cluster;
mod faults;
mod forks;
mod invalid;
mod jobs;
mod lifecycle;
mod limits;
mod operators;
mod permissions;
mod pools;
mod pull_wake;
mod quotas;
mod receiver;
mod webhooks;

use std::time::Duration;

use net::rt;
use node::config::Config;
use serde_json::{Value, json};

use crate::server::{Server, code, header, offset, parsed};

const ROOT: &str = "/v1/stream/__ds/subscriptions";

/// The wake stream of [`pull_wake`].
const WAKE_STREAM: &str = "wake/pool";

/// A response.
#[derive(Debug)]
struct Reply {
    status: u16,
    /// The code of an error; otherwise empty.
    code: String,
    body: Value,
}

impl Reply {
    fn outcome(&self) -> (u16, &str) {
        (self.status, &self.code)
    }

    /// The body of a response that must have this status.
    #[track_caller]
    fn expect(self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.body);
        self.body
    }
}

/// Sends a request with a token, unless that is empty.
async fn send(server: &Server, token: &str, method: &str, path: &str, body: &[u8]) -> Reply {
    let authorization = format!("Bearer {token}");
    let headers = [("content-type", "application/json"), ("authorization", &authorization)];
    let headers = if token.is_empty() { &headers[..1] } else { &headers };
    let response = server.call_at(method, path, headers, body).await;
    if path.starts_with(ROOT) {
        assert_eq!(
            header(response.headers(), "cache-control"),
            "no-store",
            "{method} {path}"
        );
    }
    let status = response.status().as_u16();
    Reply {
        status,
        code: if status >= 400 { code(&response) } else { String::new() },
        body: parsed(response.body()),
    }
}

/// Sends a request to a path below [`ROOT`]. `Value::Null` stands for no body.
async fn call_as(server: &Server, token: &str, method: &str, path: &str, body: &Value) -> Reply {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    send(server, token, method, &format!("{ROOT}/{path}"), body.as_bytes()).await
}

async fn call(server: &Server, method: &str, path: &str, body: &Value) -> Reply {
    call_as(server, "", method, path, body).await
}

/// The configuration of a pull-wake subscription with these further fields.
fn pull_wake(mut fields: Value) -> Value {
    fields["type"] = json!("pull-wake");
    fields["wake_stream"] = json!(WAKE_STREAM);
    fields
}

/// Creates a pull-wake subscription, and its wake stream if that is missing.
async fn subscribe(server: &Server, id: &str, fields: Value) -> Value {
    let created = send(server, "", "PUT", &format!("/v1/stream/{WAKE_STREAM}"), b"").await;
    assert!(matches!(created.status, 200 | 201), "{created:?}");
    call(server, "PUT", id, &pull_wake(fields)).await.expect(201)
}

async fn describe(server: &Server, id: &str) -> Value {
    call(server, "GET", id, &Value::Null).await.expect(200)
}

async fn status(server: &Server, id: &str) -> Value {
    call(server, "GET", &format!("{id}/status"), &Value::Null)
        .await
        .expect(200)
}

async fn claim(server: &Server, id: &str, worker: &str) -> Reply {
    call(server, "POST", &format!("{id}/claim"), &json!({ "worker": worker })).await
}

/// Posts these fields with the token, id and generation of a wake: the response to a claim, or the body of a webhook.
async fn in_wake(server: &Server, path: &str, wake: &Value, mut fields: Value) -> Reply {
    let token = wake["token"].as_str().or(wake["callback_token"].as_str());
    for name in ["wake_id", "generation"] {
        if fields.get(name).is_none() {
            fields[name] = wake[name].clone();
        }
    }
    call_as(server, token.expect("a token"), "POST", path, &fields).await
}

/// The fields that acknowledge an offset, and end the wake.
fn done(stream: &str, acked: u64) -> Value {
    json!({ "acks": [{ "stream": stream, "offset": offset(acked) }], "done": true })
}

/// An element of the `streams` of a subscription.
fn link(path: &str, link_type: &str, acked: u64) -> Value {
    json!({ "path": path, "link_type": link_type, "acked_offset": offset(acked) })
}

/// Repeats a GET until its body meets a condition.
async fn until(server: &Server, path: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    loop {
        let reply = send(server, "", "GET", path, b"").await;
        if reply.status == 200 && is_met(&reply.body) {
            return reply.body;
        }
        rt::sleep(Duration::from_millis(20)).await;
    }
}

fn admit_loopback(config: &mut Config) {
    config.subscriptions.webhook_networks = vec!["127.0.0.1/32".to_owned()];
}
