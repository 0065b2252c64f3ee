//! The standstill of a group's time, and its end. The checkers of the scenarios rely on times that never decrease.

use bytes::Bytes;
use http::Request;
use scenarios::actor::request;
use scenarios::directed::{DirectedTest, TestCluster};
use serde_json::Value;
use sim::cluster::access;
use sim::fault::Fault;

const HOURS_9: u64 = 9 * 3_600_000;

async fn put(t: &TestCluster, name: &str, header: (&str, &str)) {
    t.succeed(0, request(&format!("PUT /v1/stream/{name}"), &[header], "x"))
        .await;
}

/// Whether the stream with a TTL exists, and whether that with an idle timeout is open. A read would renew the TTL.
async fn are_alive(t: &TestCluster, label: &str) -> [bool; 2] {
    let status = t
        .status(0, request(&format!("HEAD /v1/stream/{label}-ttl"), &[], ""))
        .await;
    let idle = t
        .succeed(0, request(&format!("HEAD /v1/stream/{label}-idle"), &[], ""))
        .await;
    [status == Some(200), !idle.headers().contains_key("stream-closed")]
}

async fn create_timed(t: &TestCluster, label: &str, seconds: &str) {
    put(t, &format!("{label}-ttl"), ("Stream-TTL", seconds)).await;
    put(t, &format!("{label}-idle"), ("Stream-Idle-Timeout", seconds)).await;
}

fn as_operator(line: &str) -> Request<Bytes> {
    request(line, &[("Authorization", &format!("Bearer {}", access::OPERATOR))], "")
}

async fn problems(t: &TestCluster) -> String {
    let report = t.succeed(0, as_operator("GET /cluster/nodes")).await;
    let report: Value = serde_json::from_slice(report.body()).expect("it is JSON");
    report["problems"].to_string()
}

#[test]
fn a_standstill_is_unhealthy_until_the_operator_ends_it_and_nothing_expires_early() {
    for (seed, restarts) in [(1, false), (2, true)] {
        DirectedTest::seed(seed)
            .set(|shape| shape.config.access.rules = Some(access::rules()))
            .run(move |t| async move {
                t.inject_written(&format!("clock-skew everyone by {HOURS_9}ms"));
                t.pass_ms(15_000).await;
                create_timed(&t, "ahead", "20").await;
                put(&t, "retained", ("Content-Type", "text/plain")).await;
                t.inject(Fault::Mend);
                if restarts {
                    t.inject_written("crash everyone");
                }
                t.heal().await;
                create_timed(&t, "still", "20").await;
                create_timed(&t, "long", "3600").await;
                t.pass_ms(60_000).await;
                assert!(problems(&t).await.contains("cluster reset-time"));

                let reset = as_operator("POST /cluster/reset-time");
                t.succeed((t.leader() + 1) % 3, reset).await;
                assert_eq!(problems(&t).await, "[]");
                create_timed(&t, "after", "20").await;
                let limit = request("PATCH /v1/stream/retained", &[("Stream-Retention-Age", "20")], "");
                t.succeed(0, limit).await;
                t.pass_ms(5000).await;
                // No later leader may return to the old time.
                t.inject(Fault::Crash(t.at(t.leader())));
                t.pass_ms(3000).await;
                t.heal().await;
                for label in ["ahead", "still", "after"] {
                    assert_eq!(are_alive(&t, label).await, [true; 2], "{label}");
                }
                t.pass_ms(60_000).await;
                for label in ["ahead", "still", "after"] {
                    assert_eq!(are_alive(&t, label).await, [false; 2], "{label}");
                }
                let retained = t.succeed(0, request("GET /v1/stream/retained", &[], "")).await;
                assert_eq!(retained.body(), "");
                assert_eq!(are_alive(&t, "long").await, [true; 2]);
                assert_eq!(problems(&t).await, "[]");
            });
    }
}
