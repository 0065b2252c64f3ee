//! A stream that cannot be read delays no other, and continues where it was. All durations are in virtual time.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use net::rt;
use node::{
    config::{ColdBackend, Config},
    ids::GroupId,
};
use node_testkit::{
    cluster::{GROUPS, TestCluster, admin, stream_in},
    time::until,
};
use serde_json::{Value, json};
use storage::cold::ColdStore as _;

use super::{
    CLOSE, JSON,
    client::{Follower, rejection, until_released},
    delete, offset, put,
};
use crate::{
    doubles::{FaultyStore, on},
    server::{Server, TEXT, with_environment, within},
};

/// Runs a test on a node with the empty stream `s/live`, and so many closed streams `s/cold-N` whose data is only in the object store.
fn with_cold(count: usize, test: impl AsyncFnOnce(&Server, &FaultyStore)) {
    let store = Arc::new(FaultyStore::default());
    let tiering = |config: &mut Config| {
        config.cold.backend = ColdBackend::Local;
        (config.cold.hot_age, config.cold.every) = (Duration::from_secs(1), Duration::from_millis(200));
        config.cold.patience = Duration::from_secs(5);
        config.cache.tail = 4096;
        config.http.follow_streams = 4;
    };
    with_environment(on(&store), tiering, async |server| {
        server.create("s/live").await;
        for number in 0..count {
            put(
                server,
                &format!("s/cold-{number}"),
                &[JSON[0], CLOSE[0]],
                cold_data().to_string().as_bytes(),
            )
            .await;
        }
        let stats = async || admin(server, "GET", "hot-cold-stats", &Value::Null).await.1;
        until("the data is tiered", async || stats().await["total"]["hot_bytes"] == 0).await;
        test(server, &store).await;
        until_released(server).await;
    });
}

/// Too long for the tail cache.
fn cold_data() -> Value {
    json!(["x".repeat(5000), "last"])
}

async fn promptly<T>(work: impl Future<Output = T>) -> T {
    rt::timeout(Duration::from_millis(1500), work).await.expect("no stall")
}

/// Appends to a stream once a second, and expects each append promptly. Returns the items of other streams.
async fn keeps_flowing(server: &Server, follower: &mut Follower, path: &str, seconds: u32) -> Vec<Value> {
    let mut others = Vec::new();
    for second in 0..seconds {
        let text = second.to_string();
        server.append(path, text.as_bytes()).await;
        others.extend(promptly(follower.until(|item| item["data"] == text)).await);
        rt::sleep(Duration::from_secs(1)).await;
    }
    others.retain(|item| item["stream"] != path);
    others
}

/// Whether an item only states the start of its stream.
fn is_placeholder(item: &Value) -> bool {
    item["offset"].is_string() && item["offset"] == item["streamNextOffset"] && item["upToDate"].is_null()
}

#[test]
fn an_unreachable_object_store_delays_only_cold_data_and_is_reported_on_request() {
    for (option, codes) in [("", vec![]), ("&errors=inline", vec!["cold_unreachable"])] {
        with_cold(1, async |server, store| {
            store.unreachable.set("/", 0);
            let query = format!("stream=s/cold-0&stream=s/live&offset=-1{option}");
            let mut follower = Follower::open(server, &query).await;
            let first = promptly(follower.event()).await;
            assert!(first.len() == 2 && is_placeholder(&first[1]), "{first:?}");
            let others = keeps_flowing(server, &mut follower, "s/live", 13).await;
            assert_eq!(Vec::from_iter(others.iter().map(|item| item["code"].clone())), codes);

            store.unreachable.clear();
            let mut resumed = Follower::resume(server, &query, &follower.id).await;
            assert_eq!(follower.item().await["data"], cold_data());
            assert_eq!(resumed.item().await["data"], cold_data());
        });
    }
}

#[test]
fn more_hanging_reads_than_may_run_delay_no_live_stream() {
    with_cold(11, async |server, store| {
        let suspended = store.suspend_reads().await;
        let mut follower = Follower::track(server, "", &json!({ "prefix": "s/" }), "").await;
        assert_eq!(promptly(follower.event()).await.len(), 12);
        assert!(keeps_flowing(server, &mut follower, "s/live", 3).await.is_empty());
        delete(server, "s/cold-0").await;
        assert_eq!(promptly(follower.item()).await["error"], "stream_deleted");
        drop(suspended);
        for _ in 1..11 {
            assert_eq!(follower.item().await["data"], cold_data());
        }
    });
}

#[test]
fn a_corrupt_object_ends_a_response_only_if_it_has_no_other_stream() {
    with_cold(1, async |server, store| {
        for key in store.list("", None, 100).await.expect("the keys") {
            let len = store.get_range(&key, 0..u64::MAX).await.expect("the object").len();
            store.delete(&key).await.expect("a deletion");
            store
                .put_if_absent(&key, vec![vec![0; len].into()])
                .await
                .expect("a put");
        }
        let mut alone = Follower::open(server, "stream=s/cold-0&offset=-1").await;
        assert!(is_placeholder(&alone.item().await));
        rt::timeout(Duration::from_secs(15), alone.ends())
            .await
            .expect("an early end");

        let mut follower = Follower::open(server, "prefix=s/&offset=-1&errors=inline").await;
        follower.event().await;
        assert_eq!(follower.item().await["code"], "read_failed");
        assert!(keeps_flowing(server, &mut follower, "s/live", 3).await.is_empty());
    });
}

