//! Streams that are trimmed, deleted or recreated during a request. The response is that to a request after the change.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join;
use net::rt::Instant;
use node::{
    config::Config,
    server::Environment,
    service::{Query, ReadError},
    stream::{Command, Offset, Op, ReadPosition, StreamName, StreamRow, Trim, group_of},
};
use node_testkit::time::until;

use crate::{
    doubles::{FaultyIndex, Moment},
    expiry::with_clock,
    server::{Server, TEXT, code, environment, in_real_time, serve},
};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// Without a tail cache, so that every read scans the index. In real time, because a paused scan blocks its thread.
fn with_index(test: impl AsyncFnOnce(&Server, &FaultyIndex)) {
    let index = Arc::new(FaultyIndex::default());
    let environment = Environment {
        index: index.clone(),
        ..environment()
    };
    let change = |config: &mut Config| config.cache.tail = 0;
    in_real_time(serve(environment, change, async |server| test(server, &index).await));
}

fn name(path: &str) -> StreamName {
    StreamName::flat(path).expect("a valid path")
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

async fn row(server: &Server, path: &str) -> Arc<StreamRow> {
    server
        .node
        .current_row(&name(path), false, deadline())
        .await
        .expect("a stream")
}

/// Creates a stream of two appends that end at 4 and 8, and returns its incarnation. With JSON, each has two messages.
async fn create(server: &Server, path: &str, content_type: &[(&str, &str)]) -> u64 {
    let body = if content_type == JSON { &b"[1,2]"[..] } else { b"1234" };
    for method in ["PUT", "POST"] {
        assert!(
            server
                .call(method, path, content_type, body)
                .await
                .status()
                .is_success()
        );
    }
    row(server, path).await.incarnation
}

/// Trims a stream, and waits until the chunks are deleted.
async fn trim(server: &Server, path: &str, incarnation: u64, below: u64) {
    let (groups, below) = (server.node.groups(), Offset(below));
    let command = Command::new(name(path), Op::Trim(Trim { incarnation, below }), Bytes::new());
    server.node.write(command, deadline()).await.expect("an outcome");
    let view = groups.view(group_of(&name(path), groups.count()));
    let is_deleted = async || view.append_ends(incarnation, Offset(below.0 - 1), below).is_err();
    until("the chunks are deleted", is_deleted).await;
}

#[test]
fn a_fork_whose_offset_is_trimmed_during_the_request_is_rejected() {
    // The source, the fork's offset and sub-offset, the scan during which the source is trimmed, and the new earliest offset.
    let table = [
        (TEXT, 1, "2", (1, Moment::Before), 8),
        (TEXT, 1, "5", (1, Moment::Before), 4),
        (TEXT, 1, "3", (1, Moment::After), 4),
        (JSON, 0, "1", (0, Moment::Before), 8),
        (JSON, 0, "1", (0, Moment::After), 8),
        (JSON, 2, "0", (1, Moment::Before), 8),
    ];
    with_index(async |server, index| {
        let mut results = Vec::new();
        for (number, (content_type, offset, sub, (scanned, moment), below)) in table.into_iter().enumerate() {
            let (source, fork) = (format!("source{number}"), format!("fork{number}"));
            let incarnation = create(server, &source, &content_type).await;
            let paused = index.pause(incarnation, scanned, moment);
            let (from, offset) = (format!("/v1/stream/{source}"), Offset(offset).to_string());
            let headers = [
                ("stream-forked-from", &*from),
                ("stream-fork-offset", &offset),
                ("stream-fork-sub-offset", sub),
            ];
            let (response, ()) = join(server.call("PUT", &fork, &headers, b""), async {
                let _paused = paused.await;
                trim(server, &source, incarnation, below).await;
            })
            .await;
            let lookup = server.call("HEAD", &fork, &[], b"").await;
            results.push((response.status().as_u16(), lookup.status().as_u16()));
        }
        assert_eq!(results, table.map(|_| (410, 404)));
        until("no reference is left", async || row(server, "source2").await.refs == 0).await;
    });
}

#[test]
fn a_fork_whose_source_keeps_being_recreated_is_rejected() {
    with_index(async |server, index| {
        let mut next = index.pause(create(server, "source", &TEXT).await, 0, Moment::After);
        let offset = Offset(0).to_string();
        let headers = [
            ("stream-forked-from", "/v1/stream/source"),
            ("stream-fork-offset", &offset),
            ("stream-fork-sub-offset", "1"),
        ];
        let (response, ()) = join(server.call("PUT", "fork", &headers, b""), async move {
            for _ in 0..3 {
                let _paused = next.await;
                assert_eq!(server.call("DELETE", "source", &[], b"").await.status(), 204);
                next = index.pause(create(server, "source", &TEXT).await, 0, Moment::After);
            }
        })
        .await;
        assert_eq!(code(&response), "fork_source_changed");
        assert_eq!(server.call("HEAD", "fork", &[], b"").await.status(), 404);
    });
}

#[test]
fn a_snapshot_whose_offset_is_trimmed_during_its_check_is_rejected() {
    with_index(async |server, index| {
        let incarnation = create(server, "demo/log", &JSON).await;
        let paused = index.pause(incarnation, 1, Moment::Before);
        let path = format!("/demo/log/snapshot/{}", Offset(2));
        let (response, ()) = join(server.call_at("PUT", &path, &JSON, b"{}"), async {
            let _paused = paused.await;
            trim(server, "demo/log", incarnation, 8).await;
        })
        .await;
        assert_eq!(code(&response), "offset_trimmed");
    });
}

#[test]
fn a_long_poll_whose_new_data_is_trimmed_reports_that() {
    with_index(async |server, index| {
        let incarnation = create(server, "a", &JSON).await;
        let paused = index.pause_lookup(incarnation, 12);
        let target = format!("a?offset={}&live=long-poll&max_bytes=1", Offset(8));
        let (response, ()) = join(server.call("GET", &target, &[], b""), async {
            until("it waits", async || server.node.service().waiters.count() == 1).await;
            assert_eq!(server.call("POST", "a", &JSON, b"[1,2]").await.status(), 204);
            let _paused = paused.await;
            trim(server, "a", incarnation, 12).await;
        })
        .await;
        assert_eq!(code(&response), "offset_trimmed");
    });
}

#[test]
fn a_change_of_retention_fails_if_the_index_fails_between_two_lookups() {
    with_index(async |server, index| {
        let paused = index.pause(create(server, "a", &TEXT).await, 4, Moment::After);
        let patch = server.call("PATCH", "a", &[("stream-retention-age", "60")], b"");
        let (response, ()) = join(patch, async { index.unreadable.set(&paused.await.from, 0) }).await;
        assert_eq!(code(&response), "read_failed");
        assert!(row(server, "a").await.retention.is_none());
    });
}

#[test]
fn a_live_read_ends_when_its_stream_is_kept_only_for_forks_or_has_expired() {
    with_clock(async |server, clock| {
        let (service, groups) = (server.node.service(), server.node.groups().count());
        for (path, expected) in [("deleted", ReadError::Gone), ("expired", ReadError::NotFound)] {
            let created = server.call("PUT", path, &[TEXT[0], ("stream-ttl", "16")], b"a").await;
            assert_eq!(created.status(), 201);
            let query = Query::new(name(path), ReadPosition::Now, false, deadline());
            let mut reading = server.node.read(query).await.expect("a stream");
            let watch = service.mirrors.watch(&name(path));
            if expected == ReadError::Gone {
                let from = [("stream-forked-from", "/v1/stream/deleted")];
                assert_eq!(server.call("PUT", "fork", &from, b"").await.status(), 201);
                assert_eq!(server.call("DELETE", path, &[], b"").await.status(), 204);
            } else {
                clock.advance(60_000);
                // Any entry advances the time of the group.
                let mut others = (0..).map(|number| format!("other{number}"));
                let group = group_of(&name(path), groups);
                server
                    .create(&others.find(|other| group_of(&name(other), groups) == group).unwrap())
                    .await;
            }
            assert_eq!(reading.go_on(&watch, 1), Err(expected));
        }
    });
}
