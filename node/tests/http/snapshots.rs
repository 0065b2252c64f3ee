//! Snapshots of streams: publishing, reading, trimming and bootstrap.

use std::time::Duration;

use bytes::Bytes;
use http::Response;
use net::rt;
use node::{config::OnSnapshot, stream::StreamName};
use tokio::io::AsyncWriteExt;

use crate::server::{
    Server, TEXT, assert_error, code, header, positions, read_until_silence, with_config, with_server,
};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// `/demo/log/{resource}` at an offset.
fn at(resource: &str, offset: u64) -> String {
    format!("/demo/log/{resource}/{offset:020}")
}

/// Creates `0123456789` in three appends: 0..3, 3..4, 4..10.
async fn create_ten_bytes(server: &Server) {
    server.create("demo/log").await;
    for body in ["012", "3", "456789"] {
        server.append("demo/log", body.as_bytes()).await;
    }
}

async fn publish(server: &Server, offset: u64, blob: &[u8]) -> Response<Bytes> {
    server.call_at("PUT", &at("snapshot", offset), &JSON, blob).await
}

async fn published(server: &Server, offset: u64, blob: &[u8]) {
    let answer = publish(server, offset, blob).await;
    assert_eq!(answer.status(), 204, "{:?}", answer.body());
}

/// Publishes a snapshot of many parts at 6, and checks that it is read back unchanged.
async fn check_long_blob(server: &Server) -> Vec<u8> {
    let blob: Vec<u8> = (0..300_001_u32).map(|at| (at % 251) as u8).collect();
    published(server, 6, &blob).await;
    let back = server.call_at("GET", &at("snapshot", 6), &[], b"").await;
    assert!(back.body() == &blob, "{} bytes", back.body().len());
    blob
}

/// The types and contents of the parts of a multipart response.
fn parts(answer: &Response<Bytes>) -> Vec<(String, String)> {
    let kind = header(answer.headers(), "content-type");
    let boundary = kind.strip_prefix("multipart/mixed; boundary=").expect("a boundary");
    let text = std::str::from_utf8(answer.body()).expect("tests write text");
    let delimiter = format!("--{boundary}");
    let inner = text
        .strip_prefix(&format!("{delimiter}\r\n"))
        .and_then(|text| text.strip_suffix(&format!("\r\n{delimiter}--\r\n")))
        .expect("whole");
    inner
        .split(&format!("\r\n{delimiter}\r\n"))
        .map(|part| {
            let (head, content) = part.split_once("\r\n\r\n").expect("a head");
            (
                head.strip_prefix("Content-Type: ").expect("a type").to_owned(),
                content.to_owned(),
            )
        })
        .collect()
}

async fn bootstrap(server: &Server) -> (Response<Bytes>, Vec<(String, String)>) {
    let answer = server.call_at("GET", "/demo/log/bootstrap", &[], b"").await;
    assert_eq!(answer.status(), 200, "{:?}", answer.body());
    let parts = parts(&answer);
    (answer, parts)
}

fn owned(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter()
        .map(|(kind, content)| ((*kind).to_owned(), (*content).to_owned()))
        .collect()
}