#[test]
fn a_single_event_waits_for_slow_data_if_it_has_no_other() {
    with_cold(1, async |server, store| {
        let suspended = store.suspend_reads().await;
        let mut follower = Follower::track(server, "live=false", &json!({ "prefix": "s/" }), "").await;
        let resume = async {
            rt::sleep(Duration::from_secs(2)).await;
            drop(suspended);
        };
        let (items, ()) = join(follower.event(), resume).await;
        assert_eq!(items[1]["data"], cold_data());
        follower.ends().await;
    });
}

#[test]
fn a_start_in_unreadable_data_is_deferred_or_rejected_but_never_guessed() {
    with_cold(1, async |server, store| {
        store.unreachable.set("/", 0);
        let body = json!({ "streams": { "s/cold-0": null, "s/live": null } });
        let mut follower = promptly(Follower::track(server, "tail=1&errors=inline", &body, "")).await;
        assert_eq!(follower.event().await[1]["error"], "stream_unavailable");
        assert!(keeps_flowing(server, &mut follower, "s/live", 2).await.is_empty());
        assert_eq!(
            rejection(server, "prefix=s/&tail=1").await,
            (503, "cold_unreachable".to_owned())
        );
        store.unreachable.clear();
        assert_eq!(follower.item().await["data"], json!(["last"]));
    });
}

#[test]
fn a_group_without_a_quorum_delays_only_its_own_streams() {
    within(async {
        let mut cluster = TestCluster::start(4, |config| config.http.request_deadline = Duration::from_secs(3)).await;
        let (mut lost_group, mut live) = (GroupId(0), String::new());
        for group in GroupId::all(GROUPS) {
            match cluster.voters(group).await.is_superset(&[3, 4].into()) {
                true => lost_group = group,
                false => live = stream_in(group, "s/live"),
            }
        }
        let [lost, replaced, absent] = ["s/lost", "s/replaced", "s/absent"].map(|prefix| stream_in(lost_group, prefix));
        let server = cluster.node(1);
        server.create(&live).await;
        let position = format!("{}~{}", offset(3), put(server, &lost, &TEXT, b"old").await);
        let outdated = format!("{}~{}", offset(0), put(server, &replaced, &TEXT, b"").await);
        delete(server, &replaced).await;
        put(server, &replaced, &TEXT, b"successor").await;
        let query = format!("stream={live}&stream={lost}&offset=-1");
        let mut earlier = Follower::open(server, &query).await;
        earlier.event().await;
        cluster.stop(3).await;
        cluster.stop(4).await;
        let status = async |path| cluster.node(1).call("HEAD", path, &[], b"").await.status();
        until("only one group serves", async || {
            status(&lost).await == 503 && status(&live).await == 200
        })
        .await;

        // Clients that know the stream resume, on the node with its replica and on the one without.
        let mut resumed = Vec::new();
        for server in cluster.servers() {
            let body = json!({ "streams": { &live: null, &lost: position, &absent: "-1" } });
            let mut tracking = promptly(Follower::track(server, "", &body, "")).await;
            assert!(is_placeholder(&tracking.event().await[1]));
            resumed.extend([tracking, promptly(Follower::resume(server, &query, &earlier.id)).await]);
        }
        // Other clients must be able to learn that its state is unknown.
        let server = cluster.node(1);
        assert_eq!(rejection(server, &query).await, (503, "no_leader".to_owned()));
        let mut deferred = Vec::new();
        for (path, position) in [(&lost, None), (&replaced, Some(outdated)), (&absent, None)] {
            let body = json!({ "streams": { &live: null, path: position } });
            let mut follower = promptly(Follower::track(server, "errors=inline", &body, "")).await;
            assert_eq!(follower.event().await[1]["code"], "no_leader");
            deferred.push(follower);
        }
        server.append(&live, b"during").await;
        for follower in resumed.iter_mut().chain(&mut deferred) {
            assert_eq!(promptly(follower.item()).await["data"], "during");
        }

        cluster.restart_all(&[3, 4]).await;
        assert_eq!(deferred[0].item().await["data"], "old");
        assert_eq!(deferred[1].item().await["error"], "stream_deleted");
        assert_eq!(deferred[1].item().await["data"], "successor");
        rt::timeout(Duration::from_secs(10), deferred.remove(2).ends())
            .await
            .expect("an early end");
        assert_eq!(resumed[0].item().await["upToDate"], true);
        cluster.node(1).append(&lost, b"new").await;
        for follower in &mut resumed {
            let items = follower.until(|item| item["data"] != "").await;
            assert_eq!(items[items.len() - 1]["data"], "new");
        }
        cluster.end().await;
    });
}
