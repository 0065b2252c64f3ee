//! Framing of request bodies: every valid one stores the same bytes, an invalid one stores nothing.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::client::conn::http2;
use net::{
    conn::{HyperExec, HyperIo, HyperTimer},
    rt,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::server::{Server, TEXT, code, header, read_until_silence, with_config, with_server};

/// Longer than an answer takes on a busy machine.
const SOON: Duration = Duration::from_secs(3);

const HEAD: &str = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: text/plain\r\n";

fn status(received: &str) -> &str {
    received.split(' ').nth(1).unwrap_or_default()
}

#[test]
fn a_chunked_body_is_one_append() {
    with_server(async |server: &Server| {
        server.create("s").await;
        for framed in [
            "5\r\nhello\r\n0\r\n\r\n",
            "1\r\nh\r\n1\r\ne\r\n3\r\nllo\r\n0\r\n\r\n",
            "0005;name=\"a;b\"\r\nhello\r\n000\r\n\r\n",
            "5\r\nhello\r\n0\r\nStream-Closed: true\r\nTrailer: ignored\r\n\r\n",
        ] {
            let received = server
                .raw(
                    format!("{HEAD}Transfer-Encoding: chunked\r\n\r\n{framed}").as_bytes(),
                    SOON,
                )
                .await;
            assert_eq!(status(&received), "204", "{framed}: {received}");
        }
        assert_eq!(server.read("s").await, "hello".repeat(4));
        let head = server.call("HEAD", "s", &[], b"").await;
        assert!(!head.headers().contains_key("stream-closed"), "a trailer is no header");
    });
}

#[test]
fn contradictory_framing_stores_nothing() {
    with_server(async |server: &Server| {
        server.create("s").await;
        for lie in [
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
            "Transfer-Encoding: gzip\r\n\r\nhello",
            "Content-Length: 5, 6\r\n\r\nhello!",
            "Content-Length: +5\r\n\r\nhello",
            "Content-Length: 0x5\r\n\r\nhello",
            "Content-Length: 99999999999999999999999\r\n\r\nhello",
            "Transfer-Encoding: chunked\r\n\r\n-5\r\nhello\r\n0\r\n\r\n",
            "Transfer-Encoding: chunked\r\n\r\nffffffffffffffffff\r\nhello\r\n0\r\n\r\n",
            "Transfer-Encoding: chunked\r\n\r\n5\r\nhelloX0\r\n\r\n",
            "Content-Length : 5\r\n\r\nhello",
        ] {
            let received = server.raw(format!("{HEAD}{lie}").as_bytes(), SOON).await;
            assert!(
                ["400", "411", "413", "501", ""].contains(&status(&received)),
                "{lie}: {received}"
            );
        }
        assert_eq!(server.read("s").await, "");
    });
}

#[test]
fn chunked_framing_takes_precedence_and_permits_no_request_smuggling() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let hidden = "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 6\r\n\r\nhidden";
        let request = format!(
            "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\
             Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n{hidden}",
            5 + hidden.len()
        );
        let received = server.raw(request.as_bytes(), SOON).await;
        // The chunked body is empty, which is refused. The bytes behind it must not become part of the first request.
        assert_eq!(status(&received), "400", "{received}");
        let stored = server.read("s").await;
        assert!(stored.is_empty() || stored == "hidden", "{stored:?}");
        assert!(received.matches("HTTP/1.1 ").count() <= 2, "{received}");
    });
}

#[test]
fn expect_100_continue_is_answered() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let head = format!("{HEAD}Content-Length: 5\r\nExpect: 100-continue\r\n\r\n");
        let mut stream = server.connect_and_send(&head).await;
        let mut interim = [0; 25];
        rt::timeout(SOON, stream.read_exact(&mut interim))
            .await
            .expect("soon")
            .unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(b"hello").await.unwrap();
        let received = read_until_silence(&mut stream, SOON).await;
        assert_eq!(status(&received), "204", "{received}");
        assert_eq!(server.read("s").await, "hello");

        // A request that is refused for its headers gets no 100.
        let bad = head.replace("Expect:", "Producer-Id: without-a-number\r\nExpect:");
        let received = server.raw(bad.as_bytes(), SOON).await;
        assert_eq!(status(&received), "400", "{received}");
        assert!(!received.contains("100 Continue"), "{received}");
    });
}

