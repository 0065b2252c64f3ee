//! `PATCH` of streams and buckets.

use node::stream::{Offset, Op, Outcome, Publish, SnapshotOp, SnapshotOutcome};

use crate::pages::fixture::{Fixture, with_untimed_fixture};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use http::Response;
use net::rt;

use super::summary;
use crate::{
    expiry::with_clock,
    pages::fixture::with_fixture,
    server::{TEXT, header, with_server, within},
    three_nodes::{end, three, until_status},
};

const AGE: &str = "stream-retention-age";
const BYTES: &str = "stream-retention-bytes";

fn policy(response: &Response<Bytes>) -> (&str, &str) {
    assert!(response.status().is_success(), "{response:?}");
    (header(response.headers(), AGE), header(response.headers(), BYTES))
}

#[test]
fn a_patch_sets_the_limits_that_it_names() {
    with_server(async |server| {
        server.call("PUT", "log", &[TEXT[0], (AGE, "600")], b"").await;
        for body in ["aa", "bb", "cc", "dd"] {
            server.append("log", body.as_bytes()).await;
        }
        let patched = server.call("PATCH", "log", &[(BYTES, "3")], b"").await;
        assert_eq!((patched.status().as_u16(), policy(&patched)), (204, ("600", "3")));
        assert_eq!(
            header(patched.headers(), "stream-earliest-offset"),
            "00000000000000000004"
        );
        assert_eq!(server.read("log").await, "ccdd");
        server.append("log", b"ee").await;
        assert_eq!(server.read("log").await, "ddee");

        let patched = server.call("PATCH", "log", &[(BYTES, "none"), (AGE, "900")], b"").await;
        assert_eq!(policy(&patched), ("900", ""));
        let etag = header(server.append("log", b"ffff").await.headers(), "etag").to_owned();
        assert_eq!(server.read("log").await, "ddeeffff");
        assert_eq!(policy(&server.call("HEAD", "log", &[], b"").await), ("900", ""));
        for (age, expected) in [("600", "409 stream_exists"), ("900", "200")] {
            assert_eq!(
                summary(&server.call("PUT", "log", &[TEXT[0], (AGE, age)], b"").await),
                expected
            );
        }

        let table: [(&[_], &str); 7] = [
            (&[], "400 bad_retention"),
            (&[(AGE, "0")], "400 bad_retention"),
            (&[(AGE, "9"), (BYTES, "1k")], "400 bad_retention"),
            (&[(AGE, "9"), (AGE, "9")], "400 bad_header"),
            (&[(BYTES, "1"), ("if-match", "\"0:0:0\"")], "412 precondition_failed"),
            (&[(BYTES, "1"), ("if-none-match", &etag)], "412 precondition_failed"),
            (&[(AGE, "none"), ("if-match", &etag)], "204"),
        ];
        for (headers, expected) in table {
            assert_eq!(
                summary(&server.call("PATCH", "log", headers, b"").await),
                expected,
                "{headers:?}"
            );
        }
        assert_eq!(policy(&server.call("HEAD", "log", &[], b"").await), ("", ""));
        assert_eq!(
            summary(&server.call("PATCH", "missing", &[(AGE, "9")], b"").await),
            "404 stream_not_found"
        );
    });
}

