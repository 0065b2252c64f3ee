//! Changes of the placement: by an operator, and by the cluster itself.

use std::{collections::BTreeSet, time::Duration};

use node::{
    config::{Config, NodeRole},
    ids::GroupId,
};
use node_testkit::cluster::{GROUPS, TestCluster, admin, assign_role, stream_in};
use node_testkit::time::until;
use serde_json::{Value, json};

use crate::server::{TEXT, within};

/// One stream in each group, all with the same content.
struct Streams {
    paths: Vec<String>,
    content: String,
}

impl Streams {
    async fn create(cluster: &TestCluster) -> Self {
        let paths: Vec<_> = GroupId::all(GROUPS).map(|group| stream_in(group, "s")).collect();
        let content = "x".repeat(10_000);
        for path in &paths {
            let created = cluster.servers()[0].call("PUT", path, &TEXT, content.as_bytes()).await;
            assert_eq!(created.status(), 201);
        }
        Self { paths, content }
    }

    /// Appends to each stream, and reads it on every running node.
    async fn check(&mut self, cluster: &TestCluster) {
        self.content.push('+');
        for (path, writer) in self.paths.iter().zip(cluster.servers().iter().cycle()) {
            writer.append(path, b"+").await;
            for server in cluster.servers() {
                let node = server.node.member_id();
                assert!(server.read(path).await == self.content, "{path} on {node}");
            }
        }
    }
}

/// The number of replicas on each of these nodes.
fn replicas<const N: usize>(cluster: &TestCluster, numbers: [u64; N]) -> [usize; N] {
    let holders: Vec<_> = GroupId::all(GROUPS).map(|group| cluster.holders(group)).collect();
    numbers.map(|number| holders.iter().filter(|nodes| nodes.contains(&number)).count())
}

async fn hot_bytes(cluster: &TestCluster, number: u64) -> u64 {
    let (_, stats) = admin(cluster.node(number), "GET", "hot-cold-stats", &Value::Null).await;
    stats["total"]["hot_bytes"].as_u64().expect("a number")
}

#[test]
fn a_new_node_takes_replicas_and_returns_them_when_it_is_removed() {
    within(async {
        let mut cluster = TestCluster::start(3, |_| {}).await;
        let mut streams = Streams::create(&cluster).await;
        streams.check(&cluster).await;

        cluster.add(4).await;
        assert_eq!(replicas(&cluster, [1, 2, 3, 4]), [3; 4]);
        streams.check(&cluster).await;
        for number in 1..=4 {
            // Three streams, and possibly the roster.
            let bytes = hot_bytes(&cluster, number).await;
            assert!((30_000..40_000).contains(&bytes), "node {number}: {bytes}");
        }

        cluster.run(json!({ "do": "remove", "node": 2, "lost": false })).await;
        assert!(cluster.node(2).node.fatal().await.has_left_cluster());
        cluster.stop(2).await;
        cluster.settle().await;
        assert_eq!(replicas(&cluster, [1, 3, 4]), [4; 3]);
        streams.check(&cluster).await;
        cluster.end().await;
    });
}

#[test]
fn a_moved_replica_stays_where_it_is_put_and_can_return() {
    within(async {
        let mut cluster = TestCluster::start(4, |_| {}).await;
        let mut streams = Streams::create(&cluster).await;
        let group = GroupId(0);
        let before = cluster.voters(group).await;
        let from = cluster.leader(group).await;
        let to = cluster.outsider(group).await;

        cluster.move_replica(group, from, to).await;
        cluster.settle().await;
        assert_eq!(cluster.holders(group), &before ^ &BTreeSet::from([from, to]));
        streams.check(&cluster).await;

        cluster.restart(from).await;
        cluster.settle().await;
        assert!(!cluster.holders(group).contains(&from));
        streams.check(&cluster).await;

        cluster.move_replica(group, to, from).await;
        cluster.settle().await;
        assert_eq!(cluster.holders(group), before);
        streams.check(&cluster).await;
        cluster.end().await;
    });
}

#[test]
fn the_number_of_voters_can_be_raised_and_lowered() {
    within(async {
        let cluster = TestCluster::start(5, |_| {}).await;
        let mut streams = Streams::create(&cluster).await;
        for (voters, tolerated) in [(5, 2), (3, 1)] {
            cluster.run(json!({ "do": "set", "voters": voters })).await;
            cluster.settle().await;
            for group in GroupId::all(GROUPS) {
                assert_eq!(cluster.voters(group).await.len(), voters);
                assert_eq!(cluster.holders(group).len(), voters);
            }
            assert_eq!(cluster.report().await["tolerated_failures"], tolerated);
            streams.check(&cluster).await;
        }
        cluster.end().await;
    });
}