#[test]
fn a_snapshot_is_published_and_read() {
    with_server(async |server: &Server| {
        create_ten_bytes(server).await;
        let none = server.call_at("GET", "/demo/log/snapshot", &[], b"").await;
        assert_error(&none, 404, "snapshot_not_found");

        let made = publish(server, 4, b"{\"sum\":6}").await;
        assert_eq!(made.status(), 204, "{:?}", made.body());
        assert_eq!(header(made.headers(), "stream-snapshot-offset"), "00000000000000000004");
        assert_eq!(header(made.headers(), "stream-next-offset"), "00000000000000000010");

        let newest = server.call_at("GET", "/demo/log/snapshot", &[], b"").await;
        assert_eq!(newest.status(), 307);
        assert_eq!(
            positions(&newest.headers()["location"]),
            "snapshot/00000000000000000004"
        );
        let blob = server.call_at("GET", &at("snapshot", 4), &[], b"").await;
        // The client reads on behind the snapshot, not at the tail.
        let next = header(blob.headers(), "stream-next-offset");
        assert_eq!(next, "00000000000000000004");
        let rest = server.call("GET", &format!("demo/log?offset={next}"), &[], b"").await;
        assert_eq!(rest.body(), "456789");
        assert_eq!((blob.status().as_u16(), &blob.body()[..]), (200, &b"{\"sum\":6}"[..]));
        assert_eq!(header(blob.headers(), "content-type"), "application/json");
        let looked = server.call("HEAD", "demo/log", &[], b"").await;
        assert_eq!(
            header(looked.headers(), "stream-snapshot-offset"),
            "00000000000000000004"
        );
        // Publishing a snapshot doesn't affect readers.
        assert_eq!(server.read("demo/log").await, "0123456789");

        let stays = server.call_at("DELETE", &at("snapshot", 4), &[], b"").await;
        assert_error(&stays, 409, "snapshot_is_newest");
        published(server, 10, b"").await;
        for method in ["GET", "DELETE"] {
            let gone = server.call_at(method, &at("snapshot", 4), &[], b"").await;
            assert_error(&gone, 404, "snapshot_not_found");
            assert_eq!(header(gone.headers(), "stream-snapshot-offset"), "00000000000000000010");
        }
        let empty = server.call_at("GET", &at("snapshot", 10), &[], b"").await;
        assert_eq!((empty.status().as_u16(), empty.body().len()), (200, 0));
    });
}

/// A proxy may serve the node below a path prefix that the node doesn't know.
#[test]
fn the_redirect_to_the_newest_snapshot_is_relative() {
    with_server(async |server: &Server| {
        for name in ["plain", "with:colon", "a%20%C3%A9", "%3A", "snapshot"] {
            let stream = format!("/demo/{name}");
            server.call_at("PUT", "/demo", &[], b"").await;
            assert_eq!(
                server.call_at("PUT", &stream, &TEXT, b"text").await.status(),
                201,
                "{name}"
            );
            let put = format!("{stream}/snapshot/{:020}", 4);
            assert_eq!(
                server.call_at("PUT", &put, &TEXT, name.as_bytes()).await.status(),
                204,
                "{name}"
            );
            for (asked, query) in [("snapshot", ""), ("snapshot/", "?consistency=local&x=a:/b")] {
                let path = format!("{stream}/{asked}");
                let newest = server.call_at("GET", &format!("{path}{query}"), &[], b"").await;
                assert_eq!(newest.status(), 307, "{path}");
                let location = header(newest.headers(), "location");
                // RFC 3986, 5.2: it replaces the text behind the last slash, and needs a slash before a colon.
                let first = location.split(['/', '?']).next().expect("a segment");
                assert!(!first.is_empty() && !first.contains(':'), "{location}");
                let (folder, _) = path.rsplit_once('/').expect("a slash");
                let blob = server.call_at("GET", &format!("{folder}/{location}"), &[], b"").await;
                assert_eq!(
                    (blob.status().as_u16(), &blob.body()[..]),
                    (200, name.as_bytes()),
                    "{path}"
                );
                assert!(location.ends_with(query), "{location}");
            }
        }
    });
}

