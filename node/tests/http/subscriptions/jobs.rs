//! Existing data, closes, pausing, and which failures count towards parking a stream.

use std::time::Duration;

use node::stream::subscription::BATCH_MAX;
use serde_json::{Value, json};

use super::{
    ROOT, admit_loopback, call, claim, done, in_wake, offset, pull_wake,
    receiver::Receiver,
    status, subscribe, until,
    webhooks::{DONE, webhook},
};
use crate::{
    server::{Server, TEXT, with_config, with_server, within},
    three_nodes::{end, three, until_status},
};

async fn write(server: &Server, stream: &str) {
    assert_eq!(server.call("PUT", stream, &TEXT, b"hello").await.status(), 201);
}

async fn close(server: &Server, stream: &str) {
    assert_eq!(
        server
            .call("POST", stream, &[("stream-closed", "true")], b"")
            .await
            .status(),
        204
    );
}

#[test]
fn existing_data_and_closes_are_pending_only_on_request() {
    with_server(async |server: &Server| {
        write(server, "chat/a").await;
        close(server, "chat/a").await;
        for (id, mut config) in [
            ("glob", json!({ "pattern": "chat/*" })),
            ("named", json!({ "streams": ["chat/a"] })),
        ] {
            config["wake_on_close"] = json!(true);
            subscribe(server, id, config.clone()).await;
            claim(server, id, "w").await.expect(409);
            config["start"] = json!("earliest");
            call(server, "PUT", id, &pull_wake(config.clone())).await.expect(409);
            call(server, "DELETE", id, &Value::Null).await.expect(204);
            assert_eq!(subscribe(server, id, config).await["start"], "earliest");
            until(server, &format!("{ROOT}/{id}/status"), |status| {
                status["oldest_streams"][0]["closed"] == true
            })
            .await;
            let wake = claim(server, id, "w").await.expect(200);
            assert_eq!(wake["streams"][0]["acked_offset"], offset(0));
            in_wake(server, &format!("{id}/ack"), &wake, done("chat/a", 5))
                .await
                .expect(200);
            assert_eq!(status(server, id).await["pending_streams"], 0);
        }
    });
}

#[test]
fn a_close_is_pending_until_a_wake_that_lists_it_is_done() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*", "wake_on_close": true })).await;
        write(server, "chat/a").await;
        subscribe(server, "plain", json!({ "pattern": "chat/*" })).await;
        let earlier = claim(server, "s", "w").await.expect(200);
        close(server, "chat/a").await;
        in_wake(server, "s/ack", &earlier, done("chat/a", 5)).await.expect(200);
        for (route, failed, expected) in [
            ("s/release", json!([]), 204),
            ("s/ack", json!([{ "delay_ms": 0 }]), 200),
            ("s/ack", json!([]), 200),
        ] {
            let wake = claim(server, "s", "w").await.expect(200);
            let stream = &wake["streams"][0];
            assert!(stream["closed"] == true && stream["has_pending"] == true, "{stream}");
            in_wake(server, route, &wake, json!({ "done": true, "failed": failed }))
                .await
                .expect(expected);
        }
        for id in ["s", "plain"] {
            claim(server, id, "w").await.expect(409);
            assert_eq!(status(server, id).await["pending_streams"], 0);
        }
    });
}

#[test]
fn an_abandoned_stream_without_data_causes_a_wake() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*", "wake_on_close": true })).await;
        assert_eq!(
            server
                .call("PUT", "chat/a", &[("stream-idle-timeout", "1")], b"")
                .await
                .status(),
            201
        );
        until(server, &format!("{ROOT}/s/status"), |status| {
            status["pending_streams"] == 1
        })
        .await;
        assert_eq!(claim(server, "s", "w").await.expect(200)["streams"][0]["closed"], true);
    });
}

#[test]
fn existing_streams_are_linked_beyond_the_first_page() {
    with_server(async |server: &Server| {
        for number in 0..=BATCH_MAX {
            write(server, &format!("chat/{number}")).await;
        }
        subscribe(server, "s", json!({ "pattern": "chat/*", "start": "earliest" })).await;
        let linked = until(server, &format!("{ROOT}/s/status"), |status| {
            status["status"] != "installing"
        })
        .await;
        assert_eq!(linked["pending_streams"], BATCH_MAX + 1);
    });
}

#[test]
fn a_wake_has_the_limit_of_attempts_and_a_fence_that_increases_across_a_recreation() {
    with_server(async |server: &Server| {
        write(server, "chat/a").await;
        let mut fences = Vec::new();
        for max_attempts in [None, Some(json!(3))] {
            subscribe(
                server,
                "s",
                json!({ "pattern": "chat/*", "start": "earliest", "max_attempts": max_attempts }),
            )
            .await;
            for _ in 0..2 {
                let wake = claim(server, "s", "w").await.expect(200);
                assert_eq!(wake.get("max_attempts"), max_attempts.as_ref());
                fences.push(wake["fence"].as_str().expect("a fence").to_owned());
                in_wake(server, "s/release", &wake, json!({ "failed": [{ "delay_ms": 0 }] }))
                    .await
                    .expect(204);
            }
            call(server, "DELETE", "s", &Value::Null).await.expect(204);
        }
        assert!(fences.is_sorted_by(|one, next| one < next), "{fences:?}");
    });
}

