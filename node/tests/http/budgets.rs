//! Shared budgets: one client may use all of one, and gives way when another needs it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use net::rt::{self, TcpStream};
use node::config::Config;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    access::{jwt, ruled},
    server::{Server, TEXT, read_until_silence, with_config, with_environment},
};

/// Shorter than any claim takes to become idle.
const MOMENT: Duration = Duration::from_millis(10);

const EVENTS: &str = "GET /v1/stream/s?offset=now&live=sse";
const READ: &str = "GET /v1/stream/s";
const APPEND: &str = "POST /v1/stream/s";

fn with_tenants(limit: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&Server)) {
    let change = |config: &mut Config| {
        config.access.rules = Some("access.toml".to_owned());
        limit(config);
    };
    with_environment(ruled(""), change, async |server: &Server| {
        assert_eq!(call(server, "owner", "PUT /v1/stream/s", 0).await, "201");
        rt::sleep(MOMENT).await;
        test(server).await;
    });
}

fn bearer(tenant: &str) -> String {
    format!("Bearer {}", jwt(tenant, "read append create"))
}

/// Sends a request on a new connection, except for the last `missing` bytes of its body.
async fn send(server: &Server, tenant: &str, line: &str, body: &str, missing: usize) -> TcpStream {
    let (bearer, len) = (bearer(tenant), body.len() + missing);
    let headers = format!("Authorization: {bearer}\r\nContent-Type: text/plain\r\nContent-Length: {len}");
    let request = format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n{body}");
    let connection = server.connect_and_send(request).await;
    rt::sleep(MOMENT).await;
    connection
}

async fn status(connection: &mut TcpStream) -> String {
    let mut line = [0; 12];
    connection.read_exact(&mut line).await.expect("a response");
    String::from_utf8_lossy(&line[9..]).into_owned()
}

async fn call(server: &Server, tenant: &str, line: &str, bytes: usize) -> String {
    status(&mut send(server, tenant, line, &"x".repeat(bytes), 0).await).await
}

fn held(server: &Server, kind: &str) -> u64 {
    let all = server.node.reservations();
    all.iter().find(|(name, _)| *name == kind).expect("a known kind").1
}

#[test]
fn stalled_uploads_give_way_to_another_tenant_and_later_to_their_own() {
    let small = |config: &mut Config| (config.http.max_body, config.http.max_inflight) = (512 << 10, 1 << 20);
    for (tenant, pause) in [("modest", MOMENT), ("greedy", Duration::from_secs(2))] {
        with_tenants(small, async |server: &Server| {
            let body = "x".repeat(256 << 10);
            let mut uploads = join_all((0..4).map(|_| send(server, "greedy", APPEND, &body, 1))).await;
            assert_eq!(call(server, "greedy", APPEND, 10).await, "503");
            rt::sleep(pause).await;
            assert_eq!(call(server, tenant, APPEND, 10).await, "204");
            let mut statuses = Vec::new();
            for upload in &mut uploads {
                upload.write_all(b"x").await.expect("an open connection");
                statuses.push(status(upload).await);
            }
            statuses.sort();
            assert_eq!(statuses, ["204", "204", "204", "503"]);
        });
    }
}

