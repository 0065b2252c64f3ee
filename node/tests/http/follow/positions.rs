//! `POST /v1/follow`: clients that track their positions.

use std::time::Duration;

use net::rt::{self, Instant};
use node::{access::Right, config::Config};
use serde_json::{Value, json};

use super::{
    CLOSE, JSON,
    client::{Follower, until_released},
    delete, offset, put,
};
use crate::{
    access::{WRITER, ask, entry, jwt, rules, with_rules},
    server::{Server, TEXT, code, parsed, with_config, with_server},
};

/// The stream of each item, with its data or its error.
fn summary(items: &[Value]) -> Vec<Value> {
    let pair = |item: &Value| json!([item["stream"], item.get("data").unwrap_or(&item["error"])]);
    items.iter().map(pair).collect()
}

fn deleted(stream: &str, token: &str) -> Value {
    json!({ "stream": stream, "incarnation": token, "error": "stream_deleted" })
}

#[test]
fn a_client_adds_and_removes_streams_when_it_reconnects() {
    with_server(async |server: &Server| {
        let [a, _, c] = [
            put(server, "a", &JSON, b"[1,2,3]").await,
            put(server, "s/b", &JSON, b"[4,5,6]").await,
            put(server, "s/c", &JSON, b"[7]").await,
        ];
        put(server, "s/removed", &JSON, b"[0]").await;
        delete(server, "s/c").await;
        let again = put(server, "s/c", &JSON, b"[8,9]").await;
        let streams = json!({ "a": format!("2~{a}"), "s/b": null, "s/c": format!("2~{c}"), "s/later": "-1" });
        let mut follower = Follower::track(server, "tail=1", &json!({ "streams": streams }), "").await;
        let items = follower.event().await;
        assert_eq!(items[0], deleted("s/c", &c));
        let expected = [json!(["a", [2, 3]]), json!(["s/b", [6]]), json!(["s/c", [8, 9]])];
        assert_eq!(summary(&items[1..]), expected);

        put(server, "s/later", &JSON, b"[1,2]").await;
        assert_eq!(summary(&follower.event().await), [json!(["s/later", [1, 2]])]);
        delete(server, "s/removed").await;
        delete(server, "s/c").await;
        assert_eq!(follower.event().await, [deleted("s/c", &again)]);
    });
}

#[test]
fn the_bytes_of_an_event_do_not_depend_on_the_number_of_streams() {
    with_server(async |server: &Server| {
        let mut lens = Vec::new();
        for (bucket, count) in [("few", 1), ("all", 200)] {
            for number in 0..count {
                server.create(&format!("{bucket}/{number}")).await;
            }
            let mut follower = Follower::track(server, "", &json!({ "prefix": format!("{bucket}/") }), "").await;
            assert_eq!(follower.event().await.len(), count);
            server.append(&format!("{bucket}/0"), b"news").await;
            lens.push(follower.block().await.expect("an event").len());
        }
        assert_eq!(lens[0], lens[1]);
    });
}

#[test]
fn closed_streams_do_not_limit_a_prefix_and_are_read_once() {
    let two = |config: &mut Config| config.http.follow_streams = 2;
    with_config(two, async |server: &Server| {
        let (closing, mut body) = ([TEXT[0], CLOSE[0]], json!({ "prefix": "jobs/" }));
        for number in 0..7 {
            put(server, &format!("jobs/old-{number}"), &closing, b"done").await;
        }
        let open = put(server, "jobs/open", &TEXT, b"").await;
        let mut follower = Follower::track(server, "", &body, "").await;
        let mut items = follower.event().await;
        for number in 0..7 {
            put(server, &format!("jobs/new-{number}"), &closing, b"done").await;
            items.extend(follower.event().await);
        }
        items.retain(|item| item["streamClosed"] == true && item["data"] == "done");
        assert_eq!(items.len(), 14);
        let held = server.node.reservations();
        assert!(
            held.contains(&("waiting readers", 2)),
            "the prefix and the open stream: {held:?}"
        );
        for item in &items {
            body["closed"][item["stream"].as_str().expect("a name")] = item["incarnation"].clone();
        }
        body["streams"]["jobs/open"] = format!("{}~{open}", offset(0)).into();
        let token = |name: &str| body["closed"][name].as_str().expect("a token");

        delete(server, "jobs/old-0").await;
        put(server, "jobs/old-0", &closing, b"again").await;
        let items = follower.event().await;
        assert_eq!(items[0], deleted("jobs/old-0", token("jobs/old-0")));
        assert_eq!(summary(&items[1..]), [json!(["jobs/old-0", "again"])]);

        delete(server, "jobs/old-0").await;
        follower = Follower::track(server, "", &body, "").await;
        let expected = [json!(["jobs/old-0", "stream_deleted"]), json!(["jobs/open", ""])];
        assert_eq!(summary(&follower.event().await), expected);

        server.create("jobs/second").await;
        assert_eq!(follower.item().await["stream"], "jobs/second");
        server.create("jobs/third").await;
        assert_eq!(
            follower.block().await.as_deref(),
            Some("event: overflow\ndata:{\"limit\":2}")
        );
        follower.ends().await;
        until_released(server).await;
    });
}

