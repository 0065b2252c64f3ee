//! Live reads on a node without the replica, and while the replica comes or goes.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use futures_util::future::{join, join_all};
use net::rt;
use node::{config::Config, ids::GroupId};
use node_testkit::cluster::{EDGE, GROUPS, TestCluster, group_of, stream_in};
use node_testkit::time::until;
use serde_json::{Value, json};

use crate::{
    follow::client::{Follower, until_released},
    live::{Event, Events},
    server::{Server, TEXT, header, producer, within},
};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
const CLOSE: [(&str, &str); 2] = [("content-type", "text/plain"), ("stream-closed", "true")];

/// A lost wake-up is not hidden by a timeout.
fn patient(config: &mut Config) {
    config.http.long_poll_timeout = Duration::from_secs(60);
    config.http.sse_heartbeat = Duration::from_secs(60);
}

/// The readers that wait on a node. A request that is held for another node is one.
fn waiting(server: &Server) -> u64 {
    let reservations = server.node.reservations();
    let found = reservations.iter().find(|(kind, _)| *kind == "waiting readers");
    found.expect("a reservation").1
}

/// The requests that the storage nodes hold for the edge node.
fn upstream_requests(cluster: &TestCluster) -> u64 {
    (1..EDGE).map(|number| waiting(cluster.node(number))).sum()
}

async fn request(server: &Server, method: &str, path: &str, headers: &[(&str, &str)], body: &str) {
    let response = server.call(method, path, headers, body.as_bytes()).await;
    assert!(response.status().is_success(), "{method} {path}: {response:?}");
}

/// An event stream at the tail.
async fn tail(server: &Server, path: &str, query: &str) -> Events {
    let mut events = Events::open(server, &format!("{path}?offset=now&live=sse{query}")).await;
    assert_eq!(events.control().await["upToDate"], true);
    events
}

/// The status and the body of a long-poll.
async fn poll(server: &Server, path: &str, offset: usize) -> (u16, String) {
    let target = format!("{path}?offset={offset}&live=long-poll");
    let response = server.call("GET", &target, &[], b"").await;
    let body = String::from_utf8_lossy(response.body()).into_owned();
    (response.status().as_u16(), body)
}

#[test]
fn an_edge_node_serves_live_reads_as_a_replica_does() {
    within(async {
        let cluster = TestCluster::with_edge(patient).await;
        readers_share_one_request(&cluster).await;
        let (storage, edge) = (cluster.node(1), cluster.node(EDGE));
        Box::pin(envelopes_and_large_appends_arrive(storage, edge)).await;
        Box::pin(readers_end_with_their_stream(storage, edge)).await;
        Box::pin(a_follower_sees_every_incarnation(storage, edge)).await;
        Box::pin(a_follower_skips_trimmed_data(storage, edge)).await;
        until_released(edge).await;
        cluster.end().await;
    });
}

async fn readers_share_one_request(cluster: &TestCluster) {
    const READERS: u64 = 10;
    let (storage, edge) = (cluster.node(1), cluster.node(EDGE));
    storage.create("shared").await;
    let mut readers = join_all((0..READERS).map(|_| tail(edge, "shared", ""))).await;
    let mut follower = Follower::open(edge, "stream=shared&offset=-1").await;
    assert_eq!(follower.item().await["data"], "");
    for (round, text) in ["a", "b", "c"].into_iter().enumerate() {
        let polls = join_all((0..READERS).map(|_| poll(edge, "shared", round)));
        let append = async {
            until("all wait", async || {
                waiting(edge) == 2 * READERS + 1 && upstream_requests(cluster) > 0
            })
            .await;
            assert_eq!(upstream_requests(cluster), 1);
            storage.append("shared", text.as_bytes()).await;
        };
        let (polls, ()) = join(polls, append).await;
        assert_eq!(polls, vec![(200, text.to_owned()); READERS as usize]);
        for reader in &mut readers {
            let (data, control) = reader.data_and_control().await;
            assert_eq!((data.as_str(), &control["upToDate"]), (text, &json!(true)));
        }
        assert_eq!(follower.item().await["data"], text);
    }
}

async fn envelopes_and_large_appends_arrive(storage: &Server, edge: &Server) {
    request(storage, "PUT", "json", &JSON, "").await;
    let mut readers = join_all([storage, edge, edge].map(|node| tail(node, "json", "&envelope=true"))).await;
    // The second is more than a response of the replica carries.
    for body in [json!([1, 2]), json!(["x".repeat(600_000)]), json!([3])] {
        request(storage, "POST", "json", &JSON, &body.to_string()).await;
        let mut events = Vec::new();
        for reader in &mut readers {
            events.push(serde_json::from_str::<Value>(&reader.data_and_control().await.0).expect("JSON"));
        }
        assert!(events[0][0]["value"] == body[0] && events[0][0]["time"].is_string());
        assert!(events.iter().all(|event| *event == events[0]), "the envelopes differ");
    }
}

