//! Catch-up reads: streamed, bounded, and aborted rather than wrong.

use std::time::Duration;

use net::rt;
use node::config::{CacheScope, Config, ReadConsistency};
use tokio::io::AsyncReadExt;

use crate::{
    server::{Server, TEXT, assert_error, code, environment, header, with_config, with_server, within},
    three_nodes::three,
};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// Text that contains its own positions.
fn numbered_lines(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at / 251 + at % 251) as u8).collect()
}

#[test]
fn a_long_stream_is_read_whole_from_memory_and_disk() {
    for tail_cache in [0, 64 << 20] {
        with_config(
            |config| {
                config.cache.tail = tail_cache;
                config.journal.segment = 4 << 20;
                config.http.max_body = 1 << 20;
            },
            async |server: &Server| {
                server.create("s").await;
                let all = numbered_lines(3_000_000);
                for piece in all.chunks(700_001) {
                    server.append("s", piece).await;
                }
                assert_eq!(server.read("s").await, all);
                let from = server.call("GET", "s?offset=00000000000001234567", &[], b"").await;
                assert_eq!(from.body(), &all[1_234_567..]);
            },
        );
    }
}

#[test]
fn unreadable_first_bytes_cause_an_error_response_without_an_object_store() {
    const DATA: &[u8] = b"about to be corrupted";
    within(async {
        let (mut config, mut environment) = (Config::default(), environment());
        config.server.listen = "127.0.0.1:0".to_owned();
        config.cache.tail = 0;
        environment.cold = None;
        let disk = environment.disk.clone();
        let server = Server::start(config, environment).await;
        server.create("s").await;
        server.append("s", DATA).await;
        for name in disk.list("journal").await.unwrap() {
            let file = disk.open(&format!("journal/{name}")).await.unwrap();
            let bytes = file.read_at(0, 1 << 20).await.unwrap();
            if let Some(at) = bytes.windows(DATA.len()).position(|window| window == DATA) {
                file.write_at(at as u64, vec!["?".into()]).await.unwrap();
            }
        }
        let response = server.call("GET", "s", &[], b"").await;
        assert_eq!(response.status(), 500);
        assert_eq!(code(&response), "read_failed");
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn many_short_appends_are_read_in_order() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let mut expected = String::new();
        for number in 0..300 {
            let body = format!("{number},");
            server.append("s", body.as_bytes()).await;
            expected += &body;
        }
        assert_eq!(server.read("s").await, expected);
    });
}

#[test]
fn a_bounded_read_returns_the_next_offset() {
    with_config(
        |config| config.http.max_read = 64 << 10,
        async |server: &Server| {
            let all = numbered_lines(150_000);
            server.create("s").await;
            server.append("s", &all).await;
            let (mut offset, mut gathered, mut answers) = ("-1".to_owned(), Vec::new(), 0);
            loop {
                let answer = server.call("GET", &format!("s?offset={offset}"), &[], b"").await;
                gathered.extend_from_slice(answer.body());
                answers += 1;
                offset = header(answer.headers(), "stream-next-offset").to_owned();
                if header(answer.headers(), "stream-up-to-date") == "true" {
                    break;
                }
            }
            assert_eq!((answers, gathered == all), (3, true));
        },
    );
}

#[test]
fn a_bounded_read_ends_between_messages() {
    with_config(
        |config| config.http.max_read = 64 << 10,
        async |server: &Server| {
            let json = [("content-type", "application/json")];
            server.call("PUT", "s", &json, b"").await;
            let long = format!("\"{}\"", "x".repeat(50_000));
            for _ in 0..3 {
                assert_eq!(server.call("POST", "s", &json, long.as_bytes()).await.status(), 204);
            }
            let first = server.call("GET", "s", &[], b"").await;
            assert_eq!(first.body(), &format!("[{long},{long}]"));
            let offset = header(first.headers(), "stream-next-offset");
            assert!(!first.headers().contains_key("stream-up-to-date"));
            let rest = server.call("GET", &format!("s?offset={offset}"), &[], b"").await;
            assert_eq!(rest.body(), &format!("[{long}]"));
            assert_eq!(header(rest.headers(), "stream-up-to-date"), "true");
        },
    );
}

