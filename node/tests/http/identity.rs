//! Incarnation tokens in reads: the header, offsets and event ids; and the headers of pages.

use bytes::Bytes;
use http::Response;
use node::config::Config;
use serde_json::{Value, json};

use crate::{
    live::{Event, Events},
    server::{Server, TEXT, code, header, offset, positions, with_config, with_server, within},
    three_nodes::{end, three},
};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

fn of(response: &Response<Bytes>, name: &str) -> String {
    header(response.headers(), name).to_owned()
}

/// An offset with its token.
fn whole(response: &Response<Bytes>, name: &str) -> String {
    response.headers()[name].to_str().expect("text").to_owned()
}

async fn get(server: &Server, path: &str) -> Response<Bytes> {
    server.call("GET", path, &[], b"").await
}

/// Creates the text stream `s`, or recreates it, and returns its token.
async fn recreate(server: &Server, body: &str) -> String {
    server.call("DELETE", "s", &[], b"").await;
    let created = server.call("PUT", "s", &TEXT, body.as_bytes()).await;
    assert_eq!(created.status(), 201);
    of(&created, "stream-incarnation")
}

#[track_caller]
fn assert_mismatch(response: &Response<Bytes>, current: &str) {
    assert_eq!(response.status(), 412, "{:?}", response.body());
    assert_eq!(code(response), "incarnation_mismatch");
    assert_eq!(of(response, "stream-incarnation"), current);
    assert_eq!(of(response, "cache-control"), "no-store");
}

#[test]
fn every_kind_of_read_returns_the_token_and_its_range() {
    with_server(async |server: &Server| {
        let token = recreate(server, "0123456789").await;
        assert_eq!(token.len(), 16);
        server.call("POST", "s", &[("stream-closed", "true")], b"").await;
        let tag = of(&get(server, "s?offset=4").await, "etag");
        let table = [
            ("s?offset=4", None, 200, 4),
            ("s?offset=4", Some(("if-none-match", tag.as_str())), 304, 4),
            ("s?offset=now", None, 200, 10),
            ("s?offset=4&live=long-poll", None, 200, 4),
            ("s?offset=10&live=long-poll", None, 204, 10),
            ("s?offset=4&live=sse", None, 200, 4),
            ("s?live=sse", Some(("last-event-id", "10")), 204, 10),
        ];
        for (path, extra, status, start) in table {
            let response = server.call("GET", path, extra.as_slice(), b"").await;
            assert_eq!(response.status(), status, "{path}");
            let found =
                ["stream-incarnation", "stream-offset", "stream-earliest-offset"].map(|name| of(&response, name));
            assert_eq!(found, [token.clone(), offset(start), offset(0)], "{path}");
        }
        let head = server.call("HEAD", "s", &[], b"").await;
        assert_eq!(of(&head, "stream-incarnation"), token);
        assert_eq!(of(&head, "stream-earliest-offset"), offset(0));
        for (path, status) in [("s?offset=11", 400), ("s?envelope=true", 400), ("s", 412)] {
            let error = server.call("GET", path, &[("if-match", "\"0:0:0\"")], b"").await;
            assert_eq!(
                (error.status().as_u16(), of(&error, "stream-incarnation")),
                (status, token.clone())
            );
        }
    });
}

#[test]
fn the_header_is_checked_after_existence_and_before_offsets_and_tags() {
    with_server(async |server: &Server| {
        let old = recreate(server, "old").await;
        let new = recreate(server, "the new one").await;
        assert_ne!(old, new);
        for path in [
            "s",
            "s?offset=3",
            "s?offset=99",
            "s?tail=1",
            "s?offset=3&live=long-poll",
            "s?offset=3&live=sse",
        ] {
            let headers = [("stream-incarnation", old.as_str()), ("if-match", "\"0:0:0\"")];
            assert_mismatch(&server.call("GET", path, &headers, b"").await, &new);
        }
        for (token, status) in [(old.as_str(), 412), (new.as_str(), 200), ("17", 400)] {
            for method in ["GET", "HEAD"] {
                let response = server.call(method, "s", &[("stream-incarnation", token)], b"").await;
                assert_eq!(response.status(), status, "{method} {token}");
            }
        }
        for (in_header, in_offset) in [(&old, &new), (&new, &old)] {
            for at in [3, 99] {
                let headers = [("stream-incarnation", in_header.as_str())];
                let path = format!("s?offset={}~{in_offset}", offset(at));
                assert_mismatch(&server.call("GET", &path, &headers, b"").await, &new);
            }
        }
        server.call("DELETE", "s", &[], b"").await;
        let missing = server.call("GET", "s", &[("stream-incarnation", &old)], b"").await;
        assert_eq!(code(&missing), "stream_not_found");
    });
}

