//! Slow, half-closed and disconnected clients.

use std::time::Duration;

use net::rt::{self, Instant, TcpStream};
use node::config::Config;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::server::{Server, environment, in_real_time, read_until_silence, serve, with_config, with_server};

/// Longer than a response takes, in virtual time.
const SOON: Duration = Duration::from_secs(5);

const POST: &str = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\n";

fn statuses(received: &str) -> Vec<&str> {
    let heads = received.split("HTTP/1.1 ").skip(1);
    heads.map(|head| head.split(' ').next().unwrap_or_default()).collect()
}

/// Sends a request, closes the sending side, and reads to the end.
async fn send_and_close(server: &Server, request: &str) -> String {
    let mut stream = server.connect_and_send(request).await;
    stream.shutdown().await.expect("an open connection");
    read_until_silence(&mut stream, Duration::MAX).await
}

/// Runs a test with the kernel's sockets.
fn with_sockets(test: impl AsyncFnOnce(&Server)) {
    in_real_time(serve(environment(), |_| {}, test));
}

/// Reads until this text arrives.
async fn read_until(stream: &mut TcpStream, expected: &str) -> String {
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains(expected) {
        let read = rt::timeout(SOON, stream.read_buf(&mut received)).await;
        let text = || String::from_utf8_lossy(&received).into_owned();
        match read {
            Ok(Ok(1..)) => {}
            other => panic!("{expected:?} was expected, but {:?} {other:?}", text()),
        }
    }
    String::from_utf8(received).expect("text")
}

#[test]
fn a_slow_body_may_take_longer_than_the_stall_timeout() {
    let impatient = |config: &mut Config| config.http.stall_timeout = Duration::from_millis(400);
    with_config(impatient, async |server: &Server| {
        server.create("s").await;
        let head = format!("{POST}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n");
        let mut stream = server.connect_and_send(&head).await;
        for _ in 0..20 {
            rt::sleep(Duration::from_millis(100)).await;
            stream.write_all(b"5\r\nword \r\n").await.expect("an open connection");
        }
        stream.write_all(b"0\r\n\r\n").await.expect("an open connection");
        let received = read_until_silence(&mut stream, SOON).await;
        assert_eq!(statuses(&received), ["204"], "{received}");
        assert_eq!(server.read("s").await, "word ".repeat(20));

        // But a body must not stall.
        let received = server.raw(format!("{head}5\r\nword \r\n").as_bytes(), SOON).await;
        assert_eq!(statuses(&received), ["408"], "{received}");
        assert!(received.contains("connection: close"), "{received}");
        assert_eq!(server.read("s").await, "word ".repeat(20));
    });
}

#[test]
fn a_half_closed_connection_gets_all_answers() {
    with_sockets(async |server: &Server| {
        server.create("s").await;
        let append = format!("{POST}Content-Length: 5\r\n\r\nhello");
        assert_eq!(statuses(&send_and_close(server, &append).await), ["204"]);
        let chunked = format!("{POST}Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n");
        assert_eq!(statuses(&send_and_close(server, &chunked).await), ["204"]);
        let get = "GET /v1/stream/s HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let received = send_and_close(server, get).await;
        assert!(received.ends_with("\r\n\r\nhellohello"), "{received}");
        // All requests are answered in order.
        let received = send_and_close(server, &format!("{append}{get}{chunked}{get}")).await;
        assert_eq!(statuses(&received), ["204", "200", "204", "200"], "{received}");
        assert!(received.ends_with(&"hello".repeat(4)), "{received}");
    });
}

#[test]
fn a_body_truncated_by_a_half_close_stores_nothing() {
    with_sockets(async |server: &Server| {
        server.create("s").await;
        for cut in [
            "Content-Length: 6\r\n\r\nhello",
            "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
            "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n",
            "Transfer-Encoding: chunked\r\n\r\n6\r\nhello",
        ] {
            let received = send_and_close(server, &format!("{POST}{cut}")).await;
            assert_eq!(statuses(&received), ["400"], "{cut}: {received}");
            assert!(received.contains("body_incomplete"), "{received}");
        }
        assert_eq!(server.read("s").await, "");
    });
}

#[test]
fn a_half_closed_live_reader_gets_new_data() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let ask = b"GET /v1/stream/s?offset=-1&live=sse HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let mut stream = server.connect_and_send(ask).await;
        stream.shutdown().await.expect("an open connection");
        read_until(&mut stream, "event: control").await;
        // The heartbeats keep the connection open.
        read_until(&mut stream, ":\n\n").await;
        server.append("s", b"news").await;
        read_until(&mut stream, "news").await;

        // A long-poll is answered without waiting.
        let began = Instant::now();
        let ask = "GET /v1/stream/s?offset=now&live=long-poll HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let received = send_and_close(server, ask).await;
        assert_eq!(statuses(&received), ["204"], "{received}");
        assert!(
            received.contains("stream-next-offset: ") && began.elapsed() < SOON,
            "{received}"
        );
    });
}

