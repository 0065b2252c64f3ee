//! `Stream-Idle-Timeout`, `Stream-Keep-Alive`, `Stream-Close-Reason` and `Producer-Transient`.

use std::time::Duration;

use futures_util::future::{join, join_all};
use net::rt;
use node_testkit::{
    cluster::{EDGE, TestCluster, group_of},
    time::until,
};

use super::{CREATE, FOREIGN, INCARNATION, summary};
use crate::server::{Server, TEXT, header, with_server, within};

const REASON: &str = "stream-close-reason";
const IDLE: (&str, &str) = ("stream-idle-timeout", "3");
const KEEP_ALIVE: (&str, &str) = ("stream-keep-alive", "true");
const CLOSE: (&str, &str) = ("stream-closed", "true");
const TRANSIENT: [(&str, &str); 5] = [
    TEXT[0],
    ("producer-id", "p"),
    ("producer-epoch", "0"),
    ("producer-seq", "0"),
    ("producer-transient", "true"),
];

async fn is_abandoned(server: &Server, path: &str) -> bool {
    header(server.call("GET", path, &[], b"").await.headers(), REASON) == "abandoned"
}

#[test]
fn a_writer_keeps_a_stream_open_and_a_reader_does_not() {
    with_server(async |server| {
        let fork = ("stream-forked-from", "/v1/stream/kept");
        let created = server.call("PUT", "kept", &[TEXT[0], IDLE], b"").await;
        assert_eq!(header(created.headers(), IDLE.0), "3");
        server.call("PUT", "fork", &[fork, IDLE], b"").await;
        server.call("PUT", "plain-fork", &[fork], b"").await;
        server.call("POST", "implied", &[TEXT[0], CREATE, IDLE], b"a").await;
        assert_eq!(
            summary(&server.call("PUT", "plain-fork", &[fork, IDLE], b"").await),
            "409 stream_exists"
        );
        for _ in 0..5 {
            rt::sleep(Duration::from_secs(2)).await;
            assert_eq!(summary(&server.call("POST", "kept", &[KEEP_ALIVE], b"").await), "204");
        }
        let stale = server
            .call("POST", "kept", &[KEEP_ALIVE, (INCARNATION, FOREIGN)], b"")
            .await;
        assert_eq!(summary(&stale), "412 incarnation_mismatch");
        until("the stream is abandoned", async || is_abandoned(server, "kept").await).await;
        for (path, expected) in [("fork", true), ("implied", true), ("plain-fork", false)] {
            assert_eq!(is_abandoned(server, path).await, expected, "{path}");
        }
    });
}

