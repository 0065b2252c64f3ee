//! The revocation of static tokens in a cluster, and what the status says of rule files.

use std::time::Duration;

use futures_util::future::join;
use net::rt;
use node::{
    access::{Digest, Right},
    stream::{StreamName, group_of},
};
use node_testkit::cluster::{GROUPS, TestCluster, admin, stream_in};
use node_testkit::time::until;
use serde_json::{Value, json};

use crate::{
    access::{OPERATOR, READER, WRITER, ask, entry, ruled, rules, use_rules, with_rules},
    server::{Server, within},
};

const STREAM: &str = "/v1/stream/chat/a";

async fn revoke(server: &Server, name: &str) -> (u16, Value) {
    admin(server, "POST", "revoke-token", &json!({ "name": name })).await
}

#[test]
fn a_revocation_ends_live_reads_and_reaches_nodes_that_were_down_or_join() {
    within(async {
        let mut cluster = TestCluster::start_in(3, || ruled(""), use_rules).await;
        assert_eq!(ask(cluster.node(1), WRITER, "PUT", STREAM, b"").await.0, 201);
        cluster.stop(3).await;
        let live = format!("{STREAM}?offset=now&live=long-poll");
        let (read, (status, revoked)) = join(ask(cluster.node(2), READER, "GET", &live, b""), async {
            rt::sleep(Duration::from_secs(2)).await;
            revoke(cluster.node(1), "reader").await
        })
        .await;
        assert_eq!((read.0, status, &revoked["pending"]), (401, 200, &json!([3])));
        cluster.launch(3).await;
        assert_eq!(ask(cluster.node(3), READER, "GET", STREAM, b"").await.0, 401);
        cluster.add(4).await;
        for server in cluster.servers() {
            server.node.access().set_rules(rules(""));
            assert_eq!(ask(server, READER, "GET", STREAM, b"").await.0, 401);
            assert_eq!(ask(server, WRITER, "GET", STREAM, b"").await.0, 200);
            assert_eq!(
                admin(server, "GET", "status", &Value::Null).await.1["revoked_tokens"],
                json!(["reader"])
            );
        }
        assert_eq!(revoke(cluster.node(4), "reader").await.1["pending"], json!([]));
        cluster.end().await;
    });
}

#[test]
fn a_node_learns_revocations_from_its_peers_while_their_group_has_no_quorum() {
    within(async {
        let mut cluster = TestCluster::start_in(5, || ruled(""), use_rules).await;
        let group = group_of(&StreamName::revocations(), GROUPS);
        let (late, voters) = (cluster.outsider(group).await, cluster.voters(group).await);
        let lost: Vec<u64> = voters.into_iter().take(2).collect();
        let mut groups = node::ids::GroupId::all(GROUPS);
        let intact = groups.find(|group| lost.iter().any(|node| !cluster.holders(*group).contains(node)));
        let stream = format!("/v1/stream/{}", stream_in(intact.unwrap(), "chat/"));
        assert_eq!(ask(cluster.node(late), WRITER, "PUT", &stream, b"").await.0, 201);
        cluster.stop(late).await;
        assert_eq!(revoke(cluster.node(lost[0]), "reader").await.0, 200);
        for node in lost {
            cluster.stop(node).await;
        }
        cluster.launch(late).await;
        assert_eq!(ask(cluster.node(late), READER, "GET", &stream, b"").await.0, 401);
        assert_eq!(ask(cluster.node(late), WRITER, "GET", &stream, b"").await.0, 200);
        cluster.end().await;
    });
}

#[test]
fn two_admins_cannot_revoke_each_other() {
    let more = entry("second", &[Right::Operate], &[], None) + &entry("expired", &[Right::Operate], &[], Some(1));
    with_rules(&more, async |server: &Server| {
        let path = "/cluster/revoke-token";
        let (one, other) = join(
            ask(server, OPERATOR, "POST", path, br#"{"name":"second"}"#),
            ask(server, "second", "POST", path, br#"{"name":"operator"}"#),
        )
        .await;
        assert_eq!((one.0.min(other.0), one.0.max(other.0)), (200, 409));
    });
}

#[test]
fn an_invalid_revocation_changes_nothing() {
    with_rules("", async |server: &Server| {
        for (token, body, status, code) in [
            (OPERATOR, r#"{"name":"operator"}"#, 409, "order_refused"),
            (OPERATOR, r#"{"name":"nobody"}"#, 404, "token_not_found"),
            (OPERATOR, "reader", 400, "bad_order"),
            (WRITER, r#"{"name":"reader"}"#, 403, "forbidden"),
        ] {
            let response = ask(server, token, "POST", "/cluster/revoke-token", body.as_bytes()).await;
            assert_eq!(response, (status, code.to_owned()), "{body}");
        }
        assert!(server.node.access().revoked().is_empty());
    });
}

#[test]
fn the_status_reports_a_rule_file_that_differs_and_its_expiring_token() {
    within(async {
        let cluster = TestCluster::start_in(3, || ruled(""), use_rules).await;
        let third = &cluster.node(3).node;
        third.access().set_rules(rules("\r\n# A comment\r\n"));
        assert!(!cluster.report().await["warnings"].to_string().contains("access.rules"));
        let tomorrow = third.groups().wall_clock_ms() + 24 * 3600 * 1000;
        third
            .access()
            .set_rules(rules(&entry("extra", &[Right::Read], &[], Some(tomorrow))));
        let warnings = cluster.report().await["warnings"].to_string();
        for text in ["`access.rules` differs", "on nodes 1, 2", "node 3: the token"] {
            assert!(warnings.contains(text), "{warnings}");
        }
        assert_eq!(revoke(cluster.node(1), &Digest::of("extra").to_string()).await.0, 200);
        assert_eq!(ask(cluster.node(3), "extra", "GET", STREAM, b"").await.0, 401);
        cluster.end().await;
    });
}

/// As after a forced recovery whose survivor had confirmed a revocation that its replica lacked.
#[test]
fn a_revocation_that_only_one_node_knows_is_stored_again() {
    within(async {
        let cluster = TestCluster::start_in(3, || ruled(""), use_rules).await;
        cluster.node(2).node.access().revoke(&[Digest::of(READER)].into());
        for server in cluster.servers() {
            until("the token is rejected", async || {
                ask(server, READER, "GET", STREAM, b"").await.0 == 401
            })
            .await;
        }
        cluster.end().await;
    });
}
