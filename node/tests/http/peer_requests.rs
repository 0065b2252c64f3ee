//! Requests of peers that a node cannot serve. Each is rejected with its cause.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use node::{
    config::NodeRole,
    ids::{GroupId, MemberId},
    peer::Message,
    server::Environment,
    stream::{Command, Op, StreamName, group_of},
};
use node_testkit::cluster::{EDGE, GROUPS, TestCluster, assign_role};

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
    let tails = [&b"\x0cstream-tails\xe9\x07"[..], &b"\x01b\x01s".repeat(1001)].concat();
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
        let response = request(2, Message::Query, group, query(0, &tails)).await.unwrap();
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
