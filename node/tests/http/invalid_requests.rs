//! Invalid requests: the right 4xx or a closed connection, nothing stored, and a node that goes on.

use std::time::Duration;

use net::rt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::server::{Server, TEXT, assert_error, code, producer, read_until_silence, with_config, with_server};

/// Longer than an answer takes on a busy machine.
const SOON: Duration = Duration::from_secs(3);

/// The status of the first answer in the received text; 0 for none.
fn status(received: &str) -> u16 {
    received
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .unwrap_or(0)
}

/// Checks that the node serves, and that the stream has the expected content.
async fn assert_unchanged(server: &Server, path: &str, expected: &str) {
    assert_eq!(server.read(path).await, expected);
}

#[test]
fn a_malformed_request_is_refused_and_closes_the_connection() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let table: [(&[u8], u16); 9] = [
            (b"GET\r\n\r\n", 400),
            (b"GET /v1/stream/s HTTP/9.9\r\n\r\n", 400),
            (
                b"POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Length: abc\r\n\r\nx",
                400,
            ),
            (
                b"POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Length: -5\r\n\r\nx",
                400,
            ),
            (
                b"POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxx",
                400,
            ),
            (
                b"POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nBad Header: x\r\n\r\n",
                400,
            ),
            (
                b"GET /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nX: a\x00b\r\n\r\n",
                400,
            ),
            (b"GET /v1/stream/\xff\xfe HTTP/1.1\r\nHost: localhost\r\n\r\n", 400),
            (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400),
        ];
        for (bytes, expected) in table {
            let received = server.raw(bytes, SOON).await;
            assert_eq!(status(&received), expected, "{}: {received}", bytes.escape_ascii());
        }
        assert_unchanged(server, "s", "").await;
    });
}

#[test]
fn too_many_or_too_large_headers_are_431() {
    with_server(async |server: &Server| {
        let many: String = (0..10_000).map(|number| format!("X-{number}: y\r\n")).collect();
        let received = server
            .raw(
                format!("GET /healthz HTTP/1.1\r\nHost: localhost\r\n{many}\r\n").as_bytes(),
                SOON,
            )
            .await;
        // A client that is still sending when the connection closes may miss the answer.
        assert!([431, 0].contains(&status(&received)), "{received}");
        let some: String = (0..500).map(|number| format!("X-{number}: y\r\n")).collect();
        let received = server
            .raw(
                format!("GET /healthz HTTP/1.1\r\nHost: localhost\r\n{some}\r\n").as_bytes(),
                SOON,
            )
            .await;
        assert_eq!(status(&received), 431, "{received}");
        let huge = "y".repeat(1 << 20);
        let received = server
            .raw(
                format!("GET /healthz HTTP/1.1\r\nHost: localhost\r\nX: {huge}\r\n\r\n").as_bytes(),
                SOON,
            )
            .await;
        assert!([431, 0].contains(&status(&received)), "{received}");
        let long_path = "y".repeat(100_000);
        let received = server
            .raw(
                format!("GET /v1/stream/{long_path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes(),
                SOON,
            )
            .await;
        assert!([414, 431, 400, 0].contains(&status(&received)), "{received}");
    });
}

#[test]
fn a_truncated_body_stores_nothing() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let head = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\n";
        for cut in [
            format!("{head}Content-Length: 1000\r\n\r\nonly this much"),
            format!("{head}Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n"),
            format!("{head}Transfer-Encoding: chunked\r\n\r\n5\r\nhel"),
        ] {
            let mut stream = server.connect_and_send(&cut).await;
            stream.shutdown().await.unwrap();
            let received = read_until_silence(&mut stream, SOON).await;
            assert!([400, 0].contains(&status(&received)), "{cut}: {received}");
        }
        let received = server
            .raw(
                format!("{head}Transfer-Encoding: chunked\r\n\r\nZZ\r\nhello\r\n0\r\n\r\n").as_bytes(),
                SOON,
            )
            .await;
        assert!([400, 0].contains(&status(&received)), "{received}");
        assert_unchanged(server, "s", "").await;
    });
}

#[test]
fn bytes_beyond_the_content_length_are_another_request() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let request = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 3\r\n\r\nabcdef\r\n\r\n";
        let received = server.raw(request.as_bytes(), SOON).await;
        assert_eq!(status(&received), 204, "{received}");
        assert!(
            received.contains("400 Bad Request"),
            "what follows is no request: {received}"
        );
        assert_unchanged(server, "s", "abc").await;
    });
}

#[test]
fn a_body_that_never_arrives_times_out() {
    with_config(
        |config| config.http.stall_timeout = Duration::from_millis(200),
        async |server: &Server| {
            server.create("s").await;
            let request = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 1000\r\n\r\nabc";
            let received = server.raw(request.as_bytes(), Duration::from_secs(3)).await;
            assert_eq!(status(&received), 408, "{received}");
            assert!(received.contains("body_timeout"), "{received}");
            assert_unchanged(server, "s", "").await;
        },
    );
}

