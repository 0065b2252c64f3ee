//! Invalid requests to subscriptions.

use serde_json::{Value, json};

use super::{ROOT, WAKE_STREAM, call, describe, pull_wake, send, subscribe};
use crate::server::{Server, header, with_server};

#[test]
fn an_invalid_configuration_creates_nothing() {
    with_server(async |server: &Server| {
        let with = |name: &str, value: Value| {
            let mut config = pull_wake(json!({ "streams": ["a"] }));
            config[name] = value;
            config.to_string()
        };
        let bodies = [
            String::new(),
            "{".to_owned(),
            "{}".to_owned(),
            "null".to_owned(),
            r#"["pull-wake",null,["a"],null,"wake/pool",null,null]"#.to_owned(),
            with("type", json!("push")),
            with("type", json!("x".repeat(100_000))),
            with("type", json!("webhook")),
            with("wake_stream", Value::Null),
            with("wake_stream", json!("__ds/keys")),
            with("streams", json!([])),
            with("streams", json!("a")),
            with("streams", json!([1])),
            with("streams", json!([""])),
            with("streams", json!(["a/../b"])),
            with("streams", json!(["__ds/keys"])),
            with("streams", json!([WAKE_STREAM])),
            with("streams", json!(vec!["a"; 1001])),
            with("pattern", json!("a//b")),
            with("pattern", json!("a/\u{0}")),
            with("pattern", json!("a".repeat(1025))),
            with("pattern", json!("**/a/**/b/**/c/**/d/**")),
            with("lease_ttl_ms", json!(999)),
            with("lease_ttl_ms", json!(600_001)),
            with("lease_ttl_ms", json!(-1)),
            with("lease_ttl_ms", json!(1000.5)),
            with("lease_ttl_ms", json!("1000")),
            with("description", json!("x".repeat(1025))),
        ];
        for body in bodies {
            let reply = send(server, "", "PUT", &format!("{ROOT}/s"), body.as_bytes()).await;
            assert_eq!(reply.outcome(), (400, "INVALID_REQUEST"), "{body:.200}");
            assert!(reply.body.to_string().len() < 500, "{body:.200}");
        }
        for url in ["hook", "ftp://127.0.0.1/", "https://user@127.0.0.1/"] {
            let config = json!({ "type": "webhook", "streams": ["a"], "webhook": { "url": url } });
            let reply = call(server, "PUT", "s", &config).await;
            assert_eq!(reply.outcome(), (400, "WEBHOOK_URL_REJECTED"), "{url}");
        }
        let page = send(server, "", "GET", "/cluster/subscriptions", b"").await.expect(200);
        assert_eq!(page["subscriptions"], json!([]));
    });
}

#[test]
fn the_error_for_an_invalid_field_names_it() {
    with_server(async |server: &Server| {
        let before = subscribe(server, "s", json!({ "streams": ["a"] })).await;
        for (field, values) in [
            ("concurrency", json!([0, 1025, -1, 1.5, "2", 4_294_967_297_u64])),
            ("max_streams", json!([0, 1001, true])),
            ("max_attempts", json!([0, []])),
            ("lease_ttl_ms", json!([1, "1s"])),
            ("description", json!([7])),
            ("pattern", json!([7])),
            ("webhook", json!(["url"])),
        ] {
            for value in values.as_array().expect("a list") {
                let put = call(
                    server,
                    "PUT",
                    "new",
                    &pull_wake(json!({ "streams": ["a"], field: value })),
                )
                .await;
                let patch = call(server, "PATCH", "s", &json!({ "max_attempts": 5, field: value })).await;
                for error in [put.expect(400), patch.expect(400)] {
                    assert!(
                        error["error"]["message"].to_string().contains(field),
                        "{field} = {value}: {error}"
                    );
                }
            }
        }
        for change in [
            json!({ "concurency": 2 }),
            json!({ "webhook": { "url": "https://example.org/" } }),
        ] {
            assert_eq!(
                call(server, "PATCH", "s", &change).await.outcome(),
                (400, "INVALID_REQUEST"),
                "{change}"
            );
        }
        assert_eq!(describe(server, "s").await, before);
        call(server, "GET", "new", &Value::Null).await.expect(404);
    });
}