#[test]
fn a_snapshot_has_a_valid_offset_and_is_immutable() {
    with_server(async |server: &Server| {
        let nowhere = publish(server, 0, b"x").await;
        assert_error(&nowhere, 404, "stream_not_found");
        create_ten_bytes(server).await;
        published(server, 4, b"four").await;
        published(server, 4, b"four").await;
        let table: [(u64, &[u8], u16, &str); 3] = [
            (11, b"x", 409, "snapshot_beyond_tail"),
            (3, b"x", 409, "snapshot_older"),
            (4, b"five", 409, "snapshot_exists"),
        ];
        for (offset, blob, status, expected) in table {
            let answer = publish(server, offset, blob).await;
            assert_eq!((answer.status().as_u16(), code(&answer).as_str()), (status, expected));
        }
        for offset in ["04", "-1", "now", "x"] {
            let bad = server
                .call_at("PUT", &format!("/demo/log/snapshot/{offset}"), &JSON, b"x")
                .await;
            assert_eq!(
                (bad.status().as_u16(), code(&bad).as_str()),
                (400, "bad_offset"),
                "{offset}"
            );
        }
        // Conditional on there being none yet.
        let first = [JSON[0], ("if-none-match", "*")];
        for (offset, status) in [(4, 412), (7, 204), (7, 412)] {
            let answer = server.call_at("PUT", &at("snapshot", offset), &first, b"four").await;
            assert_eq!(answer.status(), status, "{offset}");
        }
        let bad = [("content-type", "nonsense")];
        let bad = server.call_at("PUT", &at("snapshot", 4), &bad, b"x").await;
        assert_error(&bad, 400, "bad_content_type");
        let still = server.call_at("GET", &at("snapshot", 7), &[], b"").await;
        assert_eq!(still.body(), "four");
    });
}

#[test]
fn a_snapshot_of_a_json_stream_lies_between_messages() {
    with_server(async |server: &Server| {
        assert_eq!(server.call("PUT", "demo/log", &JSON, b"[11,22]").await.status(), 201);
        let inside = publish(server, 2, b"x").await;
        assert_error(&inside, 400, "bad_offset");
        published(server, 3, b"{}").await;
        let inside = server.call_at("PUT", &at("retention", 2), &[], b"").await;
        assert_error(&inside, 400, "bad_offset");

        assert_eq!(
            server
                .call("POST", "demo/log", &JSON, b" [ {\"a\": [1, 2]}, \"--x\\r\\n\" ]")
                .await
                .status(),
            204
        );
        let (_, parts) = bootstrap(server).await;
        let json = "application/json";
        let expected = [
            (json, "{}"),
            (json, "22"),
            (json, "{\"a\":[1,2]}"),
            (json, "\"--x\\r\\n\""),
        ];
        assert_eq!(parts, owned(&expected));
    });
}

/// `tests/memory/snapshot.rs` measures the memory it takes.
#[test]
fn a_snapshot_is_stored_in_parts_and_read_whole() {
    let small = |config: &mut node::config::Config| {
        config.http.snapshot_part = 4 << 10;
        config.http.max_snapshot = 512 << 10;
    };
    with_config(small, async |server: &Server| {
        create_ten_bytes(server).await;
        let blob = check_long_blob(server).await;
        published(server, 10, &blob[..4096]).await;
        let back = server.call_at("GET", &at("snapshot", 10), &[], b"").await;
        assert!(back.body() == &blob[..4096], "{} bytes", back.body().len());

        server.append("demo/log", b"x").await;
        let large = publish(server, 11, &vec![b'x'; (512 << 10) + 1]).await;
        assert_error(&large, 413, "body_too_large");
        // Without a content length, the limit is noticed during the upload.
        let mut head = format!(
            "PUT {} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n",
            at("snapshot", 11)
        );
        for _ in 0..140 {
            head.push_str(&format!("1000\r\n{}\r\n", "x".repeat(4096)));
        }
        head.push_str("0\r\n\r\n");
        let received = server.raw(head.as_bytes(), Duration::from_secs(2)).await;
        assert!(received.starts_with("HTTP/1.1 413"), "{received}");
        let newest = server.call_at("GET", "/demo/log/snapshot", &[], b"").await;
        assert_eq!(
            header(newest.headers(), "stream-snapshot-offset"),
            "00000000000000000010"
        );
    });
}

#[test]
fn large_bodies_and_snapshot_parts_are_uploaded_before_the_log() {
    let small = |config: &mut node::config::Config| {
        config.cold.backend = node::config::ColdBackend::Local;
        config.cold.reference = 64 << 10;
        config.http.snapshot_part = 4 << 10;
    };
    with_config(small, async |server: &Server| {
        create_ten_bytes(server).await;
        check_long_blob(server).await;
        server.append("demo/log", &vec![b'x'; 70_000]).await;
        server.append("demo/log", b"small").await;
        // One append and four parts of the snapshot; the last part goes through the log.
        assert_eq!(server.metric("holdfast_cold_ahead_total").await, 5);
    });
}