#[test]
fn a_prefix_ends_where_its_positions_would_not_fit_into_a_request() {
    with_server(async |server: &Server| {
        // 2 MiB hold 1,024 positions of this size.
        let quotes = "%22".repeat(996);
        let create = async |number: usize| put(server, &format!("s/{number:06}{quotes}"), &CLOSE, b"").await;
        for number in 0..1024 {
            create(number).await;
        }
        let mut body = json!({ "prefix": "s/" });
        let mut follower = Follower::track(server, "offset=now", &body, "").await;
        for item in follower.event().await {
            body["streams"][item["stream"].as_str().expect("a name")] = item["streamNextOffset"].clone();
        }
        assert_eq!(Follower::track(server, "", &body, "").await.event().await.len(), 1024);

        create(1024).await;
        let overflow = follower.block().await;
        assert_eq!(
            overflow.as_deref(),
            Some("event: overflow\ndata:{\"max_bytes\":2097152}")
        );
        let rejected = server.call_at("POST", "/v1/follow", &[], br#"{"prefix":"s/"}"#).await;
        assert_eq!(code(&rejected), "too_many_streams");
    });
}

#[test]
fn an_invalid_request_is_rejected() {
    with_server(async |server: &Server| {
        put(server, "a", &JSON, b"[10]").await;
        let (valid, long) = (r#"{"streams":{"a":null}}"#, " ".repeat(3 << 20));
        let table = [
            ("", "", "bad_follow"),
            ("stream=a", valid, "bad_query"),
            ("live=yes", valid, "bad_live"),
            ("offset=snapshot&tail=1", valid, "bad_query"),
            ("offset=3", valid, "bad_offset"),
            ("", r#"{"streams":{"a":"1"}}"#, "bad_offset"),
            ("", r#"{"streams":{"a":"9"}}"#, "offset_beyond_tail"),
            ("", &long, "body_too_large"),
        ];
        for (query, body, expected) in table {
            let response = server
                .call_at("POST", &format!("/v1/follow?{query}"), &[], body.as_bytes())
                .await;
            assert_eq!(code(&response), expected, "{query} {body:.40}");
        }
    });
}

#[test]
fn every_stream_in_the_body_needs_the_read_permission_for_as_long_as_it_is_followed() {
    let entry = |on: &str| entry("follower", &[Right::Read], &[on], None);
    with_rules(&entry("inbox"), async |server: &Server| {
        let ann = jwt("ann", "read:=inbox/ann");
        for body in [
            r#"{"streams":{"inbox/ann":null,"inbox/bob":null}}"#,
            r#"{"prefix":"inbox/ann"}"#,
        ] {
            assert_eq!(ask(server, &ann, "POST", "/v1/follow", body.as_bytes()).await.0, 403);
            assert_eq!(
                server
                    .call_at("POST", "/v1/follow", &[], body.as_bytes())
                    .await
                    .status(),
                401
            );
        }
        let body = json!({ "streams": { "inbox/ann": null } });
        assert!(Follower::track(server, "", &body, &ann).await.event().await.is_empty());

        let mut follower = Follower::track(server, "", &body, "follower").await;
        follower.event().await;
        server.node.access().set_rules(rules(&entry("news")));
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/inbox/ann", b"one").await.0, 201);
        follower.ends().await;
    });
}

#[test]
fn a_rejection_names_every_forbidden_stream() {
    with_rules("", async |server: &Server| {
        let bearer = format!("Bearer {}", jwt("ann", "read:=inbox/ann"));
        let body = br#"{"streams":{"inbox/ann":null,"inbox/bob":null,"flat":null}}"#;
        let response = server
            .call_at("POST", "/v1/follow", &[("authorization", &bearer)], body)
            .await;
        assert_eq!(response.status(), 403);
        let error: Value = serde_json::from_slice(response.body()).expect("JSON");
        assert_eq!(error["error"]["streams"], json!(["flat", "inbox/bob"]));
    });
}

#[test]
fn a_poll_ends_after_the_first_event_with_news() {
    let short = |config: &mut Config| config.http.long_poll_timeout = Duration::from_secs(10);
    with_config(short, async |server: &Server| {
        let (open, closed) = (put(server, "a", &JSON, b"1").await, put(server, "b", &CLOSE, b"").await);
        let known = json!({ "streams": { "a": format!("2~{open}") }, "closed": { "b": closed } });
        for (query, body, waits) in [
            ("live=long-poll", &known, true),
            ("live=false", &known, false),
            ("live=long-poll&offset=now", &json!({ "streams": { "a": null } }), false),
            (
                "live=long-poll",
                &json!({ "streams": { "b": format!("0~{closed}") } }),
                false,
            ),
        ] {
            let began = Instant::now();
            let mut follower = Follower::track(server, query, body, "").await;
            assert_eq!(follower.event().await.len(), 1, "{query} {body}");
            follower.ends().await;
            assert_eq!(began.elapsed().as_secs(), if waits { 10 } else { 0 }, "{query} {body}");
        }
        let mut follower = Follower::track(server, "live=long-poll", &known, "").await;
        follower.event().await;
        server.call("POST", "a", &JSON, b"2").await;
        assert_eq!(summary(&follower.event().await), [json!(["a", [2]])]);
        server.call("POST", "a", &JSON, b"3").await;
        follower.ends().await;
    });
}

#[test]
fn a_snapshot_is_never_omitted_silently() {
    with_server(async |server: &Server| {
        put(server, "a", &JSON, b"[1,2]").await;
        for body in [b"3", b"4"] {
            server.call("POST", "a", &JSON, body).await;
        }
        for (path, body) in [("/v1/snapshot/a?offset=4", "[3]"), ("/v1/retention/a?offset=2", "")] {
            assert_eq!(server.call_at("PUT", path, &JSON, body.as_bytes()).await.status(), 204);
        }
        let start = async |query: &str, position: &str| {
            let mut follower = Follower::track(server, query, &json!({ "streams": { "a": position } }), "").await;
            let items = follower.until(|item| item["upToDate"] == true).await;
            let (first, last) = (&items[0], &items[items.len() - 1]);
            let found = json!([first["snapshotOffset"], first["snapshot"], first["error"], last["data"]]);
            parsed(found.to_string())
        };
        for (query, position, expected) in [
            ("", "-1", json!([offset(4), null, "offset_trimmed", [2, 3, 4]])),
            ("", "0", json!([offset(4), null, "offset_trimmed", [2, 3, 4]])),
            ("offset=snapshot", "-1", json!([offset(4), true, null, [3, 4]])),
            ("offset=snapshot", "0", json!([offset(4), true, null, [3, 4]])),
            ("offset=snapshot", "2", json!([null, null, null, [2, 3, 4]])),
        ] {
            assert_eq!(start(query, position).await, expected, "{query} from {position}");
        }

        // Retention deletes data after the snapshot, and so the snapshot.
        server.call("PATCH", "a", &[("stream-retention-bytes", "2")], b"").await;
        assert_eq!(
            start("offset=snapshot", "-1").await,
            json!([null, null, "offset_trimmed", [4]])
        );
        for path in ["/v1/stream/a?offset=snapshot", "/v1/bootstrap/a"] {
            assert_eq!(code(&server.call_at("GET", path, &[], b"").await), "offset_trimmed");
        }
        put(server, "never", &[JSON[0], ("stream-retention-bytes", "2")], b"1").await;
        server.call("POST", "never", &JSON, b"2").await;
        assert_eq!(server.read("never?offset=snapshot").await, "[2]");
    });
}

#[test]
fn a_closed_connection_frees_its_reader_before_the_next_heartbeat() {
    with_server(async |server: &Server| {
        let body = r#"{"prefix":"s/"}"#;
        for rest in [
            format!("Content-Length: 15\r\n\r\n{body}"),
            format!("Transfer-Encoding: chunked\r\n\r\nF\r\n{body}\r\n0\r\n\r\n"),
        ] {
            let requests = ["false", "sse"]
                .map(|live| format!("POST /v1/follow?live={live} HTTP/1.1\r\nHost: localhost\r\n{rest}"));
            let received = server.raw(requests.concat().as_bytes(), Duration::from_secs(1)).await;
            assert_eq!(received.matches("event: data").count(), 2, "{received}");
            rt::timeout(Duration::from_secs(1), until_released(server))
                .await
                .expect("a free reader");
        }
    });
}