#[test]
fn a_disconnected_live_reader_frees_its_slot() {
    let one = |config: &mut Config| {
        config.http.max_waiters = 1;
        config.http.long_poll_timeout = Duration::from_secs(50);
        config.http.sse_heartbeat = Duration::from_secs(50);
        config.http.sse_lifetime = Duration::from_secs(3600);
    };
    with_config(one, async |server: &Server| {
        server.create("s").await;
        for (live, first_event) in [("sse", "event: control"), ("long-poll", ""), ("sse", "event: control")] {
            let until = Instant::now() + SOON;
            // This takes the slot of the previous reader.
            let mut reader = loop {
                let ask = format!("GET /v1/stream/s?offset=now&live={live} HTTP/1.1\r\nHost: localhost\r\n\r\n");
                let mut reader = server.connect_and_send(ask).await;
                let mut first = [0; 12];
                match rt::timeout(Duration::from_millis(300), reader.read_exact(&mut first)).await {
                    Ok(Ok(_)) if first.ends_with(b"503") => assert!(Instant::now() < until, "no slot for {live}"),
                    Ok(Ok(_)) => assert!(live == "sse" && first.ends_with(b"200"), "{first:?}"),
                    Ok(Err(error)) => panic!("{error}"),
                    // Until the long-poll waits.
                    Err(_) => {}
                }
                if !first.ends_with(b"503") {
                    break reader;
                }
                rt::sleep(Duration::from_millis(20)).await;
            };
            // It has read everything, so closing the connection sends FIN, not a reset.
            read_until(&mut reader, first_event).await;
        }
    });
}

#[test]
fn an_unread_body_does_not_affect_the_next_request() {
    let short = |config: &mut Config| config.http.max_body = 1 << 20;
    with_config(short, async |server: &Server| {
        server.create("s").await;
        let append = format!("{POST}Connection: close\r\nContent-Length: 5\r\n\r\nhello");
        for (head, status) in [
            ("GET /v1/stream/s HTTP/1.1\r\n", "200"),
            ("HEAD /v1/stream/s HTTP/1.1\r\n", "200"),
            ("OPTIONS /v1/stream/s HTTP/1.1\r\n", "204"),
            ("GET /healthz HTTP/1.1\r\n", "200"),
            ("DELETE /v1/stream/other HTTP/1.1\r\n", "404"),
            ("GET /nowhere/there/is/nothing HTTP/1.1\r\n", "404"),
            ("POST /v1/stream/s HTTP/1.1\r\nContent-Type: nonsense\r\n", "400"),
            ("POST /v1/stream/s HTTP/1.1\r\nContent-Encoding: br\r\n", "415"),
            ("TRACE /v1/stream/s HTTP/1.1\r\n", "405"),
        ] {
            let request = format!("{head}Host: localhost\r\nContent-Length: 4\r\n\r\n");
            let mut stream = server.connect_and_send(request).await;
            rt::sleep(Duration::from_millis(50)).await;
            let late = format!("late{append}");
            stream.write_all(late.as_bytes()).await.expect("an open connection");
            let received = read_until_silence(&mut stream, SOON).await;
            assert_eq!(statuses(&received), [status, "204"], "{head}: {received}");
        }
        assert_eq!(server.read("s").await, "hello".repeat(9));
    });
}

#[test]
fn an_early_answer_announces_that_the_connection_closes() {
    let short = |config: &mut Config| config.http.max_body = 1 << 20;
    with_config(short, async |server: &Server| {
        server.create("s").await;
        for (request, status) in [
            (
                "GET /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\n".to_owned(),
                "200",
            ),
            (format!("{POST}Content-Length: 2000000\r\n\r\nhello"), "413"),
            (
                format!("{POST}Content-Length: 2000000\r\nExpect: 100-continue\r\n\r\n"),
                "413",
            ),
            (format!("{POST}Transfer-Encoding: chunked\r\n\r\n-5\r\nhello"), "400"),
        ] {
            let received = server.raw(request.as_bytes(), SOON).await;
            assert_eq!(statuses(&received), [status], "{request}: {received}");
            assert!(received.contains("connection: close\r\n"), "{request}: {received}");
        }
    });
}

#[test]
fn a_shutdown_refuses_an_unfinished_body_in_time() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let head = format!("{POST}Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n");
        let mut stream = server.connect_and_send(head).await;
        // Until the request has arrived.
        while server.metric("holdfast_http_held_bytes").await != 5 {
            rt::sleep(Duration::from_millis(10)).await;
        }
        let began = Instant::now();
        let (received, ()) = futures_util::future::join(
            read_until_silence(&mut stream, Duration::from_secs(15)),
            server.node.shutdown(Duration::from_secs(15)),
        )
        .await;
        assert_eq!(statuses(&received), ["503"], "{received}");
        assert!(received.contains("shutting_down"), "{received}");
        assert!(began.elapsed() < Duration::from_secs(12), "{:?}", began.elapsed());
    });
}

