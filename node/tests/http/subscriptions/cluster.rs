//! Subscriptions in a cluster.

use std::time::Duration;

use node::{
    config::{NodeRole, WriteRouting},
    ids::GroupId,
};
use node_testkit::cluster::{GROUPS, TestCluster, assign_role, stream_in};
use serde_json::json;

use super::{
    ROOT, admit_loopback, call, claim, describe, done, in_wake, link, offset,
    receiver::Receiver,
    send, subscribe, until,
    webhooks::{DONE, webhook},
};
use crate::{
    server::{Server, TEXT, within},
    three_nodes::{end, three, until_status},
};

/// Runs six wakes, and sends each step of a wake to another node.
async fn rotate_through(servers: &[&Server]) {
    for (round, id) in ["a", "b", "c", "d", "e", "f"].into_iter().enumerate() {
        let server = |step: usize| servers[(round + step) % servers.len()];
        let stream = format!("{id}/log");
        subscribe(server(0), id, json!({ "pattern": format!("{id}/*") })).await;
        server(1).create(&stream).await;
        server(1).append(&stream, b"hello").await;
        let lease = claim(server(2), id, "first").await.expect(200);
        assert_eq!(claim(server(3), id, "second").await.outcome(), (409, "ALREADY_CLAIMED"));
        in_wake(server(4), &format!("{id}/ack"), &lease, done(&stream, 5))
            .await
            .expect(200);
        assert_eq!(
            describe(server(5), id).await["streams"],
            json!([link(&stream, "glob", 5)])
        );
    }
}

#[test]
fn every_node_serves_every_step_of_a_wake() {
    within(async {
        let servers = three(|_| {}).await;
        rotate_through(&Vec::from_iter(&servers)).await;
        end(servers).await;
    });
}

#[test]
fn nodes_without_the_replicas_serve_wakes_and_webhooks() {
    const EDGE: u64 = 6;
    within(async {
        let cluster = TestCluster::start(EDGE, |config| {
            assign_role(config, EDGE, NodeRole::Edge);
            admit_loopback(config);
        })
        .await;
        rotate_through(&cluster.servers()).await;

        let edge = cluster.node(EDGE);
        let receiver = Receiver::start().await;
        call(edge, "PUT", "hook", &webhook(&receiver)).await.expect(201);
        for group in GroupId::all(GROUPS) {
            let stream = stream_in(group, "chat/s");
            assert_eq!(edge.call("PUT", &stream, &TEXT, b"hello").await.status(), 201);
            receiver.next().await.respond(200, DONE).await;
            let acked = link(&stream, "glob", 5);
            until(edge, &format!("{ROOT}/hook"), |found| {
                found["streams"].as_array().is_some_and(|links| links.contains(&acked))
            })
            .await;
        }
        for server in cluster.servers() {
            let listed = send(server, "", "GET", "/cluster/subscriptions", b"").await.expect(200);
            assert_eq!(listed["subscriptions"].as_array().map(Vec::len), Some(7), "{listed}");
            let keys = send(server, "", "GET", "/v1/stream/__ds/jwks.json", b"")
                .await
                .expect(200);
            assert_eq!(keys["keys"].as_array().map(Vec::len), Some(1), "{keys}");
        }
        cluster.end().await;
    });
}

#[test]
fn requests_are_forwarded_where_writes_are_redirected() {
    within(async {
        let servers = three(|config| config.http.write_routing = WriteRouting::Redirect).await;
        let config = super::pull_wake(json!({ "streams": ["a"] }));
        for (server, status) in servers.iter().zip([201, 200, 200]) {
            call(server, "PUT", "s", &config).await.expect(status);
        }
        end(servers).await;
    });
}

#[test]
fn leases_and_webhooks_survive_the_loss_of_a_node() {
    within(async {
        let mut servers = three(admit_loopback).await;
        let receiver = Receiver::start().await;
        call(&servers[0], "PUT", "hook", &webhook(&receiver)).await.expect(201);
        subscribe(&servers[0], "pull", json!({ "pattern": "logs/*" })).await;
        assert_eq!(servers[0].call("PUT", "logs/a", &TEXT, b"hello").await.status(), 201);
        let lease = claim(&servers[0], "pull", "first").await.expect(200);

        servers.remove(0).node.shutdown(Duration::ZERO).await;
        let server = &servers[0];
        until_status(server, "/readyz/cluster", 200).await;
        assert_eq!(
            claim(server, "pull", "second").await.outcome(),
            (409, "ALREADY_CLAIMED")
        );
        in_wake(server, "pull/ack", &lease, done("logs/a", 5)).await.expect(200);

        assert_eq!(server.call("PUT", "chat/a", &TEXT, b"hello").await.status(), 201);
        let wake = receiver.next().await.respond(200, DONE).await;
        assert_eq!(wake["streams"][0]["tail_offset"], offset(5));
        // The subscription was created through the lost node.
        let callback_at = |server: &Server| format!("http://{}{ROOT}/hook/callback", server.node.address());
        assert!(
            servers.iter().any(|server| wake["callback_url"] == callback_at(server)),
            "{wake}"
        );
        let acked = json!([link("chat/a", "glob", 5)]);
        until(server, &format!("{ROOT}/hook"), |found| found["streams"] == acked).await;
        end(servers).await;
    });
}

#[test]
fn the_list_works_while_a_group_is_down() {
    within(async {
        let mut cluster = TestCluster::start(5, |_| {}).await;
        let ids = ["a", "b", "c", "d", "e", "f"];
        for id in ids {
            subscribe(cluster.node(1), id, json!({ "streams": ["a"] })).await;
        }
        cluster.settle().await;
        let voters = Vec::from_iter(cluster.voters(GroupId(0)).await);
        for number in &voters[1..] {
            cluster.stop(*number).await;
        }
        let lacks_group = |page: &serde_json::Value| page["unavailable_groups"][0] == 0;
        let page = until(cluster.node(voters[0]), "/cluster/subscriptions", lacks_group).await;
        let listed = page["subscriptions"].as_array().expect("a list").iter();
        assert_eq!(Vec::from_iter(listed.map(|report| &report["id"])), ids);
        cluster.end().await;
    });
}
