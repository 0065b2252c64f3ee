//! A cluster of three processes under load.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use bytes::Bytes;
use harness::{Server, start_all};
use http::Request;
use http_body_util::Full;

use super::{
    process::{authorities, client, cluster, ensure, eventually, fetch, run},
    workload::Workload,
};

/// A running cluster, each of whose nodes was started when the one before it was listening.
fn started_in_order(folder: &Path, order: [usize; 3]) -> Vec<Server> {
    let mut servers = cluster(folder, "");
    for at in order {
        servers[at].start().unwrap();
        servers[at].wait_for_path("/readyz/local").unwrap();
    }
    servers.iter_mut().try_for_each(Server::wait_ready).unwrap();
    servers
}

/// Checks that the only running node acknowledges nothing, until it has detected the loss of its quorum and failed a write.
async fn assert_no_quorum(survivor: &Server, load: &Workload) {
    let alone_since = Instant::now();
    eventually("the node is no longer ready", async || {
        let (status, _) = fetch(survivor, "/readyz/cluster").await?;
        ensure(status == 503, status)
    })
    .await;
    let put = Request::put(format!("{}/v1/stream/without-quorum", survivor.url()));
    let put = put.body(Full::new(Bytes::new())).unwrap();
    let response = client().call(put, Duration::from_secs(1)).await;
    assert!(!response.is_ok_and(|response| response.status().is_success()));
    assert_eq!(
        load.count_sent_after(alone_since),
        0,
        "one of three acknowledges nothing"
    );
}

#[test]
fn three_processes_lose_nothing_while_they_are_killed_one_by_one_and_together() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let mut servers = started_in_order(folder.path(), [2, 0, 1]);
        let authorities = authorities(&servers);
        let mut load = Workload::start(&authorities, 4).await;
        load.progress(500, "three nodes").await;

        // Each node is killed once, while the others continue.
        for (at, server) in servers.iter_mut().enumerate() {
            server.kill();
            load.progress(300, "two of three").await;
            server.start_ready().unwrap();
            load.progress(300, "three again").await;
            println!("node {} died and came back; {} appends so far", at + 1, load.count());
        }

        servers[0].kill();
        servers[1].kill();
        assert_no_quorum(&servers[2], &load).await;
        start_all(&mut servers[..2]).unwrap();
        servers[2].wait_ready().unwrap();
        load.progress(300, "after two died at once").await;
        println!("two died at once and came back; {} appends so far", load.count());

        servers.iter_mut().for_each(Server::kill);
        start_all(&mut servers).unwrap();
        load.progress(300, "after all died at once").await;
        load.stop().await;
        println!("all died at once and came back: {}", load.verify().await);
    });
}

#[test]
fn a_shutdown_under_load_does_not_affect_other_nodes() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let mut servers = cluster(folder.path(), "");
        start_all(&mut servers).unwrap();
        let authorities = authorities(&servers);
        let mut load = Workload::start(&authorities, 4).await;
        load.progress(300, "three nodes").await;
        for (at, server) in servers.iter_mut().enumerate() {
            let status = server.stop().unwrap();
            assert_eq!(status.code(), Some(0), "node {} exited with {status}", at + 1);
            load.progress(300, "two of three").await;
            server.start_ready().unwrap();
            load.progress(100, "three again").await;
            println!("node {} was restarted; {} appends so far", at + 1, load.count());
        }
        load.stop().await;
        println!("each was restarted once: {}", load.verify().await);
    });
}

#[test]
fn three_nodes_form_a_cluster_in_any_order_of_start() {
    run(async {
        for order in [[0, 1, 2], [2, 1, 0]] {
            let folder = tempfile::tempdir().unwrap();
            let servers = started_in_order(folder.path(), order);
            let authorities = authorities(&servers);
            let mut load = Workload::start(&authorities, 4).await;
            load.progress(100, "a new cluster").await;
            load.stop().await;
            println!("started in the order {order:?}: {}", load.verify().await);
        }
    });
}
