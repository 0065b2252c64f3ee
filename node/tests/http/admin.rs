//! Health, metrics, restarts and shutdown of a node.

use std::{sync::Arc, time::Duration};

use net::rt;
use node::ids::NodeId;
use node::{Node, ProcessFigures, server::Environment};
use serde_json::Value;
use storage::memory::MemoryDisk;
use tokio::io::AsyncWriteExt;

use crate::{
    ports::free_authorities,
    server::{
        Server, TEXT, assert_error, environment, producer, read_until_silence, single_node, with_config, with_server,
        within,
    },
};

async fn json(server: &Server, path: &str) -> (u16, Value) {
    let answer = server.call_at("GET", path, &[], b"").await;
    let body = serde_json::from_slice(answer.body()).expect("JSON");
    (answer.status().as_u16(), body)
}

#[test]
fn a_started_node_is_healthy_and_becomes_ready() {
    with_server(async |server: &Server| {
        assert_eq!(json(server, "/healthz").await.0, 200);
        // Elections take a moment.
        for _ in 0..100 {
            if json(server, "/readyz/cluster").await.0 == 200 {
                break;
            }
            rt::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(json(server, "/readyz/local").await.0, 200);
        assert_eq!(json(server, "/readyz/cluster").await.0, 200);
        let (status, body) = json(server, "/cluster/status").await;
        assert_eq!(status, 200);
        assert_eq!(body["node_id"], 1, "{body:#}");
        assert_eq!(body["groups"].as_array().map(Vec::len), Some(4), "{body:#}");
    });
}

#[test]
fn the_openapi_description_is_served() {
    with_server(async |server: &Server| {
        let (status, described) = json(server, "/openapi.json").await;
        assert_eq!((status, described["openapi"].as_str()), (200, Some("3.1.0")));
        for path in ["/v1/stream/{path}", "/{bucket}/{stream}", "/{bucket}", "/healthz"] {
            assert!(described["paths"][path].is_object(), "{path}");
        }
    });
}

#[test]
fn a_second_listener_serves_the_same() {
    let [second] = free_authorities();
    let config = |config: &mut node::config::Config| config.server.second_listen = Some(second.clone());
    with_config(config, async |server: &Server| {
        server.create("s").await;
        let mut other = rt::TcpStream::connect(&second).await.expect("it listens there, too");
        other
            .write_all(b"HEAD /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            .await
            .expect("it is sent");
        let answer = read_until_silence(&mut other, Duration::from_secs(5)).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    });
}

#[test]
fn a_shutdown_finishes_requests_and_refuses_new_connections() {
    with_server(async |server: &Server| {
        server.create("s").await;
        let request = b"POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 10\r\n\r\n12345";
        let mut half = server.connect_and_send(request).await;
        rt::sleep(Duration::from_millis(100)).await;
        let node = server.node.clone();
        let ending = rt::spawn("ending", async move { node.shutdown(Duration::from_secs(5)).await });
        rt::sleep(Duration::from_millis(100)).await;
        assert!(!ending.is_finished(), "a request is under way");
        half.write_all(b"67890").await.unwrap();
        let received = read_until_silence(&mut half, Duration::from_secs(2)).await;
        assert!(received.starts_with("HTTP/1.1 204"), "{received}");
        ending.await.unwrap();
    });
}

#[test]
fn a_restarted_node_has_its_streams() {
    within(async {
        let environment = environment();
        let config = single_node();
        for round in 0..3 {
            let server = Server::start(config.clone(), environment.clone()).await;
            if round == 0 {
                server.create("s").await;
            }
            server.append("s", b"x").await;
            assert_eq!(server.read("s").await.len(), round + 1);
            server.node.shutdown(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn the_data_directory_of_another_node_is_refused() {
    within(async {
        let environment = environment();
        let mut config = single_node();
        let first = Node::start(config.clone(), environment.clone())
            .await
            .expect("the node starts");
        first.shutdown(Duration::ZERO).await;
        config.server.node_id = NodeId(2);
        let Err(refused) = Node::start(config, environment).await else {
            panic!("it started")
        };
        assert!(refused.to_string().contains("belongs to node 1"), "{refused}");
    });
}

#[test]
fn requests_show_in_the_metrics() {
    with_server(async |server: &Server| {
        let page = async || {
            let answer = server.call_at("GET", "/metrics", &[], b"").await;
            assert_eq!(answer.status(), 200);
            assert_eq!(
                answer.headers()["content-type"],
                "text/plain; version=0.0.4; charset=utf-8"
            );
            String::from_utf8(answer.body().to_vec()).expect("text")
        };
        let figure = |page: &str, name: &str| -> f64 {
            let line = page
                .lines()
                .find(|line| line.rsplit_once(' ').is_some_and(|(of, _)| of == name));
            let line = line.unwrap_or_else(|| panic!("{name} is not in\n{page}"));
            line.rsplit(' ')
                .next()
                .and_then(|value| value.parse().ok())
                .expect("a number")
        };
        assert!(!page().await.contains("process_"), "no source is set");
        server.node.report_process(|| {
            Some(ProcessFigures {
                open_fds: 17,
                ..ProcessFigures::default()
            })
        });
        server.create("s").await;
        let before = page().await;
        assert_eq!(figure(&before, "process_open_fds"), 17.0);
        for _ in 0..3 {
            let kind = [("Content-Type", "text/plain")];
            assert_eq!(
                server.call_at("POST", "/v1/stream/s", &kind, b"12345").await.status(),
                204
            );
        }
        assert_eq!(
            server
                .call_at("GET", "/v1/stream/absent?offset=-1", &[], b"")
                .await
                .status(),
            404
        );
        let after = page().await;
        assert_eq!(
            figure(&after, r#"holdfast_http_requests_total{method="POST",status="204"}"#),
            3.0
        );
        assert_eq!(
            figure(&after, r#"holdfast_http_requests_total{method="GET",status="404"}"#),
            1.0
        );
        let grown = |name| figure(&after, name) - figure(&before, name);
        assert_eq!(grown(r#"holdfast_http_first_byte_seconds_count{errand="write"}"#), 3.0);
        assert!(grown("holdfast_journal_records_total") >= 3.0);
        assert!(grown("holdfast_journal_syncs_total") >= 3.0, "one after the other");
        let applied = |page: &str| -> f64 {
            let of = |group| figure(page, &format!("holdfast_raft_applied_entries{{group=\"{group}\"}}"));
            (0..4).map(of).sum()
        };
        assert!(applied(&after) - applied(&before) >= 3.0);
        assert_eq!(figure(&after, "holdfast_http_held_bytes"), 0.0);
    });
}

#[test]
fn a_full_disk_refuses_appends_until_streams_are_deleted() {
    within(async {
        let environment = Environment {
            disk: Arc::new(MemoryDisk::of_size(8 << 20)),
            ..environment()
        };
        let mut config = single_node();
        config.http.max_body = 64 << 10;
        (config.journal.segment, config.journal.queue) = (256 << 10, 256 << 10);
        config.index.flush_interval = Duration::from_millis(100);
        (config.raft.snapshot_entries, config.raft.keep_entries) = (10, 0);
        let server = Server::start(config, environment).await;
        server.create("large").await;
        server.create("other").await;
        let append = async |stream: &str, body: &[u8]| server.call("POST", stream, &TEXT, body).await;

        let body = vec![b'x'; 32 << 10];
        let mut stored = 0;
        let refused = loop {
            let answer = append("large", &body).await;
            if answer.status() != 204 {
                break answer;
            }
            stored += 1;
            assert!(stored < 256, "8 MiB hold at most 256 appends of 32 KiB");
        };
        assert_error(&refused, 507, "disk_full");
        assert!(stored > 128, "only {stored} times 32 KiB of 8 MiB were stored");
        assert_eq!(append("other", b"x").await.status(), 507);
        assert_eq!(server.read("large").await.len(), stored * body.len(), "reads go on");
        let (_, stats) = json(&server, "/cluster/hot-cold-stats").await;
        assert_eq!(stats["backpressure"]["disk_full"], true, "{stats:#}");

        assert_eq!(server.call("DELETE", "large", &[], b"").await.status(), 204);
        while append("other", b"x").await.status() != 204 {
            rt::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(server.read("other").await, "x");
        assert_eq!(json(&server, "/readyz/local").await.0, 200);
        server.node.shutdown(Duration::from_secs(1)).await;
    });
}

#[test]
fn only_requests_that_store_data_count_as_appends() {
    with_server(async |server: &Server| {
        server.create("chat/a").await;
        let (text, json) = (("content-type", "text/plain"), ("content-type", "application/json"));
        let produced = producer("p", "0", "0");
        let batch = r#"{"headers":{"content-type":"text/plain"},
            "items":[{"stream":"chat/a","body":"x"},{"stream":"chat/a","body":"y"}]}"#;
        // A POST, and the appends so far.
        let table: [(&str, &[_], &str, u64); 6] = [
            ("/v1/follow?live=false", &[json], r#"{"streams":{"chat/a":null}}"#, 0),
            ("/v1/stream/chat/a", &[text], "x", 1),
            ("/v1/stream/chat/a", &produced, "x", 2),
            ("/v1/stream/chat/a", &produced, "x", 2),
            ("/v1/append", &[json], batch, 4),
            ("/v1/stream/chat/a", &[("stream-closed", "true")], "", 4),
        ];
        for (path, headers, body, appends) in table {
            let response = server.call_at("POST", path, headers, body.as_bytes()).await;
            assert!(response.status().is_success(), "{path}: {response:?}");
            assert_eq!(server.metric("holdfast_http_appends_total").await, appends, "{path}");
        }
    });
}