#[test]
fn a_new_age_limit_uses_the_commit_times_of_existing_appends() {
    with_clock(async |server, clock| {
        server.create("log").await;
        for body in ["a", "b", "c", "d"] {
            server.append("log", body.as_bytes()).await;
            clock.advance(10_000);
        }
        server.call("POST", "log", &[("stream-closed", "true")], b"").await;
        assert_eq!(summary(&server.call("PATCH", "log", &[(AGE, "25")], b"").await), "204");
        assert_eq!(server.read("log").await, "cd");
        clock.advance(5_000);
        while server.read("log").await == "cd" {
            rt::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(server.read("log").await, "d");
    });
}

/// Publishes the snapshot `state` at offset 1, as release 0.3.0 did.
async fn publish_unrecorded(fixture: &Fixture, stream: &str) {
    let propose = |op, body| fixture.propose(stream, Op::Snapshot(op), body);
    let offset = Offset(1);
    let begun = propose(SnapshotOp::Begin { offset, if_match: None }, b"").await;
    let Outcome::Snapshot(SnapshotOutcome::Begun { blob }) = begun else {
        panic!("{begun:?}");
    };
    propose(SnapshotOp::Part { blob, at: 0 }, b"state").await;
    let publish = Publish {
        blob,
        offset,
        len: 5,
        content_type: "text/plain".to_owned(),
        digest: [0; 32],
        trim: false,
    };
    propose(SnapshotOp::Publish(publish), b"").await;
}

#[test]
fn the_loss_of_a_snapshot_that_its_row_does_not_record_is_reported() {
    with_fixture(
        |_| {},
        async |fixture| {
            let streams = [
                ("appended", (BYTES, "4")),
                ("patched", (BYTES, "99")),
                ("aged", (AGE, "100")),
            ];
            for (stream, limit) in streams {
                let server = &fixture.server;
                server.call("PUT", stream, &[TEXT[0], limit], b"a").await;
                publish_unrecorded(fixture, stream).await;
                server.append(stream, b"b").await;
            }
            fixture.restart(|_| {}).await;
            for (stream, _) in streams {
                assert_eq!(fixture.server.read(&format!("{stream}?offset=snapshot")).await, "state");
            }
            fixture.server.append("appended", b"cdefg").await;
            fixture.server.append("patched", b"more than an eighth").await;
            fixture.server.call("PATCH", "patched", &[(BYTES, "1")], b"").await;
            fixture.advance_clock(200_000);
            for (stream, _) in streams {
                until_status(&fixture.server, &format!("/v1/stream/{stream}?offset=snapshot"), 410).await;
            }
        },
    );
}

#[test]
fn limits_apply_to_cold_data_and_to_data_from_before_the_upgrade() {
    with_untimed_fixture(async |fixture| {
        let mut log = fixture.create_untimed("log", "text/plain").await;
        fixture.append_untimed(&mut log, &["old"]).await;
        fixture.advance_clock(10_000);
        fixture
            .restart(|config| config.raft = crate::server::single_node().raft)
            .await;
        let upgraded_ms = fixture.now_ms();
        for body in ["aa", "bb", "cc", "dd"] {
            fixture.advance_clock(10_000);
            fixture.server.append("chat/log", body.as_bytes()).await;
        }
        fixture.tier().await;
        fixture.restart(|_| {}).await;
        let age = (fixture.now_ms() - upgraded_ms) / 1000;
        let table = [
            (AGE, age + 1, "oldaabbccdd"),
            (AGE, age, "aabbccdd"),
            (AGE, age - 19, "bbccdd"),
            (BYTES, 3, "ccdd"),
        ];
        for (name, limit, expected) in table {
            let limit = limit.to_string();
            let patched = fixture.server.call("PATCH", "chat/log", &[(name, &limit)], b"").await;
            assert_eq!(summary(&patched), "204");
            assert_eq!(fixture.server.read("chat/log").await, expected, "{name}: {limit}");
        }
    });
}

#[test]
fn a_fork_and_its_source_change_independently() {
    with_clock(async |server, clock| {
        server.call("PUT", "source", &TEXT, b"old").await;
        clock.advance(100_000);
        server
            .call("PUT", "fork", &[("stream-forked-from", "/v1/stream/source")], b"")
            .await;
        clock.advance(10_000);
        server.append("fork", b"new").await;
        for path in ["source", "fork"] {
            assert_eq!(summary(&server.call("PATCH", path, &[(AGE, "50")], b"").await), "204");
        }
        assert_eq!(server.read("source").await, "");
        assert_eq!(
            server.read("fork").await,
            "oldnew",
            "inherited data is as old as the fork"
        );
        server.call("PATCH", "fork", &[(AGE, "10")], b"").await;
        assert_eq!(server.read("fork").await, "new");
    });
}

#[test]
fn changes_through_any_node_apply_to_all_later_requests() {
    within(async {
        let servers = three(|_| {}).await;
        let missing = servers[0].call_at("PATCH", "/demo", &[(AGE, "9")], b"").await;
        assert_eq!(summary(&missing), "404 bucket_not_found");
        servers[0].call_at("PUT", "/demo", &[(BYTES, "500")], b"").await;
        for round in 0..9 {
            let (age, path) = ((600 + round).to_string(), format!("demo/{round}"));
            let patched = servers[round / 3].call_at("PATCH", "/demo", &[(AGE, &age)], b"").await;
            assert_eq!((patched.status().as_u16(), policy(&patched)), (204, (&age[..], "500")));
            servers[round % 3].create(&path).await;
            assert_eq!(
                policy(&servers[0].call("HEAD", &path, &[], b"").await),
                (&age[..], "500")
            );
        }
        assert_eq!(
            policy(&servers[1].call("HEAD", "demo/0", &[], b"").await),
            ("600", "500")
        );

        let (age, bytes) = join(
            servers[1].call("PATCH", "demo/0", &[(AGE, "70")], b""),
            servers[2].call("PATCH", "demo/0", &[(BYTES, "80")], b""),
        )
        .await;
        assert_eq!((policy(&age).0, policy(&bytes).1), ("70", "80"));
        assert_eq!(policy(&servers[0].call("HEAD", "demo/0", &[], b"").await), ("70", "80"));
        end(servers).await;
    });
}
