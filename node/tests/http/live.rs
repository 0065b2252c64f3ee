//! Live reads: every byte once, in order, and the end.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use http::Response;
use net::{
    rt::{self, Instant},
    serve::Pieces,
};
use node::config::Config;
use serde_json::Value;

use crate::{
    server::{Server, TEXT, assert_error, header, offset, positions, with_config, with_server, within},
    three_nodes::{end, three},
};

const SHORT: Duration = Duration::from_millis(300);
const LONG: Duration = Duration::from_secs(15);
const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
const CLOSE: [(&str, &str); 2] = [("content-type", "text/plain"), ("stream-closed", "true")];

/// The events of one connection, with [`positions`] for their offsets.
pub(crate) struct Events {
    answer: Response<Pieces>,
    unread: Vec<u8>,
    /// The `id` of the last event.
    id: String,
    /// What an event source would send as `Last-Event-ID`.
    pub(crate) last_event_id: String,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Event {
    Data(String),
    Control(Value),
    Beat,
    /// The response ended normally.
    End,
}

impl Events {
    pub(crate) async fn open(server: &Server, path: &str) -> Self {
        Self::of(server.open(path).await)
    }

    pub(crate) fn of(answer: Response<Pieces>) -> Self {
        assert_eq!(answer.status(), 200);
        assert_eq!(header(answer.headers(), "content-type"), "text/event-stream");
        let is_authenticated = header(answer.headers(), "vary").contains("authorization");
        let caching = if is_authenticated {
            "private, no-cache, no-transform"
        } else {
            "no-cache, no-transform"
        };
        assert_eq!(header(answer.headers(), "cache-control"), caching);
        // Without this header, nginx buffers events.
        assert_eq!(header(answer.headers(), "x-accel-buffering"), "no");
        Self {
            answer,
            unread: Vec::new(),
            id: String::new(),
            last_event_id: String::new(),
        }
    }

    pub(crate) async fn next(&mut self) -> Event {
        loop {
            if let Some(block) = self.take_block() {
                let (id, received) = parse_event(&block);
                if received != Event::Beat {
                    self.last_event_id = id;
                    assert!(self.last_event_id.contains('~'), "{block}");
                }
                let (id, received) = parse_event(&positions(&block));
                self.id = id;
                return received;
            }
            match self.answer.body_mut().next(LONG).await.expect("a piece or the end") {
                Some(piece) => self.unread.extend_from_slice(&piece),
                None => return Event::End,
            }
        }
    }

    /// Removes the next block of lines, if it is complete.
    fn take_block(&mut self) -> Option<String> {
        let end = self.unread.windows(2).position(|two| two == b"\n\n")?;
        let block = String::from_utf8(self.unread[..end].to_vec()).expect("text");
        self.unread.drain(..end + 2);
        Some(block)
    }