/// A client that continues with events from there would otherwise get half a character, or two line ends for one.
#[test]
fn a_bounded_read_of_text_ends_between_characters() {
    with_config(
        |config| config.http.max_read = 64 << 10,
        async |server: &Server| {
            let text = [("content-type", "text/plain")];
            for (name, unit) in [("two", "ß"), ("three", "€"), ("four", "😀"), ("ends", "\r\n")] {
                for skew in 0..4 {
                    let (name, all) = (format!("{name}-{skew}"), "x".repeat(skew) + &unit.repeat(40_000));
                    server.call("PUT", &name, &text, all.as_bytes()).await;
                    let first = server.call("GET", &name, &[], b"").await;
                    let (before, more) = all.as_bytes().split_at(first.body().len());
                    assert!(first.body() == before && !more.is_empty(), "{name}");
                    assert!(before.len() > (64 << 10) - 4, "{name}");
                    assert!(
                        before.ends_with(unit.as_bytes()),
                        "{name}: {:?}",
                        &before[before.len() - 4..]
                    );
                }
            }
        },
    );
}

#[test]
fn a_read_that_is_shorter_than_a_character_needs_no_bytes_before_its_offset() {
    with_server(async |server: &Server| {
        server.call("PUT", "source", &TEXT, b"abcd").await;
        server
            .call("PUT", "fork", &[("stream-forked-from", "/v1/stream/source")], b"")
            .await;
        server.append("fork", b"efgh").await;
        for (count, expected) in [(1, "f"), (2, "fg")] {
            let read = server
                .call("GET", &format!("fork?offset={:020}&max_bytes={count}", 5), &[], b"")
                .await;
            assert_eq!(read.body(), expected);
        }
    });
}

#[test]
fn deleting_a_stream_aborts_its_reads() {
    with_config(
        |config| config.cache.tail = 0,
        async |server: &Server| {
            server.create("s").await;
            for _ in 0..24 {
                server.append("s", &numbered_lines(1 << 20)).await;
            }
            // The reader takes a little and pauses: socket buffers hold much less than 24 MiB.
            let mut reader = server
                .connect_and_send(b"GET /v1/stream/s HTTP/1.1\r\nHost: localhost\r\n\r\n")
                .await;
            let mut some = [0; 1000];
            reader.read_exact(&mut some).await.unwrap();
            assert!(some.starts_with(b"HTTP/1.1 200"));
            assert_eq!(server.call("DELETE", "s", &[], b"").await.status(), 204);
            assert_eq!(server.call("PUT", "s", &TEXT, b"another stream").await.status(), 201);

            let mut rest = Vec::new();
            let finished = rt::timeout(Duration::from_secs(10), reader.read_to_end(&mut rest)).await;
            assert!(finished.is_ok(), "the connection ends");
            assert!(rest.len() < 24 << 20, "and the answer is short of its Content-Length");
            assert!(!String::from_utf8_lossy(&rest).contains("another stream"));
        },
    );
}

#[test]
fn a_stalled_reader_is_disconnected() {
    with_config(
        |config| config.http.stall_timeout = Duration::from_millis(300),
        async |server: &Server| {
            server.create("s").await;
            for _ in 0..24 {
                server.append("s", &numbered_lines(1 << 20)).await;
            }
            let mut reader = server
                .connect_and_send(b"GET /v1/stream/s HTTP/1.1\r\nHost: localhost\r\n\r\n")
                .await;
            rt::sleep(Duration::from_millis(1500)).await;
            let mut got = Vec::new();
            // The connection ended, by FIN or reset, before everything was sent.
            let _ = rt::timeout(Duration::from_secs(10), reader.read_to_end(&mut got))
                .await
                .expect("an end");
            assert!(got.len() < 24 << 20, "{} bytes came", got.len());
        },
    );
}

