//! The last records of a stream, paging backwards, and reads from a time on.

mod cost;
pub(crate) mod fixture;
mod replicas;
mod since;

use std::time::Duration;

use net::{rng::RngSource, rt};
use node::{
    config::Config,
    service::Query,
    stream::{ReadPosition, StreamName, group_of},
};

use crate::{
    live::Events,
    server::{code, header},
};
use fixture::{BINARY, Fixture, JSON, Model, offset, with_fixture};

/// Reads a stream backwards, page by page.
async fn check_pages(fixture: &Fixture, model: &Model, count: usize, max_bytes: u64) {
    let (mut end, mut query) = (model.tail(), format!("tail={count}&max_bytes={max_bytes}"));
    while end > model.earliest() {
        let start = model.page_start(end, count, max_bytes);
        let page = fixture.check(model, &query, start, end).await;
        assert_eq!(header(page.headers(), "stream-up-to-date"), "true");
        (end, query) = (start, format!("tail={count}&max_bytes={max_bytes}&before={start:020}"));
    }
    fixture.check(model, &query, end, end).await;
}

#[test]
fn pages_tile_hot_cold_forked_and_trimmed_streams() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut rng = RngSource::from_seed(1).stream("records");
            let mut models = fixture.aged_streams(BINARY, &mut rng).await;
            models.extend(fixture.aged_streams(JSON, &mut rng).await);
            for model in &models {
                check_pages(fixture, model, 7, 1 << 30).await;
            }
            // Without the tail cache, and with little memory for a reader.
            let small = |config: &mut Config| (config.cache.tail, config.cache.read_piece) = (0, 4096);
            fixture.restart(small).await;
            for model in &models {
                for (count, max_bytes) in [(3, 1 << 30), (100_000, 1 << 30), (40, 5000)] {
                    check_pages(fixture, model, count, max_bytes).await;
                }
            }
        },
    );
}

#[test]
fn the_byte_limit_omits_the_oldest_records_and_never_cuts_one() {
    with_fixture(
        |config| config.http.max_read = 64 << 10,
        async |fixture| {
            for (name, content_type) in [("json", JSON), ("bytes", BINARY), ("text", "text/plain")] {
                let mut model = fixture.create(name, content_type).await;
                for message in ["1111", &"2".repeat(100_000), "3333", "4444"] {
                    fixture.append(&mut model, &[message]).await;
                }
                let [_, long, third, fourth, tail] = [0, 1, 2, 3, 4].map(|record| model.boundary(record));
                let table = [
                    ("tail=4".to_owned(), third, tail),
                    (format!("tail=4&max_bytes={}", tail - third), third, tail),
                    (format!("tail=4&max_bytes={}", tail - third - 1), fourth, tail),
                    ("tail=4&max_bytes=1".to_owned(), fourth, tail),
                    (format!("tail=4&before={third}"), long, third),
                ];
                for (query, start, end) in table {
                    fixture.check(&model, &query, start, end).await;
                }
            }
        },
    );
}

#[test]
fn before_ends_a_forward_read() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("json", JSON).await;
            fixture.append(&mut model, &["10", "20", "30", "40"]).await;
            for (query, start, end, up_to_date) in [
                ("before=9", 0, 9, "true"),
                ("offset=3&before=9&max_bytes=1", 3, 6, ""),
                ("offset=3&before=9&max_bytes=4", 3, 9, "true"),
                ("offset=9&before=9", 9, 9, "true"),
                ("offset=now&before=12", 12, 12, "true"),
                // An offset overrides `tail`.
                ("offset=3&tail=1&before=9", 3, 9, "true"),
                ("offset=-1&tail=1&before=9", 6, 9, "true"),
            ] {
                let response = fixture.check(&model, query, start, end).await;
                assert_eq!(header(response.headers(), "stream-up-to-date"), up_to_date, "{query}");
            }

            // An append may end inside a character, and so may a page.
            let mut text = fixture.create("text", "text/plain").await;
            fixture.append(&mut text, &["aé\r\nb"]).await;
            for end in [2, 4] {
                fixture.check(&text, &format!("before={end}"), 0, end).await;
                fixture.check(&text, &format!("tail=1&before={end}"), 0, end).await;
            }
        },
    );
}

