//! Pull-wake subscriptions: wake events, claims, acknowledgements, leases and fencing.

use serde_json::{Value, json};

use super::{WAKE_STREAM, call, call_as, claim, describe, done, in_wake, link, offset, send, subscribe, until};
use crate::server::{Server, header, with_server};

/// Creates the subscription `s` with five pending bytes in `chat/a`, and claims its wake.
async fn claimed(server: &Server, lease_ttl_ms: u64) -> Value {
    server.create("chat/a").await;
    subscribe(
        server,
        "s",
        json!({ "pattern": "chat/*", "lease_ttl_ms": lease_ttl_ms }),
    )
    .await;
    server.append("chat/a", b"hello").await;
    claim(server, "s", "first").await.expect(200)
}

#[test]
fn an_append_causes_a_wake_event_that_one_worker_claims() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "**" })).await;
        server.create("chat/a").await;
        server.append("chat/a", b"hello").await;
        let events = until(server, &format!("/v1/stream/{WAKE_STREAM}"), |events| {
            events[0].is_object()
        })
        .await;
        let event = json!({ "type": "wake", "subscription_id": "s", "stream": "chat/a", "generation": 1, "ts": events[0]["ts"] });
        assert_eq!(events[0], event);

        let lease = claim(server, "s", "first").await.expect(200);
        let stream = json!({
            "path": "chat/a", "link_type": "glob", "acked_offset": offset(0), "tail_offset": offset(5), "has_pending": true,
            "attempt": 1,
        });
        assert_eq!(lease["streams"], json!([stream]));
        assert_eq!(
            (&lease["generation"], &lease["lease_ttl_ms"]),
            (&json!(1), &json!(30_000))
        );
        let busy = claim(server, "s", "second").await;
        assert_eq!(busy.outcome(), (409, "ALREADY_CLAIMED"));
        assert_eq!(busy.body["error"]["current_holder"], "first");
        assert_eq!(busy.body["error"]["generation"], 1);

        let listed = send(server, "", "GET", "/cluster/subscriptions", b"").await.expect(200);
        let report = &listed["subscriptions"][0];
        assert!(report["lease_expires_at_ms"].is_u64(), "{report}");
        let expected = json!({
            "id": "s", "type": "pull-wake", "status": "active", "pending_streams": 1, "generation": 1,
            "lease_holder": "first", "lease_expires_at_ms": report["lease_expires_at_ms"], "failed_attempts": 0,
            "next_attempt_at_ms": null, "last_error": null, "pending_bytes": 5, "backlog_age_ms": report["backlog_age_ms"].as_u64(),
            "failing_streams": 0, "parked_streams": 0, "wakes_in_flight": 1, "concurrency": 1,
        });
        assert_eq!(*report, expected);

        let acked = in_wake(server, "s/ack", &lease, done("chat/a", 5)).await;
        assert_eq!(acked.expect(200), json!({ "ok": true, "next_wake": false }));
        assert_eq!(
            describe(server, "s").await["streams"],
            json!([link("chat/a", "glob", 5)])
        );
        assert_eq!(claim(server, "s", "first").await.outcome(), (409, "NO_PENDING_WORK"));
    });
}

#[test]
fn unacknowledged_data_is_handed_to_the_next_worker() {
    with_server(async |server: &Server| {
        let first = claimed(server, 30_000).await;
        let progress = json!({ "acks": [{ "path": "chat/a", "offset": offset(2) }] });
        let acked = in_wake(server, "s/ack", &first, progress).await;
        assert_eq!(acked.expect(200), json!({ "ok": true, "next_wake": false }));
        assert_eq!(claim(server, "s", "second").await.outcome(), (409, "ALREADY_CLAIMED"));
        in_wake(server, "s/release", &first, json!({})).await.expect(204);

        let second = claim(server, "s", "second").await.expect(200);
        assert_eq!(second["generation"], 2);
        assert_eq!(second["streams"][0]["acked_offset"], offset(2));
        server.append("chat/a", b"more").await;
        let acked = in_wake(server, "s/ack", &second, done("chat/a", 5)).await;
        assert_eq!(acked.expect(200), json!({ "ok": true, "next_wake": true }));
        let third = claim(server, "s", "third").await.expect(200);
        assert_eq!(third["streams"][0]["tail_offset"], offset(9));
    });
}

