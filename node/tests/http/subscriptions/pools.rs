//! Several wakes in flight, and streams that fail.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use net::{clock::Clock, rt};
use net_testkit::TestClock;
use serde_json::{Value, json};

use super::{
    ROOT, admit_loopback, call, claim, done, in_wake,
    receiver::Receiver,
    status, subscribe, until,
    webhooks::{DONE, webhook},
};
use crate::server::{Server, TEXT, environment, serve, with_config, with_server};

/// Creates streams below `chat/` with five bytes each, and waits until the subscription `s` knows of all.
pub(super) async fn write(server: &Server, names: &[&str]) {
    let before = status(server, "s").await["pending_streams"].as_u64().expect("a count");
    for name in names {
        assert_eq!(
            server
                .call("PUT", &format!("chat/{name}"), &TEXT, b"hello")
                .await
                .status(),
            201
        );
    }
    until(server, &format!("{ROOT}/s/status"), |status| {
        status["pending_streams"] == before + names.len() as u64
    })
    .await;
}

fn path(wake: &Value) -> &str {
    wake["streams"][0]["path"].as_str().expect("a stream")
}

#[test]
fn concurrent_claims_get_other_streams_up_to_the_concurrency() {
    with_server(async |server: &Server| {
        let created = subscribe(server, "s", json!({ "pattern": "chat/*", "concurrency": 3 })).await;
        assert_eq!(created["concurrency"], 3);
        write(server, &["a", "b", "c", "d"]).await;
        let claims = join_all((0..6).map(|_| claim(server, "s", "w"))).await;
        let (granted, rejected): (Vec<_>, Vec<_>) = claims.into_iter().partition(|reply| reply.status == 200);
        assert_eq!(
            Vec::from_iter(rejected.iter().map(|reply| reply.outcome())),
            [(409, "ALREADY_CLAIMED"); 3]
        );
        let paths = std::collections::BTreeSet::from_iter(granted.iter().map(|reply| path(&reply.body)));
        assert_eq!(paths.len(), 3);

        let (first, second) = (&granted[0].body, &granted[1].body);
        let foreign = in_wake(server, "s/ack", first, done(path(second), 5)).await;
        assert_eq!(foreign.outcome(), (409, "INVALID_OFFSET"));
        for wake in [first, second] {
            in_wake(server, "s/ack", wake, done(path(wake), 5)).await.expect(200);
        }
        assert!(!paths.contains(path(&claim(server, "s", "w").await.expect(200))));
        let idle = claim(server, "s", "w").await;
        assert_eq!(
            (idle.outcome(), &idle.body["error"]["pending_streams"]),
            ((409, "NO_PENDING_WORK"), &json!(2))
        );
    });
}

#[test]
fn a_released_stream_returns_after_its_delay_and_is_parked_with_its_error() {
    with_server(async |server: &Server| {
        subscribe(server, "s", json!({ "pattern": "chat/*", "max_attempts": 2 })).await;
        write(server, &["bad"]).await;
        let release = json!({ "failed": [{ "delay_ms": 100, "error": "cannot parse it" }] });
        for _ in 0..2 {
            until(server, &format!("{ROOT}/s/status"), |status| {
                status["deferred_streams"] == json!([])
            })
            .await;
            let wake = claim(server, "s", "w").await.expect(200);
            in_wake(server, "s/release", &wake, release.clone()).await.expect(204);
        }
        let found = status(server, "s").await;
        let parked = &found["deferred_streams"][0];
        assert_eq!(
            json!([
                found["status"],
                found["parked_streams"],
                parked["path"],
                parked["parked"],
                parked["last_error"]
            ]),
            json!(["failed", 1, "chat/bad", true, "cannot parse it"])
        );
        assert_eq!(claim(server, "s", "w").await.body["error"]["parked_streams"], 1);
        assert_eq!(server.metric("holdfast_subscription_parked_streams").await, 1);
        assert_eq!(server.metric("holdfast_subscription_pending_bytes").await, 5);

        write(server, &["good"]).await;
        assert_eq!(path(&claim(server, "s", "w").await.expect(200)), "chat/good");
        assert_eq!(
            call(server, "POST", "s/retry", &Value::Null).await.expect(200),
            json!({ "retried": 1 })
        );
        assert_eq!(status(server, "s").await["status"], "active");
    });
}

/// Claims all wakes that are ready after any backoff, a little apart, so that their leases expire one after another.
async fn claim_all(server: &Server, worker: &str) -> Vec<Value> {
    rt::sleep(Duration::from_secs(20)).await;
    let mut wakes = Vec::new();
    loop {
        let reply = claim(server, "s", worker).await;
        if reply.status != 200 {
            return wakes;
        }
        wakes.push(reply.body);
        rt::sleep(Duration::from_millis(200)).await;
    }
}