#[test]
fn answers_at_the_tail_must_be_revalidated() {
    for (cache, scope) in [(CacheScope::Public, "public"), (CacheScope::Private, "private")] {
        with_config(
            |config| config.http.cache = cache,
            async |server: &Server| {
                let asks = format!("{scope}, no-cache");
                let stays = match cache {
                    CacheScope::Public => "public, max-age=60, stale-while-revalidate=300".to_owned(),
                    CacheScope::Private => asks.clone(),
                };
                server.create("open").await;
                server.append("open", b"0123456789").await;
                let closed = [TEXT[0], ("stream-closed", "true")];
                server.call("PUT", "closed", &closed, b"0123456789").await;
                server.call("PUT", "json", &JSON, b"[1,2]").await;
                server
                    .call("PUT", "mortal", &[TEXT[0], ("stream-ttl", "600")], b"0123456789")
                    .await;
                let [open, closed] = ["open", "closed"].map(|name| format!("{name}?offset={:020}", 10));
                let table = [
                    ("open", &asks),
                    (&open[..], &asks),
                    ("open?max_bytes=9", &stays),
                    ("open?max_bytes=10", &asks),
                    ("open?offset=-1&live=long-poll", &stays),
                    ("json", &asks),
                    ("json?max_bytes=1", &stays),
                    ("closed", &stays),
                    (&closed[..], &stays),
                    ("mortal", &asks),
                    ("mortal?max_bytes=9", &asks),
                ];
                for (path, expected) in table {
                    let answer = server.call("GET", path, &[], b"").await;
                    assert_eq!(answer.status(), 200, "{path}");
                    assert_eq!(header(answer.headers(), "cache-control"), expected, "{path}");
                    // A revalidation is 304.
                    let tag = [("if-none-match", header(answer.headers(), "etag"))];
                    let same = server.call("GET", path, &tag, b"").await;
                    assert_eq!((same.status().as_u16(), same.body().len()), (304, 0), "{path}");
                    assert_eq!(header(same.headers(), "cache-control"), expected, "{path}");
                }
                let now = server.call("GET", "open?offset=now", &[], b"").await;
                assert_eq!(header(now.headers(), "cache-control"), "no-store");
            },
        );
    }
}

#[test]
fn revalidation_reveals_appends_and_the_close() {
    with_server(async |server: &Server| {
        for (path, headers) in [("text?max_bytes=1", &TEXT), ("json?max_bytes=1", &JSON)] {
            let name = &path[..4];
            server.call("PUT", name, headers, b"1").await;
            let ask = async |tag: &str| server.call("GET", path, &[("if-none-match", tag)], b"").await;
            let first = ask("\"none\"").await;
            assert_eq!(header(first.headers(), "stream-up-to-date"), "true");
            // The same bytes, which are no longer the last ones.
            assert_eq!(server.call("POST", name, headers, b"2").await.status(), 204);
            let second = ask(header(first.headers(), "etag")).await;
            assert_eq!((second.status().as_u16(), second.body()), (200, first.body()), "{path}");
            assert!(!second.headers().contains_key("stream-up-to-date"));
            assert_eq!(ask(header(second.headers(), "etag")).await.status(), 304);

            let all = server.call("GET", name, &[], b"").await;
            let close = [headers[0], ("stream-closed", "true")];
            assert_eq!(server.call("POST", name, &close, b"").await.status(), 204);
            let tag = [("if-none-match", header(all.headers(), "etag"))];
            let closed = server.call("GET", name, &tag, b"").await;
            assert_eq!(closed.status(), 200);
            assert_eq!(header(closed.headers(), "stream-closed"), "true");
        }
    });
}