#[test]
fn an_interrupted_upload_leaves_nothing_behind() {
    let hasty = |config: &mut node::config::Config| {
        config.http.snapshot_part = 1 << 10;
        config.http.stall_timeout = Duration::from_millis(200);
        config.http.request_deadline = Duration::from_secs(1);
    };
    with_config(hasty, async |server: &Server| {
        create_ten_bytes(server).await;
        let name = StreamName::flat("demo/log").expect("legal");
        let uploads = || {
            let groups = server.node.groups();
            let group = node::stream::group_of(&name, groups.count());
            groups.view(group).uploads().len()
        };
        let head = format!(
            "PUT {} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10000\r\n\r\n",
            at("snapshot", 4)
        );
        let half = [head.as_bytes(), &[b'x'; 5000][..]].concat();
        // One client disconnects, one stalls.
        let stream = server.connect_and_send(&half).await;
        rt::sleep(Duration::from_millis(50)).await;
        drop(stream);
        let mut stream = server.connect_and_send(&half).await;
        let received = read_until_silence(&mut stream, Duration::from_secs(2)).await;
        assert!(received.starts_with("HTTP/1.1 408"), "{received}");

        let newest = server.call_at("GET", "/demo/log/snapshot", &[], b"").await;
        assert_error(&newest, 404, "snapshot_not_found");
        for _ in 0..100 {
            if uploads() == 0 {
                return;
            }
            rt::sleep(Duration::from_millis(50)).await;
        }
        panic!("{} uploads are left", uploads());
    });
}

#[test]
fn a_slow_upload_succeeds() {
    let hasty = |config: &mut node::config::Config| {
        config.http.stall_timeout = Duration::from_millis(600);
        config.http.request_deadline = Duration::from_millis(600);
    };
    with_config(hasty, async |server: &Server| {
        create_ten_bytes(server).await;
        let head = format!(
            "PUT {} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 30000\r\nConnection: close\r\n\r\n",
            at("snapshot", 4)
        );
        let mut stream = server.connect_and_send(head).await;
        for _ in 0..30 {
            rt::sleep(Duration::from_millis(100)).await;
            stream.write_all(&[b'x'; 1000]).await.expect("sent");
        }
        let received = read_until_silence(&mut stream, Duration::from_secs(2)).await;
        assert!(received.starts_with("HTTP/1.1 204"), "{received}");
    });
}

#[test]
fn a_stream_can_be_trimmed_up_to_its_snapshot() {
    with_server(async |server: &Server| {
        create_ten_bytes(server).await;
        let kept = server.call_at("PUT", &at("retention", 4), &[], b"").await;
        assert_error(&kept, 409, "no_snapshot");
        published(server, 6, b"six").await;
        let kept = server.call_at("PUT", &at("retention", 7), &[], b"").await;
        assert_error(&kept, 409, "no_snapshot");
        let trimmed = server.call_at("PUT", &at("retention", 4), &[], b"").await;
        assert_eq!(trimmed.status(), 204);
        assert_eq!(
            header(trimmed.headers(), "stream-earliest-offset"),
            "00000000000000000004"
        );

        let gone = server
            .call("GET", "demo/log?offset=00000000000000000003", &[], b"")
            .await;
        assert_error(&gone, 410, "offset_trimmed");
        assert_eq!(header(gone.headers(), "stream-earliest-offset"), "00000000000000000004");
        assert_eq!(server.read_rest("demo/log").await, "456789");
        let late = publish(server, 3, b"x").await;
        assert_error(&late, 410, "offset_trimmed");
        let (_, parts) = bootstrap(server).await;
        assert_eq!(parts, owned(&[("application/json", "six"), ("text/plain", "6789")]));
    });
}

