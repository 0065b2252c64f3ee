//! Invalid requests, limits and permissions of `/v1/follow`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join;
use http::Request;
use net::rt;
use node::{access::Right, config::Config, server::Environment, stream::StreamName};
use tokio::io::AsyncWriteExt;

use super::{
    JSON,
    client::{Follower, rejection, until_released},
    delete, put,
};
use crate::{
    access::{WRITER, ask, entry, jwt, ruled, rules, with_rules},
    doubles::FaultyIndex,
    server::{Server, TEXT, code, in_real_time, read_until_silence, serve, with_config},
};

#[test]
fn an_invalid_request_names_its_parameter() {
    let two = |config: &mut Config| config.http.follow_streams = 2;
    with_config(two, async |server: &Server| {
        let token = put(server, "s/a", &JSON, b"[10,20]").await;
        let qualified = format!("stream=s/a&stream=s/b&offset=3~{token}");
        let table = [
            ("offset=now", "bad_query", "prefix"),
            ("stream=a&prefix=s/&offset=now", "bad_query", "prefix"),
            ("prefix=s/&prefix=t/&offset=now", "bad_query", "prefix"),
            ("prefix=s&offset=now", "bad_query", "prefix"),
            ("prefix=/a&offset=now", "bad_query", "prefix"),
            ("prefix=__ds/&offset=now", "bad_query", "prefix"),
            ("prefix=s/%00&offset=now", "bad_query", "prefix"),
            ("stream=&offset=now", "bad_query", "stream"),
            ("stream=%ff&offset=now", "bad_query", "stream"),
            ("stream=__ds/cluster&offset=now", "bad_query", "stream"),
            ("stream=a&stream=_default/a&offset=now", "bad_query", "stream"),
            (
                "stream=a&stream=b&stream=c&offset=now",
                "too_many_streams",
                "http.follow_streams",
            ),
            ("stream=a", "missing_offset", "offset"),
            ("stream=a&offset=snapshot", "bad_offset", "offset"),
            ("stream=a&offset=0,0", "bad_offset", "offset"),
            ("prefix=s/&offset=0,0", "bad_offset", "offset"),
            (&qualified, "bad_offset", "offset"),
            ("stream=s/a&offset=1", "bad_offset", "s/a"),
            ("stream=s/a&offset=7", "offset_beyond_tail", "s/a"),
            ("stream=a&tail=0", "bad_query", "tail"),
            ("stream=a&since=yesterday", "bad_query", "since"),
            ("stream=a&offset=0&envelope=1", "bad_query", "envelope"),
            ("stream=a&offset=0&compact=true", "bad_query", "envelope"),
            ("stream=a&offset=0&envelope=true&compact=1", "bad_query", "compact"),
            ("stream=a&offset=0&errors=all", "bad_query", "errors"),
            ("stream=a&offset=0&consistency=any", "bad_query", "consistency"),
            ("stream=a&last_event_id=Ag", "bad_query", "last_event_id"),
        ];
        for (query, expected, named) in table {
            let response = server.call_at("GET", &format!("/v1/follow?{query}"), &[], b"").await;
            assert_eq!(
                (response.status().as_u16(), code(&response).as_str()),
                (400, expected),
                "{query}"
            );
            assert!(
                String::from_utf8_lossy(response.body()).contains(named),
                "{query}: {response:?}"
            );
        }
        let target = "/v1/follow?stream=a&offset=now";
        for header in [
            ("last-event-id", "00000000000000000003"),
            ("stream-incarnation", &token),
        ] {
            assert_eq!(code(&server.call_at("GET", target, &[header], b"").await), "bad_header");
        }
        assert_eq!(server.call_at("PUT", target, &[], b"").await.status(), 405);
        until_released(server).await;
    });
}

#[test]
fn a_prefix_overflows_only_when_too_many_streams_exist() {
    let two = |config: &mut Config| config.http.follow_streams = 2;
    with_config(two, async |server: &Server| {
        server.create("s/0").await;
        server.create("s/1").await;
        let query = "prefix=s/&offset=-1";
        let mut follower = Follower::open(server, query).await;
        for number in 2..8 {
            let path = format!("s/{number}");
            delete(server, &format!("s/{}", number - 1)).await;
            server.create(&path).await;
            follower.until(|item| item["stream"] == path).await;
        }
        server.create("s/too-many").await;
        let overflow = follower.block().await;
        assert_eq!(overflow.as_deref(), Some("event: overflow\ndata:{\"limit\":2}"));
        follower.ends().await;
        assert_eq!(rejection(server, query).await, (400, "too_many_streams".to_owned()));
        until_released(server).await;
    });
}