#[test]
fn an_invalid_before_is_rejected_by_name() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("json", JSON).await;
            fixture.append(&mut model, &["10", "20", "30", "40"]).await;
            fixture.trim(&mut model, 3).await;
            for is_cold in [false, true] {
                if is_cold {
                    fixture.tier().await;
                    fixture.restart(|config| config.cache.tail = 0).await;
                }
                for (query, status, expected) in [
                    ("before=13", 400, "offset_beyond_tail"),
                    ("before=7", 400, "bad_offset"),
                    ("before=7&tail=2", 400, "bad_offset"),
                    ("before=7&tail=2&since=2030-01-01T00:00:00Z", 400, "bad_offset"),
                    ("before=9&offset=now", 400, "bad_query"),
                    ("before=0&tail=2", 410, "offset_trimmed"),
                ] {
                    let response = fixture
                        .server
                        .call("GET", &format!("chat/json?{query}"), &[], b"")
                        .await;
                    assert_eq!(
                        (response.status().as_u16(), code(&response).as_str()),
                        (status, expected),
                        "{query}"
                    );
                    let body = String::from_utf8_lossy(response.body());
                    assert!(status == 410 || body.contains("before"), "{query}: {body}");
                }
            }
        },
    );
}

#[test]
fn only_the_newest_page_of_a_closed_stream_is_closed() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut model = fixture.create("json", JSON).await;
            fixture.check(&model, "tail=5", 0, 0).await;
            fixture.append(&mut model, &["10", "20"]).await;
            let closed = fixture
                .server
                .call("POST", "chat/json", &[("stream-closed", "true")], b"")
                .await;
            assert_eq!(closed.status(), 204);
            for (query, start, end, closed) in [("tail=1", 3, 6, "true"), ("tail=1&before=3", 0, 3, "")] {
                let response = fixture.check(&model, query, start, end).await;
                assert_eq!(header(response.headers(), "stream-closed"), closed, "{query}");
            }
        },
    );
}

#[test]
fn a_short_page_outlives_a_trim_and_then_releases_its_data() {
    with_fixture(
        |config| config.cache.tail = 0,
        async |fixture| {
            let mut model = fixture.create("bytes", BINARY).await;
            for _ in 0..3 {
                fixture.append(&mut model, &["abc"]).await;
            }
            let stream = StreamName::in_bucket("chat", "bytes").expect("a name");
            let groups = fixture.server.node.groups();
            let view = groups.view(group_of(&stream, groups.count()));
            let deadline = rt::Instant::now() + Duration::from_secs(20);
            let mut query = Query::new(stream, ReadPosition::Start, false, deadline);
            query.window.tail = Some(3);
            let mut reading = fixture.server.node.read(query).await.expect("a page");
            let (incarnation, first) = (reading.plan().incarnation, reading.plan().start);

            // Once the data of a stream that was deleted later is collected, the trimmed data would be, too.
            fixture.trim(&mut model, 6).await;
            let in_same_group = |name: &String| {
                let name = StreamName::in_bucket("chat", name).expect("a name");
                group_of(&name, groups.count()) == group_of(&StreamName::from_parts("chat", "bytes"), groups.count())
            };
            let name = (0..)
                .map(|number| format!("other-{number}"))
                .take(1000)
                .find(in_same_group)
                .expect("a name");
            let mut other = fixture.create(&name, BINARY).await;
            fixture.append(&mut other, &["x"]).await;
            let row = view.row(&StreamName::from_parts("chat", &name)).expect("the index");
            let deleted = row.expect("a row").incarnation;
            assert_eq!(fixture.server.call("DELETE", &other.path, &[], b"").await.status(), 204);
            let collected = async |incarnation| {
                while view.time_at(incarnation, first).is_ok() {
                    rt::sleep(Duration::from_millis(10)).await;
                }
            };
            collected(deleted).await;
            assert_eq!(reading.next().await.expect("the page"), "abcabcabc");
            drop(reading);
            collected(incarnation).await;
        },
    );
}

#[test]
fn a_live_read_starts_at_the_last_records_and_continues() {
    let small = |config: &mut Config| (config.cache.tail, config.cache.read_piece) = (0, 4096);
    with_fixture(small, async |fixture| {
        let mut model = fixture.create("json", JSON).await;
        let messages: Vec<String> = (100_000..103_000).map(|number| number.to_string()).collect();
        fixture.append(&mut model, &messages).await;
        let start = model.boundary(1000);
        let polled = fixture
            .check(&model, "tail=2000&live=long-poll", start, model.tail())
            .await;
        assert_eq!(offset(&polled, "stream-offset"), start);

        // The page takes several events.
        let mut events = Events::open(&fixture.server, "chat/json?tail=2000&live=sse").await;
        fixture.append(&mut model, &["103000"]).await;
        let mut received: Vec<u64> = Vec::new();
        while received.last() != Some(&103_000) {
            let (data, _) = events.data_and_control().await;
            received.extend(serde_json::from_str::<Vec<u64>>(&data).expect("numbers"));
        }
        assert_eq!(received, (101_000..=103_000).collect::<Vec<_>>());
    });
}