async fn readers_end_with_their_stream(storage: &Server, edge: &Server) {
    storage.create("closed").await;
    let mut reader = tail(edge, "closed", "").await;
    request(storage, "POST", "closed", &CLOSE, "last").await;
    let (data, control) = reader.data_and_control().await;
    assert_eq!((data.as_str(), &control["streamClosed"]), ("last", &json!(true)));
    assert_eq!(reader.next().await, Event::End);

    // The second incarnation is read while the mirror of the first one lingers.
    for _ in 0..2 {
        request(storage, "PUT", "again", &TEXT, "").await;
        let mut reader = tail(edge, "again", "").await;
        storage.append("again", b"one").await;
        assert_eq!(reader.data_and_control().await.0, "one");
        let delete = async {
            until("both wait", async || waiting(edge) == 2).await;
            request(storage, "DELETE", "again", &[], "").await;
        };
        assert_eq!(join(poll(edge, "again", 3), delete).await.0.0, 404);
        assert_eq!(reader.next().await, Event::End);
    }
}

async fn a_follower_sees_every_incarnation(storage: &Server, edge: &Server) {
    let mut follower = Follower::open(edge, "prefix=room/&offset=-1").await;
    assert_eq!(follower.event().await, Vec::<Value>::new());
    for group in GroupId::all(GROUPS) {
        let path = stream_in(group, "room/");
        for body in ["first", "second"] {
            let created = storage.call("PUT", &path, &TEXT, body.as_bytes()).await;
            let token = header(created.headers(), "stream-incarnation");
            let item = follower.item().await;
            assert_eq!(
                [&item["stream"], &item["incarnation"], &item["data"]],
                [path.as_str(), token, body]
            );
            request(storage, "DELETE", &path, &[], "").await;
            let deleted = json!({ "incarnation": token, "error": "stream_deleted" });
            assert_eq!(follower.item().await, deleted);
        }
    }

    // A follower of a prefix does not renew the TTL.
    request(storage, "PUT", "room/brief", &[TEXT[0], ("stream-ttl", "1")], "").await;
    assert_eq!(follower.item().await["stream"], "room/brief");
    assert_eq!(follower.item().await["error"], "stream_deleted");
}

async fn a_follower_skips_trimmed_data(storage: &Server, edge: &Server) {
    request(storage, "PUT", "trimmed", &TEXT, "0123456").await;
    for (path, body) in [
        ("/v1/snapshot/trimmed?offset=5", "state"),
        ("/v1/retention/trimmed?offset=5", ""),
    ] {
        assert_eq!(storage.call_at("PUT", path, &TEXT, body.as_bytes()).await.status(), 204);
    }
    let mut follower = Follower::open(edge, "stream=trimmed&offset=2").await;
    assert_eq!(follower.item().await["error"], "offset_trimmed");
    assert_eq!(follower.item().await["data"], "56");
    storage.append("trimmed", b"7").await;
    assert_eq!(follower.item().await["data"], "7");
}

#[test]
fn readers_miss_nothing_while_replicas_move_and_stop() {
    within(async {
        let mut cluster = TestCluster::start(4, patient).await;
        let group = group_of("moving/s");
        let outsider = cluster.outsider(group).await;
        let holder = cluster.leader(group).await;
        cluster.node(holder).create("moving/s").await;
        let mut readers = Vec::new();
        for number in [outsider, holder] {
            let server = cluster.node(number);
            let mut follower = Follower::open(server, "prefix=moving/&offset=-1").await;
            assert_eq!(follower.item().await["data"], "");
            readers.push((tail(server, "moving/s", "").await, follower));
        }

        // Each node gains the replica once, and loses it once.
        let is_done = Cell::new(false);
        let moves = async {
            cluster.move_replica(group, holder, outsider).await;
            cluster.move_replica(group, outsider, holder).await;
            is_done.set(true);
        };
        let (mut round, mut offset) = (0, 0);
        let rounds = async {
            while !is_done.get() {
                let polls = join_all([outsider, holder].map(|number| poll(cluster.node(number), "moving/s", offset)));
                let delivery = deliver(cluster.node(outsider), &mut readers, group, round);
                let (polls, text) = join(polls, delivery).await;
                assert_eq!(polls, vec![(200, text.clone()); 2]);
                round += 1;
                offset += text.len();
                rt::sleep(Duration::from_millis(20)).await;
            }
        };
        join(moves, Box::pin(rounds)).await;
        assert!(round > 1, "the moves took no time");

        // The mirror calls the leader, and must find another replica.
        readers.truncate(1);
        cluster.stop(cluster.leader(group).await).await;
        deliver(cluster.node(outsider), &mut readers, group, round).await;
        cluster.end().await;
    });
}

/// Appends to `moving/s` and creates a stream in its group, and checks that exactly this reaches all readers. Returns the data.
async fn deliver(writer: &Server, readers: &mut [(Events, Follower)], group: GroupId, round: usize) -> String {
    let text = format!("<{round}>");
    let created = stream_in(group, &format!("moving/{round}-"));
    let sequence = round.to_string();
    let produced = producer("p", "0", &sequence);
    // Both are idempotent, and may meet a change of the leader.
    for (method, path, headers) in [
        ("POST", "moving/s", &produced[..]),
        ("PUT", created.as_str(), &TEXT[..]),
    ] {
        until("the write succeeds", async || {
            writer
                .call(method, path, headers, text.as_bytes())
                .await
                .status()
                .is_success()
        })
        .await;
    }
    let expected = BTreeMap::from(["moving/s", &created].map(|stream| (json!(stream).to_string(), json!(text))));
    for (events, follower) in readers {
        assert_eq!(events.data_and_control().await.0, text);
        let items = [follower.item().await, follower.item().await];
        let items = items.map(|item| (item["stream"].to_string(), item["data"].clone()));
        assert_eq!(BTreeMap::from(items), expected);
    }
    text
}
