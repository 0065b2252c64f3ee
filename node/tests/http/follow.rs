//! `/v1/follow`: every byte of every stream once, across reconnections, deletions and trims.

pub(crate) mod client;
mod envelopes;
mod limits;
mod outages;
mod positions;
mod queries;

use std::time::Duration;

use net::rt;
use serde_json::{Value, json};

use crate::{
    server::{Server, TEXT, header, offset, parsed, with_config, with_server, within},
    three_nodes::{end, three},
};
use client::{Follower, rejection, until_released};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
const CLOSE: [(&str, &str); 1] = [("stream-closed", "true")];

fn at(position: u64, token: &str) -> String {
    format!("{}~{token}", offset(position))
}

/// Creates a stream, and returns its token.
async fn put(server: &Server, path: &str, headers: &[(&str, &str)], body: &[u8]) -> String {
    let response = server.call("PUT", path, headers, body).await;
    assert_eq!(response.status(), 201, "{:?}", response.body());
    header(response.headers(), "stream-incarnation").to_owned()
}

async fn change(server: &Server, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) {
    let response = server.call_at(method, path, headers, body).await;
    assert_eq!(response.status(), 204, "{method} {path}: {:?}", response.body());
}

async fn delete(server: &Server, path: &str) {
    change(server, "DELETE", &format!("/v1/stream/{path}"), &[], b"").await;
}

/// The item for data that reaches the tail.
fn item(stream: &str, token: &str, from: u64, to: u64, data: impl Into<Value>) -> Value {
    json!({
        "stream": stream, "incarnation": token, "offset": at(from, token), "streamNextOffset": at(to, token),
        "upToDate": true, "data": data.into(),
    })
}

fn with(mut item: Value, key: &str, value: impl Into<Value>) -> Value {
    item[key] = value.into();
    item
}

fn deleted(token: &str) -> Value {
    json!({ "incarnation": token, "error": "stream_deleted" })
}

#[test]
fn listed_streams_start_at_their_offsets_in_their_encodings() {
    with_server(async |server: &Server| {
        let messages = put(server, "chat/a", &JSON, b"[1,2]").await;
        let text = put(server, "notes", &TEXT, b"a\r\n\ndata:\"b\"").await;
        let binary = put(server, "chat/c%20d", &[], &[0, 255, 10]).await;
        let query = "stream=chat/a&stream=notes&stream=chat%2Fc%20d&stream=chat/later&offset=2,-1,now,7";
        let mut follower = Follower::open(server, query).await;
        let base64 = |from, to, data| with(item("chat/c d", &binary, from, to, data), "encoding", "base64");
        let expected = [
            item("chat/a", &messages, 2, 4, json!([2])),
            item("notes", &text, 0, 12, "a\r\n\ndata:\"b\""),
            base64(3, 3, ""),
        ];
        assert_eq!(follower.event().await, expected);

        change(
            server,
            "POST",
            "/v1/stream/chat/c%20d",
            &[("content-type", "application/octet-stream")],
            &[255],
        )
        .await;
        assert_eq!(follower.event().await, [base64(3, 4, "/w==")]);
        let later = put(server, "chat/later", &TEXT, b"whole").await;
        assert_eq!(follower.event().await, [item("chat/later", &later, 0, 5, "whole")]);
        drop(follower);
        until_released(server).await;
    });
}

#[test]
fn a_prefix_matches_existing_and_new_streams_and_forks() {
    with_server(async |server: &Server| {
        let mut early = Follower::open(server, "prefix=inbox/ann/&offset=now").await;
        assert_eq!(early.event().await, [] as [Value; 0], "the bucket does not exist yet");
        let first = put(server, "inbox/ann/1", &TEXT, b"one").await;
        assert_eq!(early.event().await, [item("inbox/ann/1", &first, 0, 3, "one")]);

        let mut late = Follower::open(server, "prefix=inbox/ann/&offset=now").await;
        assert_eq!(late.event().await, [item("inbox/ann/1", &first, 3, 3, "")]);
        put(server, "inbox/anna", &TEXT, b"other").await;
        put(server, "outbox/ann/1", &TEXT, b"other").await;
        let fork = put(
            server,
            "inbox/ann/2",
            &[("stream-forked-from", "/v1/stream/inbox/anna")],
            b"",
        )
        .await;
        for follower in [&mut early, &mut late] {
            assert_eq!(follower.event().await, [item("inbox/ann/2", &fork, 0, 5, "other")]);
        }
        drop((early, late));
        until_released(server).await;
    });
}

