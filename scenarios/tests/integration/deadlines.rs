//! `http.request_deadline` limits a request as a whole.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use net::rt;
use scenarios::actor::request;
use scenarios::directed::DirectedTest;
use serde_json::{Value, json};
use sim::cluster::Shape;

const EDGE: usize = 3;
const DEADLINE: Duration = Duration::from_secs(1);
const PART_BYTES: usize = 1024;
const JSON: (&str, &str) = ("content-type", "application/json");

fn with_edge(shape: &mut Shape) {
    crate::shapes::with_edge(shape);
    shape.config.http.request_deadline = DEADLINE;
    shape.config.http.snapshot_part = PART_BYTES as u64;
}

fn publish(stream: &str, bytes: usize) -> Request<Bytes> {
    let line = format!("PUT /_default/{stream}/snapshot/00000000000000000000");
    request(&line, &[], vec![b'x'; bytes])
}

fn append_or_create(stream: &str) -> Request<Bytes> {
    let headers = [("content-type", "text/plain"), ("stream-create", "true")];
    request(&format!("POST /v1/stream/{stream}"), &headers, "text")
}

#[test]
fn the_steps_of_an_append_that_creates_its_stream_share_one_deadline() {
    DirectedTest::seed(0xdead).set(with_edge).run(|t| async move {
        t.succeed(EDGE, append_or_create("existing")).await;
        t.inject_written("slow-link n4 to n1,n2,n3 by 350ms jitter 0ms");
        // One round trip fits the deadline, and three do not.
        t.succeed(EDGE, append_or_create("existing")).await;
        let status = t.status(EDGE, append_or_create("new")).await;
        assert!(matches!(status, Some(503 | 504)), "{status:?}");
    });
}

/// Otherwise a client would give up on a response that is not due yet, and `request-deadline` would blame the node.
#[test]
fn a_pause_in_the_body_counts_towards_neither_the_deadline_of_the_node_nor_that_of_the_client() {
    DirectedTest::seed(0xdead).set(with_edge).run(|t| async move {
        let status = t.status_slowly(EDGE, append_or_create("new"), 10 * DEADLINE).await;
        assert_eq!(status, Some(204));
    });
}

#[test]
fn a_snapshot_upload_and_its_cleanup_share_one_deadline() {
    DirectedTest::seed(0xdead).set(with_edge).run(|t| async move {
        t.succeed(EDGE, append_or_create("existing")).await;
        let mut statuses = Vec::new();
        // The delays add up, so the deadline passes in ever earlier steps.
        for _ in 0..12 {
            t.inject_written("slow-link n4 to n1,n2,n3 by 25ms jitter 0ms");
            let status = rt::timeout(DEADLINE + DEADLINE / 10, t.status(EDGE, publish("existing", 20))).await;
            statuses.push(status.expect("a response by the deadline").unwrap());
        }
        assert!(matches!(statuses[..], [204, .., 503]), "{statuses:?}");
    });
}

#[test]
fn a_snapshot_upload_that_makes_progress_may_outlast_the_deadline() {
    DirectedTest::seed(0xdead).set(with_edge).run(|t| async move {
        t.succeed(EDGE, append_or_create("existing")).await;
        t.inject_written("slow-link n4 to n1,n2,n3 by 50ms jitter 0ms");
        t.succeed(EDGE, publish("existing", 20 * PART_BYTES)).await;
    });
}

/// Linking the existing streams takes one more log entry, which the leader of the group can also write later.
#[test]
fn linking_existing_streams_leaves_time_for_the_response() {
    let statuses = |start: &'static str| {
        let test = DirectedTest::seed(0xdead).set(|shape| shape.config.http.request_deadline = DEADLINE);
        test.run(move |t| async move {
            let leader = t.leader();
            t.succeed(leader, append_or_create("jobs/existing")).await;
            t.succeed(leader, request("PUT /v1/stream/wake", &[JSON], "")).await;
            let mut statuses = Vec::new();
            for round in 0..7 {
                t.inject_written("slow-link n1,n2,n3 by 20ms jitter 0ms");
                let config = json!({ "type": "pull-wake", "wake_stream": "wake", "pattern": "jobs/*", "start": start });
                let line = format!("PUT /v1/stream/__ds/subscriptions/s{round}");
                statuses.push(t.status(leader, request(&line, &[JSON], config.to_string())).await);
                t.pass_ms(5000).await;
            }
            statuses
        })
    };
    let without_linking = statuses("now");
    assert!(
        matches!(without_linking[..], [Some(201), .., Some(504)]),
        "{without_linking:?}"
    );
    assert_eq!(statuses("earliest"), without_linking);
}

/// An edge node has no replica, so each of its queries is a round trip. The deadline allows fewer than one per bucket.
#[test]
fn a_pattern_that_matches_in_many_buckets_is_described_within_the_deadline() {
    const BUCKETS: usize = 40;
    DirectedTest::seed(0xdead).set(with_edge).run(|t| async move {
        let paths = Vec::from_iter((0..BUCKETS).map(|bucket| format!("bucket-{bucket:02}/job")));
        for path in &paths {
            t.succeed(EDGE, append_or_create(path)).await;
        }
        t.succeed(EDGE, request("PUT /v1/stream/wake", &[JSON], "")).await;
        let config = json!({ "type": "pull-wake", "wake_stream": "wake", "pattern": "*/job" });
        let put = request("PUT /v1/stream/__ds/subscriptions/s", &[JSON], config.to_string());
        t.succeed(EDGE, put).await;
        t.inject_written("slow-link n4 by 20ms jitter 0ms");
        let get = request("GET /v1/stream/__ds/subscriptions/s", &[], "");
        let page: Value = serde_json::from_slice(t.succeed(EDGE, get).await.body()).unwrap();
        let streams = page["streams"].as_array().unwrap();
        assert_eq!(
            Value::from_iter(streams.iter().map(|it| it["path"].clone())),
            json!(paths)
        );
        t.heal().await;
    });
}

/// Each node has replicas of other groups, and reads the rest from its peers.
#[test]
fn a_group_without_a_quorum_leaves_time_to_list_the_subscriptions_of_the_others() {
    const GROUPS: u32 = 6;
    let mut shape = Shape::of(5, GROUPS);
    shape.placement.voters = 3;
    shape.config.http.request_deadline = DEADLINE;
    DirectedTest::seed(0xdead).shaped(shape).run(|t| async move {
        t.inject_written("freeze n1,n2");
        t.pass_ms(6000).await;
        let mut by_node = Vec::new();
        for node in 2..t.nodes() {
            let page = t.succeed(node, request("GET /cluster/subscriptions", &[], "")).await;
            let page: Value = serde_json::from_slice(page.body()).unwrap();
            by_node.push(page["unavailable_groups"].as_array().unwrap().clone());
        }
        assert!((1..GROUPS as usize).contains(&by_node[0].len()), "{by_node:?}");
        assert!(by_node.iter().all(|groups| *groups == by_node[0]), "{by_node:?}");
        t.heal().await;
    });
}