    /// A data event and the control event that must follow it, both with the same id.
    pub(crate) async fn data_and_control(&mut self) -> (String, Value) {
        let data = self.next().await;
        let id = self.id.clone();
        match (data, self.next().await) {
            (Event::Data(data), Event::Control(control)) => {
                assert_eq!(
                    [&id, &self.id],
                    [control["streamNextOffset"].as_str().expect("text"); 2]
                );
                (data, control)
            }
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn control(&mut self) -> Value {
        match self.next().await {
            Event::Control(control) => control,
            other => panic!("{other:?}"),
        }
    }
}

/// Splits an event into its id and content.
fn parse_event<'a>(event: &'a str) -> (String, Event) {
    if event.starts_with(':') {
        return (String::new(), Event::Beat);
    }
    let mut lines = event.split('\n');
    let id = lines
        .next_back()
        .and_then(|line| line.strip_prefix("id: "))
        .expect("an id");
    let kind = lines.next().expect("a line");
    let data = |line: &'a str| line.strip_prefix("data:").expect("data");
    let lines: Vec<&str> = lines
        .map(data)
        .map(|line| line.strip_prefix(' ').unwrap_or(line))
        .collect();
    let received = match kind {
        "event: data" => Event::Data(lines.join("\n")),
        "event: control" => Event::Control(serde_json::from_str(&lines.concat()).expect("JSON")),
        other => panic!("{other}"),
    };
    (id.to_owned(), received)
}

fn long_poll(at: u64) -> String {
    format!("s?offset={}&live=long-poll", offset(at))
}

fn with_short_polls<T>(test: impl AsyncFnOnce(&Server) -> T) -> T {
    with_config(|config| config.http.long_poll_timeout = SHORT, test)
}

#[test]
fn a_long_poll_waits_only_at_the_tail() {
    with_config(
        |config| config.http.long_poll_timeout = LONG,
        async |server: &Server| {
            server.create("s").await;
            server.append("s", b"one").await;
            let there = server.call("GET", "s?offset=-1&live=long-poll", &[], b"").await;
            assert_eq!((there.status().as_u16(), &there.body()[..]), (200, &b"one"[..]));
            assert_eq!(header(there.headers(), "stream-next-offset"), offset(3));
            assert_eq!(header(there.headers(), "stream-up-to-date"), "true");
            assert!(!header(there.headers(), "stream-cursor").is_empty());
            for path in [long_poll(3), "s?offset=now&live=long-poll".to_owned()] {
                let before = server.read("s").await.len();
                let path = path.replace(&offset(3), &offset(before as u64));
                let appending = async {
                    rt::sleep(Duration::from_millis(50)).await;
                    server.append("s", b"two").await
                };
                let (answer, _) = join(server.call("GET", &path, &[], b""), appending).await;
                assert_eq!((answer.status().as_u16(), &answer.body()[..]), (200, &b"two"[..]));
                assert_eq!(
                    header(answer.headers(), "stream-next-offset"),
                    offset(before as u64 + 3)
                );
            }
        },
    );
}

#[test]
fn a_long_poll_is_204_after_its_timeout_and_at_once_when_closed() {
    with_short_polls(async |server: &Server| {
        server.create("s").await;
        server.append("s", b"one").await;
        let began = Instant::now();
        let nothing = server.call("GET", &long_poll(3), &[], b"").await;
        assert_eq!((nothing.status().as_u16(), nothing.body().len()), (204, 0));
        assert!(began.elapsed() >= SHORT);
        assert_eq!(header(nothing.headers(), "stream-next-offset"), offset(3));
        assert_eq!(header(nothing.headers(), "stream-up-to-date"), "true");
        assert_eq!(header(nothing.headers(), "stream-closed"), "");
        assert!(!header(nothing.headers(), "stream-cursor").is_empty());
    });
    with_config(
        |config| config.http.long_poll_timeout = LONG,
        async |server: &Server| {
            server.create("s").await;
            server.append("s", b"one").await;
            let closing = async {
                rt::sleep(Duration::from_millis(50)).await;
                server.call("POST", "s", &CLOSE, b"").await
            };
            let path = long_poll(3);
            let began = Instant::now();
            let (waiting, _) = join(server.call("GET", &path, &[], b""), closing).await;
            let again = server.call("GET", &path, &[], b"").await;
            for answer in [waiting, again] {
                assert_eq!(answer.status(), 204);
                assert_eq!(header(answer.headers(), "stream-closed"), "true");
                assert_eq!(header(answer.headers(), "stream-up-to-date"), "true");
            }
            assert!(began.elapsed() < LONG);
        },
    );
}

#[test]
fn a_cursor_is_greater_than_the_one_sent() {
    with_server(async |server: &Server| {
        server.create("s").await;
        server.append("s", b"one").await;
        let mut last = 0;
        for _ in 0..5 {
            let path = format!("s?offset=-1&live=long-poll&cursor={last}");
            let answer = server.call("GET", &path, &[], b"").await;
            let cursor: u128 = header(answer.headers(), "stream-cursor").parse().expect("digits");
            assert!(cursor > last);
            last = cursor;
        }
        let mut events = Events::open(server, &format!("s?offset=-1&live=sse&cursor={last}")).await;
        let mut peer = Events::open(server, "s?offset=-1&live=sse").await;
        peer.data_and_control().await;
        for word in ["one", "two", "three"] {
            let (data, control) = events.data_and_control().await;
            assert_eq!(data, word);
            let cursor: u128 = control["streamCursor"].as_str().expect("text").parse().expect("digits");
            assert!(cursor > last);
            assert_eq!(control["upToDate"], true);
            if word != "three" {
                let next = if word == "one" { "two" } else { "three" };
                server.append("s", next.as_bytes()).await;
                // Both get the same data, each with its own cursor.
                assert_eq!(peer.data_and_control().await.0, next);
            }
        }
    });
}

#[test]
fn live_readers_of_a_deleted_stream_never_see_the_next_one() {
    with_config(
        |config| config.http.long_poll_timeout = LONG,
        async |server: &Server| {
            for again in [false, true] {
                server.create("s").await;
                server.append("s", b"one").await;
                let mut events = Events::open(server, "s?offset=-1&live=sse").await;
                events.data_and_control().await;
                let path = long_poll(3);
                let deleting = async {
                    rt::sleep(Duration::from_millis(50)).await;
                    server.call("DELETE", "s", &[], b"").await;
                    if again {
                        server.call("PUT", "s", &TEXT, b"longer than before").await;
                    }
                };
                let (answer, ()) = join(server.call("GET", &path, &[], b""), deleting).await;
                assert_error(&answer, 404, "stream_not_found");
                assert_eq!(events.next().await, Event::End);
            }
        },
    );
}

#[test]
fn events_continue_until_the_stream_is_closed() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let mut events = Events::open(server, "s?offset=-1&live=sse").await;
        let control = events.control().await;
        assert_eq!(control["streamNextOffset"], offset(0));
        assert_eq!(control["upToDate"], true);
        for (number, body) in ["one", "two\nlines\r\n", "\r\revent: control\n\n"].iter().enumerate() {
            server.append("s", body.as_bytes()).await;
            let (data, control) = events.data_and_control().await;
            assert_eq!(data, body.replace("\r\n", "\n").replace('\r', "\n"), "{number}");
            assert_eq!(control["upToDate"], true);
        }
        server.call("POST", "s", &CLOSE, b"the end").await;
        let (data, control) = events.data_and_control().await;
        assert_eq!(data, "the end");
        assert_eq!(control["streamClosed"], true);
        assert_eq!(control["streamCursor"], Value::Null);
        assert_eq!(events.next().await, Event::End);
        let mut late = Events::open(server, "s?offset=now&live=sse").await;
        assert_eq!(late.control().await["streamClosed"], true);
        assert_eq!(late.next().await, Event::End);
    });
}