#[test]
fn a_pause_stops_only_new_wakes() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        write(server, "chat/a").await;
        let wake = claim(server, "s", "w").await.expect(200);
        call(server, "POST", "s/pause", &Value::Null).await.expect(204);
        assert_eq!(
            in_wake(server, "s/ack", &wake, done("chat/a", 2)).await.expect(200)["next_wake"],
            false
        );
        assert!(claim(server, "s", "w").await.expect(409).to_string().contains("paused"));
        assert_eq!(status(server, "s").await["status"], "paused");
        call(server, "POST", "s/resume", &Value::Null).await.expect(204);
        claim(server, "s", "w").await.expect(200);
    });
}

#[test]
fn a_worker_decides_whether_a_failure_counts_or_parks() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*", "max_attempts": 3 })).await;
        write(server, "chat/a").await;
        let interrupted = json!({ "interrupted": true, "delay_ms": 0 });
        for (attempt, failure) in [
            (1, &interrupted),
            (1, &json!({ "delay_ms": 0 })),
            (2, &interrupted),
            (2, &json!({ "park": true })),
        ] {
            let wake = claim(server, "s", "w").await.expect(200);
            assert_eq!(wake["streams"][0]["attempt"], attempt);
            in_wake(server, "s/release", &wake, json!({ "failed": [failure] }))
                .await
                .expect(204);
            assert_eq!(status(server, "s").await["status"], "failed");
        }
        let stream = &status(server, "s").await["deferred_streams"][0];
        assert!(
            stream["parked"] == true && stream["failed_attempts"] == 2 && stream["interruptions"] == 2,
            "{stream}"
        );
    });
}

#[test]
fn a_repeated_claim_renews_and_returns_its_wake() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*", "lease_ttl_ms": 3000 })).await;
        write(server, "chat/a").await;
        let claim = async |worker: &str, id: &str| {
            call(server, "POST", "s/claim", &json!({ "worker": worker, "claim_id": id })).await
        };
        let wake = claim("w", "1").await.expect(200);
        for _ in 0..2 {
            net::rt::sleep(Duration::from_secs(2)).await;
            assert_eq!(claim("w", "1").await.expect(200), wake);
        }
        for (worker, id, expected) in [("w", "2", 409), ("other", "1", 409), ("w", "", 400)] {
            claim(worker, id).await.expect(expected);
        }
        in_wake(server, "s/ack", &wake, done("chat/a", 5)).await.expect(200);
        claim("w", "1").await.expect(409);
    });
}

#[test]
fn the_outage_of_a_receiver_parks_nothing_but_its_handler_does() {
    with_config(admit_loopback, async |server: &Server| {
        let receiver = Receiver::start().await;
        let mut config = webhook(&receiver);
        config["max_attempts"] = json!(1);
        config["lease_ttl_ms"] = json!(2000);
        call(server, "PUT", "s", &config).await.expect(201);
        write(server, "chat/a").await;
        drop(receiver.next().await);
        let _frozen = receiver.next().await;
        for code in [502, 500] {
            receiver.next().await.respond(code, "").await;
        }
        let found = until(server, &format!("{ROOT}/s/status"), |status| {
            status["parked_streams"] == 1
        })
        .await;
        assert_eq!(found["deferred_streams"][0]["interruptions"], 3);
        assert_eq!(found["last_ending"], "rejected");
    });
}

#[test]
fn a_failover_repeats_no_generation_and_counts_no_attempt() {
    // One of them leads the subscription's group.
    for lost in 0..3 {
        within(async {
            let mut servers = three(admit_loopback).await;
            let receiver = Receiver::start().await;
            let mut config = webhook(&receiver);
            config["lease_ttl_ms"] = json!(5000);
            call(&servers[0], "PUT", "s", &config).await.expect(201);
            write(&servers[0], "chat/a").await;
            let first = receiver.next().await;
            servers.remove(lost).node.shutdown(Duration::ZERO).await;
            until_status(&servers[0], "/readyz/cluster", 200).await;
            let second = receiver.next().await.respond(200, DONE).await;
            assert!(second["generation"].as_u64() > first.body["generation"].as_u64());
            assert_eq!(second["streams"][0]["attempt"], 1);
            end(servers).await;
        });
    }
}

#[test]
fn an_invalid_field_is_named() {
    with_config(
        |_| {},
        async |server: &Server| {
            subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
            write(server, "chat/a").await;
            let wake = claim(server, "s", "w").await.expect(200);
            for field in ["start", "wake_on_close", "access_token", "park", "interrupted"] {
                let fields = json!({ "pattern": "a", field: 7, "failed": [{ field: 7 }] });
                let reply = match field {
                    "start" | "wake_on_close" => call(server, "PUT", "t", &pull_wake(fields)).await,
                    _ => in_wake(server, "s/release", &wake, fields).await,
                };
                assert!(reply.expect(400).to_string().contains(field), "{field}");
            }
            let unknown = pull_wake(json!({ "pattern": "a", "start": "soon" }));
            call(server, "PUT", "t", &unknown).await.expect(400);
            let contradictory = json!({ "failed": [{ "park": true, "delay_ms": 1 }] });
            in_wake(server, "s/release", &wake, contradictory).await.expect(400);
        },
    );
}