#[test]
fn publishing_a_snapshot_can_trim_the_stream() {
    let trims = |config: &mut node::config::Config| config.http.on_snapshot = OnSnapshot::Trim;
    with_config(trims, async |server: &Server| {
        create_ten_bytes(server).await;
        published(server, 4, b"four").await;
        assert_eq!(server.read_rest("demo/log").await, "456789");
        let gone = server
            .call("GET", "demo/log?offset=00000000000000000000", &[], b"")
            .await;
        assert_eq!(gone.status(), 410);
        published(server, 10, b"ten").await;
        let (answer, parts) = bootstrap(server).await;
        assert_eq!(parts, owned(&[("application/json", "ten")]));
        assert_eq!(
            header(answer.headers(), "stream-snapshot-offset"),
            "00000000000000000010"
        );
    });
}

#[test]
fn a_bootstrap_has_the_snapshot_and_a_part_for_each_later_append() {
    with_server(async |server: &Server| {
        let nowhere = server.call_at("GET", "/demo/log/bootstrap", &[], b"").await;
        assert_error(&nowhere, 404, "stream_not_found");
        create_ten_bytes(server).await;
        let (text, none) = ("text/plain", "application/octet-stream");
        let (answer, parts) = bootstrap(server).await;
        assert_eq!(
            parts,
            owned(&[(none, ""), (text, "012"), (text, "3"), (text, "456789")])
        );
        assert_eq!(header(answer.headers(), "stream-snapshot-offset"), "none");
        assert_eq!(header(answer.headers(), "stream-next-offset"), "00000000000000000010");
        assert_eq!(header(answer.headers(), "stream-up-to-date"), "true");
        assert_eq!(header(answer.headers(), "cache-control"), "no-store");

        // The boundary of a response can't be predicted.
        let known = header(answer.headers(), "content-type")
            .split_once('=')
            .expect("a boundary")
            .1;
        let forged = format!("\r\n--{known}\r\nContent-Type: a/b\r\n\r\nforged\r\n--{known}--\r\n");
        server.append("demo/log", forged.as_bytes()).await;
        // An append of several chunks, one of exactly a chunk, and one behind them.
        let long = "l".repeat(600 << 10);
        let chunk = "c".repeat(256 << 10);
        for body in [&long, &chunk, "end"] {
            server.append("demo/log", body.as_bytes()).await;
        }
        published(server, 4, b"four").await;
        let closing = [("stream-closed", "true")];
        assert_eq!(server.call("POST", "demo/log", &closing, b"").await.status(), 204);
        let (answer, parts) = bootstrap(server).await;
        assert_eq!(header(answer.headers(), "stream-closed"), "true");
        assert_eq!(
            header(answer.headers(), "stream-snapshot-offset"),
            "00000000000000000004"
        );
        let json = "application/json";
        let expected = [
            (json, "four"),
            (text, "456789"),
            (text, &forged),
            (text, &long),
            (text, &chunk),
            (text, "end"),
        ];
        assert!(
            parts == owned(&expected),
            "{:?}",
            parts.iter().map(|(_, part)| part.len()).collect::<Vec<_>>()
        );

        let live = server.call_at("GET", "/demo/log/bootstrap?live=sse", &[], b"").await;
        assert_error(&live, 400, "bad_live");
        // A snapshot inside an append: the first part is the rest of that append.
        published(server, 6, b"six").await;
        assert_eq!(
            bootstrap(server).await.1[1],
            ("text/plain".to_owned(), "6789".to_owned())
        );
    });
}

#[test]
fn a_bootstrap_has_a_part_for_each_small_append() {
    with_server(async |server: &Server| {
        server.create("demo/log").await;
        let mut expected = vec![("application/octet-stream".to_owned(), String::new())];
        for number in 0..300 {
            let body = format!("{number},");
            server.append("demo/log", body.as_bytes()).await;
            expected.push(("text/plain".to_owned(), body));
        }
        assert_eq!(bootstrap(server).await.1, expected);
    });
}