#[test]
fn a_returned_offset_detects_a_recreated_stream() {
    with_server(async |server: &Server| {
        recreate(server, "old").await;
        let mut events = Events::open(server, "s?offset=-1&live=sse").await;
        events.data_and_control().await;
        let offsets = [
            whole(&get(server, "s").await, "stream-next-offset"),
            whole(&get(server, "s?offset=-1&live=long-poll").await, "stream-next-offset"),
            whole(&server.call("HEAD", "s", &[], b"").await, "stream-next-offset"),
            whole(&server.append("s", b"er").await, "stream-next-offset"),
            events.last_event_id,
        ];
        for offset in &offsets {
            assert_eq!(get(server, &format!("s?offset={offset}")).await.status(), 200);
        }
        let new = recreate(server, "the new one").await;
        for offset in &offsets {
            for live in ["", "&live=long-poll", "&live=sse"] {
                assert_mismatch(&get(server, &format!("s?offset={offset}{live}")).await, &new);
            }
        }
        assert_eq!(get(server, &format!("s?offset={}", offset(4))).await.body(), "new one");
    });
}

#[test]
fn offsets_and_catch_up_cursors_are_equal_on_all_nodes() {
    within(async {
        let servers = three(|_| {}).await;
        servers[0].call("PUT", "s", &TEXT, b"0123456789").await;
        let mut seen = Vec::new();
        for server in &servers {
            let first = get(server, "s?max_bytes=4").await;
            let kept = of(&get(server, "s?offset=4&cursor=77").await, "stream-cursor");
            assert_eq!([of(&first, "stream-cursor"), kept], ["1", "77"]);
            seen.push(whole(&first, "stream-next-offset"));
        }
        assert!(seen.iter().all(|offset| *offset == seen[0]), "{seen:?}");
        end(servers).await;
    });
}

#[test]
fn a_fork_accepts_the_offsets_of_its_sources_as_far_as_it_has_their_data() {
    with_server(async |server: &Server| {
        let fork = async |name: &str, source: &str, at: &str| {
            let source = format!("/v1/stream/{source}");
            let headers = [("stream-forked-from", source.as_str()), ("stream-fork-offset", at)];
            server.call("PUT", name, &headers, b"").await
        };
        recreate(server, "ab").await;
        let mut ends = Vec::new();
        for text in [b"cd", b"ef", b"gh"] {
            ends.push(whole(&server.append("s", text).await, "stream-next-offset"));
        }
        let child = of(&fork("child", "s", &ends[1]).await, "stream-incarnation");
        server.append("child", b"XYZ").await;
        assert_eq!(fork("grandchild", "child", &ends[0]).await.status(), 201);
        server.append("grandchild", b"123").await;
        // A source stays for its forks.
        server.call("DELETE", "s", &[], b"").await;
        for (stream, end, rest) in [("child", 0, "efXYZ"), ("child", 1, "XYZ"), ("grandchild", 0, "123")] {
            assert_eq!(
                get(server, &format!("{stream}?offset={}", ends[end])).await.body(),
                rest
            );
        }
        assert_mismatch(&get(server, &format!("child?offset={}", ends[2])).await, &child);
        let beyond = get(server, &format!("grandchild?offset={}", ends[1])).await;
        assert_eq!(code(&beyond), "incarnation_mismatch");
        assert_eq!(code(&fork("late", "child", &ends[2]).await), "incarnation_mismatch");
    });
}

