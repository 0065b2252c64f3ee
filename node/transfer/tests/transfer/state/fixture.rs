//! A node with every kind of state, and the changes that tell its later state from that.

use std::{sync::Arc, time::Duration};

use net::{rng::RngSource, rt};
use node::{
    access::{Access, NewToken, Right, Rules},
    config::{ColdBackend, Config},
    server::Environment,
};
use node_testkit::{
    server::{self, Server, single_node},
    time::until,
};
use serde_json::{Value, json};

use crate::client::{TOKEN, call, remote, send, send_as, transfer};

/// The TTL of `chat/ttl`, and the idle timeout of `chat/idle`.
pub(super) const COUNTDOWN: Duration = Duration::from_secs(24);
/// The text of each is its name.
pub(super) const TOKENS: [&str; 3] = [TOKEN, "revoked-early", "revoked-late"];
pub(super) const SUBSCRIPTIONS: &str = "__ds/subscriptions";

pub(super) struct Deployment {
    pub(super) server: Server,
    pub(super) environment: Environment,
}

pub(super) fn config() -> Config {
    let mut config = single_node();
    config.access.rules = Some("access.toml".into());
    config.s3.bucket = Some("bucket".into());
    config.cold.backend = ColdBackend::S3;
    config.cold.backup_retention = Some(Duration::from_secs(3600));
    // A restore waits for heartbeats, whose interval follows from this.
    config.cold.record_every = Duration::from_secs(1);
    config
}

/// The rule of a token whose text is its name.
pub(super) fn token_rule(name: &str, rights: &[Right]) -> String {
    let token = NewToken {
        name,
        token: name,
        rights,
        on: &[],
        expires_ms: None,
    };
    token.to_toml()
}

pub(super) fn rules() -> Rules {
    let rights = &[
        Right::Read,
        Right::Append,
        Right::Create,
        Right::Delete,
        Right::Subscribe,
        Right::Operate,
    ];
    let rules = TOKENS.map(|name| token_rule(name, rights));
    Rules::parse(&rules.concat()).unwrap()
}

/// An empty disk and an empty object store.
pub(super) fn environment(seed: u64) -> Environment {
    let access = Access::closed(None);
    access.set_rules(rules());
    Environment {
        access: Arc::new(access),
        rng: RngSource::from_seed(seed),
        ..server::environment()
    }
}

impl Deployment {
    pub(super) async fn start(seed: u64) -> Self {
        let environment = environment(seed);
        Self {
            server: serve(environment.clone()).await,
            environment,
        }
    }
}

pub(super) async fn until_ready(server: &Server) {
    until("the node is ready", async || {
        send(server, "GET /readyz/cluster", "").await.status() == 200
    })
    .await;
}

pub(super) async fn serve(environment: Environment) -> Server {
    serve_as((config(), environment)).await
}

pub(super) async fn serve_as((config, environment): (Config, Environment)) -> Server {
    let server = Box::pin(Server::start(config, environment)).await;
    until_ready(&server).await;
    call(&server, "POST /cluster/backup", "").await;
    server
}