#[test]
fn the_flat_route_has_no_snapshots() {
    with_server(async |server: &Server| {
        for name in ["demo/log/snapshot", "demo/log/bootstrap"] {
            server.create(name).await;
            server.append(name, b"x").await;
            assert_eq!(server.read_rest(name).await, "x");
        }
        let none = server.call_at("GET", "/demo/log/snapshot", &TEXT, b"").await;
        assert_error(&none, 404, "stream_not_found");
    });
}

#[test]
fn an_impossible_snapshot_is_refused_before_its_body_is_read() {
    with_server(async |server: &Server| {
        create_ten_bytes(server).await;
        // The previous incarnation was longer.
        server.append("demo/log", b"more").await;
        let past = format!("{:020}", 14);
        published(server, 14, b"of another incarnation").await;
        assert_eq!(server.call_at("DELETE", "/demo/log", &[], b"").await.status(), 204);
        create_ten_bytes(server).await;
        let two = format!("{:016}_{:016}", 3, 11);
        let huge = format!("{0}_{0}", "9".repeat(16));
        for (offset, status, expected) in [
            ("00000000000000000011", 409, "snapshot_beyond_tail"),
            (&past, 409, "snapshot_beyond_tail"),
            ("18446744073709551615", 409, "snapshot_beyond_tail"),
            ("18446744073709551616", 409, "snapshot_beyond_tail"),
            ("99999999999999999999", 409, "snapshot_beyond_tail"),
            (&two, 400, "bad_offset"),
            (&huge, 409, "snapshot_beyond_tail"),
            ("999999999999999999999", 400, "bad_offset"),
            ("0000000000000011", 400, "bad_offset"),
            ("0000000000000000001a", 400, "bad_offset"),
            ("-0000000000000000011", 400, "bad_offset"),
            ("%2B0000000000000000001", 400, "bad_offset"),
        ] {
            let path = format!("/demo/log/snapshot/{offset}");
            let answer = server.call_at("PUT", &path, &JSON, b"blob").await;
            assert_eq!(
                (answer.status().as_u16(), code(&answer).as_str()),
                (status, expected),
                "{offset}"
            );
            // Refused for its headers: the node neither waits for the body nor sends a 100.
            for more in ["Transfer-Encoding: chunked\r\n", "Content-Length: 1000000\r\n"] {
                for waits in ["", "Expect: 100-continue\r\n"] {
                    let head = format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\n{more}{waits}\r\n");
                    let mut connection = server.connect_and_send(&head).await;
                    if waits.is_empty() && more.starts_with('T') {
                        connection
                            .write_all(b"5\r\nhello\r\n")
                            .await
                            .expect("an open connection");
                    }
                    let received = read_until_silence(&mut connection, Duration::from_millis(1500)).await;
                    assert!(
                        received.starts_with(&format!("HTTP/1.1 {status}")),
                        "{head}: {received}"
                    );
                    assert!(received.contains(expected), "{head}: {received}");
                }
            }
        }
        let none = server.call_at("GET", "/demo/log/snapshot", &[], b"").await;
        assert_error(&none, 404, "snapshot_not_found");
        // An existing offset without leading zeros.
        let inside = "/demo/log/snapshot/10";
        assert_eq!(server.call_at("PUT", inside, &JSON, b"blob").await.status(), 204);
    });
}

#[test]
fn a_snapshot_at_the_tail_is_up_to_date_and_ends_a_closed_stream() {
    with_server(async |server: &Server| {
        let flags = async |path: &str| {
            let response = server.call_at("GET", path, &[], b"").await;
            assert_eq!(response.status(), 200);
            ["stream-up-to-date", "stream-closed"].map(|name| header(response.headers(), name) == "true")
        };
        create_ten_bytes(server).await;
        published(server, 10, b"[]").await;
        assert_eq!(flags(&at("snapshot", 10)).await, [true, false]);
        let close = [TEXT[0], ("stream-closed", "true")];
        assert_eq!(server.call("POST", "demo/log", &close, b"x").await.status(), 204);
        assert_eq!(flags(&at("snapshot", 10)).await, [false, false]);
        assert_eq!(flags("/demo/log/bootstrap").await, [true, true]);
        published(server, 11, b"[]").await;
        assert_eq!(flags(&at("snapshot", 11)).await, [true, true]);
    });
}

