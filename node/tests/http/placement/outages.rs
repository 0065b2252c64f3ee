//! Requests on a node without the replica, while replicas are unreachable.

use std::time::Duration;

use node::ids::GroupId;

use super::fixture::{EDGE, GROUPS, TestCluster, stream_in};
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
        while edge.call("HEAD", &paths[0], &[], b"").await.status() != 503 {}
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