#[test]
fn a_worker_whose_lease_has_expired_is_fenced() {
    with_server(async |server: &Server| {
        let stale = claimed(server, 1000).await;
        until(server, "/cluster/subscriptions", |page| {
            page["subscriptions"][0]["generation"] == 2
        })
        .await;
        claim(server, "s", "second").await.expect(200);
        for path in ["s/ack", "s/release"] {
            let reply = in_wake(server, path, &stale, done("chat/a", 5)).await;
            assert_eq!(reply.outcome(), (409, "FENCED"), "{path}");
        }
        assert_eq!(
            describe(server, "s").await["streams"],
            json!([link("chat/a", "glob", 0)])
        );
    });
}

#[test]
fn an_invalid_acknowledgement_changes_nothing() {
    with_server(async |server: &Server| {
        let lease = claimed(server, 30_000).await;
        let valid = |bytes| json!({ "stream": "chat/a", "offset": offset(bytes) });
        in_wake(server, "s/ack", &lease, json!({ "acks": [valid(2)] }))
            .await
            .expect(200);

        let at = |offset: &str| json!({ "acks": [{ "stream": "chat/a", "offset": offset }], "done": true });
        let partly_valid = json!({ "acks": [valid(5), { "stream": "logs/a", "offset": offset(0) }] });
        let table = [
            (done("chat/a", 1), 409, "INVALID_OFFSET"),
            (done("chat/a", 6), 409, "INVALID_OFFSET"),
            (done("chat//a", 5), 409, "INVALID_OFFSET"),
            (done("__ds/keys", 0), 409, "INVALID_OFFSET"),
            (at("-1"), 409, "INVALID_OFFSET"),
            (json!({ "failed": [{}] }), 400, "INVALID_REQUEST"),
            (
                json!({ "done": true, "failed": [{ "delay_ms": 86_400_001 }] }),
                400,
                "INVALID_REQUEST",
            ),
            (
                json!({ "done": true, "failed": [{ "stream": "chat/b" }] }),
                409,
                "INVALID_OFFSET",
            ),
            (at("five"), 409, "INVALID_OFFSET"),
            (partly_valid, 409, "INVALID_OFFSET"),
            (json!({ "acks": [{ "offset": offset(5) }] }), 409, "INVALID_OFFSET"),
            (
                json!({ "acks": [{ "stream": "chat/a", "offset": 5 }] }),
                400,
                "INVALID_REQUEST",
            ),
            (json!({ "acks": vec![valid(5); 1001] }), 400, "INVALID_REQUEST"),
            (json!({ "done": "yes" }), 400, "INVALID_REQUEST"),
            (json!({ "done": true, "generation": 2 }), 409, "FENCED"),
            (json!({ "done": true, "generation": null }), 409, "FENCED"),
            (json!({ "done": true, "wake_id": "w_other" }), 409, "FENCED"),
        ];
        for (fields, status, code) in table {
            let reply = in_wake(server, "s/ack", &lease, fields.clone()).await;
            assert_eq!(reply.outcome(), (status, code), "{fields}");
        }
        let callback = in_wake(server, "s/callback", &lease, done("chat/a", 5)).await;
        assert_eq!(callback.outcome(), (400, "INVALID_REQUEST"));
        assert_eq!(
            describe(server, "s").await["streams"],
            json!([link("chat/a", "glob", 2)])
        );
        in_wake(server, "s/ack", &lease, done("chat/a", 5)).await.expect(200);
    });
}

#[test]
fn an_acknowledgement_takes_the_offsets_of_a_read_but_none_inside_a_message() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        send(server, "", "PUT", "/v1/stream/chat/a", b"[100,200,300]")
            .await
            .expect(201);
        let lease = claim(server, "s", "w").await.expect(200);
        let head = server.call("HEAD", "chat/a", &[], b"").await;
        let token = header(head.headers(), "stream-incarnation");
        for (text, status, cursor) in [
            ("-1".to_owned(), 200, 0),
            (offset(2), 409, 0),
            ("4".to_owned(), 200, 4),
            (format!("{}~4503599627370496", offset(8)), 200, 4),
            (format!("{}~{token}", offset(8)), 200, 8),
            ("now".to_owned(), 200, 12),
        ] {
            in_wake(
                server,
                "s/ack",
                &lease,
                json!({ "acks": [{ "stream": "chat/a", "offset": text }] }),
            )
            .await
            .expect(status);
            assert_eq!(
                describe(server, "s").await["streams"],
                json!([link("chat/a", "glob", cursor)]),
                "{text}"
            );
        }

        // The offset is from the old incarnation, so it is not judged by the new one.
        send(server, "", "DELETE", "/v1/stream/chat/a", b"").await.expect(204);
        send(server, "", "PUT", "/v1/stream/chat/a", br#"["a longer message"]"#)
            .await
            .expect(201);
        assert_eq!(
            server
                .call("GET", "chat/a", &[("stream-incarnation", token)], b"")
                .await
                .status(),
            412
        );
        in_wake(server, "s/ack", &lease, done("chat/a", 12)).await.expect(200);
        assert_eq!(
            claim(server, "s", "w").await.expect(200)["streams"][0]["acked_offset"],
            offset(0)
        );
    });
}

