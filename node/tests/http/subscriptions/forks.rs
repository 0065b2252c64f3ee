//! `fork_start`: whether the data that a fork inherits is pending.

use serde_json::{Value, json};

use super::{ROOT, call, claim, describe, offset, pull_wake, subscribe, until};
use crate::server::{Server, TEXT, with_server};

/// The streams of [`create_forks`], by name: the end of the inherited data, and the tail.
const STREAMS: [(&str, u64, u64); 5] = [
    ("chat/body", 5, 8),
    ("chat/empty", 5, 5),
    ("chat/main", 0, 5),
    ("chat/nested", 8, 9),
    ("chat/sub", 2, 6),
];

async fn fork(server: &Server, stream: &str, source: &str, headers: &[(&str, &str)], body: &[u8]) {
    let source = format!("/v1/stream/{source}");
    let headers = [&TEXT[..], &[("stream-forked-from", &source)], headers].concat();
    assert_eq!(server.call("PUT", stream, &headers, body).await.status(), 201);
}

async fn create_forks(server: &Server) {
    assert_eq!(server.call("PUT", "chat/main", &TEXT, b"hello").await.status(), 201);
    fork(server, "chat/body", "chat/main", &[], b"own").await;
    fork(server, "chat/empty", "chat/main", &[], b"").await;
    fork(server, "chat/nested", "chat/body", &[("stream-closed", "true")], b"!").await;
    let within = [("stream-fork-offset", &*offset(0)), ("stream-fork-sub-offset", "2")];
    fork(server, "chat/sub", "chat/main", &within, b"").await;
    server.append("chat/sub", b"more").await;
}

/// Waits until a subscription has these pending bytes, and returns its acknowledged offsets.
async fn cursors(server: &Server, id: &str, pending: u64) -> Vec<Value> {
    until(server, &format!("{ROOT}/{id}/status"), |status| {
        status["pending_bytes"] == pending
    })
    .await;
    let described = describe(server, id).await;
    let streams = described["streams"].as_array().expect("a list");
    streams.iter().map(|stream| stream["acked_offset"].clone()).collect()
}

#[test]
fn inherited_data_is_pending_unless_forks_start_at_their_offset() {
    with_server(async |server: &Server| {
        let (nothing, inherited, all) = ([0; 5], STREAMS.map(|stream| stream.1), STREAMS.map(|stream| stream.2));
        let before_forks = [
            ("now", "earliest", nothing),
            ("now", "fork_offset", inherited),
            ("earliest", "fork_offset", inherited),
        ];
        let after_forks = [
            ("earliest", "earliest", nothing),
            ("now", "fork_offset", all),
            ("earliest", "fork_offset", inherited),
        ];
        let mut expected = Vec::new();
        for (case, (start, fork_start, acked)) in before_forks.into_iter().chain(after_forks).enumerate() {
            if case == before_forks.len() {
                create_forks(server).await;
            }
            for (field, source) in [
                ("pattern", json!("chat/*")),
                ("streams", json!(STREAMS.map(|stream| stream.0))),
            ] {
                let id = format!("{field}-{case}");
                subscribe(
                    server,
                    &id,
                    json!({ field: source, "start": start, "fork_start": fork_start }),
                )
                .await;
                expected.push((id, acked));
            }
        }
        for (id, acked) in expected {
            let pending = all.iter().sum::<u64>() - acked.iter().sum::<u64>();
            assert_eq!(cursors(server, &id, pending).await, acked.map(offset), "{id}");
        }
    });
}

#[test]
fn each_incarnation_has_its_own_start_and_a_seek_reaches_inherited_data() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "streams": ["chat/empty"] })).await;
        create_forks(server).await;
        assert_eq!(claim(server, "s", "w").await.outcome(), (409, "NO_PENDING_WORK"));
        let seek = json!({ "stream": "chat/empty", "offset": offset(0) });
        call(server, "POST", "s/seek", &seek).await;
        server.append("chat/empty", b"1").await;
        assert_eq!(cursors(server, "s", 6).await, [offset(0)]);

        server.call("DELETE", "chat/empty", &[], b"").await;
        fork(server, "chat/empty", "chat/body", &[], b"12").await;
        assert_eq!(cursors(server, "s", 2).await, [offset(8)]);
        server.call("DELETE", "chat/empty", &[], b"").await;
        server.call("PUT", "chat/empty", &TEXT, b"123").await;
        assert_eq!(cursors(server, "s", 3).await, [offset(0)]);
    });
}

#[test]
fn the_field_is_echoed_and_fixed_at_creation() {
    with_server(async |server: &Server| {
        let config = |value: &str| pull_wake(json!({ "pattern": "chat/*", "fork_start": value }));
        assert_eq!(
            subscribe(server, "all", config("earliest")).await.get("fork_start"),
            None
        );
        assert_eq!(
            subscribe(server, "s", config("fork_offset")).await["fork_start"],
            "fork_offset"
        );
        for (value, status) in [("fork_offset", 200), ("earliest", 409), ("now", 400)] {
            call(server, "PUT", "s", &config(value)).await.expect(status);
        }
        call(server, "PATCH", "s", &json!({ "fork_start": "earliest" }))
            .await
            .expect(400);
    });
}
