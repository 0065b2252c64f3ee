//! Requests and starts while the disk or the index fails. A response says that nothing was stored only if that is certain.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use net::rt::{self, Either, Instant, TcpStream};
use node::{
    Node, StartError,
    config::Config,
    keys::Key,
    server::Environment,
    service::Query,
    stream::{ReadPosition, StreamName, group_of},
};
use node_testkit::time::{ManualClock, until};
use storage::index::Batch;
use tokio::io::AsyncWriteExt;

use crate::{
    doubles::FaultyDisk,
    ports::free_port,
    server::{Server, TEXT, code, environment, read_until_silence, single_node, with_environment, within},
};

const SNAPSHOT: &str = "/demo/leased/snapshot/00000000000000000000";

/// Runs a test on a node with the stream `demo/leased`, whose TTL is 16 s.
fn with_disk(change: fn(&mut Config), test: impl AsyncFnOnce(&Server, &FaultyDisk, &ManualClock)) {
    let (disk, clock) = (Arc::new(FaultyDisk::default()), Arc::new(ManualClock::at(1 << 40)));
    let environment = Environment {
        disk: disk.clone(),
        clock: clock.clone(),
        ..environment()
    };
    with_environment(environment, change, async |server| {
        let create = async || {
            server
                .call("PUT", "demo/leased", &[TEXT[0], ("stream-ttl", "16")], b"")
                .await
        };
        until("the stream exists", async || create().await.status().is_success()).await;
        test(server, &disk, &clock).await;
    });
}

#[test]
fn a_request_whose_write_fails_reports_whether_it_may_have_had_an_effect() {
    let subscription = r#"{"type":"pull-wake","pattern":"*","wake_stream":"wakes"}"#;
    let subscribe = "/v1/stream/__ds/subscriptions/marked";
    // The request, the seconds before it, the write that fails, and the error.
    let table = [
        (
            ("PUT", SNAPSHOT, "blob"),
            0,
            ("blob", 0),
            "no_leader",
            "nothing was published",
        ),
        (
            ("PUT", SNAPSHOT, "blob"),
            0,
            ("application/json", 0),
            "outcome_unknown",
            "unknown",
        ),
        (
            ("PUT", "/v1/stream/marked/a", ""),
            0,
            ("marked", 0),
            "no_leader",
            "nothing was stored",
        ),
        (
            ("GET", "/demo/leased", ""),
            15,
            ("leased", 0),
            "no_leader",
            "write outcome unknown",
        ),
        (
            ("GET", "/demo/leased", ""),
            60,
            ("leased", 0),
            "no_leader",
            "read failed",
        ),
        (
            ("POST", "/cluster/rotate-webhook-key", ""),
            0,
            ("\"version\":2", 0),
            "outcome_unknown",
            "",
        ),
        (
            ("PUT", subscribe, subscription),
            0,
            ("marked", 1),
            "outcome_unknown",
            "not all streams are watched",
        ),
    ];
    for ((method, path, body), seconds, (marker, spared), expected, message) in table {
        with_disk(
            |config| config.http.request_deadline = Duration::from_secs(5),
            async |server, disk, clock| {
                disk.unwritable.set(marker, spared);
                clock.advance(seconds * 1000);
                let response = server
                    .call_at(method, path, &[("content-type", "application/json")], body.as_bytes())
                    .await;
                assert_eq!(code(&response), expected, "{method} {path}: {response:?}");
                assert!(
                    String::from_utf8_lossy(response.body()).contains(message),
                    "{response:?}"
                );
            },
        );
    }
}

