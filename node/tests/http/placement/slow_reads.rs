//! Responses of an edge node that are still being sent when their stream is deleted, or their replica is lost.

use std::time::Duration;

use net::{rt, serve::Pieces};
use node_testkit::cluster::{EDGE, TestCluster, group_of};
use node_testkit::time::until;

use crate::server::{TEXT, within};

const PATH: &str = "chat/long";

/// More than the sockets buffer.
const APPENDS: u8 = 24;
const APPEND_BYTES: usize = 1 << 20;

/// A cluster with a long stream, which no node has in its tail cache.
async fn with_long_stream() -> (TestCluster, Vec<u8>) {
    let cluster = TestCluster::with_edge(|config| config.cache.tail = 0).await;
    cluster.node(EDGE).create(PATH).await;
    let mut data = Vec::new();
    for letter in b'a'..b'a' + APPENDS {
        let append = vec![letter; APPEND_BYTES];
        cluster.node(EDGE).append(PATH, &append).await;
        data.extend(append);
    }
    (cluster, data)
}

async fn rest(mut body: Pieces) -> Vec<u8> {
    let mut all = Vec::new();
    while let Some(piece) = body
        .next(Duration::from_secs(20))
        .await
        .expect("the response continues")
    {
        all.extend_from_slice(&piece);
    }
    all
}

/// How many streams and snapshots the running nodes retain for readers.
fn retained(cluster: &TestCluster) -> u64 {
    let servers = cluster.servers().into_iter();
    let reservations = servers.flat_map(|server| server.node.reservations());
    let retained = reservations.filter(|(what, _)| *what == "deleted streams that are being read");
    retained.map(|(_, count)| count).sum()
}

#[test]
fn a_read_continues_on_another_replica() {
    within(async {
        let (mut cluster, data) = with_long_stream().await;
        let response = cluster.node(EDGE).open(PATH).await;
        assert_eq!(response.status(), 200);
        // Without zones, the leader is asked first.
        cluster.stop(cluster.leader(group_of(PATH)).await).await;
        assert!(rest(response.into_body()).await == data);
        cluster.end().await;
    });
}

#[test]
fn a_lease_retains_a_deleted_stream_until_its_reader_has_finished_or_is_gone() {
    within(async {
        let (mut cluster, data) = with_long_stream().await;
        let edge = cluster.node(EDGE);
        let bootstrap = format!("/{PATH}/bootstrap");
        let finishing = edge.open_at(&bootstrap).await;
        let _stalled = edge.open_at(&bootstrap).await;
        assert_eq!(edge.call("DELETE", PATH, &TEXT, b"").await.status(), 204);
        // Longer than a lease lasts without a renewal.
        rt::sleep(Duration::from_secs(8)).await;
        let body = String::from_utf8(rest(finishing.into_body()).await).expect("text");
        let appends: String = body.split("\r\n").filter(|line| line.len() == APPEND_BYTES).collect();
        assert!(appends.as_bytes() == data);
        assert_eq!(retained(&cluster), 1);

        cluster.stop(EDGE).await;
        until("the lease has ended", async || retained(&cluster) == 0).await;
        cluster.end().await;
    });
}
