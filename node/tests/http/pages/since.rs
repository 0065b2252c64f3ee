//! Reads that start at a time.

use crate::server::parsed;
use net::rng::RngSource;
use rand::RngExt as _;

use super::fixture::{BINARY, Fixture, JSON, Model, offset, timestamp, with_fixture, with_untimed_fixture};

/// The start that `since` selects.
async fn start_since(fixture: &Fixture, model: &Model, since_ms: u64) -> u64 {
    let path = format!("{}?since={}", model.path, timestamp(since_ms));
    let head = fixture.server.call("HEAD", &path, &[], b"").await;
    assert_eq!(head.status(), 200, "{path}");
    offset(&head, "stream-offset")
}

#[test]
fn since_agrees_with_a_scan_of_hot_cold_forked_and_trimmed_streams() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut rng = RngSource::from_seed(2).stream("records");
            let mut models = fixture.aged_streams(BINARY, &mut rng).await;
            models.extend(fixture.aged_streams(JSON, &mut rng).await);
            fixture.restart(|config| config.cache.tail = 0).await;
            for model in &models {
                let times = model.records.iter().filter_map(|(_, time_ms)| *time_ms);
                let mut times: Vec<u64> = times.flat_map(|time_ms| [time_ms, time_ms + 1]).chain([0]).collect();
                times.dedup();
                for since_ms in &times {
                    let start = start_since(fixture, model, *since_ms).await;
                    assert_eq!(start, model.start_since(*since_ms), "{} since {since_ms}", model.path);
                }
                for _ in 0..6 {
                    let (since_ms, count) = (times[rng.random_range(0..times.len())], rng.random_range(1..40));
                    let end = model.boundary(rng.random_range(0..=model.records.len()));
                    let query = format!("since={}&before={end}", timestamp(since_ms));
                    let start = model.start_since(since_ms).min(end);
                    fixture.check(model, &query, start, end).await;
                    let later = start.max(model.page_start(end, count, u64::MAX));
                    fixture.check(model, &format!("{query}&tail={count}"), later, end).await;
                }
            }
        },
    );
}

#[test]
fn since_finds_the_first_record_although_times_decrease_at_a_fork() {
    with_fixture(
        |_| {},
        async |fixture| {
            let mut source = fixture.create("source", JSON).await;
            fixture.append(&mut source, &["1"]).await;
            let groups = fixture.server.node.groups().count();
            let group = |name: &str| {
                let name = node::stream::StreamName::in_bucket("chat", name).expect("a name");
                node::stream::group_of(&name, groups)
            };
            let mut names = (0..100).map(|number| format!("fork-{number}"));
            let elsewhere = names
                .find(|name| group(name) != group("source"))
                .expect("another group");
            fixture.set_clock(500);
            fixture.append(&mut source, &["2"]).await;
            // Only the source's group has seen the later time.
            fixture.set_clock(100);
            let mut fork = fixture.fork(&source, &elsewhere, source.tail()).await;
            for time_ms in [100, 200, 300, 400, 600] {
                fixture.set_clock(time_ms);
                fixture.append(&mut fork, &["3"]).await;
            }
            let enveloped = fixture.get(&fork, "envelope=true").await;
            let envelopes = parsed(enveloped.body());
            assert_eq!(envelopes, fork.envelopes(0, fork.tail()));
            for (since_ms, record) in [(0, 0), (150, 1), (450, 1), (500, 1), (501, 6), (601, 7)] {
                assert_eq!(
                    start_since(fixture, &fork, since_ms).await,
                    fork.boundary(record),
                    "{since_ms}"
                );
            }
        },
    );
}

#[test]
fn records_from_before_the_upgrade_have_no_time_and_are_never_skipped() {
    with_untimed_fixture(async |fixture| {
        let (mut idle, mut busy) = (
            fixture.create_untimed("idle", JSON).await,
            fixture.create_untimed("busy", JSON).await,
        );
        for (time_ms, messages) in [(100, ["1", "2"]), (200, ["3", "4"])] {
            fixture.set_clock(time_ms);
            fixture.append_untimed(&mut idle, &messages).await;
            fixture.append_untimed(&mut busy, &messages).await;
        }
        fixture.set_clock(1000);
        fixture
            .restart(|config| config.raft = crate::server::single_node().raft)
            .await;
        fixture.set_clock(2000);
        fixture.append(&mut busy, &["5"]).await;
        let mut fork = fixture.fork(&idle, "fork", 6).await;
        fixture.append(&mut fork, &["5"]).await;
        for is_cold in [false, true] {
            if is_cold {
                fixture.tier().await;
            }
            // An untimed record counts as committed at the upgrade, or at the last write of its stream if that was
            // earlier.
            let table = [(&idle, 200, 0), (&idle, 201, 8), (&fork, 200, 0), (&fork, 201, 6)];
            let table = table
                .into_iter()
                .chain([(&busy, 1000, 0), (&busy, 1001, 8), (&busy, 2001, 10)]);
            for (model, since_ms, start) in table {
                assert_eq!(
                    start_since(fixture, model, since_ms).await,
                    start,
                    "{} {since_ms}",
                    model.path
                );
            }
            let enveloped = fixture.get(&busy, "envelope=true").await;
            let envelopes = parsed(enveloped.body());
            assert_eq!(envelopes, busy.envelopes(0, busy.tail()));
        }
    });
}