#[test]
fn every_stream_and_prefix_is_a_waiter() {
    let two = |config: &mut Config| config.http.max_waiters = 2;
    with_config(two, async |server: &Server| {
        let full = (503, "backpressure".to_owned());
        assert_eq!(rejection(server, "stream=a&stream=b&stream=c&offset=now").await, full);
        server.create("s/a").await;
        let mut follower = Follower::open(server, "prefix=s/&offset=now").await;
        follower.event().await;
        assert_eq!(rejection(server, "prefix=t/&offset=now").await, full);
        server.create("s/b").await;
        follower.ends().await;
        until_released(server).await;
    });
}

#[test]
fn a_long_message_is_sent_in_bounded_frames() {
    let small = |config: &mut Config| config.cache.read_piece = 4096;
    with_config(small, async |server: &Server| {
        put(
            server,
            "s/a",
            &JSON,
            format!("\"{}end\"", "x".repeat(600_000)).as_bytes(),
        )
        .await;
        for envelope in [false, true] {
            let request =
                format!("GET /v1/follow?stream=s/a&offset=-1&envelope={envelope} HTTP/1.1\r\nHost: localhost\r\n\r\n");
            let mut connection = server.connect_and_send(request).await;
            let mut received = String::new();
            while !received.contains("end\"") {
                received += &read_until_silence(&mut connection, Duration::from_millis(20)).await;
            }
            // With HTTP/1.1, each frame of the body is one chunk.
            let longest = received.split("\r\n").map(str::len).max();
            assert!(longest < Some(200_000), "envelope={envelope}: {longest:?}");
        }
    });
}

#[test]
fn stalled_and_half_closed_clients_are_released() {
    let impatient = |config: &mut Config| {
        config.http.stall_timeout = Duration::from_millis(200);
        config.http.sse_lifetime = Duration::from_secs(3600);
        config.http.sse_heartbeat = Duration::from_secs(300);
    };
    with_config(impatient, async |server: &Server| {
        put(server, "s/a", &TEXT, &vec![b'x'; 1 << 20]).await;
        let mut client = h2::client::Builder::new();
        let handshake = client
            .initial_window_size(100)
            .handshake::<_, Bytes>(server.connect().await);
        let (mut sender, connection) = handshake.await.expect("a handshake");
        drop(rt::spawn("client", async move { drop(connection.await) }));
        let uri = format!("http://{}/v1/follow?prefix=s/&offset=-1", server.node.address());
        let request = Request::get(uri).body(()).expect("a request");
        let (response, _) = sender.send_request(request, true).expect("a stream");
        let mut body = response.await.expect("a response").into_body();
        while body.data().await.expect("a reset, not the end").is_ok() {}
        until_released(server).await;

        let request = b"GET /v1/follow?prefix=s/&offset=now HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let mut connection = server.connect_and_send(request).await;
        connection.shutdown().await.expect("half-closed");
        let mut received = String::new();
        while !received.contains("\r\n:\n\n") {
            received += &read_until_silence(&mut connection, Duration::from_millis(20)).await;
        }
        assert!(received.contains("event: data"), "{received}");
        drop(connection);
        until_released(server).await;
    });
}

#[test]
fn every_stream_needs_the_read_permission_whether_it_exists_or_not() {
    with_rules("", async |server: &Server| {
        for path in ["/inbox/ann", "/inbox/bob"] {
            assert_eq!(
                ask(server, WRITER, "PUT", &format!("/v1/stream{path}"), b"").await.0,
                201
            );
        }
        let token = jwt("ann", "read:=inbox/ann read:users/ann/");
        let query = |selection| format!("{selection}&offset=-1&access_token={token}");
        for selection in [
            "stream=inbox/bob",
            "stream=inbox/ann&stream=inbox/bob",
            "stream=inbox/ann&stream=inbox/missing",
            "prefix=inbox/ann",
            "prefix=users/ann",
        ] {
            let forbidden = (403, "forbidden".to_owned());
            assert_eq!(rejection(server, &query(selection)).await, forbidden, "{selection}");
        }
        assert_eq!(rejection(server, "stream=inbox/ann&offset=-1").await.0, 401);
        for (selection, streams) in [("stream=inbox/ann&stream=users/ann/a", 1), ("prefix=users/ann/", 0)] {
            let mut follower = Follower::open(server, &query(selection)).await;
            assert_eq!(follower.event().await.len(), streams);
        }
    });
}