#[test]
fn endless_chunks_are_refused_at_the_limit() {
    with_config(
        |config| config.http.max_body = 100 << 10,
        async |server: &Server| {
            server.create("s").await;
            let head = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n";
            let mut stream = server.connect_and_send(head).await;
            let chunk = format!("1000\r\n{}\r\n", "x".repeat(0x1000));
            let mut sent = 0;
            // Sends until the node stops accepting.
            let feeding = async {
                while stream.write_all(chunk.as_bytes()).await.is_ok() {
                    sent += 1;
                    if sent % 16 == 0 {
                        rt::sleep(Duration::from_millis(1)).await;
                    }
                }
            };
            let finished = rt::timeout(Duration::from_secs(10), feeding).await;
            assert!(finished.is_ok(), "the node closed the connection after {sent} chunks");
            assert_unchanged(server, "s", "").await;
        },
    );
}

#[test]
fn a_body_over_the_limit_is_413() {
    with_config(
        |config| config.http.max_body = 100 << 10,
        async |server: &Server| {
            server.create("s").await;
            let answer = server.call("POST", "s", &TEXT, &vec![b'x'; 2 << 20]).await;
            assert_error(&answer, 413, "body_too_large");
            assert_eq!(
                server.call("PUT", "new", &TEXT, &vec![b'x'; 2 << 20]).await.status(),
                413
            );
            // With `Expect: 100-continue`, the refusal comes before the body.
            let head = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 2000000\r\nExpect: 100-continue\r\n\r\n";
            let received = server.raw(head.as_bytes(), SOON).await;
            assert_eq!(status(&received), 413, "{received}");
            assert!(!received.contains("100 Continue"), "{received}");
            assert_unchanged(server, "s", "").await;
        },
    );
}

#[test]
fn unfinished_bodies_of_all_connections_share_a_limit() {
    with_config(
        |config| {
            config.http.max_body = 1 << 19;
            config.http.max_inflight = 1 << 20;
        },
        async |server: &Server| {
            server.create("s").await;
            // Two clients send most of a body, then pause.
            let head = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 500000\r\nConnection: close\r\n\r\n";
            let mut slow = [server.connect().await, server.connect().await];
            for client in &mut slow {
                client.write_all(head.as_bytes()).await.unwrap();
                client.write_all(&vec![b'x'; 400_000]).await.unwrap();
            }
            rt::sleep(Duration::from_millis(200)).await;
            let refused = server.call("POST", "s", &TEXT, &vec![b'y'; 300_000]).await;
            assert_error(&refused, 503, "backpressure");
            assert!(refused.headers().contains_key("retry-after"));
            // Small bodies still fit.
            server.append("s", b"small").await;
            for client in &mut slow {
                client.write_all(&vec![b'x'; 100_000]).await.unwrap();
                assert_eq!(status(&read_until_silence(client, SOON).await), 204);
            }
            server.append("s", &vec![b'y'; 300_000]).await;
        },
    );
}

#[test]
fn invalid_names_offsets_and_producer_headers_are_400() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let long = "x".repeat(10_000);
        let huge_id = producer(&long, "0", "0");
        let big = producer("p", "9007199254740992", "0");
        let half = [TEXT[0], ("producer-id", "p"), ("producer-epoch", "0")];
        for headers in [
            &huge_id[..],
            &big,
            &half,
            &[TEXT[0], ("stream-seq", long.as_str())],
            &[("content-type", "nonsense")],
        ] {
            let answer = server.call("POST", "s", headers, b"x").await;
            assert_eq!(answer.status(), 400, "{:?}", answer.body());
            code(&answer);
        }
        let long_name = "n".repeat(2000);
        for path in [
            "", "a//b", "/a", "a/", "a/../b", ".", "a%00b", "%ff", "a%0Ab", &long_name,
        ] {
            for method in ["GET", "PUT", "DELETE"] {
                let answer = server.call(method, path, &[], b"").await;
                assert_eq!(
                    (answer.status().as_u16(), code(&answer).as_str()),
                    (400, "bad_path"),
                    "{method} {path}"
                );
            }
        }
        for offset in ["", "0,1", "0%201", "a", "012", "-2", "00000000000000000000_", "1e3"] {
            let answer = server.call("GET", &format!("s?offset={offset}"), &[], b"").await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (400, "bad_offset"),
                "{offset}"
            );
        }
        let beyond = server
            .call("GET", "s?offset=9999999999999999_9999999999999999", &[], b"")
            .await;
        assert_error(&beyond, 400, "offset_beyond_tail");
        assert_unchanged(server, "s", "").await;
    });
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let mut requests = String::new();
        for number in 0..50 {
            let body = format!("{number},");
            let last = if number == 49 { "Connection: close\r\n" } else { "" };
            requests += &format!(
                "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\n{last}Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
        let received = server.raw(requests.as_bytes(), SOON).await;
        assert_eq!(received.matches("HTTP/1.1 204").count(), 50);
        let expected: String = (0..50).map(|number| format!("{number},")).collect();
        assert_unchanged(server, "s", &expected).await;
    });
}

