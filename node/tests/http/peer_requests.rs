//! Requests of peers that a node cannot serve, or that exceed its limits. Each is rejected with its cause.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use net::rt::Instant;
use node::{
    config::NodeRole,
    ids::{GroupId, MemberId},
    peer::Message,
    server::Environment,
    service::leaders::LeaderError,
    stream::{Command, Op, StreamName, group_of},
};
use node_testkit::cluster::{EDGE, GROUPS, TestCluster, assign_role};
use node_testkit::time::until;

use crate::{
    doubles::FaultyIndex,
    server::{code, environment, within},
};

#[test]
fn a_request_that_is_misdirected_oversized_or_ahead_of_the_replica_is_rejected() {
    let stream = StreamName::from_parts("b", "s");
    let group = group_of(&stream, GROUPS);
    let other = GroupId((group.0 + 1) % GROUPS);
    let (meta, _) = Command::new(stream, Op::Expire, Bytes::new()).encode();
    let forward = [&(meta.len() as u32).to_be_bytes()[..], &meta].concat();
    // The formats are described in `service/mirror/wire.rs` and `service/view/wire.rs`.
    let wait = |minimum: &[u8]| [minimum, b"\x00\x01b\x01s\x00\x00"].concat();
    let query = |floor: u64, query: &[u8]| [&[1][..], &floor.to_be_bytes(), query].concat();
    let changes = [&b"\x0eoutbox-changes\x01a\x01\xe9\x07"[..], &b"\x01b\x01s".repeat(1001)].concat();
    let table = [
        (2, Message::Clock, GroupId(GROUPS), Vec::new(), "group 4 not found"),
        (2, Message::Forward, other, forward, "does not belong to group"),
        (2, Message::Wait, other, wait(b"\0"), "belongs to another group"),
        (EDGE, Message::Wait, group, wait(b"\0"), "no replica"),
        (2, Message::Wait, group, wait(b"\xff\xff\x7f"), "is stale"),
        (
            2,
            Message::Wait,
            group,
            [wait(b"\0"), vec![0; 16 << 10]].concat(),
            "malformed",
        ),
        (2, Message::Query, group, query(1 << 40, b"\x03row"), "is behind"),
    ];
    within(async {
        let environment = || {
            let index = Arc::new(FaultyIndex::default());
            index.unreadable.set("unreadable", 0);
            Environment { index, ..environment() }
        };
        let mut cluster =
            TestCluster::start_in(EDGE, environment, |config| assign_role(config, EDGE, NodeRole::Edge)).await;
        let peers = cluster.node(1).node.service().peers.clone();
        let request = async |to, message, group, payload: Vec<u8>| {
            peers
                .request(
                    MemberId(to),
                    message,
                    group,
                    vec![payload.into()],
                    Duration::from_secs(20),
                )
                .await
        };
        for (to, message, group, payload, expected) in table {
            let error = request(to, message, group, payload).await.expect_err(expected);
            assert!(
                error.is_rejection() && error.to_string().contains(expected),
                "{expected}: {error}"
            );
        }
        let response = request(2, Message::Query, group, query(0, &changes)).await.unwrap();
        assert!(
            String::from_utf8_lossy(&response).contains("at most 1000 are allowed"),
            "{response:?}"
        );

        // A failure of every replica is no timeout.
        assert_eq!(
            code(&cluster.node(EDGE).call("GET", "unreadable", &[], b"").await),
            "read_failed"
        );

        cluster.stop(3).await;
        let error = request(2, Message::ConfirmQuorum, group, Vec::new()).await.unwrap_err();
        let reason = error.to_string();
        assert!(
            reason.contains("no healthy quorum without node 1") || reason.contains("has no leader"),
            "{reason}"
        );
        cluster.end().await;
    });
}

#[test]
fn a_follower_limits_its_requests_for_a_read_index() {
    within(async {
        let (cluster, group) = (TestCluster::start(3, |_| {}).await, GroupId(0));
        let servers = cluster.servers();
        let ask = |node: usize| {
            let leaders = &servers[node].node.service().leaders;
            leaders.read_index(group, Instant::now() + Duration::from_millis(200))
        };
        // A request that is not polled again stays in flight. Every node gets them, because any may be the leader.
        let (mut in_flight, mut node) = (Vec::new(), 0);
        while ask(node).await != Err(LeaderError::Overloaded) {
            let mut asking = Box::pin(ask(node));
            if (&mut asking).now_or_never().is_none() {
                in_flight.push((node, asking));
            }
            node = (node + 1) % servers.len();
        }
        let admitted = in_flight.iter().filter(|(asked, _)| *asked == node).count();
        assert!(admitted >= 200, "only {admitted} are admitted");
        drop(in_flight);
        until("it asks again", async || ask(node).await.is_ok()).await;
        cluster.end().await;
    });
}