/// Reads a stream in every live mode until it is closed, and compares the reason.
async fn check_live_reads(server: &Server, path: &str, reason: &str) {
    let targets = [
        format!("/v1/stream/{path}?offset=-1&live=sse"),
        format!("/v1/stream/{path}?offset=-1&live=sse&envelope=true"),
        format!("/v1/follow?offset=-1&stream={path}"),
        format!("/v1/stream/{path}?offset=now&live=long-poll"),
    ];
    let mut responses = join_all(targets.iter().map(|target| server.call_at("GET", target, &[], b""))).await;
    assert_eq!(header(responses.pop().unwrap().headers(), REASON), reason);
    for response in responses {
        let events = String::from_utf8_lossy(response.body());
        let (_, end) = events.split_once(r#""streamClosed":true"#).expect(&events);
        let found = end
            .strip_prefix(r#","closeReason":""#)
            .and_then(|rest| rest.split('"').next());
        assert_eq!(found.unwrap_or_default(), reason, "{events}");
    }
}

#[test]
fn every_response_about_a_closed_stream_has_the_reason() {
    for (sent, body, reason) in [
        (Some("complete"), "", ""),
        (Some("failed"), "2", "failed"),
        (Some("Cancelled"), "", "cancelled"),
        (None, "", "abandoned"),
    ] {
        within(async {
            let cluster = TestCluster::with_edge(|config| config.http.sse_lifetime = Duration::from_secs(8)).await;
            let (json, path, edge) = (("content-type", "application/json"), "chat/a", cluster.node(EDGE));
            let created = edge.call("PUT", path, &[json, IDLE], b"1").await;
            assert_eq!(header(created.headers(), IDLE.0), "3");
            let read = || {
                join_all(
                    cluster
                        .servers()
                        .into_iter()
                        .map(|server| check_live_reads(server, path, reason)),
                )
            };
            let close = async {
                rt::sleep(Duration::from_secs(1)).await;
                if let Some(sent) = sent {
                    edge.call("POST", path, &[json, CLOSE, (REASON, sent)], body.as_bytes())
                        .await;
                }
            };
            join(read(), close).await;
            read().await;
            let requests: [(&str, &str, &[_], &str); 5] = [
                ("GET", "/chat/a", &[], "200"),
                ("HEAD", "/chat/a", &[], "200"),
                ("GET", "/chat/a/bootstrap", &[], "200"),
                ("POST", "/chat/a", &[CLOSE, (REASON, "failed")], "204"),
                ("POST", "/chat/a", &[KEEP_ALIVE], "409 stream_closed"),
            ];
            for (method, target, headers, status) in requests {
                let response = edge.call_at(method, target, headers, b"").await;
                assert_eq!(
                    (&summary(&response)[..], header(response.headers(), REASON)),
                    (status, reason),
                    "{method} {target}"
                );
            }
            let listing = edge.call_at("GET", "/chat/streams", &[], b"").await;
            let listing: serde_json::Value = serde_json::from_slice(listing.body()).unwrap();
            assert_eq!(
                listing["streams"][0]["close_reason"].as_str().unwrap_or_default(),
                reason
            );
            cluster.end().await;
        });
    }
}

#[test]
fn a_loss_of_quorum_does_not_abandon_a_writer() {
    within(async {
        let mut cluster = TestCluster::start(3, |_| {}).await;
        let (path, leader) = ("chat/a", cluster.leader(group_of("chat/a")).await);
        cluster
            .node(leader)
            .call("PUT", path, &[TEXT[0], (IDLE.0, "5")], b"")
            .await;
        let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        for follower in &followers {
            cluster.stop(*follower).await;
        }
        rt::sleep(Duration::from_secs(12)).await;
        cluster.launch(followers[0]).await;
        let server = cluster.node(leader);
        until("a quorum", async || {
            server.call("HEAD", path, &[], b"").await.status() == 200
        })
        .await;
        rt::sleep(Duration::from_secs(3)).await;
        assert_eq!(summary(&server.call("POST", path, &[KEEP_ALIVE], b"").await), "204");
        until("the stream is abandoned", async || is_abandoned(server, path).await).await;
        cluster.end().await;
    });
}

#[test]
fn a_transient_producer_learns_its_offset_after_the_stream_is_closed() {
    with_server(async |server| {
        server.create("log").await;
        let first = server.call("POST", "log", &TRANSIENT, b"a").await;
        server.call("POST", "log", &[TEXT[0], CLOSE], b"b").await;
        let again = server.call("POST", "log", &TRANSIENT, b"a").await;
        assert_eq!([summary(&first), summary(&again)], ["200", "204"]);
        assert_eq!(header(again.headers(), "producer-transient"), "true");
        assert_eq!(
            first.headers()["stream-next-offset"],
            again.headers()["stream-next-offset"]
        );
        assert_eq!(server.read("log").await, "ab");
    });
}

#[test]
fn a_transient_producer_learns_its_offset_when_it_repeats_a_fork() {
    with_server(async |server| {
        server.create("log").await;
        let fork = [&TRANSIENT[..], &[("stream-forked-from", "/v1/stream/log")]].concat();
        let first = server.call("PUT", "fork", &fork, b"a").await;
        server.call("POST", "fork", &[TEXT[0]], b"b").await;
        let again = server.call("PUT", "fork", &fork, b"a").await;
        assert_eq!([summary(&first), summary(&again)], ["201", "200"]);
        assert_eq!(
            first.headers()["stream-next-offset"],
            again.headers()["stream-next-offset"]
        );
    });
}

#[test]
fn an_invalid_header_is_named() {
    with_server(async |server| {
        server.create("log").await;
        let requests: [(&str, &[_], &[u8]); 15] = [
            ("PUT", &[(IDLE.0, "0")], b""),
            ("PUT", &[(IDLE.0, "1.5")], b""),
            ("PUT", &[(IDLE.0, "31536001")], b""),
            ("PUT", &[IDLE, IDLE], b""),
            ("POST", &[IDLE, TEXT[0]], b"a"),
            ("PUT", &[KEEP_ALIVE], b""),
            ("POST", &[(KEEP_ALIVE.0, "yes")], b""),
            ("POST", &[KEEP_ALIVE, TEXT[0]], b"a"),
            ("POST", &[KEEP_ALIVE, CLOSE], b""),
            ("POST", &[KEEP_ALIVE, CREATE], b""),
            ("POST", &[(REASON, "finished"), CLOSE], b""),
            ("POST", &[(REASON, "failed"), TEXT[0]], b"a"),
            ("POST", &[TRANSIENT[4], TEXT[0]], b"a"),
            ("POST", &[("producer-retry-age", "1"), TEXT[0]], b"a"),
            (
                "POST",
                &[&[("producer-retry-age", "-1")], &TRANSIENT[..]].concat(),
                b"a",
            ),
        ];
        for (method, headers, body) in requests {
            let response = server.call(method, "log", headers, body).await;
            assert_eq!(summary(&response), "400 bad_header", "{headers:?}");
            let message = String::from_utf8_lossy(response.body()).to_lowercase();
            assert!(message.contains(headers[0].0), "{message}");
        }
        assert_eq!(server.read("log").await, "");
    });
}