/// Status, error code or body, and the headers that do not depend on the time.
fn summary(answer: &Response<Bytes>) -> (u16, Bytes, Vec<String>) {
    let headers = answer.headers().iter().filter(|(name, _)| name.as_str() != "date");
    let headers = headers.map(|(name, value)| format!("{name}: {value:?}"));
    (answer.status().as_u16(), answer.body().clone(), headers.collect())
}

#[test]
fn both_route_forms_respond_alike() {
    with_server(async |server: &Server| {
        create_ten_bytes(server).await;
        let table = [
            ("GET", "snapshot", None, 404),
            ("PUT", "snapshot", None, 405),
            ("PUT", "snapshot", Some("11"), 409),
            ("PUT", "snapshot", Some("now"), 400),
            ("PUT", "retention", Some("4"), 409),
            ("PUT", "snapshot", Some("4"), 204),
            ("GET", "snapshot", Some("4"), 200),
            ("HEAD", "snapshot", Some("4"), 200),
            ("GET", "snapshot", Some("3"), 404),
            ("DELETE", "snapshot", Some("4"), 409),
            ("GET", "retention", Some("4"), 405),
            ("PUT", "retention", Some("4"), 204),
            ("PUT", "snapshot", Some("3"), 410),
            ("POST", "bootstrap", None, 405),
        ];
        for (method, resource, offset, status) in table {
            let suffix = |separator| offset.map_or(String::new(), |offset| format!("{separator}{offset}"));
            let alias = format!("/v1/{resource}/demo/log{}", suffix("?offset="));
            let first = server.call_at(method, &alias, &JSON, b"").await;
            let second = server
                .call_at(method, &format!("/demo/log/{resource}{}", suffix("/")), &JSON, b"")
                .await;
            assert_eq!(first.status(), status, "{method} {alias}: {:?}", first.body());
            assert_eq!(summary(&first), summary(&second), "{method} {alias}");
            let has_token = first.headers().contains_key("stream-incarnation");
            assert_eq!(has_token, !matches!(status, 400 | 405), "{method} {alias}");
        }
        let alias = server.call_at("GET", "/v1/bootstrap/demo/log", &[], b"").await;
        assert_eq!(parts(&alias), bootstrap(server).await.1);
        for (method, target, expected) in [
            ("PUT", "/v1/retention/demo/log", "missing_offset"),
            ("GET", "/v1/snapshot/demo/log?offset=", "bad_offset"),
            ("GET", "/v1/snapshot/demo//log", "bad_path"),
            ("GET", "/v1/bootstrap/demo/other", "stream_not_found"),
        ] {
            assert_eq!(
                code(&server.call_at(method, target, &[], b"").await),
                expected,
                "{target}"
            );
        }
    });
}

#[test]
fn a_stream_of_any_name_has_snapshots() {
    with_server(async |server: &Server| {
        for name in ["a", "a/b/snapshot", "a/b%20c/%E2%82%AC"] {
            server.create(name).await;
            let path = format!("/v1/snapshot/{name}");
            let stored = server
                .call_at("PUT", &format!("{path}?offset=0"), &TEXT, name.as_bytes())
                .await;
            assert_eq!(stored.status(), 204);
            let newest = server
                .call_at("GET", &format!("{path}?consistency=local"), &[], b"")
                .await;
            let location = header(newest.headers(), "location");
            assert_eq!(positions(location), "?offset=00000000000000000000&consistency=local");
            assert_eq!(
                server
                    .call_at("GET", &format!("{path}{location}"), &[], b"")
                    .await
                    .body(),
                name
            );
        }
    });
}