#[test]
fn max_bytes_limits_an_answer_to_whole_messages_and_characters() {
    with_server(async |server: &Server| {
        let octets = [("content-type", "application/octet-stream")];
        type Case<'a> = (&'a str, (&'a str, &'a str), &'a str, &'a [&'a str]);
        let table: [Case<'_>; 6] = [
            ("1", octets[0], "abc", &["a", "b", "c"]),
            ("2", TEXT[0], "abc", &["ab", "c"]),
            ("1", TEXT[0], "a€\r\n😀", &["a", "€", "\r\n", "😀"]),
            ("5", TEXT[0], "a€\r\n😀", &["a€", "\r\n", "😀"]),
            ("1", JSON[0], "[1,\"long\",3]", &["[1]", "[\"long\"]", "[3]"]),
            ("3", JSON[0], "[1,\"long\",3]", &["[1,\"long\"]", "[3]"]),
        ];
        for (max_bytes, content_type, body, expected) in table {
            server.call("DELETE", "s", &[], b"").await;
            server.call("PUT", "s", &[content_type], body.as_bytes()).await;
            for live in ["", "&live=long-poll"] {
                let (mut offset, mut found) = ("-1".to_owned(), Vec::new());
                while found.len() < expected.len() {
                    let path = format!("s?offset={offset}&max_bytes={max_bytes}{live}");
                    let answer = server.call("GET", &path, &[], b"").await;
                    found.push(String::from_utf8_lossy(answer.body()).into_owned());
                    offset = header(answer.headers(), "stream-next-offset").to_owned();
                    let is_last = header(answer.headers(), "stream-up-to-date") == "true";
                    assert_eq!(is_last, found.len() == expected.len(), "{path}");
                }
                assert_eq!(found, expected, "{body} by {max_bytes} {live}");
            }
        }
        let refused = server.call("GET", "s?max_bytes=0", &[], b"").await;
        assert_error(&refused, 400, "bad_query");
    });
}

#[test]
fn if_match_makes_a_read_conditional() {
    with_server(async |server: &Server| {
        server.create("s").await;
        server.append("s", b"one").await;
        let tag = header(server.call("GET", "s", &[], b"").await.headers(), "etag").to_owned();
        let weak = format!("W/{tag}");
        let call = async |method: &str, path: &str, if_match: &str| {
            let headers = [("if-match", if_match), ("if-none-match", "\"other\"")];
            server.call(method, path, &headers, b"").await.status().as_u16()
        };
        for method in ["GET", "HEAD"] {
            for (if_match, status) in [(&tag[..], 200), ("*", 200), ("\"other\"", 412), (&weak[..], 412)] {
                assert_eq!(call(method, "s", if_match).await, status, "{method} {if_match}");
            }
            // It takes precedence over `If-None-Match`.
            let both = [("if-match", "\"other\""), ("if-none-match", tag.as_str())];
            assert_eq!(server.call(method, "s", &both, b"").await.status(), 412, "{method}");
            assert_eq!(call(method, "none", "*").await, 404, "{method}");
        }
        server.append("s", b"two").await;
        for method in ["GET", "HEAD"] {
            assert_eq!(call(method, "s", &tag).await, 412, "{method}");
        }
        // An empty range beyond the data has no ETag.
        assert_eq!(call("GET", "s?offset=now", &tag).await, 412);
        assert_eq!(call("GET", "s?offset=now", "*").await, 200);
    });
}

#[test]
fn the_default_consistency_is_configurable() {
    within(async {
        let servers = three(|config| {
            config.http.read_consistency = ReadConsistency::Local;
            config.http.request_deadline = Duration::from_millis(1500);
        })
        .await;
        create_with_snapshot(&servers[0]).await;
        // It waits until it has applied what a majority confirms.
        let known = servers[2]
            .call("GET", "demo/s?consistency=linearizable", &[], b"")
            .await;
        assert_eq!(known.body(), "text");
        servers[0].node.shutdown(Duration::ZERO).await;
        servers[1].node.shutdown(Duration::ZERO).await;
        for (method, path, status) in [
            ("GET", "/demo/s", 200),
            ("HEAD", "/demo/s", 200),
            ("GET", "/demo/s/snapshot", 307),
            ("GET", "/demo/s/snapshot/00000000000000000004", 200),
            ("GET", "/demo/s/bootstrap", 200),
        ] {
            let local = servers[2].call_at(method, path, &[], b"").await;
            assert_eq!(local.status(), status, "{method} {path}: {:?}", local.body());
        }
        let asked = servers[2]
            .call("GET", "demo/s?consistency=linearizable", &[], b"")
            .await;
        assert_error(&asked, 503, "no_leader");
        servers[2].node.shutdown(Duration::ZERO).await;
    });
}

async fn create_with_snapshot(server: &Server) {
    assert_eq!(server.call("PUT", "demo/s", &TEXT, b"text").await.status(), 201);
    let path = "/demo/s/snapshot/00000000000000000004";
    assert_eq!(server.call_at("PUT", path, &TEXT, b"blob").await.status(), 204);
}