#[test]
fn an_unknown_method_is_405_with_the_allowed_ones() {
    with_server(async |server: &Server| {
        for (path, allowed) in [("/v1/stream/s", "PUT"), ("/healthz", "GET")] {
            let answer = server.call_at("TRACE", path, &[], b"").await;
            assert_error(&answer, 405, "method_not_allowed");
            assert!(answer.headers()["allow"].to_str().unwrap().contains(allowed));
        }
        let nowhere = server.call_at("GET", "/v1/x", &[], b"").await;
        assert_error(&nowhere, 404, "route_not_found");
    });
}

#[test]
fn silent_connections_do_not_block_other_clients() {
    // More than the limit for connections without a request.
    const SILENT: usize = 1100;
    with_config(
        |config| config.http.header_timeout = Duration::from_secs(120),
        async |server: &Server| {
            let mut silent = Vec::new();
            for _ in 0..SILENT {
                silent.push(server.connect().await);
            }
            let answer = rt::timeout(SOON, server.call_at("GET", "/healthz", &[], b"")).await;
            assert_eq!(answer.expect("received among the silent").status(), 200);
            // The oldest were closed in favour of newer ones.
            let mut buffer = [0; 1];
            let first = rt::timeout(SOON, silent[0].read(&mut buffer)).await;
            assert!(matches!(first, Ok(Ok(0) | Err(_))), "{first:?}");
            let last = silent.last_mut().expect("some");
            assert!(
                rt::timeout(Duration::from_millis(100), last.read(&mut buffer))
                    .await
                    .is_err()
            );
        },
    );
}

#[test]
fn listing_parameters_are_taken_literally() {
    with_server(async |server: &Server| {
        for name in ["a%2A", "ab", "%5Bab%5D", "a%3Fb", "b%25"] {
            server.create(&format!("demo/{name}")).await;
        }
        let overlong = "x".repeat(2000);
        let overlong = overlong.as_str();
        let list = async |query: &str| {
            let answer = server.call_at("GET", &format!("/demo/streams?{query}"), &[], b"").await;
            if answer.status() != 200 {
                return Err((answer.status().as_u16(), code(&answer)));
            }
            let page: serde_json::Value = serde_json::from_slice(answer.body()).expect("JSON");
            let names = page["streams"].as_array().expect("a list").iter();
            Ok(names
                .map(|stream| stream["stream_id"].as_str().expect("text").to_owned())
                .collect::<Vec<_>>()
                .join(" "))
        };
        let all = "[ab] a* a?b ab b%";
        for (query, expected) in [
            ("", all),
            ("prefix=", all),
            ("prefix=*", ""),
            ("prefix=%2A", ""),
            ("prefix=a", "a* a?b ab"),
            ("prefix=a*", "a*"),
            ("prefix=a%2A", "a*"),
            ("prefix=a?", "a?b"),
            ("prefix=a%3F", "a?b"),
            ("prefix=[", "[ab]"),
            ("prefix=[ab]", "[ab]"),
            ("prefix=[a-z]", ""),
            ("prefix={a,b}", ""),
            ("prefix=**", ""),
            ("prefix=%25", ""),
            ("prefix=b%25", "b%"),
            ("prefix=.*", ""),
            ("prefix=%5C", ""),
            ("prefix=..%2F", ""),
            ("after=*", "[ab] a* a?b ab b%"),
            ("after=a*", "a?b ab b%"),
            ("after=zzz", ""),
            ("prefix=a&after=a*&limit=1", "a?b"),
        ] {
            assert_eq!(list(query).await, Ok(expected.to_owned()), "{query}");
        }
        for query in [
            "prefix=%00",
            "prefix=a%00b",
            "prefix=%ff",
            "prefix=a&prefix=a",
            "prefix=*&prefix=[",
            &format!("prefix={overlong}"),
            "after=%00",
            "after=%ff",
            "after=a&after=b",
            &format!("after={overlong}"),
            "limit=0",
            "limit=",
            "limit=-1",
            "limit=1001",
            "limit=1e3",
            "limit=0x10",
            "limit=*",
            "limit=99999999999999999999",
            "limit=1&limit=1",
            "limit=%00",
        ] {
            assert_eq!(list(query).await, Err((400, "bad_query".to_owned())), "{query}");
        }
    });
}

#[test]
fn the_console_accepts_only_reads() {
    with_server(async |server: &Server| {
        let answer = server.call_at("POST", "/", &[], b"").await;
        assert_eq!(answer.status(), 405);
        assert_eq!(answer.headers()["allow"], "GET, HEAD, OPTIONS");
    });
}
