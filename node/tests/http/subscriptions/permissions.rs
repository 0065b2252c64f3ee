//! The permissions that subscriptions require, and what a wake token permits.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{call_as, done, in_wake, pull_wake, send};
use crate::{
    access::{WRITER, ask, jwt, with_rules},
    server::Server,
};

#[test]
fn subscribe_is_checked_before_any_lookup() {
    with_rules("", async |server: &Server| {
        let token = jwt("ann", "subscribe:__ds/chat-* read append");
        let body = pull_wake(json!({ "streams": ["a"], "worker": "w" }));
        let table = [
            ("GET", "", 404),
            ("PUT", "", 201),
            ("GET", "", 200),
            ("POST", "/streams", 204),
            ("DELETE", "/streams/a", 204),
            ("POST", "/claim", 409),
            ("DELETE", "", 204),
        ];
        for (method, resource, status) in table {
            let (own, other) = (format!("chat-1{resource}"), format!("logs-1{resource}"));
            assert_eq!(
                call_as(server, "", method, &own, &body).await.outcome(),
                (401, "unauthorized")
            );
            assert_eq!(
                call_as(server, WRITER, method, &own, &body).await.outcome(),
                (403, "forbidden")
            );
            let forbidden = call_as(server, &token, method, &other, &body).await.expect(403);
            assert_eq!(forbidden["error"]["permission"], "subscribe:=__ds/logs-1");
            call_as(server, &token, method, &own, &body).await.expect(status);
        }
    });
}

#[test]
fn a_subscription_requires_the_permissions_on_its_streams() {
    with_rules("", async |server: &Server| {
        let token = jwt(
            "ann",
            "subscribe read:chat/rooms/ read:=inbox/ann read:_default append:=wake/pool",
        );
        let mut other_wake_stream = pull_wake(json!({ "streams": ["inbox/ann"] }));
        other_wake_stream["wake_stream"] = json!("wake/other");
        let pattern = |pattern: &str| pull_wake(json!({ "pattern": pattern }));
        let table = [
            (pattern("chat/rooms/*/log"), ""),
            (pattern("chat/rooms/**"), ""),
            (pattern("inbox/ann"), ""),
            (pattern("chat/*"), "read:chat"),
            (pattern("chat/rooms"), "read:=chat/rooms"),
            (pattern("inbox/ann/*"), "read:inbox/ann/"),
            (pattern("*/rooms/a"), "read"),
            (pattern("**"), "read"),
            (
                pull_wake(json!({ "streams": ["inbox/ann", "inbox/bob"] })),
                "read:=inbox/bob",
            ),
            (other_wake_stream, "append:=wake/other"),
        ];
        for (id, (config, missing)) in table.into_iter().enumerate() {
            let id = id.to_string();
            let reply = call_as(server, &token, "PUT", &id, &config).await;
            if missing.is_empty() {
                reply.expect(201);
                continue;
            }
            assert_eq!(reply.expect(403)["error"]["permission"], missing, "{config}");
            call_as(server, &token, "GET", &id, &Value::Null).await.expect(404);
        }
        let streams = json!({ "streams": ["inbox/ann", "inbox/bob"] });
        let forbidden = call_as(server, &token, "POST", "0/streams", &streams).await.expect(403);
        assert_eq!(forbidden["error"]["permission"], "read:=inbox/bob");
    });
}

#[test]
fn only_the_wake_token_acknowledges_and_it_permits_nothing_else() {
    with_rules("", async |server: &Server| {
        let token = jwt("ann", "subscribe read append operate");
        let config = pull_wake(json!({ "pattern": "chat/*" }));
        call_as(server, &token, "PUT", "s", &config).await.expect(201);
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"hello").await.0, 201);
        let lease = call_as(server, &token, "POST", "s/claim", &json!({ "worker": "w" }))
            .await
            .expect(200);

        let wake_token = lease["token"].as_str().expect("a token");
        assert_eq!(ask(server, wake_token, "GET", "/v1/stream/chat/a", b"").await.0, 401);
        call_as(server, wake_token, "DELETE", "s", &Value::Null)
            .await
            .expect(401);
        let mut with_access_token = lease.clone();
        with_access_token["token"] = json!(token);
        let rejected = in_wake(server, "s/ack", &with_access_token, done("chat/a", 5)).await;
        assert_eq!(rejected.outcome(), (401, "TOKEN_INVALID"));
        in_wake(server, "s/ack", &lease, done("chat/a", 5)).await.expect(200);
    });
}