/// Runs a test with a subscription that parks at the first failure. It may take minutes of virtual time.
fn with_strict_pool(test: impl AsyncFnOnce(&Server)) {
    let fields = json!({ "pattern": "chat/*", "concurrency": 8, "max_attempts": 1, "lease_ttl_ms": 4000 });
    let subscribed = async |server: &Server| {
        subscribe(server, "s", fields).await;
        test(server).await;
    };
    net_testkit::run(serve(environment(), |_| {}, subscribed));
}

#[test]
fn the_jobs_of_three_killed_workers_run_in_parallel_and_none_is_blamed() {
    with_strict_pool(async |server: &Server| {
        write(server, &["a", "b"]).await;
        for worker in 0..3 {
            assert_eq!(claim_all(server, &format!("w{worker}")).await.len(), 2 + worker);
            // A job that has never been interrupted, and whose lease is the last to expire.
            write(server, &[&format!("new-{worker}")]).await;
            claim(server, "s", &format!("w{worker}")).await.expect(200);
        }
        assert_eq!(claim_all(server, "survivor").await.len(), 5);
        assert_eq!(status(server, "s").await["parked_streams"], 0);
    });
}

#[test]
fn a_job_that_kills_its_workers_is_parked_although_new_jobs_keep_arriving() {
    with_strict_pool(async |server: &Server| {
        write(server, &["a", "poison", "z"]).await;
        let mut losses = BTreeMap::<String, u32>::new();
        for round in 0..15 {
            if round < 5 {
                write(server, &[&format!("new-{round}")]).await;
            }
            let wakes = claim_all(server, "w").await;
            let is_killed = wakes.iter().any(|wake| path(wake) == "chat/poison");
            for wake in &wakes {
                match is_killed {
                    true => *losses.entry(path(wake).into()).or_default() += 1,
                    false => drop(in_wake(server, "s/ack", wake, done(path(wake), 5)).await.expect(200)),
                }
            }
        }
        let found = status(server, "s").await;
        assert_eq!(found["deferred_streams"][0]["path"], "chat/poison");
        assert_eq!(
            json!([found["pending_streams"], found["parked_streams"]]),
            json!([1, 1])
        );
        assert_eq!(losses.remove("chat/poison"), Some(5));
        // A response has five attempts by default, so the others still get their answers.
        assert_eq!(losses.values().max(), Some(&4), "{losses:?}");
    });
}

#[test]
fn webhooks_of_a_pool_are_in_flight_together_and_report_failed_streams() {
    with_config(admit_loopback, async |server: &Server| {
        let receiver = Receiver::start().await;
        let mut config = webhook(&receiver);
        config["concurrency"] = json!(3);
        config["max_attempts"] = json!(1);
        call(server, "PUT", "s", &config).await.expect(201);
        write(server, &["a", "b", "c"]).await;
        let (good, bad, invalid) = (receiver.next().await, receiver.next().await, receiver.next().await);
        let report =
            |stream: &str| json!({ "done": true, "failed": [{ "stream": stream, "error": "broken" }] }).to_string();
        let (own, foreign) = (report(path(&bad.body)), report(path(&good.body)));
        good.respond(200, DONE).await;
        let bad = bad.respond(200, &own).await;
        let invalid = invalid.respond(200, &foreign).await;
        let is_settled = |status: &Value| status["parked_streams"] == 2 && status["pending_streams"] == 2;
        let found = until(server, &format!("{ROOT}/s/status"), is_settled).await;
        for (wake, error) in [(bad, "broken"), (invalid, "outside the wake")] {
            let mut parked = found["deferred_streams"].as_array().expect("a list").iter();
            let stream = parked
                .find(|stream| stream["path"] == path(&wake))
                .expect("it is parked");
            assert!(stream["last_error"].to_string().contains(error), "{stream}");
        }
    });
}

#[test]
fn a_receiver_gets_its_pause_and_then_smaller_wakes() {
    with_config(admit_loopback, async |server: &Server| {
        let receiver = Receiver::start().await;
        call(server, "PUT", "s", &webhook(&receiver)).await.expect(201);
        write(server, &["a"]).await;
        let before_ms = TestClock.now_ms();
        receiver.next().await.respond_with(503, "retry-after: 3600", "").await;
        write(server, &["b", "c", "d"]).await;
        let paused = until(server, &format!("{ROOT}/s/status"), |status| {
            status["status"] == "failed"
        })
        .await;
        assert!(
            paused["next_attempt_at_ms"].as_u64() >= Some(before_ms + 3_600_000),
            "{paused}"
        );

        call(server, "POST", "s/retry", &json!({})).await.expect(200);
        for (size, status, body) in [(4, 413, ""), (2, 200, DONE), (2, 200, DONE)] {
            let wake = receiver.next().await.respond(status, body).await;
            assert_eq!(wake["streams"].as_array().map(Vec::len), Some(size));
        }
    });
}
