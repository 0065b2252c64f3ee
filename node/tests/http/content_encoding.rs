//! Request bodies with a content encoding are stored decoded, or not at all.

use std::{io::Write, time::Duration};

use flate2::{Compression, write::GzEncoder};

use crate::server::{Server, code, header, with_config, with_server};

const GZIP: (&str, &str) = ("content-encoding", "gzip");
const TEXT: (&str, &str) = ("content-type", "text/plain");
const JSON: (&str, &str) = ("content-type", "application/json");

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(bytes).expect("memory");
    encoder.finish().expect("memory")
}

#[test]
fn a_gzip_body_is_stored_decoded() {
    with_server(async |server: &Server| {
        let made = server.call("PUT", "demo/s", &[TEXT, GZIP], &gzip(b"first,")).await;
        assert_eq!(made.status(), 201);
        let text = "word ".repeat(100_000);
        for coding in ["gzip", "x-gzip", "identity, GZIP"] {
            let answer = server
                .call(
                    "POST",
                    "demo/s",
                    &[TEXT, ("content-encoding", coding)],
                    &gzip(text.as_bytes()),
                )
                .await;
            assert_eq!(answer.status(), 204, "{coding}");
        }
        let identity = [TEXT, ("content-encoding", "identity")];
        assert_eq!(server.call("POST", "demo/s", &identity, b"plain").await.status(), 204);
        assert_eq!(server.read("demo/s").await, format!("first,{text}{text}{text}plain"));

        let fork = [
            GZIP,
            ("stream-forked-from", "/v1/stream/demo/s"),
            ("stream-fork-offset", "00000000000000000006"),
        ];
        assert_eq!(
            server
                .call("PUT", "demo/fork", &fork, &gzip(b"of its own"))
                .await
                .status(),
            201
        );
        assert_eq!(server.read("demo/fork").await, "first,of its own");

        let snapshot = format!("/demo/s/snapshot/{:020}", 6);
        let put = server.call_at("PUT", &snapshot, &[GZIP], &gzip(text.as_bytes())).await;
        assert_eq!(put.status(), 204, "{:?}", put.body());
        assert_eq!(server.call_at("GET", &snapshot, &[], b"").await.body(), text.as_bytes());

        server.call("PUT", "j", &[JSON, GZIP], &gzip(b"[1, 2]")).await;
        assert_eq!(
            server
                .call("POST", "j", &[JSON, GZIP], &gzip(b"{\"a\": 3}"))
                .await
                .status(),
            204
        );
        assert_eq!(server.read("j").await, "[1,2,{\"a\":3}]");
    });
}

#[test]
fn unsupported_and_damaged_encodings_store_nothing() {
    with_server(async |server: &Server| {
        server.create("demo/s").await;
        let snapshot = format!("/demo/s/snapshot/{:020}", 0);
        let packed = gzip(b"hello");
        let cut = &packed[..packed.len() - 1];
        let longer = [&packed[..], b"\0\0"].concat();
        for (coding, body, status, expected) in [
            ("br", &b"hello"[..], 415, "unsupported_encoding"),
            ("gzip, gzip", b"hello", 415, "unsupported_encoding"),
            ("deflate", b"hello", 415, "unsupported_encoding"),
            ("gzip", b"hello", 400, "bad_encoding"),
            ("gzip", cut, 400, "bad_encoding"),
            ("gzip", &longer, 400, "bad_encoding"),
        ] {
            for (method, path) in [
                ("POST", "/v1/stream/demo/s"),
                ("PUT", "/v1/stream/demo/new"),
                ("PUT", &snapshot),
            ] {
                let answer = server
                    .call_at(method, path, &[TEXT, ("content-encoding", coding)], body)
                    .await;
                assert_eq!(
                    (answer.status().as_u16(), code(&answer).as_str()),
                    (status, expected),
                    "{method} {path} {coding}"
                );
                let accepted = header(answer.headers(), "accept-encoding");
                assert_eq!(accepted, if status == 415 { "gzip" } else { "" });
            }
        }
        assert_eq!(server.read("demo/s").await, "");
        assert_eq!(server.call("GET", "demo/new", &[], b"").await.status(), 404);
        assert_eq!(server.call_at("GET", &snapshot, &[], b"").await.status(), 404);

        // `Transfer-Encoding: gzip` is no content encoding, and is not supported.
        let request = "POST /v1/stream/demo/s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: text/plain\r\n\
                       Transfer-Encoding: gzip, chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
        let received = server.raw(request.as_bytes(), Duration::from_secs(5)).await;
        assert!(received.starts_with("HTTP/1.1 501"), "{received}");
        assert_eq!(server.read("demo/s").await, "");
    });
}

#[test]
fn the_body_limit_counts_decoded_bytes() {
    let short = |config: &mut node::config::Config| {
        config.http.max_body = 1 << 20;
        config.http.max_snapshot = 2 << 20;
    };
    with_config(short, async |server: &Server| {
        server.create("demo/s").await;
        let headers = [TEXT, GZIP];
        for (method, path, bound) in [
            ("POST", "/v1/stream/demo/s".to_owned(), 1 << 20),
            ("PUT", format!("/demo/s/snapshot/{:020}", 0), 2 << 20),
        ] {
            let fits = gzip(&vec![b'x'; bound]);
            let longer = gzip(&vec![b'x'; bound + 1]);
            assert!(longer.len() < 10_000);
            let answer = server.call_at(method, &path, &headers, &longer).await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (413, "body_too_large"),
                "{path}"
            );
            assert_eq!(
                server.call_at(method, &path, &headers, &fits).await.status(),
                204,
                "{path}"
            );
        }
        assert_eq!(server.read("demo/s").await.len(), 1 << 20);
    });
}