#[test]
fn a_pattern_that_cannot_match_is_rejected_and_a_doubtful_one_has_a_warning() {
    with_server(async |server: &Server| {
        let hopeless = call(server, "PUT", "s", &pull_wake(json!({ "pattern": "orders/order-*" }))).await;
        assert_eq!(hopeless.outcome(), (400, "INVALID_REQUEST"));
        assert!(hopeless.body.to_string().contains("orders/*"), "{hopeless:?}");
        let created = subscribe(server, "s", json!({ "pattern": "orders" })).await;
        assert!(
            created["warnings"][0]
                .as_str()
                .is_some_and(|text| text.ends_with(r#"Write "orders/**""#)),
            "{created}"
        );
        assert_eq!(
            subscribe(server, "t", json!({ "pattern": "orders/*" }))
                .await
                .get("warnings"),
            None
        );
    });
}

#[test]
fn an_invalid_request_changes_nothing() {
    with_server(async |server: &Server| {
        let before = subscribe(server, "s", json!({ "streams": ["a"] })).await;
        let long = "x".repeat(257);
        let table = [
            ("PUT", long.as_str(), pull_wake(json!({ "streams": ["a"] }))),
            ("GET", "a%00", Value::Null),
            ("GET", "%ff", Value::Null),
            ("GET", "100%", Value::Null),
            ("POST", "s/streams", json!({})),
            ("POST", "s/streams", json!({ "streams": ["b", "c//d"] })),
            ("POST", "s/streams", json!({ "streams": ["b", WAKE_STREAM] })),
            ("DELETE", "s/streams/", Value::Null),
            ("POST", "s/claim", json!({})),
            ("POST", "s/claim", json!({ "worker": "" })),
            ("POST", "s/claim", json!({ "worker": long })),
        ];
        for (method, path, body) in table {
            let reply = call(server, method, path, &body).await;
            assert_eq!(reply.outcome(), (400, "INVALID_REQUEST"), "{method} {path} {body}");
        }
        let reply = call(server, "GET", "s?after=a//b", &Value::Null).await;
        assert_eq!(reply.outcome(), (400, "bad_query"));
        let reply = call(server, "POST", "s/claim", &json!({ "worker": "x".repeat(2 << 20) })).await;
        assert_eq!(reply.outcome(), (413, "body_too_large"));
        assert_eq!(describe(server, "s").await, before);
    });
}

#[test]
fn reserved_streams_and_other_methods_are_rejected() {
    with_server(async |server: &Server| {
        // Creates the stream of the keys.
        assert_eq!(server.call("GET", "__ds/jwks.json", &[], b"").await.status(), 200);
        let table = [
            ("/v1/stream/__ds", 404, "SUBSCRIPTION_NOT_FOUND"),
            ("/v1/stream/__ds/keys", 404, "SUBSCRIPTION_NOT_FOUND"),
            ("/v1/stream/__ds/subscriptions/s/other", 404, "SUBSCRIPTION_NOT_FOUND"),
            ("/v1/stream/__ds%2Fkeys", 400, "bad_path"),
            ("/v1/stream/%5F_ds/keys", 400, "bad_path"),
            ("/v1/bootstrap/__ds/keys", 400, "bad_path"),
            ("/__ds/keys", 404, "route_not_found"),
        ];
        for (path, status, code) in table {
            assert_eq!(
                send(server, "", "GET", path, b"").await.outcome(),
                (status, code),
                "{path}"
            );
        }
        assert_eq!(
            subscribe(server, "all", json!({ "pattern": "**" })).await["streams"],
            json!([])
        );

        let table = [
            ("POST", "__ds/jwks.json", "GET, HEAD, OPTIONS"),
            ("POST", "__ds/subscriptions/s", "GET, HEAD, PUT, PATCH, DELETE, OPTIONS"),
            ("POST", "__ds/subscriptions/s/status", "GET, HEAD, OPTIONS"),
            ("GET", "__ds/subscriptions/s/claim", "POST, OPTIONS"),
            ("PUT", "__ds/subscriptions/s/streams/a", "DELETE, OPTIONS"),
        ];
        for (method, path, allowed) in table {
            let response = server.call(method, path, &[], b"").await;
            assert_eq!(
                (response.status().as_u16(), header(response.headers(), "allow")),
                (405, allowed)
            );
        }
    });
}