#[test]
fn a_close_without_a_body_ends_the_events() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let mut events = Events::open(server, "s?offset=now&live=sse").await;
        events.control().await;
        server.call("POST", "s", &CLOSE, b"").await;
        assert_eq!(events.control().await["streamClosed"], true);
        assert_eq!(events.next().await, Event::End);
    });
}

#[test]
fn the_last_data_and_the_close_are_sent_together() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let mut events = Events::open(server, "s?offset=now&live=sse").await;
        events.control().await;
        server.call("POST", "s", &CLOSE, b"the end").await;
        let piece = events
            .answer
            .body_mut()
            .next(LONG)
            .await
            .expect("a piece")
            .expect("a piece");
        let text = std::str::from_utf8(&piece).expect("text");
        assert!(text.contains("the end") && text.contains("streamClosed"), "{text}");
    });
}

#[test]
fn json_events_are_arrays_of_whole_messages() {
    with_config(
        |config| config.cache.read_piece = 4096,
        async |server: &Server| {
            server.call("PUT", "s", &JSON, b"[]").await;
            // The catch-up takes several events, and one message is longer than a piece.
            let long = format!("[{{\"n\":0}},\"{}\",1]", "x".repeat(10_000));
            server.call("POST", "s", &JSON, long.as_bytes()).await;
            let many = format!("[{}]", (2..2000).map(|n| n.to_string()).collect::<Vec<_>>().join(","));
            server.call("POST", "s", &JSON, many.as_bytes()).await;
            let mut events = Events::open(server, "s?offset=-1&live=sse").await;
            let (mut messages, mut count) = (Vec::new(), 0);
            loop {
                let (data, control) = events.data_and_control().await;
                let Value::Array(some) = serde_json::from_str(&data).expect("JSON") else {
                    panic!("{data}");
                };
                messages.extend(some);
                count += 1;
                if control["upToDate"] == true {
                    break;
                }
                let path = format!("s?offset={}", control["streamNextOffset"].as_str().expect("text"));
                assert_eq!(server.call("GET", &path, &[], b"").await.status(), 200);
            }
            assert!(count >= 3, "{count}");
            assert_eq!(messages.len(), 2001);
            server.call("POST", "s", &JSON, b"{\"live\": [1, 2]}").await;
            assert_eq!(events.data_and_control().await.0, "[{\"live\":[1,2]}]");
        },
    );
}