#[test]
fn only_http_1_1_requires_one_host_header() {
    with_server(async |server: &Server| {
        server.create("s").await;
        for path in ["/v1/stream/s", "/healthz", "/readyz/local"] {
            for (rest, status) in [
                (" HTTP/1.1\r\nHost: localhost\r\n", "200"),
                (" HTTP/1.1\r\nHost:\r\n", "200"),
                (" HTTP/1.1\r\n", "400"),
                (" HTTP/1.1\r\nHost: localhost\r\nHost: localhost\r\n", "400"),
                (" HTTP/1.1\r\nHost: x/y\r\n", "400"),
                (" HTTP/1.0\r\n", "200"),
                // As nginx forwards a request.
                (" HTTP/1.0\r\nHost: localhost\r\n", "403"),
            ] {
                let request = format!("GET {path}{rest}Connection: close\r\n\r\n");
                let received = server.raw(request.as_bytes(), SOON).await;
                assert_eq!(received.split(' ').nth(1), Some(status), "{request}: {received}");
                assert!(status != "400" || received.contains("bad_header"), "{received}");
            }
        }
    });
}

#[test]
fn probes_metrics_and_admin_requests_are_served_at_the_connection_limit() {
    let one = |config: &mut Config| config.http.max_connections = 1;
    with_config(one, async |server: &Server| {
        let create = "PUT /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\n\r\n";
        let mut holder = server.connect_and_send(create).await;
        read_until(&mut holder, "201").await;
        // Clients that never finish their request must not lock out the probes.
        let mut unfinished = Vec::new();
        for _ in 0..100 {
            let stream = server.connect_and_send(b"GET /").await;
            unfinished.push(stream);
        }
        let mut metrics = String::new();
        for (line, body, status) in [
            ("GET /healthz", "", "200"),
            ("GET /readyz/local", "", "200"),
            ("GET /cluster/nodes", "", "200"),
            ("POST /cluster/trigger-snapshot", "", "200"),
            ("GET /cluster/buckets", "", "503"),
            ("POST /v1/stream/s", "lost", "503"),
            ("GET /metrics", "", "200"),
        ] {
            let length = body.len();
            let request = format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}");
            // The second request is not served.
            let received = server.raw(request.repeat(2).as_bytes(), SOON).await;
            assert_eq!(statuses(&received), [status], "{line}: {received}");
            assert!(received.contains("connection: close"), "{received}");
            assert_eq!(status == "503", received.contains("retry-after"), "{received}");
            metrics = received;
        }
        for sample in [
            "holdfast_connections 1",
            "holdfast_connections_rejected_total{reason=\"limit\"} 2",
        ] {
            assert!(metrics.lines().any(|line| line == sample), "{sample}: {metrics}");
        }
        assert!(!metrics.contains("{reason=\"evicted\"} 0"), "{metrics}");
        let read = "GET /v1/stream/s HTTP/1.1\r\nHost: localhost\r\n\r\n";
        holder.write_all(read.as_bytes()).await.expect("an open connection");
        read_until(&mut holder, "content-length: 0").await;
    });
}

#[test]
fn an_http2_upload_has_a_large_window_and_passes_waiting_long_polls() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let (client, connection) = h2::client::handshake(server.connect().await).await.expect("HTTP/2");
        drop(rt::spawn("client", connection));
        let send = async |method: &str, query: &str, has_body: bool| {
            let request = http::Request::builder()
                .method(method)
                .uri(format!("http://localhost/v1/stream/s{query}"))
                .header("content-type", "text/plain");
            let mut client = client.clone().ready().await.expect("an open connection");
            let sent = client.send_request(request.body(()).expect("a request"), !has_body);
            sent.expect("a stream")
        };
        let mut polls = Vec::new();
        for _ in 0..200 {
            polls.push(send("GET", "?offset=-1&live=long-poll", false).await.0);
        }
        // Nothing is sent yet, so this capacity is the initial window.
        let (appended, mut body) = send("POST", "", true).await;
        body.reserve_capacity(1 << 20);
        while body.capacity() < 256 << 10 {
            let granted = std::future::poll_fn(|cx| body.poll_capacity(cx)).await;
            granted.expect("an open stream").expect("capacity");
        }
        body.send_data("x".into(), true).expect("an open stream");
        assert_eq!(appended.await.expect("a response").status(), 204);
        for poll in polls {
            // After a timeout it would be 204.
            assert_eq!(poll.await.expect("a response").status(), 200);
        }
    });
}