#[test]
fn readers_and_connections_give_way_until_the_shares_are_equal() {
    let limits: [fn(&mut Config); 2] = [
        |config| config.http.max_waiters = 4,
        |config| config.http.max_connections = 4,
    ];
    for limit in limits {
        for (line, body) in [
            (EVENTS, ""),
            ("GET /v1/stream/s?offset=now&live=long-poll", ""),
            ("POST /v1/follow", r#"{"streams":{"s":null}}"#),
        ] {
            with_tenants(limit, async |server: &Server| {
                let _greedy = join_all((0..4).map(|_| send(server, "greedy", line, body, 0))).await;
                // A reader that waits for data is not idle.
                rt::sleep(Duration::from_secs(5)).await;
                let mut readers = Vec::new();
                for (tenant, expected) in [
                    ("greedy", "503"),
                    ("modest", "200"),
                    ("modest", "200"),
                    ("modest", "503"),
                ] {
                    let mut reader = send(server, tenant, EVENTS, "", 0).await;
                    assert_eq!(status(&mut reader).await, expected, "{tenant} after {line}");
                    readers.push(reader);
                }
                assert_eq!(held(server, "waiting readers"), 4);
            });
        }
    }
}

#[test]
fn an_event_stream_that_gives_way_ends_normally() {
    with_tenants(
        |config| config.http.max_waiters = 2,
        async |server: &Server| {
            let mut greedy = send(server, "greedy", "GET /v1/follow?stream=s&stream=t&offset=now", "", 0).await;
            assert_eq!(call(server, "modest", EVENTS, 0).await, "200");
            assert!(read_until_silence(&mut greedy, MOMENT).await.ends_with("\r\n0\r\n\r\n"));
        },
    );
}

#[test]
fn an_idle_connection_gives_way() {
    with_tenants(
        |config| config.http.max_connections = 1,
        async |server: &Server| {
            let _idle = send(server, "ann", READ, "", 0).await;
            assert_eq!(call(server, "ann", READ, 0).await, "503");
            rt::sleep(Duration::from_secs(2)).await;
            assert_eq!(call(server, "ann", READ, 0).await, "200");
        },
    );
}

#[test]
fn unread_responses_are_charged_and_give_way() {
    for (is_http2, query) in [(false, ""), (true, ""), (false, "&live=sse"), (true, "&live=sse")] {
        with_tenants(
            |config| config.http.max_read_memory = 8 << 20,
            async |server: &Server| {
                assert_eq!(call(server, "owner", APPEND, 2 << 20).await, "204");
                let mut builder = h2::client::Builder::new();
                let handshake = builder
                    .initial_window_size(0)
                    .handshake::<_, Bytes>(server.connect().await);
                let (mut sender, connection) = handshake.await.expect("a handshake");
                drop(rt::spawn("client", connection));
                let (mut streams, mut connections) = (Vec::new(), Vec::new());
                let path = format!("/v1/stream/s?offset=-1{query}");
                for _ in 0..40 {
                    if is_http2 {
                        let request = Request::get(format!("http://x{path}")).header("authorization", bearer("greedy"));
                        sender = sender.ready().await.expect("an open connection");
                        streams.push(sender.send_request(request.body(()).expect("valid"), true));
                    } else {
                        connections.push(send(server, "greedy", &format!("GET {path}"), "", 0).await);
                    }
                }
                rt::sleep(MOMENT * 10).await;
                assert!(held(server, "bytes of reads") > 15 << 19, "{is_http2} {query}");
                let served = rt::timeout(MOMENT * 10, call(server, "modest", READ, 0)).await;
                assert_eq!(served.as_deref(), Ok("200"), "{is_http2} {query}");
                drop((streams, connections));
                rt::sleep(Duration::from_secs(1)).await;
                assert_eq!(held(server, "bytes of reads"), 0);
            },
        );
    }
}

#[test]
fn reads_and_listings_beyond_the_budget_take_turns() {
    with_config(
        |config| config.http.max_read_memory = 8 << 20,
        async |server: &Server| {
            server.create("logs/a").await;
            server.append("logs/a", &vec![b'x'; 600_000]).await;
            let paths = ["/logs/a"; 30].into_iter().chain(["/logs/streams"; 5]);
            for response in join_all(paths.map(|path| server.call_at("GET", path, &[], b""))).await {
                assert_eq!(response.status(), 200);
            }
        },
    );
}

#[test]
fn the_closed_streams_of_followers_are_charged() {
    with_config(
        |config| config.http.max_read_memory = 8 << 20,
        async |server: &Server| {
            for number in 0..200 {
                server
                    .call(
                        "PUT",
                        &format!("s/{number:01000}"),
                        &[TEXT[0], ("stream-closed", "true")],
                        b"",
                    )
                    .await;
            }
            let mut followers = Vec::new();
            let rejection = loop {
                let mut follower = send(server, "ann", "POST /v1/follow", r#"{"prefix":"s/"}"#, 0).await;
                let received = read_until_silence(&mut follower, MOMENT).await;
                if !received.starts_with("HTTP/1.1 200") || followers.len() > 20 {
                    break received;
                }
                followers.push(follower);
            };
            assert!(
                followers.len() > 5 && rejection.contains("http.max_read_memory"),
                "{rejection:.300}"
            );
            drop(followers);
            rt::sleep(Duration::from_secs(1)).await;
            assert_eq!(held(server, "bytes of reads"), 0);
        },
    );
}

#[test]
fn a_snapshot_upload_gives_way_at_the_limit_of_its_group() {
    with_tenants(
        |_| {},
        async |server: &Server| {
            let publish = "PUT /v1/snapshot/s?offset=0";
            let _uploads =
                join_all((0..node::stream::UPLOADS_MAX).map(|_| send(server, "greedy", publish, "", 1))).await;
            rt::sleep(MOMENT * 10).await;
            assert_eq!(call(server, "greedy", publish, 1).await, "503");
            assert_eq!(call(server, "modest", publish, 1).await, "204");
        },
    );
}