#[test]
fn the_keys_are_public_and_the_admin_routes_are_not() {
    with_rules("", async |server: &Server| {
        let table = [
            (None, "GET", "/v1/stream/__ds/jwks.json", 200),
            (None, "GET", "/cluster/subscriptions", 401),
            (Some("subscribe read"), "GET", "/cluster/subscriptions", 403),
            (Some("metrics"), "GET", "/cluster/subscriptions", 200),
            (Some("metrics subscribe"), "POST", "/cluster/rotate-webhook-key", 403),
            (Some("operate"), "POST", "/cluster/rotate-webhook-key", 200),
        ];
        for (scope, method, path, status) in table {
            let token = scope.map(|scope| jwt("ann", scope)).unwrap_or_default();
            assert_eq!(
                send(server, &token, method, path, b"").await.status,
                status,
                "{scope:?} {path}"
            );
        }
    });
}

#[test]
fn a_cursor_names_no_stream_outside_its_subscription() {
    with_rules("", async |server: &Server| {
        // More names than a page examines lie between the two matches.
        let private = (0..10_001).map(|number| format!("users/private-{number:05}"));
        let inboxes = ["users/ann/inbox", "users/zoe/inbox"];
        let paths = private.chain(inboxes.map(str::to_owned));
        let paths: Vec<_> = paths.map(|path| format!("/v1/stream/{path}")).collect();
        for paths in paths.chunks(100) {
            for (status, _) in join_all(paths.iter().map(|path| ask(server, WRITER, "PUT", path, b""))).await {
                assert_eq!(status, 201);
            }
        }
        let owner = jwt("owner", "subscribe read append");
        let config = pull_wake(json!({ "pattern": "users/*/inbox" }));
        let mut page = call_as(server, &owner, "PUT", "s", &config).await.expect(201);
        call_as(server, &owner, "PUT", "other", &config).await.expect(201);

        let worker = jwt("worker", "subscribe");
        let (mut listed, mut cursors) = (Vec::new(), Vec::new());
        loop {
            assert!(!page.to_string().contains("private"), "{page}");
            let streams = page["streams"].as_array().expect("streams");
            listed.extend(streams.iter().map(|stream| stream["path"].clone()));
            let Some(after) = page["next_cursor"].as_str() else {
                break;
            };
            let path = format!("s?after={after}");
            cursors.push(after.to_owned());
            page = call_as(server, &worker, "GET", &path, &Value::Null).await.expect(200);
        }
        assert_eq!(listed, inboxes);
        assert_eq!((cursors.len(), cursors[0].as_str()), (2, inboxes[0]));

        let foreign = format!("other?after={}", cursors[1]);
        let rejected = call_as(server, &worker, "GET", &foreign, &Value::Null).await;
        assert_eq!(rejected.outcome(), (400, "bad_query"));
        // Earlier versions issued any path.
        let path = "s?after=users/private-09998";
        let page = call_as(server, &worker, "GET", path, &Value::Null).await.expect(200);
        assert_eq!(page["streams"][0]["path"], inboxes[1]);
    });
}

