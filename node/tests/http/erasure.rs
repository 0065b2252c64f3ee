//! What a deleted or trimmed source keeps for its forks, and what an erasure reports.

use std::ops::Range;
use std::time::Duration;

use net::rt;
use node::admin_api::{Erasure, Remains};
use node::config::{ColdBackend, Config};
use node::ids::NodeId;
use node::objects::frame;
use node::server::Environment;
use node_testkit::time::until;
use serde_json::json;

use crate::server::{Server, TEXT, environment, with_environment, with_server};

const WORDS: usize = 12;
const WORD_BYTES: usize = 8;

fn words(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("<word{number:02}>")).collect()
}

fn offset(words: usize) -> String {
    format!("{:020}", words * WORD_BYTES)
}

async fn fork(server: &Server, name: &str, source: &str, at: usize) {
    let (source, at) = (format!("/v1/stream/{source}"), offset(at));
    let headers = [("stream-forked-from", &*source), ("stream-fork-offset", &*at)];
    assert_eq!(server.call("PUT", name, &headers, b"").await.status(), 201);
}

async fn trim(server: &Server, name: &str, at: usize) {
    for route in ["snapshot", "retention"] {
        let path = format!("/v1/{route}/{name}?offset={}", offset(at));
        assert!(server.call_at("PUT", &path, &TEXT, b"").await.status().is_success());
    }
}

async fn delete(server: &Server, name: &str) {
    assert_eq!(server.call("DELETE", name, &[], b"").await.status(), 204);
}

async fn write_source(server: &Server, words_per_append: usize) {
    server.create("source").await;
    for first in (0..WORDS).step_by(words_per_append) {
        let body = words(first..first + words_per_append);
        server.append("source", body.as_bytes()).await;
    }
}

/// Afterwards the words 0 and 1 are inherited by a fork, 4 and 5 by the fork of a deleted fork, and 10 and 11 are live.
async fn branch(server: &Server) {
    fork(server, "early", "source", 2).await;
    trim(server, "source", 4).await;
    fork(server, "middle", "source", 8).await;
    fork(server, "nested", "middle", 6).await;
    delete(server, "middle").await;
    trim(server, "source", 10).await;
}

async fn assert_forks_are_intact(server: &Server) {
    assert_eq!(server.read_rest("early").await, words(0..2));
    assert_eq!(server.read_rest("nested").await, words(4..6));
}

async fn erase(server: &Server) -> Remains {
    let call = async |method: &str| -> Erasure {
        serde_json::from_slice(server.call_at(method, "/cluster/erasure", &[], b"").await.body()).unwrap()
    };
    let number = call("POST").await.requested;
    until("the erasure is complete", async || call("GET").await.completes(number)).await;
    call("GET").await.remains
}

/// The numbers of the words that are in the journal or in an object.
async fn stored_words(Environment { disk, cold, .. }: &Environment) -> Vec<usize> {
    let (mut stored, cold) = (Vec::new(), cold.as_ref().unwrap());
    for name in disk.list("journal").await.unwrap() {
        if let Ok(file) = disk.open(&format!("journal/{name}")).await {
            let len = file.len().await.unwrap() as usize;
            stored.extend(file.read_at(0, len).await.unwrap());
        }
    }
    for key in cold.list("", None, 1000).await.unwrap() {
        stored.extend(frame::expand(&cold.get_range(&key, 0..u64::MAX).await.unwrap()));
    }
    let text = String::from_utf8_lossy(&stored);
    (0..WORDS).filter(|at| text.contains(&words(*at..at + 1))).collect()
}

