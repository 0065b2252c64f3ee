//! Requests on a node without the replica, while replicas are unreachable.

use std::time::Duration;

use node::{admin_api::OutageScope, ids::GroupId};
use node_testkit::cluster::{EDGE, GROUPS, TestCluster, stream_in};
use node_testkit::time::until;

use crate::server::{TEXT, header, within};

#[test]
fn an_edge_node_uses_the_replicas_that_remain_and_reports_when_none_does() {
    within(async {
        let mut cluster = TestCluster::with_edge(|config| config.http.request_deadline = Duration::from_secs(2)).await;
        let paths: Vec<_> = GroupId::all(GROUPS).map(|group| stream_in(group, "chat/s")).collect();
        for path in &paths {
            let created = cluster.node(EDGE).call("PUT", path, &TEXT, b"a").await;
            assert_eq!(created.status(), 201);
        }

        cluster.stop(1).await;
        cluster.until_ready(EDGE).await;
        for path in &paths {
            cluster.node(EDGE).append(path, b"b").await;
            for number in [3, EDGE] {
                assert_eq!(cluster.node(number).read(path).await, "ab");
            }
        }

        // The edge node counts for no quorum.
        cluster.stop(2).await;
        let edge = cluster.node(EDGE);
        let is_unavailable = async || edge.call("HEAD", &paths[0], &[], b"").await.status() == 503;
        until("the lease ends", is_unavailable).await;
        for path in &paths {
            let local = edge.call("GET", &format!("{path}?consistency=local"), &[], b"").await;
            assert_eq!((local.status().as_u16(), &local.body()[..]), (200, &b"ab"[..]));
        }

        // Never 404, or an empty list.
        cluster.stop(3).await;
        let stream = format!("/{}", paths[0]);
        let requests = [stream.as_str(), "/chat", "/chat/streams", "/cluster/buckets"].map(async |path| {
            for query in ["", "?consistency=local"] {
                let path = format!("{path}{query}");
                let response = cluster.node(EDGE).call_at("GET", &path, &[], b"").await;
                assert_eq!(response.status(), 503, "{path}: {response:?}");
                assert_ne!(header(response.headers(), "retry-after"), "", "{path}");
            }
        });
        futures_util::future::join_all(requests).await;
        let probe = cluster.node(EDGE).call_at("GET", "/readyz/cluster", &[], b"").await;
        assert_eq!(probe.status(), 503);

        // The edge node starts first, with only its stored state.
        cluster.stop(EDGE).await;
        cluster.restart_all(&[EDGE, 2, 3]).await;
        for path in &paths {
            assert_eq!(cluster.node(EDGE).read(path).await, "ab");
        }
        cluster.end().await;
    });
}

#[test]
fn the_survivors_of_a_partial_outage_are_ready_and_report_the_lost_groups() {
    within(async {
        let mut cluster = TestCluster::start(4, |_| {}).await;
        let mut lost = Vec::new();
        for group in GroupId::all(GROUPS) {
            if cluster.voters(group).await.is_superset(&[3, 4].into()) {
                lost.push(group);
            }
        }
        assert_eq!(lost.len(), 2);
        cluster.stop(3).await;
        cluster.stop(4).await;
        // After its restart, node 2 has never reached the lost groups.
        cluster.stop(2).await;
        cluster.launch(2).await;
        for number in [2, 1] {
            let node = &cluster.node(number).node;
            until("a survivor is ready", async || node.unready_reasons().is_empty()).await;
            let health = node.cluster_health().await;
            let outage = health.outage.as_ref().expect("an outage");
            assert!(outage.scope == OutageScope::Partial, "{health:?}");
            assert_eq!((&outage.groups, outage.streams_percent), (&lost, 50));
        }
        cluster.end().await;
    });
}
