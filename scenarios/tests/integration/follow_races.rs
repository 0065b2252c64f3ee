//! A stream changes while an edge node starts `/v1/follow?tail=1`, which takes several queries to a replica.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::shapes::with_edge;
use futures_util::future::join;
use http::Request;
use http_body_util::Full;
use net::serve::Client;
use scenarios::actor::request;
use scenarios::directed::{DirectedTest, TestCluster};
use serde_json::Value;

const EDGE: usize = 3;

/// A response that is silent for this long has sent everything.
const SILENCE: Duration = Duration::from_millis(500);

/// Longer than a mirror outlives its last reader.
const MIRROR_ENDED_MS: u64 = 5000;

async fn write(t: &TestCluster, method: &str, stream: &str, body: &'static str) {
    let (line, json) = (
        format!("{method} /v1/stream/{stream}"),
        ("content-type", "application/json"),
    );
    t.succeed(t.leader(), request(&line, &[json], body)).await;
}

/// The messages that a follow request to the edge node receives.
async fn follow(t: &TestCluster, stream: &str) -> Vec<u64> {
    let edge = t.authority(EDGE);
    let url = format!("http://{edge}/v1/follow?stream={stream}&offset=-1&tail=1");
    let (client, request) = (Client::default(), Request::get(url).body(Full::default()).unwrap());
    let mut response = client.open(request, Duration::from_secs(10)).await.unwrap();
    assert_eq!(response.status(), 200);
    let mut body = Vec::new();
    while let Ok(Some(piece)) = response.body_mut().next(SILENCE).await {
        body.extend_from_slice(&piece);
    }
    let body = String::from_utf8(body).unwrap();
    let events = body.lines().filter_map(|line| line.strip_prefix("data:"));
    let items = events.flat_map(|event| serde_json::from_str::<Vec<Value>>(event).unwrap());
    let messages = items.flat_map(|item| item["data"].as_array().cloned().unwrap_or_default());
    messages.map(|message| message.as_u64().unwrap()).collect()
}

/// Follows a stream, and writes to it after a delay.
async fn race(t: &TestCluster, stream: &str, delay_ms: u64, method: &str, body: &'static str) -> Vec<u64> {
    let writing = async {
        t.pass_ms(delay_ms).await;
        write(t, method, stream, body).await;
    };
    join(follow(t, stream), writing).await.0
}

/// Sends a write to streams with the messages 1 and 2, at every stage of a request. Both results must occur.
fn assert_results(method: &'static str, body: &'static str, expected: [Vec<u64>; 2]) {
    DirectedTest::seed(0xf011).set(with_edge).run(move |t| async move {
        t.inject_written("slow-link n4 to n1,n2,n3 by 20ms jitter 0ms");
        let mut results = BTreeSet::new();
        for delay_ms in (0..400).step_by(25) {
            let stream = format!("s{delay_ms}");
            write(&t, "PUT", &stream, "").await;
            // This leaves the messages in the tail cache of the edge node.
            assert_eq!(race(&t, &stream, 400, "POST", "[1,2]").await, [1, 2]);
            t.pass_ms(MIRROR_ENDED_MS).await;
            results.insert(race(&t, &stream, delay_ms, method, body).await);
        }
        assert_eq!(results, BTreeSet::from(expected));
    });
}

#[test]
fn a_follow_request_that_races_an_append_starts_at_the_last_message() {
    assert_results("POST", "[3,4]", [vec![4], vec![2, 3, 4]]);
}

#[test]
fn a_follow_request_that_races_a_delete_sends_nothing_before_the_last_message() {
    assert_results("DELETE", "", [vec![], vec![2]]);
}