#[test]
fn an_append_can_require_the_offset_that_was_read() {
    with_server(async |server: &Server| {
        let append = async |condition: &str, key: &str| {
            let producer = [("producer-id", key), ("producer-epoch", "0"), ("producer-seq", "0")];
            let headers = [&[TEXT[0], ("if-match", condition)][..], &producer].concat();
            server.call("POST", "s", &headers, b"+").await
        };
        let end = async || format!("\"{}\"", whole(&get(server, "s").await, "stream-next-offset"));
        recreate(server, "").await;
        assert_eq!(append("\"-1\"", "first").await.status(), 200);
        assert_eq!(append("\"-1\"", "second").await.status(), 412);
        server.append("s", &[b'x'; 5000]).await;
        let read = end().await;
        assert_eq!(append(&read, "a").await.status(), 200);
        // A repetition succeeds, although the stream has grown by it.
        assert_eq!(append(&read, "a").await.status(), 204);
        assert_eq!(code(&append(&read, "b").await), "precondition_failed");

        // A compressing proxy weakens the tag.
        let weak = format!("W/{}", of(&get(server, "s").await, "etag"));
        assert_eq!(append(&weak, "b").await.status(), 200);

        let read = end().await;
        let new = recreate(server, &"y".repeat(5003)).await;
        assert_mismatch(&append(&read, "c").await, &new);
        assert_eq!(append(&format!("\"{}\"", offset(5003)), "c").await.status(), 200);
    });
}

#[test]
fn a_required_offset_hides_no_mistake_in_the_request() {
    with_server(async |server: &Server| {
        // It waits until the node has joined its cluster.
        server.create("other").await;
        let condition = format!("\"{}\"", offset(0));
        for (headers, body, expected) in [
            (&[][..], &b"+"[..], "missing_content_type"),
            (&TEXT, b"", "empty_body"),
            (&[("stream-claim", "true"), ("stream-seq", "1")], b"+", "bad_header"),
        ] {
            let headers = [headers, &[("if-match", condition.as_str())]].concat();
            assert_eq!(code(&server.call("POST", "missing", &headers, body).await), expected);
        }
    });
}

#[test]
fn an_event_source_detects_a_recreated_stream() {
    with_server(async |server: &Server| {
        let old = recreate(server, "old").await;
        let mut events = Events::open(server, "s?offset=-1&live=sse").await;
        events.data_and_control().await;
        // This event is a shared one.
        server.append("s", b"er").await;
        events.data_and_control().await;
        let id = events.last_event_id.clone();
        assert_eq!(id, format!("{}~{old}", offset(5)));
        server
            .call("POST", "s", &[TEXT[0], ("stream-closed", "true")], b"!")
            .await;
        let headers = [("last-event-id", id.as_str())];
        let resumed = server.call("GET", "s?tail=9&live=sse", &headers, b"").await;
        let text = String::from_utf8_lossy(resumed.body());
        assert!(text.contains("event: data\ndata:!\nid: "), "{text}");
        assert!(text.ends_with(&format!("\nid: {}~{old}\n\n", offset(6))), "{text}");
        let new = recreate(server, "the new one").await;
        assert_mismatch(&server.call("GET", "s?offset=-1&live=sse", &headers, b"").await, &new);
    });
}

#[test]
fn every_offset_in_a_response_names_the_incarnation() {
    with_server(async |server: &Server| {
        let created = server.call("PUT", "chat/s", &JSON, b"[1,2]").await;
        let token = of(&created, "stream-incarnation");
        let qualified = |at| format!("{}~{token}", offset(at));
        assert_eq!(whole(&created, "stream-next-offset"), qualified(4));
        let appended = server.call("POST", "chat/s", &JSON, b"3").await;
        assert_eq!(whole(&appended, "stream-next-offset"), qualified(6));
        let bootstrap = server.call_at("GET", "/chat/s/bootstrap", &[], b"").await;
        assert_eq!(whole(&bootstrap, "stream-next-offset"), qualified(6));
        assert!(!whole(&bootstrap, "stream-snapshot-offset").contains('~'));

        let range = format!("chat/s?offset={}&before={}", qualified(2), qualified(4));
        let page = get(server, &format!("{range}&envelope=true")).await;
        let found = ["stream-earliest-offset", "stream-offset", "stream-next-offset"].map(|name| whole(&page, name));
        assert_eq!(found, [0, 2, 4].map(qualified));
        let messages: Value = serde_json::from_slice(page.body()).expect("JSON");
        assert_eq!(
            [&messages[0]["offset"], &messages[0]["next"]],
            [&qualified(2), &qualified(4)]
        );

        let beyond = get(server, "chat/s?offset=99").await;
        let error: Value = serde_json::from_slice(beyond.body()).expect("JSON");
        assert_eq!(whole(&beyond, "stream-next-offset"), qualified(6));
        assert_eq!(error["error"]["tail"], qualified(6));

        let mut events = Events::open(server, "chat/s?offset=4&live=sse").await;
        events.data_and_control().await;
        assert_eq!(events.last_event_id, qualified(6));

        let new = recreate(server, "the new one").await;
        for path in [
            format!("s?offset={}", qualified(2)),
            format!("s?before={}", qualified(2)),
        ] {
            assert_mismatch(&get(server, &path).await, &new);
        }
    });
}