#[test]
fn a_read_at_offset_snapshot_continues_after_the_snapshot() {
    with_server(async |server: &Server| {
        create_ten_bytes(server).await;
        // The offset of a new snapshot, then the body, its type, and the next offset.
        let table = [
            (None, "0123456789", "text/plain", 10),
            (Some(4), "[4]", "application/json", 4),
            (Some(10), "[10]", "application/json", 10),
        ];
        for (snapshot, body, content_type, next) in table {
            if let Some(offset) = snapshot {
                published(server, offset, body.as_bytes()).await;
            }
            let answer = server.call("GET", "demo/log?offset=snapshot", &[], b"").await;
            let headers = answer.headers();
            assert_eq!((answer.status().as_u16(), &answer.body()[..]), (200, body.as_bytes()));
            assert_eq!(header(headers, "content-type"), content_type);
            assert_eq!(header(headers, "cache-control"), "no-store");
            assert_eq!(header(headers, "stream-next-offset"), format!("{next:020}"));
            assert_eq!(headers.contains_key("stream-up-to-date"), snapshot.is_none());
            if let Some(offset) = snapshot {
                assert_eq!(header(headers, "stream-offset"), format!("{offset:020}"));
            }
        }
        let live = server.call("GET", "demo/log?offset=snapshot&live=sse", &[], b"").await;
        assert_eq!(code(&live), "bad_live");
        let tag = server.call("HEAD", "demo/log", &[], b"").await;
        let if_match = [("if-match", header(tag.headers(), "etag"))];
        let conditional = server.call("GET", "demo/log?offset=snapshot", &if_match, b"").await;
        assert_eq!(
            code(&conditional),
            "precondition_failed",
            "a snapshot has no entity tag"
        );
    });
}

#[test]
fn snapshot_requests_are_bound_to_an_incarnation() {
    with_server(async |server: &Server| {
        let token = async || {
            let head = server.call("HEAD", "demo/log", &[], b"").await;
            header(head.headers(), "stream-incarnation").to_owned()
        };
        create_ten_bytes(server).await;
        let old = token().await;
        assert_eq!(server.call("DELETE", "demo/log", &[], b"").await.status(), 204);
        create_ten_bytes(server).await;
        let new = token().await;
        let plain = server.call_at("GET", "/demo/log/bootstrap", &[], b"").await;
        assert_eq!(header(plain.headers(), "stream-snapshot-offset"), "none");

        let table = [
            ("PUT", "/v1/snapshot/demo/log?offset=4", 204),
            ("PUT", "/demo/log/snapshot/4", 204),
            ("GET", "/v1/snapshot/demo/log?offset=4", 200),
            ("DELETE", "/demo/log/snapshot/4", 409),
            ("PUT", "/v1/retention/demo/log?offset=4", 204),
            ("GET", "/v1/snapshot/demo/log", 307),
            ("GET", "/v1/bootstrap/demo/log", 200),
            ("GET", "/v1/stream/demo/log?offset=snapshot", 200),
        ];
        for (method, target, status) in table {
            let (old, new) = (Some(old.as_str()), Some(new.as_str()));
            let mut cases = vec![(old, None, 412), (new, None, status)];
            if target.ends_with('4') {
                cases.extend([(None, old, 412), (new, old, 412), (old, new, 412), (None, new, status)]);
            }
            for (in_header, in_offset, expected) in cases {
                let headers: Vec<_> = in_header
                    .map(|token| ("stream-incarnation", token))
                    .into_iter()
                    .collect();
                let target = in_offset.map_or(target.to_owned(), |token| format!("{target}~{token}"));
                let answer = server.call_at(method, &target, &headers, b"").await;
                assert_eq!(answer.status(), expected, "{method} {target} {headers:?}");
                assert_eq!(Some(header(answer.headers(), "stream-incarnation")), new, "{target}");
            }
        }
        let newest = server.call_at("GET", "/v1/snapshot/demo/log", &[], b"").await;
        let offset = format!("{:020}~{new}", 4);
        assert_eq!(newest.headers()["stream-snapshot-offset"], offset);
        assert_eq!(header(newest.headers(), "location"), format!("?offset={offset}"));
    });
}