#[test]
fn a_response_ends_when_any_of_its_permissions_is_revoked() {
    let token = |on: &[&str]| entry("follower", &[Right::Read], on, None);
    let (before, after) = (token(&["chat", "news"]), token(&["chat", "=news/a"]));
    for selection in ["stream=chat/a&stream=news/b", "prefix=news/"] {
        with_rules(&before, async |server: &Server| {
            let mut follower = Follower::open(server, &format!("{selection}&offset=-1&access_token=follower")).await;
            follower.event().await;
            server.node.access().set_rules(rules(&before));
            assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/news/b", b"one").await.0, 201);
            assert_eq!(follower.item().await["data"], "one");
            server.node.access().set_rules(rules(&after));
            assert_eq!(ask(server, WRITER, "POST", "/v1/stream/news/b", b"two").await.0, 204);
            follower.ends().await;
        });
    }
}

/// In real time, because a paused scan blocks its thread.
#[test]
fn an_event_is_not_sent_if_its_token_is_removed_while_it_is_read() {
    let token = entry("follower", &[Right::Read], &["chat"], None);
    let index = Arc::new(FaultyIndex::default());
    let environment = Environment {
        index: index.clone(),
        ..ruled(&token)
    };
    let change = |config: &mut Config| {
        config.access.rules = Some("access.toml".to_owned());
        config.cache.tail = 0;
    };
    in_real_time(serve(environment, change, async |server| {
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/chat/a", b"one").await.0, 201);
        let mut follower = Follower::open(server, "stream=chat/a&offset=-1&access_token=follower").await;
        assert_eq!(follower.item().await["data"], "one");
        let (name, deadline) = (
            StreamName::flat("chat/a").unwrap(),
            rt::Instant::now() + Duration::from_secs(20),
        );
        let row = server.node.current_row(&name, false, deadline).await.unwrap();
        let paused = index.pause_lookup(row.incarnation, 6);
        let (appended, ()) = join(ask(server, WRITER, "POST", "/v1/stream/chat/a", b"two"), async {
            let _paused = paused.await;
            server.node.access().set_rules(rules(""));
        })
        .await;
        assert_eq!(appended.0, 204);
        follower.ends().await;
    }));
}

#[test]
fn every_stream_is_a_reader_of_its_token_and_of_its_bucket() {
    let limits = "[jwt]\nreaders = 3\n[[bucket]]\nname = 'small'\nreaders = 2\n";
    with_rules(limits, async |server: &Server| {
        let token = jwt("ann", "read");
        let query = |selection| format!("{selection}&offset=-1&access_token={token}");
        let limited = (429, "rate_limited".to_owned());
        for selection in [
            "stream=a&stream=b&stream=c&stream=d",
            "stream=small/a&stream=small/b&stream=small/c",
        ] {
            assert_eq!(rejection(server, &query(selection)).await, limited, "{selection}");
        }
        drop(Follower::open(server, &query("stream=a&stream=small/a&stream=small/b")).await);
        until_released(server).await;

        let mut follower = Follower::open(server, &query("prefix=small/")).await;
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/small/a", b"").await.0, 201);
        assert_eq!(follower.item().await["stream"], "small/a");
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/small/b", b"").await.0, 201);
        follower.ends().await;
        until_released(server).await;
        assert_eq!(rejection(server, &query("prefix=small/")).await, limited);
    });
}

#[test]
fn a_bucket_is_charged_only_for_its_own_streams() {
    let limit = |bucket| format!("[[bucket]]\nname = '{bucket}'\nbytes_per_second = '1KiB'\n");
    with_rules("", async |server: &Server| {
        let long = vec![b'x'; 200_000];
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/large/a", &long).await.0, 201);
        assert_eq!(ask(server, WRITER, "PUT", "/v1/stream/small/a", b"x").await.0, 201);
        server
            .node
            .access()
            .set_rules(rules(&(limit("large") + &limit("small"))));
        let query = format!(
            "stream=large/a&stream=small/a&offset=-1&access_token={}",
            jwt("ann", "read")
        );
        assert_eq!(Follower::open(server, &query).await.event().await.len(), 2);
        assert_eq!(ask(server, WRITER, "HEAD", "/v1/stream/large/a", b"").await.0, 429);
        assert_eq!(ask(server, WRITER, "HEAD", "/v1/stream/small/a", b"").await.0, 200);
    });
}