#[test]
fn a_reader_that_lags_gets_every_byte_once() {
    for tail_cache in [0, 64 << 20] {
        with_config(
            |config| {
                config.cache.tail = tail_cache;
                config.cache.read_piece = 4096;
            },
            async |server: &Server| {
                server.create("s").await;
                let all: String = (0..30_000).map(|n| format!("{n}€ ")).collect();
                for piece in all.as_bytes().chunks(50_001) {
                    server.append("s", piece).await;
                }
                let mut events = Events::open(server, "s?offset=-1&live=sse").await;
                let mut gathered = String::new();
                let mut last = 0;
                while gathered.len() < all.len() {
                    let (data, control) = events.data_and_control().await;
                    gathered += &data;
                    let next: u64 = control["streamNextOffset"]
                        .as_str()
                        .expect("text")
                        .parse()
                        .expect("digits");
                    assert_eq!(next - last, data.len() as u64);
                    last = next;
                }
                assert_eq!(gathered, all);
                server.append("s", b"live").await;
                assert_eq!(events.data_and_control().await.0, "live");
            },
        );
    }
}

#[test]
fn binary_data_is_sent_as_base64() {
    with_server(async |server: &Server| {
        let bytes = [("content-type", "application/octet-stream")];
        server.call("PUT", "s", &bytes, &[0xff, 0xfe, 0xfd, 0]).await;
        let mut events = Events::open(server, "s?offset=-1&live=sse").await;
        assert_eq!(header(events.answer.headers(), "stream-sse-data-encoding"), "base64");
        assert_eq!(events.data_and_control().await.0, "//79AA==");
    });
}

#[test]
fn an_idle_event_stream_has_heartbeats_and_a_limited_lifetime() {
    let change = |config: &mut Config| {
        config.http.sse_heartbeat = Duration::from_millis(200);
        config.http.sse_lifetime = Duration::from_secs(1);
    };
    with_config(change, async |server: &Server| {
        server.create("s").await;
        let mut events = Events::open(server, "s?offset=-1&live=sse").await;
        events.control().await;
        let mut beats = 0;
        loop {
            match events.next().await {
                Event::Beat => beats += 1,
                Event::End => break,
                other => panic!("{other:?}"),
            }
        }
        assert!((3..=5).contains(&beats), "{beats}");
    });
}

#[test]
fn a_hundred_live_readers_get_everything_once_and_leave_nothing_behind() {
    with_config(
        |config| config.http.max_waiters = 100,
        async |server: &Server| {
            server.create("s").await;
            for round in 0..3 {
                let mut readers = Vec::new();
                for _ in 0..100 {
                    let mut events = Events::open(server, "s?offset=now&live=sse").await;
                    events.control().await;
                    readers.push(events);
                }
                let refused = server.call("GET", "s?offset=now&live=sse", &[], b"").await;
                assert_error(&refused, 503, "backpressure");
                for number in 0..20 {
                    server.append("s", format!("{round} {number}.").as_bytes()).await;
                }
                for events in &mut readers {
                    let mut gathered = String::new();
                    while !gathered.ends_with(" 19.") {
                        gathered += &events.data_and_control().await.0;
                    }
                    let expected: String = (0..20).map(|number| format!("{round} {number}.")).collect();
                    assert_eq!(gathered, expected);
                }
                drop(readers);
                // The node notices closed connections soon.
                while server
                    .call("GET", "s?offset=-1&live=long-poll", &[], b"")
                    .await
                    .status()
                    != 200
                {
                    rt::sleep(Duration::from_millis(10)).await;
                }
                rt::sleep(Duration::from_millis(200)).await;
            }
        },
    );
}