pub(super) async fn fill(server: &Server) {
    erase(server).await;
    call(server, "POST /cluster/revoke-token", r#"{"name":"revoked-early"}"#).await;
    call(server, "PUT /chat stream-retention-bytes=1000000", "").await;
    fill_subscriptions(server).await;
    let seconds = COUNTDOWN.as_secs();
    for (line, body) in [
        (
            "PUT chat/log stream-retention-age=7200 stream-ttl=3600 stream-idle-timeout=1800",
            "[1,2]",
        ),
        ("POST chat/log", "3"),
        ("PUT chat/fork stream-forked-from=/v1/stream/chat/log", ""),
        ("POST chat/fork", "4"),
        (
            "PUT chat/text content-type=text/plain stream-expires-at=2999-01-01T00:00:00Z",
            "ab",
        ),
        ("POST chat/text content-type=text/plain", "cd"),
        ("POST chat/text content-type=text/plain", "efg"),
        ("PUT /v1/snapshot/chat/text?offset=4 content-type=text/csv", "state"),
        ("PUT /v1/retention/chat/text?offset=2", ""),
        ("PUT chat/mode content-type=application/ld+json stream-mode=json", "[1]"),
        ("PUT chat/closed stream-closed=true stream-close-reason=abandoned", "1"),
        ("PUT chat/fenced", ""),
        (
            "POST chat/fenced producer-id=p producer-epoch=5 producer-seq=0 stream-seq=m",
            "1",
        ),
        (
            "POST chat/fenced producer-id=t producer-epoch=0 producer-seq=0 producer-transient=true",
            "2",
        ),
        (&format!("PUT chat/ttl stream-ttl={seconds}"), "1"),
        (&format!("PUT chat/idle stream-idle-timeout={seconds}"), "1"),
    ] {
        call(server, line, body).await;
        // Each append gets a commit time of its own.
        rt::sleep(Duration::from_millis(10)).await;
    }
    let mut copy = transfer("chat/closed");
    copy.renamed = copy.selection.renamed(Some("chat/copy")).unwrap();
    copy.copy(&remote(server), &remote(server)).await.unwrap();
}

/// `jobs` has a finished, a parked and a half-finished job. `mail` has a wake in flight.
async fn fill_subscriptions(server: &Server) {
    call(server, "PUT wakes", "").await;
    for (id, pattern) in [("jobs", "chat/jobs/*"), ("mail", "mail/*")] {
        let settings = json!({
            "type": "pull-wake", "pattern": pattern, "streams": [format!("explicit/{id}")], "wake_stream": "wakes",
            "lease_ttl_ms": 600_000, "concurrency": 4, "max_streams": 2, "max_attempts": 3, "description": "first",
            "start": "earliest", "wake_on_close": true, "fork_start": "fork_offset",
        });
        call(server, &format!("PUT {SUBSCRIPTIONS}/{id}"), &settings.to_string()).await;
    }
    let ack = |stream: &str| json!([{ "stream": stream, "offset": format!("{:020}", 2) }]);
    for (line, body, mut ending) in [
        (
            "PUT chat/jobs/done stream-closed=true",
            "1",
            json!({ "acks": ack("chat/jobs/done") }),
        ),
        (
            "PUT chat/jobs/parked",
            "1",
            json!({ "acks": [], "failed": [{ "park": true, "error": "poison" }] }),
        ),
        ("PUT chat/jobs/half", "[1,2]", json!({ "acks": ack("chat/jobs/half") })),
    ] {
        call(server, line, body).await;
        let wake = claim(server, "jobs").await;
        ending["done"] = true.into();
        ending["wake_id"] = wake["wake_id"].clone();
        ending["generation"] = wake["generation"].clone();
        let line = format!("POST {SUBSCRIPTIONS}/jobs/ack");
        let ended = send_as(server, wake["token"].as_str().unwrap(), &line, &ending.to_string()).await;
        assert!(ended.status().is_success(), "{ended:?}");
    }
    call(server, "PUT mail/1", "1").await;
    claim(server, "mail").await;
}

async fn claim(server: &Server, id: &str) -> Value {
    let mut wake = Value::Null;
    until("a wake is claimed", async || {
        let response = send(server, &format!("POST {SUBSCRIPTIONS}/{id}/claim"), r#"{"worker":"w"}"#).await;
        wake = serde_json::from_slice(response.body()).unwrap();
        response.status() == 200
    })
    .await;
    wake
}

async fn erase(server: &Server) {
    let requested = call(server, "POST /cluster/erasure", "").await["requested"].clone();
    until("the erasure has begun", async || {
        call(server, "GET /cluster/erasure", "").await["number"] == requested
    })
    .await;
}

/// Changes the state of the cluster itself.
pub(super) async fn change_cluster(server: &Server) {
    call(server, "POST /cluster/revoke-token", r#"{"name":"revoked-late"}"#).await;
    call(server, "POST /cluster/rotate-webhook-key", "").await;
    erase(server).await;
}

/// Changes all state of [`fill`] that can change, and deletes the streams of `chat`.
pub(super) async fn change_all(server: &Server) {
    change_cluster(server).await;
    call(
        server,
        "PATCH /chat stream-retention-bytes=2000000 stream-retention-age=9000",
        "",
    )
    .await;
    call(
        server,
        &format!("PATCH {SUBSCRIPTIONS}/jobs"),
        r#"{"description":"second"}"#,
    )
    .await;
    call(server, "PUT mail/2", "1").await;
    claim(server, "mail").await;
    call(server, &format!("POST {SUBSCRIPTIONS}/mail/pause"), "{}").await;
    for stream in call(server, "GET /chat/streams", "").await["streams"]
        .as_array()
        .unwrap()
    {
        call(
            server,
            &format!("DELETE chat/{}", stream["stream_id"].as_str().unwrap()),
            "",
        )
        .await;
    }
}
