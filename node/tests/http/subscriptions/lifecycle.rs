//! Creation and deletion of subscriptions, their explicit streams, and pages.

use serde_json::{Value, json};

use super::{WAKE_STREAM, call, claim, describe, link, pull_wake, send, subscribe};
use crate::server::{Server, with_server};

#[test]
fn a_put_creates_or_confirms_the_normalized_configuration() {
    with_server(async |server: &Server| {
        let config = json!({ "pattern": "chat/*", "streams": ["b", "logs/a"], "description": "<mail>" });
        let created = subscribe(server, "mail", config).await;
        let expected = json!({
            "id": "mail", "subscription_id": "mail", "type": "pull-wake", "pattern": "chat/*",
            "streams": [link("b", "explicit", 0), link("logs/a", "explicit", 0)],
            "wake_stream": WAKE_STREAM, "lease_ttl_ms": 30_000, "created_at": created["created_at"], "status": "active",
            "description": "<mail>", "fork_start": "fork_offset", "next_cursor": null, "has_more": false,
        });
        assert_eq!(created, expected);
        assert_eq!(describe(server, "mail").await, expected);

        let mut same = pull_wake(json!({
            "pattern": "/chat/*/", "streams": ["logs/a", "_default/b", "/b"], "description": "<mail>",
            "lease_ttl_ms": 30_000, "unknown": 1,
        }));
        assert_eq!(call(server, "PUT", "mail", &same).await.expect(200), expected);
        same["streams"] = json!(["b"]);
        let conflict = call(server, "PUT", "mail", &same).await;
        assert_eq!(conflict.outcome(), (409, "SUBSCRIPTION_ALREADY_EXISTS"));
    });
}

#[test]
fn a_deleted_subscription_is_not_found_and_its_id_can_be_reused() {
    with_server(async |server: &Server| {
        let id = "a%2Fb%20c";
        assert_eq!(subscribe(server, id, json!({ "streams": ["a"] })).await["id"], "a/b c");
        for _ in 0..2 {
            call(server, "DELETE", id, &Value::Null).await.expect(204);
        }
        let table = [
            ("GET", "", Value::Null),
            ("POST", "/streams", json!({ "streams": ["a"] })),
            ("DELETE", "/streams/a", Value::Null),
            ("POST", "/claim", json!({ "worker": "w" })),
        ];
        for (method, resource, body) in table {
            let reply = call(server, method, &format!("{id}{resource}"), &body).await;
            assert_eq!(reply.outcome(), (404, "SUBSCRIPTION_NOT_FOUND"), "{method} {resource}");
        }
        let recreated = subscribe(server, id, json!({ "streams": ["b"] })).await;
        assert_eq!(recreated["streams"], json!([link("b", "explicit", 0)]));
    });
}

#[test]
fn links_start_at_the_tail_and_an_unlinked_match_keeps_its_cursor() {
    with_server(async |server: &Server| {
        for stream in ["chat/a", "logs/a"] {
            server.create(stream).await;
            server.append(stream, b"old").await;
        }
        let created = subscribe(server, "s", json!({ "pattern": "chat/*" })).await;
        assert_eq!(created["streams"], json!([link("chat/a", "glob", 3)]));
        let streams = json!({ "streams": ["chat/a", "logs/a", "logs/missing"] });
        for _ in 0..2 {
            call(server, "POST", "s/streams", &streams).await.expect(204);
        }
        let missing = link("logs/missing", "explicit", 0);
        let expected = json!([link("chat/a", "explicit", 3), link("logs/a", "explicit", 3), missing]);
        assert_eq!(describe(server, "s").await["streams"], expected);
        assert_eq!(claim(server, "s", "w").await.outcome(), (409, "NO_PENDING_WORK"));

        server.append("chat/a", b"new").await;
        for path in ["chat/a", "logs%2Fa", "logs/a", "never/linked"] {
            let path = format!("s/streams/{path}");
            call(server, "DELETE", &path, &Value::Null).await.expect(204);
        }
        let expected = json!([link("chat/a", "glob", 3), missing]);
        assert_eq!(describe(server, "s").await["streams"], expected);
    });
}

/// The paths on each page of a subscription's streams.
async fn pages(server: &Server, id: &str) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    let mut page = describe(server, id).await;
    loop {
        let streams = page["streams"].as_array().expect("streams");
        assert!(streams.len() <= 1000);
        let path = |stream: &Value| stream["path"].as_str().expect("a path").to_owned();
        pages.push(streams.iter().map(path).collect());
        if page["has_more"] == false {
            return pages;
        }
        let after = page["next_cursor"].as_str().expect("a cursor");
        page = describe(server, &format!("{id}?after={after}")).await;
    }
}

#[test]
fn streams_are_paged() {
    with_server(async |server: &Server| {
        let mut expected: Vec<String> = (0..1000).map(|number| format!("many/{number:04}")).collect();
        subscribe(server, "s", json!({ "pattern": "more/*", "streams": expected })).await;
        server.create("more/a").await;
        expected.push("more/a".to_owned());

        assert_eq!(pages(server, "s").await.concat(), expected);
    });
}

/// Pages end within a bucket and at the end of one, and more buckets follow than are listed at once.
#[test]
fn streams_are_paged_across_buckets() {
    with_server(async |server: &Server| {
        let mut expected = Vec::new();
        for bucket in 0..40 {
            let count = match bucket {
                3 => 100,
                20 => 892,
                21 => 990,
                _ => bucket % 2 * 2,
            };
            server.create(&format!("bucket-{bucket:02}/other/stream")).await;
            expected.extend((0..count).map(|number| format!("bucket-{bucket:02}/job/{number:03}")));
        }
        for paths in expected.chunks(50) {
            futures_util::future::join_all(paths.iter().map(|path| server.create(path))).await;
        }
        subscribe(server, "s", json!({ "pattern": "*/job/*" })).await;
        let pages = pages(server, "s").await;
        assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), [1000, 1000, 18]);
        assert_eq!(pages.concat(), expected);
    });
}

#[test]
fn the_list_of_subscriptions_is_paged_by_id() {
    with_server(async |server: &Server| {
        for id in ["e", "b", "a", "d", "c"] {
            subscribe(server, id, json!({ "streams": ["a"] })).await;
        }
        let table = [
            ("limit=2", json!(["a", "b"]), true),
            ("limit=2&after=b", json!(["c", "d"]), true),
            ("limit=2&after=c", json!(["d", "e"]), false),
            ("prefix=f", json!([]), false),
            ("after=e", json!([]), false),
        ];
        for (query, ids, has_more) in table {
            let path = format!("/cluster/subscriptions?{query}");
            let page = send(server, "", "GET", &path, b"").await.expect(200);
            let listed = page["subscriptions"].as_array().expect("subscriptions");
            assert_eq!(listed.iter().map(|one| one["id"].clone()).collect::<Value>(), ids);
            assert_eq!((&page["next_cursor"], &page["has_more"]), (&ids[1], &json!(has_more)));
        }
    });
}