#[test]
fn tail_since_and_envelope_apply_to_each_stream() {
    with_server(async |server: &Server| {
        let messages = put(server, "chat/a", &JSON, b"[1,2,3]").await;
        let text = put(server, "chat/b", &TEXT, b"one").await;
        server.append("chat/b", b"two").await;
        let mut follower = Follower::open(server, "prefix=chat/&tail=1").await;
        let last_text = item("chat/b", &text, 3, 6, "two");
        assert_eq!(
            follower.event().await,
            [item("chat/a", &messages, 4, 6, json!([3])), last_text]
        );

        let mut follower = Follower::open(server, "stream=chat/a&since=2200-01-01T00:00:00Z").await;
        assert_eq!(follower.event().await, [item("chat/a", &messages, 6, 6, json!([]))]);

        let query = "stream=chat/a&stream=chat/b&offset=2,-1&tail=1&envelope=true";
        let items = Follower::open(server, query).await.event().await;
        let read = server.call("GET", "chat/a?offset=2&envelope=true", &[], b"").await;
        let envelopes: Value = serde_json::from_slice(read.body()).expect("JSON");
        assert_eq!(envelopes[1]["value"], 3);
        assert_eq!((&items[0]["data"], &items[1]["data"]), (&envelopes, &json!("two")));
        assert_eq!(items[1]["streamNextOffset"], at(6, &text));
    });
}

#[test]
fn a_resumed_response_has_only_what_was_missed() {
    for selection in ["prefix=s/", "stream=s/a&stream=s/b&stream=s/c&stream=s/d&stream=s/e"] {
        with_server(async |server: &Server| {
            let mut tokens = Vec::new();
            for path in ["s/a", "s/b", "s/c", "s/d"] {
                tokens.push(put(server, path, &TEXT, b"old").await);
            }
            let query = format!("{selection}&offset=now");
            let mut follower = Follower::open(server, &query).await;
            assert_eq!(follower.event().await.len(), 4);

            server.append("s/a", b"new").await;
            change(server, "POST", "/v1/stream/s/b", &CLOSE, b"").await;
            delete(server, "s/c").await;
            let successor = put(server, "s/c", &TEXT, b"longer than before").await;
            let created = put(server, "s/e", &TEXT, b"e").await;
            let mut resumed = Follower::resume(server, &query, &follower.id).await;
            let expected = [
                deleted(&tokens[2]),
                item("s/a", &tokens[0], 3, 6, "new"),
                with(item("s/b", &tokens[1], 3, 3, ""), "streamClosed", true),
                item("s/c", &successor, 0, 18, "longer than before"),
                item("s/e", &created, 0, 1, "e"),
            ];
            assert_eq!(resumed.event().await, expected);

            // The header overrides the parameter, which overrides `offset`.
            let with_id = |id| format!("{selection}&offset=-1&last_event_id={id}");
            for (query, id) in [(with_id(&resumed.id), ""), (with_id(&follower.id), &resumed.id)] {
                let mut again = Follower::resume(server, &query, id).await;
                assert_eq!(again.event().await, [] as [Value; 0]);
                assert_eq!(again.id, resumed.id);
            }
        });
    }
}

#[test]
fn a_deletion_is_reported_before_the_successor() {
    for selection in ["prefix=s/", "stream=s/a"] {
        with_server(async |server: &Server| {
            let mut token = put(server, "s/a", &TEXT, b"").await;
            let mut follower = Follower::open(server, &format!("{selection}&offset=now")).await;
            follower.event().await;
            for _ in 0..3 {
                delete(server, "s/a").await;
                let old = std::mem::replace(&mut token, put(server, "s/a", &TEXT, b"new").await);
                assert_eq!(follower.item().await, deleted(&old));
                assert_eq!(follower.item().await, item("s/a", &token, 0, 3, "new"));

                let mut stale = Follower::open(server, &format!("stream=s/a&offset=2~{old}")).await;
                assert_eq!(stale.event().await, [deleted(&old), item("s/a", &token, 0, 3, "new")]);
            }
            // A stream that is retained only for its fork counts as deleted.
            put(server, "forks/a", &[("stream-forked-from", "/v1/stream/s/a")], b"").await;
            delete(server, "s/a").await;
            assert_eq!(follower.event().await, [deleted(&token)]);
        });
    }
}

