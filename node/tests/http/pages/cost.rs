//! How many reads of the object store `tail` and `since` take.

use node::config::Config;

use super::fixture::{BINARY, Fixture, JSON, Model, timestamp, with_fixture};

/// Blocks are so small that an object has many, and a forward read would fetch ahead. No cache hides a repeated read.
fn uncached(config: &mut Config) {
    (config.cache.tail, config.cold.cache, config.cold.block) = (0, 0, 16 << 10);
}

/// Checks a page, and returns how many object reads it took.
async fn reads_of_page(fixture: &Fixture, model: &Model, count: usize, end: u64) -> u64 {
    let before = fixture.object_reads().await;
    let start = model.page_start(end, count, u64::MAX);
    fixture
        .check(model, &format!("tail={count}&before={end}"), start, end)
        .await;
    fixture.object_reads().await - before
}

#[test]
fn a_cold_page_takes_one_object_read_for_each_chunk_that_it_touches() {
    with_fixture(uncached, async |fixture| {
        let mut model = fixture.create("json", JSON).await;
        // Each append fills most of a chunk of its own.
        for append in 0..4 {
            let messages: Vec<String> = (0..2000).map(|number| format!("\"{append}{number:097}\"")).collect();
            fixture.append(&mut model, &messages).await;
        }
        fixture.tier().await;
        let table = [
            (8000, 1),
            (7000, 1),
            (6050, 1),
            (6049, 2),
            (6001, 2),
            (6000, 1),
            (50, 1),
        ];
        for is_cached in [false, true] {
            for (record, reads) in table {
                if is_cached {
                    // With a cache, a forward read would fetch ahead.
                    fixture.restart(|config| config.cold.cache = 64 << 20).await;
                }
                let end = model.boundary(record);
                assert_eq!(reads_of_page(fixture, &model, 50, end).await, reads, "before {record}");
            }
        }
    });
}

#[test]
fn a_page_reads_no_object_that_holds_only_older_records() {
    with_fixture(uncached, async |fixture| {
        for (name, content_type) in [("json", JSON), ("bytes", BINARY)] {
            let mut model = fixture.create(name, content_type).await;
            // Three objects with two records each, and two records in the journal.
            for record in 0..8 {
                fixture.append(&mut model, &[record.to_string()]).await;
                if [1, 3, 5].contains(&record) {
                    fixture.tier().await;
                }
            }
            for (count, reads) in [(2, 0), (3, 1), (4, 1), (5, 2), (8, 3)] {
                let found = reads_of_page(fixture, &model, count, model.tail()).await;
                assert_eq!(found, reads, "{name}: {count}");
            }
        }
    });
}

#[test]
fn a_search_by_time_reads_no_object() {
    with_fixture(uncached, async |fixture| {
        let mut model = fixture.create("json", JSON).await;
        for record in 0..20 {
            fixture.set_clock(record);
            fixture.append(&mut model, &["1", "2"]).await;
        }
        fixture.tier().await;
        let before = fixture.object_reads().await;
        let path = format!("chat/json?since={}", timestamp(7));
        let head = fixture.server.call("HEAD", &path, &[], b"").await;
        assert_eq!(super::offset(&head, "stream-offset"), model.boundary(14));
        assert_eq!(fixture.object_reads().await, before);
    });
}
