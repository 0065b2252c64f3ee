//! Observes each kind of state of the fixture, as a client does wherever the API shows it. Null means absent.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use net::rt;
use node::{
    ids::GroupId,
    stream::{StreamName, StreamRow, group_of},
};
use node_testkit::server::{Server, header, positions};
use node_transfer::state::{Effect, Kind};
use serde_json::{Value, json};

use super::fixture::{COUNTDOWN, SUBSCRIPTIONS, TOKENS};
use crate::client::{send, send_as};

const STREAMS: [&str; 5] = ["chat/log", "chat/fork", "chat/text", "chat/mode", "chat/closed"];

/// The value of each row of the table.
pub(super) async fn all(server: &Server) -> Vec<Value> {
    // Subscriptions learn of appends and deletions asynchronously.
    rt::sleep(Duration::from_secs(1)).await;
    let mut values = Vec::new();
    for (kind, _) in Kind::ALL {
        values.push(Box::pin(probe(server, *kind)).await);
    }
    values
}

async fn probe(server: &Server, kind: Kind) -> Value {
    let subscription = async |path: &str| get(server, &format!("{SUBSCRIPTIONS}/{path}")).await;
    let heads = async |names: &[&str]| list(join_all(STREAMS.map(|stream| headers(server, stream, names))).await);
    match kind {
        Kind::Data => list([
            heads(&[
                "content-type",
                "stream-mode",
                "stream-earliest-offset",
                "stream-next-offset",
            ])
            .await,
            list(join_all(STREAMS.map(async |stream| get(server, &format!("{stream}?tail=100")).await)).await),
        ]),
        Kind::CommitTimes => list([
            each(&get(server, "chat/log?envelope=true").await, &["time"]),
            each(&get(server, "chat/fork?envelope=true").await, &["time"]),
            json!(row(server, "chat/log").map(|row| [row.first_created_ms(), row.written_ms])),
        ]),
        Kind::AppendBoundaries => get(server, "chat/text?tail=1").await,
        Kind::Closure => heads(&["stream-closed", "stream-close-reason"]).await,
        Kind::Producers => list([
            stores_nothing(server, "producer-id=p producer-epoch=4 producer-seq=0", 403).await,
            stores_nothing(server, "producer-id=p producer-epoch=5 producer-seq=0", 204).await,
            stores_nothing(
                server,
                "producer-id=t producer-epoch=0 producer-seq=0 producer-transient=true",
                204,
            )
            .await,
        ]),
        Kind::StreamSeq => stores_nothing(server, "stream-seq=m", 409).await,
        Kind::Snapshots => list([
            headers(server, "/v1/snapshot/chat/text?offset=4", &["content-type"]).await,
            get(server, "/v1/snapshot/chat/text?offset=4").await,
        ]),
        Kind::SnapshotTimes => {
            json!(row(server, "chat/text").and_then(|row| Some(row.snapshot.as_ref()?.published_ms)))
        }
        Kind::RetentionPolicy => heads(&["stream-retention-age", "stream-retention-bytes"]).await,
        Kind::Timeouts => heads(&["stream-ttl", "stream-expires-at", "stream-idle-timeout"]).await,
        // Only waiting shows them: see `countdowns`.
        Kind::TtlCountdown | Kind::IdleCountdown => Value::Null,
        Kind::Incarnations => heads(&["stream-incarnation"]).await,
        Kind::Forks => json!(row(server, "chat/fork").and_then(|row| Some(row.base.as_ref()?.source.path()))),
        Kind::CopyOrigins => json!(row(server, "chat/copy").and_then(|row| Some(row.origin.as_ref()?.source))),
        Kind::Buckets => headers(server, "/chat", &["stream-retention-age", "stream-retention-bytes"]).await,
        Kind::Subscriptions => {
            let mut settings = subscription("jobs").await;
            let explicit = each(&matching(&settings["streams"], "link_type", "explicit"), &["path"]);
            if let Some(fields) = settings.as_object_mut() {
                fields.retain(|name, _| !["streams", "status", "paused", "created_at"].contains(&name.as_str()));
            }
            list([settings, explicit])
        }
        Kind::Provenance => {
            let (bucket, _) = server.node.groups().view(GroupId(0)).bucket("chat").unwrap();
            list([
                json!(bucket.map(|row| row.created_ms)),
                subscription("jobs").await["created_at"].clone(),
            ])
        }
        Kind::Positions => list([
            each(&subscription("jobs").await["streams"], &["path", "acked_offset"]),
            // The finished job would count if its close were pending again.
            subscription("jobs/status").await["pending_streams"].clone(),
        ]),
        Kind::FailedAttempts => each(
            &subscription("jobs/status").await["deferred_streams"],
            &["path", "parked", "failed_attempts"],
        ),
        Kind::Wakes => each(&subscription("mail/status").await["wakes"], &["worker", "generation"]),
        Kind::Running => {
            let both = [subscription("jobs").await, subscription("mail").await];
            each(&matching(&json!(both), "paused", Value::Null), &["id"])
        }
        Kind::WebhookKeys => each(&get(server, "__ds/jwks.json").await["keys"], &["kid"]),
        Kind::Revocations => {
            let responses = join_all(TOKENS.map(|token| send_as(server, token, "HEAD wakes", ""))).await;
            list(
                responses
                    .iter()
                    .map(|response| json!((response.status() == 401).then_some("revoked"))),
            )
        }
        Kind::Erasure => json!(
            get(server, "/cluster/erasure").await["began_ms"]
                .as_u64()
                .filter(|ms| *ms > 0)
        ),
        Kind::ClusterId => json!(server.node.status().membership.cluster.map(|id| id.to_string())),
    }
}

