//! Finished responses on the local disk: what they cost, and that joining changes no result.

use std::sync::{Arc, atomic::Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use net::rt;
use node::config::{ColdBackend, Config};
use node::server::Environment;

use crate::doubles::FaultyDisk;
use crate::pages::fixture::{BINARY, JSON, timestamp, with_fixture};
use crate::server::{Server, environment, with_environment};

const STREAMS: usize = 32;
const TOKENS: usize = 250;

fn token(stream: usize, number: usize) -> Vec<u8> {
    format!("{stream:025}{number:025}").into_bytes()
}

/// Lets the default `journal.join_after` pass twice, and then compaction.
async fn idle() {
    rt::sleep(Duration::from_secs(57)).await;
}

async fn reads_of_replay(server: &Server, disk: &FaultyDisk, stream: usize) -> u64 {
    let before = disk.reads.load(Relaxed);
    let expected: Vec<u8> = (0..TOKENS).flat_map(|number| token(stream, number)).collect();
    assert_eq!(server.read(&format!("s{stream}")).await, expected);
    disk.reads.load(Relaxed) - before
}

#[test]
fn within_a_minute_an_interleaved_response_takes_one_read_and_little_more_space_than_its_payload() {
    let disk = Arc::new(FaultyDisk::default());
    let environment = Environment {
        disk: disk.clone(),
        cold: None,
        ..environment()
    };
    let index = environment.index.clone();
    let small = |config: &mut Config| {
        config.cold.backend = ColdBackend::None;
        (config.cache.tail, config.journal.scrub_rate, config.raft.keep_bytes) = (0, 0, 0);
        (config.http.max_body, config.journal.segment) = (4 << 10, 68 << 10);
    };
    with_environment(environment, small, async |server| {
        join_all((0..STREAMS).map(async |stream| server.create(&format!("s{stream}")).await)).await;
        for number in 0..TOKENS {
            let append = async |stream| server.append(&format!("s{stream}"), &token(stream, number)).await;
            join_all((0..STREAMS).map(append)).await;
        }
        let space = || {
            let journal: u64 = server
                .node
                .groups()
                .journal()
                .segments()
                .iter()
                .map(|segment| segment.bytes)
                .sum();
            let rows = index.scan(&[], &[0xff; 64], usize::MAX).unwrap();
            let rows: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
            (journal as f64 + rows as f64) / (STREAMS * TOKENS * 50) as f64
        };
        let (reads_before, space_before) = (reads_of_replay(server, &disk, 0).await, space());
        assert!(reads_before > 20 && space_before > 3.0, "{reads_before} {space_before}");
        idle().await;
        for stream in 0..STREAMS {
            assert_eq!(reads_of_replay(server, &disk, stream).await, 1);
        }
        println!(
            "reads: {reads_before} to 1; bytes per payload byte: {space_before:.2} to {:.2}",
            space()
        );
        assert!(space() <= 1.5);
    });
}

#[test]
fn tail_since_forks_and_trims_work_within_joined_chunks_before_and_after_tiering() {
    for content_type in [JSON, BINARY] {
        with_fixture(
            |config| config.journal.join_after = Duration::from_secs(1),
            async |fixture| {
                let mut source = fixture.create("source", content_type).await;
                for number in 0..60 {
                    fixture.set_clock(number);
                    fixture.append(&mut source, &[number.to_string()]).await;
                }
                rt::sleep(Duration::from_secs(3)).await;
                let below = source.boundary(7);
                fixture.trim(&mut source, below).await;
                let fork = fixture.fork(&source, "fork", source.boundary(40)).await;
                for _tier in ["journal", "object store"] {
                    for model in [&source, &fork] {
                        let end = model.tail();
                        fixture
                            .check(model, "tail=9", model.page_start(end, 9, u64::MAX), end)
                            .await;
                        fixture.check(model, "tail=99", below, end).await;
                        fixture
                            .check(model, &format!("since={}", timestamp(33)), model.start_since(33), end)
                            .await;
                    }
                    fixture.tier().await;
                }
            },
        );
    }
}