#[test]
fn readers_with_different_options_do_not_share_events() {
    with_server(async |server: &Server| {
        server.call("PUT", "s", &JSON, b"").await;
        let mut readers = Vec::new();
        for envelope in [false, true] {
            let mut events = Events::open(server, &format!("s?offset=now&live=sse&envelope={envelope}")).await;
            events.control().await;
            readers.push((events, envelope));
        }
        server.call("POST", "s", &JSON, b"7").await;
        for (mut events, envelope) in readers {
            let (data, control) = events.data_and_control().await;
            let [start, next] = [0, 2].map(offset);
            assert_eq!(control["streamNextOffset"], next);
            let data: Value = serde_json::from_str(&data).expect("JSON");
            let time = data[0]["time"].as_str();
            assert_eq!(time.is_some(), envelope);
            let enveloped = json!([{"offset": start, "next": next, "time": time, "value": 7}]);
            assert_eq!(data, if envelope { enveloped } else { json!([7]) });
        }
    });
}

#[test]
fn events_with_envelopes_equal_the_catch_up_read() {
    let change = |config: &mut Config| config.cache.read_piece = 4096;
    with_config(change, async |server: &Server| {
        // The envelopes of an event take several parts, and one message is longer than an event.
        let many = format!("[{}]", vec!["1"; 3000].join(","));
        let long = format!("\"{}\"", "x".repeat(100_000));
        server.call("PUT", "s", &JSON, many.as_bytes()).await;
        server.call("POST", "s", &JSON, long.as_bytes()).await;
        let mut events = Events::open(server, "s?tail=2500&live=sse&envelope=true").await;
        let mut messages = Vec::new();
        // The first append is short enough to be shared, but its envelopes are not.
        let live = [format!("[{}]", vec!["2"; 1000].join(",")), "3".to_owned()];
        let mut live = live.iter();
        loop {
            let (data, control) = events.data_and_control().await;
            messages.extend(serde_json::from_str::<Vec<Value>>(&data).expect("an array"));
            assert_eq!(messages.last().expect("a message")["next"], control["streamNextOffset"]);
            if control["streamClosed"] == true {
                break;
            }
            if control["upToDate"] == true {
                let closing = [JSON[0], ("stream-closed", "true")];
                match live.next() {
                    Some(body) => server.call("POST", "s", &JSON, body.as_bytes()).await,
                    None => server.call("POST", "s", &closing, b"4").await,
                };
            }
        }
        assert_eq!(events.next().await, Event::End);
        let all: Vec<Value> =
            serde_json::from_str(&positions(get(server, "s?envelope=true").await.body())).expect("an array");
        assert_eq!(messages.len(), 3502);
        assert!(all.ends_with(&messages));
    });
}

#[test]
fn only_a_read_with_a_fixed_start_is_cached() {
    let shared = |config: &mut node::config::Config| config.http.cache = node::config::CacheScope::Public;
    crate::server::with_config(shared, async |server: &Server| {
        server.call("PUT", "s", &JSON, b"[1,2,3]").await;
        let (minute, revalidate) = ("public, max-age=60, stale-while-revalidate=300", "public, no-cache");
        let table = [
            ("tail=1", revalidate),
            ("tail=1&live=long-poll", revalidate),
            ("tail=1&before=now", revalidate),
            ("tail=1&before=4", minute),
            ("tail=1&offset=2&live=long-poll", minute),
            ("before=4", minute),
            ("before=6", revalidate),
            ("since=2000-01-01T00:00:00Z&before=4", revalidate),
            ("since=2000-01-01T00:00:00Z&offset=2&before=4", minute),
            ("offset=snapshot", "no-store"),
        ];
        for (query, caching) in table {
            let response = get(server, &format!("s?{query}")).await;
            assert_eq!(of(&response, "cache-control"), caching, "{query}");
            assert_eq!(of(&response, "stream-up-to-date"), "true", "{query}");
        }
    });
}