#[test]
fn an_http2_append_needs_no_content_length() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let io = HyperIo::new(server.connect().await);
        let (mut sender, connection) = http2::Builder::new(HyperExec)
            .timer(HyperTimer::new())
            .handshake(io)
            .await
            .expect("HTTP/2");
        drop(rt::spawn("connection", async move { drop(connection.await) }));
        let uri = format!("http://{}/v1/stream/s", server.node.address());
        let frame = |number| http_body::Frame::data(Bytes::from(format!("{number},")));
        let pieces = (0..200).map(move |number| Ok::<_, std::convert::Infallible>(frame(number)));
        let pieces = futures_util::stream::iter(pieces);
        let request = Request::post(&uri)
            .header("content-type", "text/plain")
            .body(StreamBody::new(pieces).boxed())
            .unwrap();
        let answer = sender.send_request(request).await.expect("an answer");
        assert_eq!(answer.status(), 204);
        assert!(answer.headers().contains_key("date"));
        let expected: String = (0..200).map(|number| format!("{number},")).collect();
        assert_eq!(server.read("s").await, expected);

        // A wrong content length is an error of that request only.
        let liar = Request::post(&uri)
            .header("content-type", "text/plain")
            .header("content-length", "3")
            .body(Full::new(Bytes::from_static(b"four")).boxed())
            .unwrap();
        match sender.send_request(liar).await {
            Ok(answer) => assert_eq!(answer.status(), 400),
            Err(reset) => drop(reset),
        }
        assert_eq!(server.read("s").await, expected);
        let get = Request::get(&uri).body(Full::new(Bytes::new()).boxed()).unwrap();
        let read = sender.send_request(get).await.expect("the connection stays open");
        assert_eq!(read.into_body().collect().await.expect("a body").to_bytes(), expected);
    });
}

#[test]
fn text_keeps_every_byte() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let all: Vec<u8> = (0..=255)
            .chain(*b"\r\n\r\n0\r\n\r\n\0\0data: x\n\nevent: y\r\r")
            .collect();
        server.append("s", &all).await;
        let chunked = format!("{HEAD}Transfer-Encoding: chunked\r\n\r\n{:x}\r\n", all.len());
        let request = [chunked.as_bytes(), &all, b"\r\n0\r\n\r\n"].concat();
        assert_eq!(status(&server.raw(&request, SOON).await), "204");
        assert_eq!(server.read("s").await, [&all[..], &all].concat());
    });
}

#[test]
fn json_beyond_a_limit_is_refused_with_the_limit() {
    let bounds = |config: &mut node::config::Config| {
        config.http.json_max_messages = 3;
        config.http.json_max_message = 1000;
    };
    with_config(bounds, async |server: &Server| {
        let json = [("content-type", "application/json")];
        server.call("PUT", "s", &json, b"").await;
        let deep = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        let table = [
            (deep(128), 204, "", ""),
            (deep(129), 400, "json_too_deep", "max_depth"),
            (deep(1_000_000), 400, "json_too_deep", "max_depth"),
            (
                format!("{{\"a\":{}}}", deep(1_000_000)),
                400,
                "json_too_deep",
                "max_depth",
            ),
            ("[1,2,3]".to_owned(), 204, "", ""),
            ("[1,2,3,4]".to_owned(), 413, "json_too_many_messages", "max_messages"),
            (format!("\"{}\"", "x".repeat(998)), 204, "", ""),
            (
                format!("\"{}\"", "x".repeat(999)),
                413,
                "json_message_too_large",
                "max_bytes",
            ),
            ("\"\0\"".to_owned(), 400, "invalid_json", "code"),
            ("[1]\r\n[2]".to_owned(), 400, "invalid_json", "code"),
        ];
        for (body, expected, expected_code, field) in table {
            let start = &body[..body.len().min(20)];
            for (method, path) in [("POST", "s"), ("PUT", "fresh")] {
                let answer = server.call(method, path, &json, body.as_bytes()).await;
                if expected < 300 {
                    assert!(answer.status().is_success(), "{method} {start}: {:?}", answer.body());
                    server.call("DELETE", "fresh", &[], b"").await;
                    continue;
                }
                assert_eq!(
                    (answer.status().as_u16(), code(&answer).as_str()),
                    (expected, expected_code),
                    "{start}"
                );
                let error: serde_json::Value = serde_json::from_slice(answer.body()).unwrap();
                assert!(!error["error"][field].is_null(), "{error}");
            }
        }
        assert_eq!(server.call("GET", "fresh", &[], b"").await.status(), 404);
        let offset = server.call("HEAD", "s", &[], b"").await;
        assert!(!header(offset.headers(), "stream-next-offset").is_empty());
        // Streams of text have no such limits.
        server.create("text").await;
        assert_eq!(
            server.call("POST", "text", &TEXT, deep(1000).as_bytes()).await.status(),
            204
        );
    });
}