#[test]
fn an_unclaimed_wake_is_announced_again_and_reported() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*", "lease_ttl_ms": 1000 })).await;
        send(server, "", "PUT", "/v1/stream/chat/a", b"1").await.expect(201);
        let page = until(server, "/cluster/subscriptions", |page| {
            page["subscriptions"][0]["status"] == "unclaimed"
        })
        .await;
        assert_eq!(page["subscriptions"][0]["last_error"], "no worker has claimed the wake");
        let events = send(server, "", "GET", &format!("/v1/stream/{WAKE_STREAM}"), b"")
            .await
            .expect(200);
        assert_eq!([&events[0]["generation"], &events[1]["generation"]], [1, 1]);
        assert_eq!(describe(server, "s").await["status"], "active");
    });
}

#[test]
fn a_wake_token_is_valid_for_one_incarnation_of_one_subscription() {
    with_server(async |server: &Server| {
        let lease = claimed(server, 30_000).await;
        let token = lease["token"].as_str().expect("a token");
        let body = json!({ "wake_id": lease["wake_id"], "generation": lease["generation"], "done": true });
        subscribe(server, "other", json!({ "pattern": "chat/*" })).await;
        let altered = format!("B{}", &token[1..]);
        let table = [
            ("", "s/ack"),
            ("", "s/release"),
            ("nonsense", "s/ack"),
            (altered.as_str(), "s/ack"),
            (token, "other/ack"),
        ];
        for (token, path) in table {
            let reply = call_as(server, token, "POST", path, &body).await;
            assert_eq!(reply.outcome(), (401, "TOKEN_INVALID"), "{token:?} {path}");
        }

        call(server, "DELETE", "s", &Value::Null).await.expect(204);
        let reply = call_as(server, token, "POST", "s/ack", &body).await;
        assert_eq!(reply.outcome(), (404, "SUBSCRIPTION_NOT_FOUND"));
        subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        let reply = call_as(server, token, "POST", "s/ack", &body).await;
        assert_eq!(reply.outcome(), (401, "TOKEN_INVALID"));
    });
}

#[test]
fn a_wake_stream_that_rejects_the_event_is_reported() {
    let (json, text) = (("content-type", "application/json"), ("content-type", "text/plain"));
    let table: [(&str, &[_], &str); 3] = [
        (
            "closed",
            &[json, ("stream-closed", "true")],
            "the wake stream is closed",
        ),
        ("text", &[text], "the wake stream is not a JSON stream"),
        (
            "deleted",
            &[json],
            "the wake stream is deleted, or does not accept appends",
        ),
    ];
    with_server(async |server: &Server| {
        for (id, headers, _) in table {
            assert_eq!(server.call("PUT", id, headers, b"").await.status(), 201);
            let config = json!({ "type": "pull-wake", "pattern": "chat/*", "wake_stream": id });
            call(server, "PUT", id, &config).await.expect(201);
        }
        let from = [("stream-forked-from", "/v1/stream/deleted")];
        assert_eq!(server.call("PUT", "fork", &from, b"").await.status(), 201);
        assert_eq!(server.call("DELETE", "deleted", &[], b"").await.status(), 204);
        server.create("chat/a").await;
        server.append("chat/a", b"hello").await;
        for (id, _, expected) in table {
            until(server, "/cluster/subscriptions", |page| {
                let mut reports = page["subscriptions"].as_array().expect("a list").iter();
                reports.any(|report| report["id"] == id && report["last_error"] == expected)
            })
            .await;
        }
    });
}
