//! Webhook subscriptions: deliveries, callbacks, retries, and signing keys.

use std::{sync::Arc, time::Duration};

use net::clock::Clock;
use net_testkit::TestClock;
use node::{server::Environment, webhook::Jwks};
use node_testkit::time::ManualClock;
use serde_json::{Value, json};

use super::{ROOT, admit_loopback, call, claim, describe, done, in_wake, link, receiver::Receiver, send, until};
use crate::server::{Server, environment, header, with_config, with_environment, with_server};

const JWKS: &str = "/v1/stream/__ds/jwks.json";

pub(super) const DONE: &str = r#"{"done":true}"#;

pub(super) fn webhook(receiver: &Receiver) -> Value {
    json!({ "type": "webhook", "pattern": "chat/*", "webhook": { "url": receiver.url() } })
}

/// Creates the subscription `s` with five pending bytes in `chat/a`.
async fn pending(server: &Server) -> Receiver {
    let receiver = Receiver::start().await;
    call(server, "PUT", "s", &webhook(&receiver)).await.expect(201);
    server.create("chat/a").await;
    server.append("chat/a", b"hello").await;
    receiver
}

#[test]
fn a_webhook_is_signed_and_done_acknowledges_only_its_snapshot() {
    with_config(admit_loopback, async |server: &Server| {
        let receiver = pending(server).await;
        let first = receiver.next().await;
        let keys = send(server, "", "GET", JWKS, b"").await.expect(200);
        let base = format!("http://{}", server.node.address());
        let signing = json!({ "alg": "ed25519", "kid": keys["keys"][0]["kid"], "jwks_url": format!("{base}{JWKS}") });
        let expected = json!({ "url": receiver.url(), "signing": signing });
        assert_eq!(describe(server, "s").await["webhook"], expected);
        assert_eq!(first.body["callback_url"], format!("{base}{ROOT}/s/callback"));
        let keys: Jwks = serde_json::from_value(keys).expect("a key set");
        assert!(keys.verify(&first.signature, &first.bytes, TestClock.now_ms()).is_ok());

        server.append("chat/a", b"more").await;
        first.respond(200, DONE).await;
        let second = receiver.next().await;
        assert_eq!(
            describe(server, "s").await["streams"],
            json!([link("chat/a", "glob", 5)])
        );
        second.respond(200, DONE).await;
        let acked = json!([link("chat/a", "glob", 9)]);
        until(server, &format!("{ROOT}/s"), |found| found["streams"] == acked).await;
    });
}

#[test]
fn progress_in_a_response_counts_only_if_it_succeeds_and_is_valid() {
    with_config(admit_loopback, async |server: &Server| {
        for stream in ["a", "b"] {
            send(server, "", "PUT", &format!("/v1/stream/chat/{stream}"), b"[1,2,3,4]")
                .await
                .expect(201);
        }
        let receiver = Receiver::start().await;
        let mut config = webhook(&receiver);
        config["start"] = json!("earliest");
        call(server, "PUT", "s", &config).await.expect(201);
        let mut wake = receiver.next().await;
        assert_eq!(wake.body["response_acks"], true);
        for (status, stream, offset, has_failed, acked) in [
            (200, "chat/a", "2", false, 2),
            (500, "chat/a", "4", false, 2),
            (200, "chat/a", "3", false, 2),
            (200, "chat/typo", "4", false, 2),
            (200, "chat/a", "4", true, 4),
            (200, "chat/a", "soon", false, 4),
            (200, "chat/a", "6~4503599627370496", false, 4),
            (200, "chat/a", "2", false, 4),
        ] {
            let failed = has_failed.then(|| json!([{ "stream": stream }]));
            let body = json!({ "done": true, "acks": [{ "stream": stream, "offset": offset }], "failed": failed });
            wake.respond(status, &body.to_string()).await;
            wake = receiver.next().await;
            let expected = json!([link("chat/a", "glob", acked), link("chat/b", "glob", 8)]);
            assert_eq!(describe(server, "s").await["streams"], expected, "{status} {body}");
        }
        wake.respond(200, &done("chat/a", 100).to_string()).await;
        until(server, &format!("{ROOT}/s"), |found| {
            found["streams"][0] == link("chat/a", "glob", 8)
        })
        .await;
    });
}

/// A provisional result: `chat/a` has failed at this offset.
fn failed_at(offset: u64, if_response: &str) -> Value {
    let mut result = done("chat/a", offset);
    result["failed"] = json!([{ "stream": "chat/a" }]);
    result["if_response"] = if_response.into();
    result
}