#[test]
fn requests_time_out_while_the_disk_stalls() {
    with_disk(
        |config| config.http.request_deadline = Duration::from_millis(300),
        async |server, disk, clock| {
            let suspended = disk.suspend_syncs().await;
            // On a busy machine, an earlier step may time out.
            until("an upload times out", async || {
                let response = server.call_at("PUT", SNAPSHOT, &TEXT, b"blob").await;
                assert_eq!(code(&response), "no_leader");
                String::from_utf8_lossy(response.body()).contains("nothing was published")
            })
            .await;

            clock.advance(15_000);
            let read = |ms| {
                let (stream, deadline) = (
                    StreamName::flat("demo/leased").unwrap(),
                    Instant::now() + Duration::from_millis(ms),
                );
                server
                    .node
                    .read(Query::new(stream, ReadPosition::Start, false, deadline))
            };
            let (renewing, ()) = join(read(50_000), async {
                until("a read times out behind the renewal of another", async || {
                    let error = read(100).await.err().expect("no renewal commits");
                    error.to_string().contains("TTL renewal timed out")
                })
                .await;
                drop(suspended);
            })
            .await;
            assert!(renewing.is_ok());
        },
    );
}

#[test]
fn a_scrub_that_cannot_read_a_segment_is_not_reported_as_complete() {
    with_disk(
        |_| {},
        async |server, disk, _| {
            disk.unreadable.set("leased", 0);
            let error = server.node.groups().scrub().await.unwrap_err().to_string();
            assert!(
                error.contains("the scrub is incomplete") && error.contains("injected fault"),
                "{error}"
            );
        },
    );
}

#[test]
fn a_fork_whose_source_is_missing_from_the_index_is_not_read() {
    within(async {
        let environment = environment();
        let server = Server::start(single_node(), environment.clone()).await;
        server.create("source").await;
        server.append("source", b"inherited").await;
        let from = [("stream-forked-from", "/v1/stream/source")];
        assert_eq!(server.call("PUT", "fork", &from, b"").await.status(), 201);
        server.node.shutdown(Duration::ZERO).await;

        let (source, mut batch) = (StreamName::flat("source").unwrap(), Batch::default());
        batch.delete(Key::stream(group_of(&source, server.node.groups().count()), 0, &source).encode());
        environment.index.write(batch).unwrap();
        let server = Server::start(single_node(), environment).await;
        let response = server.call("GET", "fork", &[], b"").await;
        assert_eq!(code(&response), "read_failed");
        assert!(String::from_utf8_lossy(response.body()).contains("source of this fork is missing"));
        server.node.shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_node_whose_start_stalls_is_alive_but_serves_no_request() {
    within(async {
        let (disk, mut config) = (Arc::new(FaultyDisk::default()), single_node());
        config.server.listen = format!("127.0.0.1:{}", free_port());
        let address = &config.server.listen;
        let suspended = disk.suspend_syncs().await;
        let mut starting = Node::start(
            config.clone(),
            Environment {
                disk: disk.clone(),
                ..environment()
            },
        );
        let requests = async {
            until("it listens", async || TcpStream::connect(address).await.is_ok()).await;
            for (path, status, text) in [
                ("/healthz", 200, ""),
                ("/readyz", 503, "not ready"),
                ("/v1/stream/a", 503, "no_leader"),
            ] {
                let mut connection = TcpStream::connect(address).await.unwrap();
                let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
                connection.write_all(request.as_bytes()).await.unwrap();
                let response = read_until_silence(&mut connection, Duration::from_secs(30)).await;
                assert!(
                    response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text),
                    "{response}"
                );
            }
        };
        assert!(matches!(rt::race(&mut starting, requests).await, Either::Right(())));
        drop(suspended);
        starting.await.expect("it starts").shutdown(Duration::ZERO).await;
    });
}

#[test]
fn a_node_that_cannot_record_its_start_fails_and_can_be_started_again() {
    within(async {
        let disk = Arc::new(FaultyDisk::default());
        let environment = Environment {
            disk: disk.clone(),
            ..environment()
        };
        let server = Server::start(single_node(), environment.clone()).await;
        server.create("a").await;
        server.node.shutdown(Duration::ZERO).await;

        disk.unwritable.set("holdfast starts", 0);
        let error = Node::start(single_node(), environment.clone())
            .await
            .err()
            .expect("it fails");
        assert!(matches!(error, StartError::Identity(_)), "{error}");
        disk.unwritable.clear();
        let server = Server::start(single_node(), environment).await;
        assert_eq!(server.read("a").await, "");
        server.node.shutdown(Duration::ZERO).await;
    });
}