/// The bytes that the chunks of all groups refer to, in the journal and in objects.
fn live_bytes(server: &Server) -> (u64, u64) {
    let groups = server.node.groups();
    let sizes = groups.ids().map(|group| groups.view(group).tier_sizes());
    sizes.fold((0, 0), |(hot, cold), sizes| {
        (hot + sizes.hot_bytes, cold + sizes.cold_bytes)
    })
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Layout {
    OneAppend,
    Joined,
    Tiered,
}

#[test]
fn an_erasure_leaves_only_what_forks_inherit_and_names_them() {
    for layout in [Layout::OneAppend, Layout::Joined, Layout::Tiered] {
        let storage = environment();
        let change = |config: &mut Config| {
            config.journal.segment = 256 << 10;
            config.http.max_body = 64 << 10;
            config.journal.join_after = Duration::from_secs(1);
            if layout == Layout::Tiered {
                (config.cold.backend, config.cold.hot_age) = (ColdBackend::Local, Duration::from_secs(1));
                (config.cold.every, config.cold.grace) = (Duration::from_millis(100), Duration::from_secs(1));
            }
        };
        with_environment(storage.clone(), change, async |server| {
            write_source(server, if layout == Layout::OneAppend { WORDS } else { 1 }).await;
            rt::sleep(Duration::from_secs(5)).await;
            assert_eq!(live_bytes(server).1 > 0, layout == Layout::Tiered);
            branch(server).await;

            let remains = erase(server).await;
            assert_eq!(stored_words(&storage).await, [0, 1, 4, 5, 10, 11], "{layout:?}");
            assert_eq!(remains.fork_sources.names, ["middle", "source"]);
            let forks: Vec<_> = remains.forks.names.iter().map(|it| (&*it.source, &*it.fork)).collect();
            assert_eq!(forks, [("middle", "nested"), ("source", "early"), ("source", "middle")]);
            assert_forks_are_intact(server).await;
            assert_eq!(server.read_rest("source").await, words(10..12));

            delete(server, "source").await;
            trim(server, "early", 1).await;
            erase(server).await;
            assert_eq!(stored_words(&storage).await, [1, 4, 5], "{layout:?}");
            assert_eq!(server.read_rest("early").await, words(1..2));

            delete(server, "early").await;
            delete(server, "nested").await;
            assert_eq!(erase(server).await, Remains::default());
            assert_eq!(stored_words(&storage).await, [0; 0], "{layout:?}");
        });
    }
}

#[test]
fn a_trim_reaches_the_source_through_a_long_chain_of_deleted_forks() {
    const DEPTH: usize = 10;
    let storage = environment();
    with_environment(
        storage.clone(),
        |_| {},
        async |server| {
            write_source(server, 1).await;
            let (all, mut last) = (live_bytes(server).0, "source".to_owned());
            for depth in 0..DEPTH {
                let name = format!("fork-{depth}");
                fork(server, &name, &last, 8).await;
                delete(server, &std::mem::replace(&mut last, name)).await;
            }
            // Periodic passes cover a few generations each.
            trim(server, &last, 2).await;
            rt::sleep(Duration::from_secs(35)).await;
            assert_eq!(live_bytes(server).0, all - (WORDS - 6) as u64 * WORD_BYTES as u64);
            assert_eq!(server.read_rest(&last).await, words(2..8));

            // An erasure covers all of them at once.
            trim(server, &last, 5).await;
            erase(server).await;
            assert_eq!(stored_words(&storage).await, [5, 6, 7]);
            assert_eq!(server.read_rest(&last).await, words(5..8));
        },
    );
}

#[test]
fn the_retention_of_a_source_frees_what_no_fork_inherits() {
    with_server(async |server| {
        let before = live_bytes(server).0;
        let headers = [TEXT[0], ("stream-retention-bytes", "16")];
        server.call("PUT", "source", &headers, words(0..1).as_bytes()).await;
        fork(server, "early", "source", 1).await;
        for number in 1..WORDS {
            server.append("source", words(number..number + 1).as_bytes()).await;
        }
        let kept = before + 3 * WORD_BYTES as u64;
        until("the other words are freed", async || live_bytes(server).0 == kept).await;
        assert_eq!(server.read_rest("early").await, words(0..1));
        assert_eq!(server.read_rest("source").await, words(10..12));
    });
}

#[test]
fn a_report_with_long_names_is_shortened_to_what_one_read_returns() {
    const FORKS: usize = 60;
    let change = |config: &mut Config| config.http.max_read = 64 << 10;
    with_environment(environment(), change, async |server| {
        let source = "s".repeat(1000);
        server.create(&source).await;
        for number in 0..FORKS {
            fork(server, &format!("{number:f>1000}"), &source, 0).await;
        }
        delete(server, &source).await;
        let Remains { forks, .. } = erase(server).await;
        assert_eq!(forks.count, FORKS);
        assert!((1..FORKS).contains(&forks.names.len()), "{}", forks.names.len());
    });
}

#[test]
fn an_erasure_reports_names_in_wake_streams_and_unknown_files() {
    let storage = environment();
    with_environment(
        storage.clone(),
        |_| {},
        async |server| {
            let as_json = [("content-type", "application/json")];
            server
                .call("PUT", "wakes", &as_json, b"{\"stream\":\"no event\"}")
                .await;
            let subscription = json!({"type": "pull-wake", "pattern": "users/*", "wake_stream": "wakes"}).to_string();
            let created = server.call("PUT", "__ds/subscriptions/s", &as_json, subscription.as_bytes());
            assert_eq!(created.await.status(), 201);
            server.create("users/ann").await;
            server.append("users/ann", b"hello").await;
            until("the wake event is appended", async || {
                String::from_utf8_lossy(&server.read("wakes").await).contains("users/ann")
            })
            .await;
            assert_eq!(erase(server).await, Remains::default());

            delete(server, "users/ann").await;
            storage.disk.create("journal.copy/1.seg").await.unwrap();
            storage.disk.create("damaged/replaced-index/1.sst").await.unwrap();
            let remains = erase(server).await;
            let replaced = (NodeId(1), "damaged/replaced-index".to_owned());
            assert_eq!(Vec::from_iter(&remains.directories), [&replaced]);
            assert_eq!(remains.wake_streams.names, ["wakes"]);
            assert_eq!(remains.unknown_files.names, [(NodeId(1), "journal.copy".to_owned())]);
            assert!(remains.needs_action());

            storage.disk.create("damaged/recovery-1/journal/1.seg").await.unwrap();
            let (kept, remains) = ((NodeId(1), "damaged".to_owned()), erase(server).await);
            assert_eq!(Vec::from_iter(&remains.directories), [&kept, &replaced]);
        },
    );
}