#[test]
fn operators_need_the_permissions_of_the_creation() {
    with_rules("", async |server: &Server| {
        let config = pull_wake(json!({ "pattern": "chat/*", "streams": ["logs/a"] }));
        call_as(server, &jwt("ann", "subscribe read append"), "PUT", "s", &config)
            .await
            .expect(201);
        let seek = json!({ "stream": "other/a", "offset": "-1" });
        for (method, path, body, permitted) in [
            ("PATCH", "s", json!({ "concurrency": 2 }), 204),
            ("POST", "s/retry", json!({}), 200),
            ("POST", "s/pause", Value::Null, 204),
            ("POST", "s/resume", Value::Null, 204),
            ("DELETE", "s/wakes/1", Value::Null, 409),
            // It cannot read this stream.
            ("POST", "s/seek", seek, 403),
        ] {
            for (scope, missing) in [
                ("read append", "subscribe:=__ds/s"),
                ("subscribe read:chat append", "read:=logs/a"),
                ("subscribe read:logs append", "read:chat"),
                ("subscribe read", "append:=wake/pool"),
            ] {
                let forbidden = call_as(server, &jwt("bob", scope), method, path, &body)
                    .await
                    .expect(403);
                assert_eq!(forbidden["error"]["permission"], missing, "{method} {path}");
            }
            let operator = jwt("bob", "subscribe read:chat read:logs append:wake");
            call_as(server, &operator, method, path, &body).await.expect(permitted);
        }
    });
}

#[test]
fn a_worker_loses_its_lease_with_its_credential() {
    let worker = |rights: &str, expires: &str| {
        let digest = node::access::Digest::of("worker");
        format!(
            "[[token]]\nname = \"worker\"\nsha256 = \"{digest}\"\nexpires = {expires}-01-01T00:00:00Z\non = \"all\"\nrights = [{rights}]\n"
        )
    };
    let both = r#""read", "subscribe""#;
    for (before, after, status) in [
        (both, String::new(), 401),
        (both, worker(both, "2001"), 401),
        (both, worker(r#""read""#, "2999"), 403),
        (both, worker(r#""subscribe""#, "2999"), 403),
        // It reads with another token.
        (r#""subscribe""#, worker(r#""subscribe""#, "2999"), 200),
    ] {
        with_rules(&worker(before, "2999"), async |server: &Server| {
            let owner = jwt("ann", "subscribe read append create");
            call_as(server, &owner, "PUT", "s", &pull_wake(json!({ "pattern": "chat/*" })))
                .await
                .expect(201);
            send(server, &owner, "PUT", "/v1/stream/chat/a", b"1").await.expect(201);
            let claim = json!({ "worker": "w" });
            let lease = call_as(server, "worker", "POST", "s/claim", &claim).await.expect(200);
            in_wake(server, "s/ack", &lease, json!({})).await.expect(200);
            server.node.access().set_rules(crate::access::rules(&after));
            in_wake(server, "s/ack", &lease, done("chat/a", 2)).await.expect(status);
            let next = call_as(server, &owner, "POST", "s/claim", &claim).await;
            assert_eq!(next.status, if status == 200 { 409 } else { 200 }, "{after}");
        });
    }
}

#[test]
fn a_renewal_may_present_another_token_of_the_same_client() {
    let worker = |secret: &str, year: u32| {
        let digest = node::access::Digest::of(secret);
        let rights = "on = \"all\"\nrights = [\"read\", \"subscribe\"]\n";
        format!("[[token]]\nname = \"worker\"\nsha256 = \"{digest}\"\nexpires = {year}-01-01T00:00:00Z\n{rights}")
    };
    with_rules(&worker("old", 2999), async |server: &Server| {
        let owner = jwt("worker", "subscribe read append create");
        let config = pull_wake(json!({ "pattern": "chat/*", "max_attempts": 1 }));
        call_as(server, &owner, "PUT", "s", &config).await.expect(201);
        send(server, &owner, "PUT", "/v1/stream/chat/a", b"1").await.expect(201);
        let lease = call_as(server, "old", "POST", "s/claim", &json!({ "worker": "w" }))
            .await
            .expect(200);
        for (rules, token, status) in [
            (worker("old", 2001), "old", 401),
            (worker("new", 2999), &owner, 403),
            (worker("new", 2999), "new", 200),
            (String::new(), "new", 401),
            (worker("new", 2999), "new", 409),
        ] {
            server.node.access().set_rules(crate::access::rules(&rules));
            in_wake(server, "s/ack", &lease, json!({ "access_token": token }))
                .await
                .expect(status);
        }
        let status = call_as(server, &owner, "GET", "s/status", &Value::Null)
            .await
            .expect(200);
        assert!(
            status["last_ending"] == "revoked" && status["failing_streams"] == 1 && status["parked_streams"] == 0,
            "{status}"
        );
    });
}