#[test]
fn a_drained_node_has_no_replicas_and_serves_requests() {
    within(async {
        let cluster = TestCluster::start(4, |_| {}).await;
        let mut streams = Streams::create(&cluster).await;
        for (action, expected) in [("drain", [0, 4, 4, 4]), ("activate", [3; 4])] {
            cluster.run(json!({ "do": action, "node": 1 })).await;
            cluster.settle().await;
            assert_eq!(replicas(&cluster, [1, 2, 3, 4]), expected);
            streams.check(&cluster).await;
        }
        cluster.end().await;
    });
}

#[test]
fn each_group_survives_the_loss_of_a_zone() {
    within(async {
        // Neighbouring numbers share a zone, so a placement that ignores zones would fail.
        let zone_of = |number: u64| number.div_ceil(2);
        let zoned = move |config: &mut Config| {
            config.server.zone = Some(format!("zone-{}", zone_of(config.server.node_id.0)));
        };
        let mut cluster = TestCluster::start(6, zoned).await;
        let mut streams = Streams::create(&cluster).await;
        for group in GroupId::all(GROUPS) {
            let zones: Vec<_> = cluster.voters(group).await.into_iter().map(zone_of).collect();
            assert_eq!(zones, [1, 2, 3]);
        }
        assert_eq!(replicas(&cluster, [1, 2, 3, 4, 5, 6]), [2; 6]);
        assert_eq!(cluster.report().await["placement"]["tolerated_zone_failures"], 1);

        cluster.stop(1).await;
        cluster.stop(2).await;
        for number in 3..=6 {
            cluster.until_ready(number).await;
        }
        streams.check(&cluster).await;
        cluster.end().await;
    });
}

#[test]
fn the_replicas_of_an_unreachable_node_are_rebuilt() {
    within(async {
        let impatient = |config: &mut Config| {
            config.cluster.as_mut().expect("a cluster").repair_after = Duration::from_secs(2);
        };
        let mut cluster = TestCluster::start(4, impatient).await;
        let mut streams = Streams::create(&cluster).await;
        cluster.stop(4).await;
        for group in GroupId::all(GROUPS) {
            until("the group is repaired", async || {
                cluster.voters(group).await == BTreeSet::from([1, 2, 3])
            })
            .await;
        }
        streams.check(&cluster).await;

        cluster.restart(4).await;
        until("the node has replicas again", async || {
            replicas(&cluster, [1, 2, 3, 4]) == [3; 4]
        })
        .await;
        cluster.settle().await;
        streams.check(&cluster).await;
        cluster.end().await;
    });
}

#[test]
fn operations_that_cannot_succeed_are_rejected_with_the_reason() {
    const LEARNER: u64 = 5;
    const EDGE: u64 = 6;
    within(async {
        let mut cluster = TestCluster::start(EDGE, |config| {
            assign_role(config, LEARNER, NodeRole::Learner);
            assign_role(config, EDGE, NodeRole::Edge);
        })
        .await;
        assert_eq!(replicas(&cluster, [1, 2, 3, 4, LEARNER, EDGE]), [3, 3, 3, 3, 4, 0]);
        let group = GroupId(0);
        let voters: Vec<_> = cluster.voters(group).await.into_iter().collect();
        assert!(voters.len() == 3 && !voters.contains(&LEARNER), "{voters:?}");
        let outsider = cluster.outsider(group).await;
        let moving = |from: u64, to: u64| json!({ "do": "move", "group": group, "from": from, "to": to });
        for (order, status, reason) in [
            (moving(voters[0], voters[1]), 409, "already"),
            (moving(outsider, voters[1]), 409, "group 0"),
            (moving(voters[0], 9), 409, "node 9"),
            (moving(voters[0], EDGE), 409, "edge"),
            (moving(voters[0], LEARNER), 409, "learner"),
            (
                json!({ "do": "move", "group": 99, "from": voters[0], "to": outsider }),
                409,
                "group 99",
            ),
            (json!({ "do": "move", "group": 0 }), 400, "from"),
            (json!({ "do": "set", "voters": 0 }), 409, "voters"),
            (json!({ "do": "set", "voters": -1 }), 400, "invalid"),
            (
                json!({ "do": "transfer", "group": 0, "node": outsider }),
                409,
                "group 0",
            ),
        ] {
            assert_rejected(&cluster, &order, status, reason).await;
        }

        cluster.stop(outsider).await;
        until("the node is known to be unreachable", async || {
            cluster.report().await["nodes"][outsider as usize - 1]["reachable"] == false
        })
        .await;
        assert_rejected(&cluster, &moving(voters[0], outsider), 409, "unreachable").await;
        assert_eq!(cluster.report().await["operations"], json!({}));
        cluster.end().await;
    });
}

async fn assert_rejected(cluster: &TestCluster, order: &Value, status: u16, reason: &str) {
    let (actual, body) = cluster.order(order).await;
    let message = body["error"]["message"].as_str().unwrap_or_default();
    assert!(actual == status && message.contains(reason), "{order}: {actual} {body}");
}
