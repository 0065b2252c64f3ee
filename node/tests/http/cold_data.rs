//! Cold data: lost and damaged objects, and a slow or unavailable store.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Response;
use net::rt;
use node::config::{ColdBackend, Config};
use serde_json::Value;
use storage::cold::ColdStore;

use crate::doubles::{FaultyStore, on};
use crate::server::{Server, TEXT, assert_error, single_node, within};

/// A node that soon moves all data to the returned store.
async fn node_that_tiers_at_once(change: impl FnOnce(&mut Config)) -> (Server, Arc<FaultyStore>) {
    let mut config = single_node();
    config.cold.backend = ColdBackend::Local;
    config.cold.hot_age = Duration::from_millis(100);
    config.cold.every = Duration::from_millis(50);
    config.cache.tail = 0;
    change(&mut config);
    let store = Arc::default();
    (Server::start(config, on(&store)).await, store)
}

/// Creates a stream, waits until its data has moved, and returns the name of the object.
async fn create_tiered(server: &Server, store: &FaultyStore, path: &str) -> String {
    server.create(path).await;
    server.append(path, b"old bytes").await;
    for _ in 0..200 {
        let stats = server.call_at("GET", "/cluster/hot-cold-stats", &[], b"").await;
        let stats: Value = serde_json::from_slice(stats.body()).expect("JSON");
        let names = store.list("", None, 100).await.expect("the names");
        if stats["total"]["hot_bytes"] == 0 && !names.is_empty() {
            return names.last().expect("an object").clone();
        }
        rt::sleep(Duration::from_millis(50)).await;
    }
    panic!("old bytes do not move");
}

async fn assert_unreadable(server: &Server, path: &str, of: &str, figure: &str) {
    let answer: Response<Bytes> = server.call("GET", path, &[], b"").await;
    let body = String::from_utf8_lossy(answer.body()).into_owned();
    assert_eq!(answer.status(), 500, "{body}");
    for word in ["read_failed", "restore it from a copy", of] {
        assert!(body.contains(word), "{body}");
    }
    assert!(server.metric(figure).await > 0, "{figure}");
}

#[test]
fn a_lost_or_damaged_object_fails_reads_until_it_is_restored() {
    within(async {
        let (server, store) = node_that_tiers_at_once(|_| {}).await;
        let key = create_tiered(&server, &store, "old").await;
        let whole = store.get_range(&key, 0..u64::MAX).await.expect("the object");
        store.delete(&key).await.expect("it goes");
        assert_unreadable(&server, "old", &key, "holdfast_cold_missing_total").await;

        let mut changed = whole.to_vec();
        *changed.last_mut().expect("bytes") ^= 1;
        store
            .put_if_absent(&key, vec![changed.into()])
            .await
            .expect("it is put");
        assert_unreadable(&server, "old", &key, "holdfast_cold_damaged_total").await;

        store.replace(&key, whole).await;
        assert_eq!(server.read("old").await, "old bytes");
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_slow_object_read_is_hedged() {
    within(async {
        let (server, store) =
            node_that_tiers_at_once(|config| config.cold.hedge_after = Duration::from_millis(50)).await;
        create_tiered(&server, &store, "old").await;
        store.delays_next_read.store(true, Ordering::SeqCst);
        assert_eq!(server.read("old").await, "old bytes");
        assert!(!store.delays_next_read.load(Ordering::SeqCst));
        store.resume_read.notify_one();
        assert!(server.metric("holdfast_cold_hedges_total").await > 0);
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn appends_continue_without_the_object_store_up_to_a_limit() {
    within(async {
        let small = |config: &mut Config| (config.cold.hot_group, config.cold.hot_max) = (64 << 10, 128 << 10);
        let (server, store) = node_that_tiers_at_once(small).await;
        create_tiered(&server, &store, "old").await;
        store.unreachable.set("/", 0);
        let (body, mut stored) = ([b'x'; 16 << 10], 0);
        let refused = loop {
            let answer = server.call("POST", "old", &TEXT, &body).await;
            match answer.status().as_u16() {
                204 => stored += 1,
                _ => break answer,
            }
            assert!(stored < 100, "there is no bound");
        };
        assert_error(&refused, 503, "backpressure");
        assert!(refused.headers().contains_key("retry-after"));
        assert!(stored >= 7, "{stored}");
        // Data in the journal can still be read.
        let hot = server.call("GET", &format!("old?offset={:020}", 9), &[], b"").await;
        assert_eq!((hot.status().as_u16(), hot.body().len()), (200, stored * body.len()));

        store.unreachable.clear();
        while server.call("POST", "old", &TEXT, &body).await.status() != 204 {
            rt::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(server.read("old").await.len(), 9 + (stored + 1) * body.len());
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_thousand_small_streams_share_a_few_objects() {
    within(async {
        let (server, store) = node_that_tiers_at_once(|config| config.cold.hot_age = Duration::from_secs(1)).await;
        let server = &server;
        let create = |number| async move {
            let path = format!("small-{number}");
            let answer = server.call("PUT", &path, &TEXT, path.as_bytes()).await;
            assert_eq!(answer.status(), 201);
        };
        stream::iter(0..1000)
            .map(create)
            .buffer_unordered(16)
            .collect::<()>()
            .await;
        create_tiered(server, &store, "one-more").await;
        let puts = server.metric("holdfast_cold_puts_total").await;
        assert!((1..50).contains(&puts), "{puts} puts");
        rt::sleep(Duration::from_secs(2)).await;
        assert_eq!(server.metric("holdfast_cold_puts_total").await, puts);
        assert_eq!(server.read("small-777").await, "small-777");
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_large_body_of_a_put_is_uploaded_before_the_log() {
    let large = |config: &mut Config| {
        config.cold.reference = 64 << 10;
        (config.cold.sweep_every, config.cold.grace) = (Duration::from_millis(100), Duration::from_millis(100));
    };
    within(async {
        let (server, store) = node_that_tiers_at_once(large).await;
        let body: Vec<u8> = (0..700_000_u32).map(|at| b'a' + (at % 23) as u8).collect();
        // A repeated PUT uploads nothing.
        for status in [201, 200] {
            let answer = server.call("PUT", "large", &TEXT, &body).await;
            assert_eq!(answer.status(), status);
            assert_eq!(server.metric("holdfast_cold_ahead_total").await, 1);
            assert!(server.read("large").await == body);
        }
        let names = store.list("", None, 100).await.expect("the names");
        assert_eq!(names.len(), 1, "{names:?}");
        assert_eq!(server.call("DELETE", "large", &[], b"").await.status(), 204);
        for _ in 0..200 {
            if !store.list("", None, 100).await.expect("the names").contains(&names[0]) {
                server.node.shutdown(Duration::ZERO).await;
                return;
            }
            rt::sleep(Duration::from_millis(50)).await;
        }
        panic!("what nothing refers to stays");
    });
}
