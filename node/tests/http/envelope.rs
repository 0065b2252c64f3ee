//! Messages with their offsets and commit times.

use std::{io::Read as _, time::Duration};

use net::rng::RngSource;
use node::config::Config;

use crate::{
    live::Events,
    pages::fixture::{BINARY, JSON, offset, with_fixture},
    server::{assert_error, header, parsed},
};

#[test]
fn envelopes_keep_their_offsets_and_times_through_tiering_forks_trims_and_restarts() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut rng = RngSource::from_seed(3).stream("records");
            let models = fixture.aged_streams(JSON, &mut rng).await;
            for is_restarted in [false, true] {
                if is_restarted {
                    fixture.tier().await;
                    let small = |config: &mut Config| (config.cache.tail, config.cache.read_piece) = (0, 4096);
                    fixture.restart(small).await;
                }
                for model in &models {
                    let (middle, tail) = (model.boundary(model.records.len() / 2), model.tail());
                    let queries = [
                        (format!("offset={}", model.earliest()), model.earliest(), tail),
                        (
                            format!("tail=9&before={middle}"),
                            model.page_start(middle, 9, u64::MAX),
                            middle,
                        ),
                        // The limit counts stored bytes, and the last message is completed.
                        (
                            format!("offset={}&max_bytes=2", model.boundary(3)),
                            model.boundary(3),
                            model.boundary(4),
                        ),
                        ("offset=now".to_owned(), tail, tail),
                    ];
                    for (query, start, end) in queries {
                        let response = fixture.get(model, &format!("envelope=true&{query}")).await;
                        assert!(
                            parsed(response.body()) == model.envelopes(start, end),
                            "{} {query}",
                            model.path
                        );
                        assert_eq!(offset(&response, "stream-next-offset"), end);
                    }
                }
            }
        },
    );
}

#[test]
fn a_fork_inside_a_long_append_inherits_its_time() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut source = fixture.create("source", JSON).await;
            fixture.set_clock(5);
            fixture
                .append(&mut source, &["1", &format!("\"{}\"", "x".repeat(600_000))])
                .await;
            fixture.set_clock(9);
            let mut fork = fixture.fork(&source, "fork", 2).await;
            fixture.append(&mut fork, &["2"]).await;
            let response = fixture.get(&fork, "envelope=true").await;
            assert_eq!(parsed(response.body()), fork.envelopes(0, 4));
        },
    );
}

#[test]
fn tiny_messages_are_sent_in_bounded_frames() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("tiny", JSON).await;
            fixture.append(&mut model, &["1"; 20_000]).await;
            // With HTTP/1.1, each frame of the body is one chunk.
            let request =
                "GET /v1/stream/chat/tiny?envelope=true HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
            let response = fixture.server.raw(request.as_bytes(), Duration::from_secs(20)).await;
            let (_, chunked) = response.split_once("\r\n\r\n").expect("a head");
            let chunks: Vec<&str> = chunked.split("\r\n").skip(1).step_by(2).collect();
            assert!(chunks.iter().all(|chunk| chunk.len() < 66 << 10));
            assert!(parsed(chunks.concat().as_bytes()) == model.envelopes(0, model.tail()));
        },
    );
}

#[test]
fn an_enveloped_response_is_a_representation_of_its_own() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("json", JSON).await;
            fixture.append(&mut model, &["12345"; 200]).await;
            let (plain, enveloped) = (
                fixture.get(&model, "").await,
                fixture.get(&model, "envelope=true").await,
            );
            assert!(!enveloped.headers().contains_key("content-length"));
            let (plain_tag, tag) = (header(plain.headers(), "etag"), header(enveloped.headers(), "etag"));
            assert_eq!(tag, format!("{}:e\"", plain_tag.trim_end_matches('"')));
            let server = &fixture.server;
            for (path, condition, status) in [
                ("chat/json?envelope=true", ("if-none-match", tag), 304),
                ("chat/json?envelope=true", ("if-none-match", plain_tag), 200),
                ("chat/json?envelope=true", ("if-match", tag), 200),
                ("chat/json?envelope=true", ("if-match", plain_tag), 412),
                ("chat/json", ("if-none-match", tag), 200),
            ] {
                let response = server.call("GET", path, &[condition], b"").await;
                assert_eq!(response.status(), status, "{path} {condition:?}");
            }

            let gzip = [("accept-encoding", "gzip")];
            let compressed = server.call("GET", "chat/json?envelope=true", &gzip, b"").await;
            let mut body = Vec::new();
            let mut decoder = flate2::read::GzDecoder::new(&compressed.body()[..]);
            decoder.read_to_end(&mut body).expect("gzip");
            assert!(body == enveloped.body()[..]);

            for (tag, status) in [(tag, 412), (plain_tag, 204)] {
                let headers = [("content-type", JSON), ("if-match", tag)];
                assert_eq!(server.call("POST", "chat/json", &headers, b"1").await.status(), status);
            }

            fixture.create("bytes", BINARY).await;
            let response = server.call("GET", "chat/bytes?envelope=true", &[], b"").await;
            assert_error(&response, 400, "bad_query");
        },
    );
}

#[test]
fn live_readers_with_and_without_envelopes_get_their_own_events() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("json", JSON).await;
            fixture.append(&mut model, &["1", "2"]).await;
            let mut readers = Vec::new();
            for is_enveloped in [true, false, true] {
                let path = format!("chat/json?tail=1&live=sse&envelope={is_enveloped}");
                readers.push((Events::open(&fixture.server, &path).await, is_enveloped));
            }
            let mut start = 2;
            // The last event is too large to be shared.
            for next in [&["3", "4"][..], &["5"; 10_000], &[]] {
                for (events, is_enveloped) in &mut readers {
                    let expected = match is_enveloped {
                        true => model.envelopes(start, model.tail()),
                        false => parsed(model.body(start, model.tail())),
                    };
                    assert!(
                        parsed(events.data_and_control().await.0.as_bytes()) == expected,
                        "at {start}"
                    );
                }
                let polled = fixture
                    .get(&model, &format!("offset={start}&live=long-poll&envelope=true"))
                    .await;
                assert!(parsed(polled.body()) == model.envelopes(start, model.tail()));
                start = model.tail();
                if !next.is_empty() {
                    fixture.advance_clock(10);
                    fixture.append(&mut model, next).await;
                }
            }
        },
    );
}