/// What an operation that began at this time has done to the TTL, and to the idle timeout.
pub(super) async fn countdowns(server: &Server, began: rt::Instant) -> (Effect, Effect) {
    let effect = async |stream: &str| {
        let waiting = rt::Instant::now();
        loop {
            // HEAD renews nothing.
            let head = send(server, &format!("HEAD {stream}"), "").await;
            if head.status() == 404 || header(head.headers(), "stream-closed") == "true" {
                let has_ended_at_once = waiting.elapsed() < Duration::from_secs(1);
                let is_early = has_ended_at_once || began.elapsed() < COUNTDOWN;
                return if is_early { Effect::Kept } else { Effect::Restarted };
            }
            if waiting.elapsed() > 2 * COUNTDOWN {
                return Effect::Dropped;
            }
            rt::sleep(Duration::from_secs(1)).await;
        }
    };
    join(effect("chat/ttl"), effect("chat/idle")).await
}

/// Null if all values are.
fn list(values: impl IntoIterator<Item = Value>) -> Value {
    let values = Vec::from_iter(values);
    if values.iter().all(Value::is_null) {
        Value::Null
    } else {
        values.into()
    }
}

/// Some fields of each object in an array.
fn each(objects: &Value, fields: &[&str]) -> Value {
    let objects = objects.as_array().into_iter().flatten();
    list(objects.map(|object| list(fields.iter().map(|field| object[field].clone()))))
}

fn matching(objects: &Value, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    objects
        .as_array()
        .into_iter()
        .flatten()
        .filter(|object| object[field] == value)
        .cloned()
        .collect()
}

async fn get(server: &Server, path: &str) -> Value {
    let response = send(server, &format!("GET {path}"), "").await;
    match response.status().as_u16() {
        200 => {
            // Tokens have a row of their own.
            let text = positions(response.body());
            serde_json::from_str(&text).unwrap_or_else(|_| text.into())
        }
        404 | 410 => Value::Null,
        _ => panic!("{path}: {response:?}"),
    }
}

async fn headers(server: &Server, path: &str, names: &[&str]) -> Value {
    let response = send(server, &format!("HEAD {path}"), "").await;
    let value = |name: &str| {
        response
            .headers()
            .get(name)
            .filter(|_| response.status().is_success())?
            .to_str()
            .ok()
    };
    list(names.iter().map(|name| json!(value(name).map(positions))))
}

/// Whether an append gets the status of a rejection or a duplicate.
async fn stores_nothing(server: &Server, headers: &str, status: u16) -> Value {
    let response = send(server, &format!("POST chat/fenced {headers}"), "9").await;
    json!((response.status() == status).then_some(status))
}

fn row(server: &Server, path: &str) -> Option<Arc<StreamRow>> {
    let (name, groups) = (StreamName::flat(path).unwrap(), server.node.groups());
    groups.view(group_of(&name, groups.count())).row(&name).unwrap()
}