#[test]
fn a_provisional_result_takes_effect_only_with_its_response() {
    for (if_response, status, response, acked) in [
        ("done", 200, DONE, 2),
        ("done", 200, r#"{"done":true,"failed":[],"acks":[]}"#, 2),
        ("done", 500, DONE, 0),
        ("done", 200, "ok", 0),
        ("2xx", 200, "ok", 2),
        ("2xx", 200, DONE, 2),
        ("2xx", 500, "", 0),
        // The response has a result of its own.
        ("2xx", 200, r#"{"done":true,"failed":[{}]}"#, 0),
        (
            "2xx",
            200,
            r#"{"done":true,"acks":[{"stream":"chat/a","offset":"1"}]}"#,
            1,
        ),
    ] {
        with_config(admit_loopback, async |server: &Server| {
            let receiver = pending(server).await;
            let wake = receiver.next().await;
            assert_eq!(wake.body["provisional_results"], true);
            // The second replaces the first.
            for offset in [4, 2] {
                in_wake(server, "s/callback", &wake.body, failed_at(offset, if_response))
                    .await
                    .expect(200);
            }
            assert_eq!(describe(server, "s").await["streams"][0], link("chat/a", "glob", 0));
            wake.respond(status, response).await;
            let _next = receiver.next().await;
            let found = describe(server, "s").await;
            assert_eq!(
                found["streams"][0],
                link("chat/a", "glob", acked),
                "{if_response}: {status} {response}"
            );
        });
    }
}

#[test]
fn a_provisional_result_may_follow_its_response() {
    with_config(admit_loopback, async |server: &Server| {
        let wake = pending(server).await.next().await.respond(202, "").await;
        net::rt::sleep(Duration::from_secs(1)).await;
        server.append("chat/a", b"more").await;
        for (if_response, acked) in [("done", 0), ("2xx", 5)] {
            let result = json!({ "done": true, "if_response": if_response });
            in_wake(server, "s/callback", &wake, result).await.expect(200);
            assert_eq!(describe(server, "s").await["streams"][0], link("chat/a", "glob", acked));
        }
    });
}

#[test]
fn an_invalid_provisional_result_is_rejected() {
    with_config(admit_loopback, async |server: &Server| {
        let wake = pending(server).await.next().await;
        for result in [
            failed_at(2, "200"),
            json!({ "if_response": "done" }),
            json!({ "if_response": "done", "done": true, "acks": [{ "stream": "chat/a", "offset": "2" }] }),
        ] {
            let reply = in_wake(server, "s/callback", &wake.body, result).await;
            assert_eq!(reply.outcome(), (400, "INVALID_REQUEST"));
        }
        let outside = json!({ "if_response": "done", "done": true, "failed": [{ "stream": "chat/b" }] });
        let reply = in_wake(server, "s/callback", &wake.body, outside).await;
        assert_eq!(reply.outcome().1, "INVALID_OFFSET");
    });
}

#[test]
fn a_callback_ends_the_wake_once() {
    with_config(admit_loopback, async |server: &Server| {
        let wake = pending(server).await.next().await.respond(202, "").await;
        assert_eq!(claim(server, "s", "w").await.outcome(), (400, "INVALID_REQUEST"));
        for path in ["s/ack", "s/release"] {
            let reply = in_wake(server, path, &wake, done("chat/a", 5)).await;
            assert_eq!(reply.outcome(), (400, "INVALID_REQUEST"), "{path}");
        }
        let acked = in_wake(server, "s/callback", &wake, done("chat/a", 5)).await;
        assert_eq!(acked.expect(200), json!({ "ok": true, "next_wake": false }));
        let repeated = in_wake(server, "s/callback", &wake, done("chat/a", 5)).await;
        assert_eq!(repeated.outcome(), (409, "FENCED"));
    });
}

#[test]
fn a_failed_delivery_is_reported_and_retried() {
    with_config(admit_loopback, async |server: &Server| {
        let receiver = pending(server).await;
        receiver.next().await.respond(500, "confidential").await;
        let retry = receiver.next().await;
        assert_eq!(describe(server, "s").await["status"], "failed");
        let page = send(server, "", "GET", "/cluster/subscriptions", b"").await.expect(200);
        let report = &page["subscriptions"][0];
        assert_eq!(
            (&report["status"], &report["failed_attempts"]),
            (&json!("failed"), &json!(1))
        );
        let error = report["last_error"].as_str().expect("an error");
        assert!(error.contains("500") && !error.contains("confidential"), "{error}");
        assert_eq!(server.metric("holdfast_subscriptions_failing").await, 1);
        let failed = r#"holdfast_subscription_deliveries_total{type="webhook",result="failed"}"#;
        assert_eq!(server.metric(failed).await, 1);

        retry.respond(200, DONE).await;
        let recovered = until(server, &format!("{ROOT}/s"), |found| found["status"] == "active").await;
        assert_eq!(recovered["streams"], json!([link("chat/a", "glob", 5)]));
    });
}

#[test]
fn a_stalled_receiver_does_not_delay_another_subscription() {
    with_config(admit_loopback, async |server: &Server| {
        let stalled = pending(server).await.next().await;
        let receiver = Receiver::start().await;
        call(server, "PUT", "other", &webhook(&receiver)).await.expect(201);
        server.append("chat/a", b"more").await;
        assert_eq!(receiver.next().await.body["subscription_id"], "other");
        // The stalled wake has not timed out in the meantime.
        in_wake(server, "s/callback", &stalled.body, done("chat/a", 5))
            .await
            .expect(200);
    });
}

#[test]
fn loopback_is_rejected_unless_it_is_admitted() {
    with_server(async |server: &Server| {
        let reply = call(server, "PUT", "s", &webhook(&Receiver::start().await)).await;
        assert_eq!(reply.outcome(), (400, "WEBHOOK_URL_REJECTED"));
        assert!(reply.body.to_string().contains("subscriptions.webhook_networks"));
        assert_eq!(call(server, "GET", "s", &Value::Null).await.status, 404);
    });
}

#[test]
fn urls_start_with_the_public_url_or_that_of_the_request() {
    let jwks_url = |public_url: Option<&str>| {
        let configure = |config: &mut node::config::Config| {
            admit_loopback(config);
            config.access.required = Some(false);
            config.subscriptions.public_url = public_url.map(str::to_owned);
        };
        with_config(configure, async |server: &Server| {
            let headers = [("host", "proxy.invalid:8443"), ("x-forwarded-proto", "https, http")];
            let body = webhook(&Receiver::start().await).to_string();
            let length = body.len();
            let headers = headers.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
            let request = format!(
                "PUT {ROOT}/s HTTP/1.1\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
            );
            server.raw(request.as_bytes(), std::time::Duration::from_secs(20)).await;
            describe(server, "s").await["webhook"]["signing"]["jwks_url"].clone()
        })
    };
    assert_eq!(jwks_url(None), format!("https://proxy.invalid:8443{JWKS}"));
    assert_eq!(
        jwks_url(Some("https://public.invalid")),
        format!("https://public.invalid{JWKS}")
    );
}

#[test]
fn a_rotation_publishes_a_key_before_it_signs() {
    with_config(admit_loopback, async |server: &Server| {
        let response = server.call_at("GET", JWKS, &[], b"").await;
        assert_eq!(header(response.headers(), "content-type"), "application/jwk-set+json");
        assert_eq!(header(response.headers(), "cache-control"), "public, max-age=300");
        let rotate = async || {
            send(server, "", "POST", "/cluster/rotate-webhook-key", b"")
                .await
                .expect(200)
        };
        let rotation = rotate().await;
        assert_eq!(rotate().await, rotation);

        let keys = send(server, "", "GET", JWKS, b"").await.expect(200);
        let keys = keys["keys"].as_array().expect("keys");
        assert_eq!(keys.len(), 2);
        for kid in [&rotation["kid"], &rotation["previous_kid"]] {
            assert!(
                keys.iter().any(|key| key["kid"] == *kid && key.get("d").is_none()),
                "{kid}"
            );
        }
        let signature = pending(server).await.next().await.signature;
        assert!(signature.contains(rotation["previous_kid"].as_str().expect("a key id")));
    });
}

#[test]
fn a_webhook_without_a_response_fails_when_its_lease_expires() {
    let environment = Environment {
        // Only the monotonic clock advances, so the group does not expire the lease first.
        clock: Arc::new(ManualClock::at(1 << 40)),
        ..environment()
    };
    with_environment(environment, admit_loopback, async |server: &Server| {
        let receiver = Receiver::start().await;
        let mut config = webhook(&receiver);
        config["lease_ttl_ms"] = json!(1000);
        call(server, "PUT", "s", &config).await.expect(201);
        server.create("chat/a").await;
        server.append("chat/a", b"hello").await;
        until(server, "/cluster/subscriptions", |page| {
            page["subscriptions"][0]["last_error"] == "the lease expired before the webhook responded"
        })
        .await;
    });
}

#[test]
fn a_webhook_subscription_needs_a_host_for_its_callback_url() {
    with_config(admit_loopback, async |server: &Server| {
        let body = webhook(&Receiver::start().await).to_string();
        let length = body.len();
        let request = format!("PUT {ROOT}/s HTTP/1.0\r\ncontent-length: {length}\r\n\r\n{body}");
        let response = server.raw(request.as_bytes(), Duration::from_secs(20)).await;
        assert!(response.contains("cannot determine the callback URL"), "{response}");
        call(server, "GET", "s", &Value::Null).await.expect(404);
    });
}