#[test]
fn reading_continues_after_trimmed_data() {
    with_server(async |server: &Server| {
        let token = put(server, "s", &TEXT, b"01").await;
        let mut follower = Follower::open(server, "stream=s&offset=now").await;
        follower.event().await;
        server.append("s", b"23456").await;
        change(server, "PUT", "/v1/snapshot/s?offset=5", &TEXT, b"state").await;
        change(server, "PUT", "/v1/retention/s?offset=5", &[], b"").await;
        let trimmed = json!({
            "stream": "s", "incarnation": token, "offset": at(2, &token), "streamNextOffset": at(5, &token),
            "snapshotOffset": at(5, &token), "error": "offset_trimmed",
        });
        let rest = [item("s", &token, 5, 7, "56")];
        for id in ["", &follower.id] {
            let mut behind = Follower::resume(server, "stream=s&offset=2", id).await;
            assert_eq!(behind.event().await, std::slice::from_ref(&trimmed));
            assert_eq!(
                Follower::resume(server, "stream=s", &behind.id).await.event().await,
                rest
            );
            assert_eq!(behind.event().await, rest);
        }
        let mut omitted = trimmed;
        omitted["offset"] = at(0, &token).into();
        assert_eq!(
            Follower::open(server, "stream=s&offset=-1").await.event().await,
            [omitted]
        );
    });
}

#[test]
fn only_listed_streams_have_their_ttl_renewed() {
    with_server(async |server: &Server| {
        let mut listed = Follower::open(server, "stream=ttl/listed&offset=-1").await;
        let mut matched = Follower::open(server, "prefix=ttl/m&offset=-1").await;
        put(server, "ttl/listed", &[TEXT[0], ("stream-ttl", "2")], b"").await;
        let token = put(server, "ttl/matched", &[TEXT[0], ("stream-ttl", "3")], b"").await;
        assert_eq!(matched.item().await["incarnation"], token);
        assert_eq!(matched.item().await, deleted(&token));
        server.append("ttl/listed", b"alive").await;
        listed.until(|item| item["data"] == "alive").await;
        drop((listed, matched));
        until_released(server).await;
    });
}

#[test]
fn a_text_is_split_only_between_characters() {
    let small = |config: &mut node::config::Config| config.cache.read_piece = 4096;
    with_config(small, async |server: &Server| {
        let text = "€".repeat(3000);
        put(server, "s", &TEXT, &text.as_bytes()[..8999]).await;
        let mut follower = Follower::open(server, "stream=s&offset=-1").await;
        let mut items = follower.until(|item| item["upToDate"] == true).await;
        assert_eq!(parsed(items[2].to_string())["streamNextOffset"], offset(8997));
        change(server, "POST", "/v1/stream/s", &[TEXT[0], CLOSE[0]], b"\xac\xe2").await;
        items.extend(follower.until(|item| item["streamClosed"] == true).await);
        let received: String = items.iter().filter_map(|item| item["data"].as_str()).collect();
        assert_eq!(received, text + "\u{fffd}");
    });
}

#[test]
fn backlogs_are_served_in_turns_and_every_id_resumes_exactly() {
    let small = |config: &mut node::config::Config| config.cache.read_piece = 4096;
    with_config(small, async |server: &Server| {
        // Larger than an event: one message, and the envelopes of many.
        let streams = [
            json!([1, "x".repeat(200_000), 2]),
            (0..3000).collect(),
            (0..3000).rev().collect(),
            json!([]),
        ];
        for (at, messages) in streams.iter().enumerate() {
            put(
                server,
                &format!("s/{at}"),
                &[JSON[0], CLOSE[0]],
                messages.to_string().as_bytes(),
            )
            .await;
        }
        for (envelope, reconnects) in [(false, false), (false, true), (true, false), (true, true)] {
            let query = format!("prefix=s/&offset=-1&envelope={envelope}");
            let mut follower = Follower::open(server, &query).await;
            let (mut received, mut closed, mut turns) = ([const { Vec::new() }; 4], 0, Vec::new());
            let mut items = follower.event().await;
            assert_eq!(items.len(), 4, "the first event has every stream");
            loop {
                for item in &items {
                    let at: usize = item["stream"].as_str().expect("a name")[2..].parse().expect("a number");
                    let data = item["data"].as_array().expect("an array");
                    let value = |message: &Value| if envelope { &message["value"] } else { message }.clone();
                    received[at].extend(data.iter().map(value));
                    closed += usize::from(item["streamClosed"] == true);
                    turns.extend((!data.is_empty()).then_some(at));
                    assert!(at == 0 || data.len() <= 2048, "{} messages", data.len());
                }
                if closed == 4 {
                    break;
                }
                if reconnects {
                    follower = Follower::resume(server, &query, &follower.id).await;
                }
                items = follower.event().await;
            }
            assert!(received.map(Value::from) == streams, "{query}");
            assert!(reconnects || turns.starts_with(&[0, 0, 1, 2, 1, 2]), "{turns:?}");
        }
    });
}