#[test]
fn a_shutdown_ends_live_reads() {
    with_config(
        |config| config.http.long_poll_timeout = LONG,
        async |server: &Server| {
            server.create("s").await;
            let mut events = Events::open(server, "s?offset=-1&live=sse").await;
            events.control().await;
            let polling = server.call("GET", "s?offset=now&live=long-poll", &[], b"");
            let ending = async {
                rt::sleep(Duration::from_millis(100)).await;
                let began = Instant::now();
                server.node.shutdown(LONG).await;
                began.elapsed()
            };
            let (answer, took) = join(polling, ending).await;
            assert_eq!(answer.status(), 204);
            assert!(took < LONG / 2, "{took:?}");
            assert_eq!(events.next().await, Event::End);
        },
    );
}

#[test]
fn live_readers_on_every_node_get_every_append() {
    within(async {
        let servers = three(|_| {}).await;
        for name in ["a", "b", "c", "d"] {
            servers[0].create(name).await;
            let path = format!("{name}?offset=-1&live=sse");
            let mut readers = Vec::new();
            for server in &servers {
                let mut events = Events::open(server, &path).await;
                events.control().await;
                readers.push(events);
            }
            for round in 0..6 {
                let body = format!("{round},");
                servers[round % 3].append(name, body.as_bytes()).await;
                for events in &mut readers {
                    assert_eq!(events.data_and_control().await.0, body);
                }
            }
        }
        end(servers).await;
    });
}

/// The data and the ids of all events of a finished response.
fn all_events(answer: &Response<Bytes>) -> (String, Vec<String>) {
    let (mut gathered, mut ids) = (String::new(), Vec::new());
    let body = std::str::from_utf8(answer.body()).expect("text");
    for event in body.split_terminator("\n\n") {
        let (id, received) = parse_event(event);
        match received {
            // Arrays are joined; text is concatenated.
            Event::Data(data) => gathered += &data,
            Event::Control(_) => {}
            other => panic!("{other:?}"),
        }
        ids.push(id);
    }
    (gathered, ids)
}

/// A browser's event source reconnects with the id of the last complete event.
#[test]
fn an_event_source_resumes_after_its_last_event_id_and_stops_at_the_end() {
    with_config(
        |config| config.cache.read_piece = 4096,
        async |server: &Server| {
            let text: String = (0..4000).map(|n| format!("{n}€\r\n")).collect();
            let numbers: Vec<String> = (0..4000).map(|n| n.to_string()).collect();
            let array = format!("[{}]", numbers.join(","));
            for (content_type, body) in [("text/plain", &text), ("application/json", &array)] {
                server.call("DELETE", "s", &[], b"").await;
                let closed = [("content-type", content_type), ("stream-closed", "true")];
                assert_eq!(server.call("PUT", "s", &closed, body.as_bytes()).await.status(), 201);
                let whole = server.call("GET", "s?offset=-1&live=sse", &[], b"").await;
                let (all, ids) = all_events(&whole);
                assert!(ids.len() >= 8, "{content_type}: {} events", ids.len());
                let (mut before, mut last) = (0, String::new());
                for event in std::str::from_utf8(whole.body())
                    .expect("text")
                    .split_terminator("\n\n")
                {
                    let (id, received) = parse_event(event);
                    if let Event::Data(data) = received {
                        before += data.len();
                    }
                    let back = [("last-event-id", id.as_str())];
                    let rest = server.call("GET", "s?offset=-1&live=sse", &back, b"").await;
                    if before == all.len() {
                        assert_eq!(
                            (rest.status().as_u16(), rest.body().len()),
                            (204, 0),
                            "{content_type} {id}"
                        );
                        assert_eq!(header(rest.headers(), "stream-closed"), "true");
                    } else {
                        assert!(all_events(&rest).0 == all[before..], "{content_type}: behind {id}");
                    }
                    last = id;
                }
                // Other clients get a control event with the end (protocol, 5.8).
                let end = server.call("GET", &format!("s?offset={last}&live=sse"), &[], b"").await;
                assert_eq!((end.status().as_u16(), all_events(&end).1.len()), (200, 1));
            }
        },
    );
}