#[test]
fn tokens_are_not_held_back_unless_the_ids_are_large() {
    with_server(async |server: &Server| {
        for number in 0..200 {
            server.create(&format!("many/{number}")).await;
        }
        let mut tracking = Follower::track(server, "", &json!({"streams": {}, "prefix": "many/"}), "").await;
        let mut listed = Follower::open(server, "stream=many/0&offset=now").await;
        let mut large = Follower::open(server, "prefix=many/&offset=now").await;
        for follower in [&mut tracking, &mut listed, &mut large] {
            follower.event().await;
        }
        for _ in 0..40 {
            server.append("many/0", b"x").await;
            rt::sleep(Duration::from_millis(5)).await;
        }
        let mut counts = Vec::new();
        for mut follower in [tracking, listed, large] {
            let mut events = 1;
            while parsed(follower.event().await[0].to_string())["streamNextOffset"] != offset(40) {
                events += 1;
            }
            counts.push(events);
        }
        assert!(matches!(counts[..], [40, 40, 2..=10]), "{counts:?}");
    });
}

#[test]
fn a_response_ends_after_its_lifetime_and_at_shutdown() {
    let brief = |config: &mut node::config::Config| {
        config.http.sse_lifetime = Duration::from_secs(1);
        config.http.sse_heartbeat = Duration::from_millis(100);
    };
    with_config(brief, async |server: &Server| {
        let mut follower = Follower::open(server, "prefix=s/&offset=now").await;
        follower.event().await;
        assert_eq!(follower.block().await.as_deref(), Some(":"));
        follower.ends().await;
    });
    let endless = |config: &mut node::config::Config| config.http.sse_heartbeat = Duration::from_secs(300);
    with_config(endless, async |server: &Server| {
        let mut followers = Vec::new();
        for query in ["prefix=s/&offset=now", "stream=s/a&offset=now"] {
            let mut follower = Follower::open(server, query).await;
            follower.event().await;
            followers.push(follower);
        }
        server.node.shutdown(Duration::from_secs(30)).await;
        for follower in followers {
            follower.ends().await;
        }
    });
}

#[test]
fn any_node_resumes_and_one_without_a_majority_does_not_guess() {
    within(async {
        let mut servers = three(|config| config.http.request_deadline = Duration::from_secs(3)).await;
        let query = "prefix=s/&offset=-1&consistency=local";
        let mut follower = Follower::open(&servers[0], query).await;
        follower.event().await;
        let mut ids = Vec::new();
        for round in 0..6 {
            let path = format!("s/{round}");
            put(&servers[round % 3], &path, &TEXT, b"text").await;
            follower = Follower::resume(&servers[(round + 1) % 3], query, &follower.id).await;
            let item = follower.item().await;
            assert_eq!((&item["stream"], &item["data"]), (&json!(path), &json!("text")));
            ids.push(follower.id.clone());
        }
        let alone = servers.remove(0);
        end(servers).await;
        // The node can tell that its state matches the last id, but not whether it missed a deletion before the others.
        let mut follower = Follower::resume(&alone, query, &ids[5]).await;
        assert!(follower.event().await.iter().all(|item| item["data"] == ""));
        while Follower::open(&alone, query).await.event().await[0]["upToDate"] == true {
            rt::sleep(Duration::from_millis(50)).await;
        }
        // Until now it may have held the lease of every group.
        let earlier = format!("{query}&last_event_id={}", ids[4]);
        assert_eq!(rejection(&alone, &earlier).await, (503, "no_leader".to_owned()));
        alone.node.shutdown(Duration::ZERO).await;
    });
}
