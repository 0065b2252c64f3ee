//! Clusters in which some clocks are wrong.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use net::{clock::Clock, rt};
use net_testkit::TestClock;
use node::{admin_api::ClusterReport, ids::GroupId, server::Environment};
use node_testkit::cluster::{GROUPS, TestCluster, stream_in};
use node_testkit::time::until;

use crate::server::{environment, within};

const HOUR_MS: i64 = 3_600_000;

/// The true time, and an error that the test sets.
#[derive(Default)]
struct SkewedClock(AtomicI64);

impl Clock for SkewedClock {
    fn now_ms(&self) -> u64 {
        TestClock.now_ms().saturating_add_signed(self.0.load(Ordering::Relaxed))
    }
}

/// A cluster with one stream in each group, whose TTL is an hour.
struct Fixture {
    cluster: TestCluster,
    clocks: Vec<Arc<SkewedClock>>,
}

fn streams(prefix: &str) -> impl Iterator<Item = String> {
    GroupId::all(GROUPS).map(move |group| stream_in(group, prefix))
}

impl Fixture {
    async fn start(nodes: u64) -> Self {
        let clocks: Vec<Arc<SkewedClock>> = (0..nodes).map(|_| Arc::default()).collect();
        let (shared, next) = (clocks.clone(), Cell::new(0));
        let with_clock = move || Environment {
            clock: shared[next.replace(next.get() + 1)].clone(),
            ..environment()
        };
        let cluster = TestCluster::start_in(nodes, with_clock, |_| {}).await;
        let fixture = Self { cluster, clocks };
        fixture.create(1, "session").await;
        until("every node leads", async || (1..=nodes).all(|node| fixture.leads(node))).await;
        fixture
    }

    /// Sets the errors of the clocks, in hours.
    fn skew(&self, hours: &[i64]) {
        for (clock, hours) in self.clocks.iter().zip(hours) {
            clock.0.store(hours * HOUR_MS, Ordering::Relaxed);
        }
    }

    fn leads(&self, node: u64) -> bool {
        let groups = self.cluster.node(node).node.groups();
        groups.ids().any(|group| groups.leading_term(group).is_some())
    }

    async fn create(&self, node: u64, prefix: &str) {
        for path in streams(prefix) {
            let headers = [("stream-ttl", "3600")];
            let response = self.cluster.node(node).call("PUT", &path, &headers, b"").await;
            assert_eq!(response.status(), 201, "{path}");
        }
    }

    async fn assert_status(&self, node: u64, prefix: &str, status: u16) {
        for path in streams(prefix) {
            let response = self.cluster.node(node).call("HEAD", &path, &[], b"").await;
            assert_eq!(response.status(), status, "{path}");
        }
    }

    /// Checks that every group accepts a write, and stamps it with the true time.
    async fn assert_true_time(&self, node: u64, prefix: &str) {
        let began_ms = TestClock.now_ms();
        self.create(node, prefix).await;
        self.assert_status(node, "session", 200).await;
        let groups = self.cluster.node(node).node.groups();
        for time_ms in groups.ids().map(|group| groups.view(group).now_ms()) {
            assert!((began_ms..=TestClock.now_ms()).contains(&time_ms), "{time_ms}");
        }
    }

    /// The problems in the status that concern clocks, without their links.
    async fn problems(&self, node: u64) -> Vec<String> {
        let response = self.cluster.node(node).call_at("GET", "/cluster/nodes", &[], b"").await;
        let report: ClusterReport = serde_json::from_slice(response.body()).unwrap();
        let without_link = |it: &String| Some(it.strip_suffix(": see docs/operations/clusters.md#clocks")?.to_owned());
        report.problems.iter().filter_map(without_link).collect()
    }
}

#[test]
fn a_leader_whose_clock_jumps_stamps_the_true_time_and_leads_nothing_until_it_is_corrected() {
    for (hours, direction) in [(9, "ahead of"), (-9, "behind")] {
        within(async move {
            let fixture = Fixture::start(3).await;
            fixture.skew(&[0, 0, hours]);
            fixture.assert_true_time(3, "at-once").await;
            until("node 3 hands over", async || !fixture.leads(3)).await;
            for _ in 0..100 {
                rt::sleep(Duration::from_millis(100)).await;
                assert!(!fixture.leads(3));
            }
            let problem = format!("node 3 has a clock that is 32400s {direction} the majority");
            for node in 1..=3 {
                assert_eq!(fixture.problems(node).await, [problem.as_str()]);
            }
            let metrics = fixture.cluster.node(3).text_at("/metrics").await;
            let mut lines = metrics.lines();
            let offset = lines.find_map(|line| line.strip_prefix("holdfast_clock_offset_seconds "));
            assert_eq!((offset.unwrap().parse::<f64>().unwrap() / 3600.0).round() as i64, hours);

            fixture.skew(&[0, 0, 0]);
            assert_eq!(fixture.problems(1).await, [""; 0]);
            until("node 3 leads again", async || fixture.leads(3)).await;
            fixture.assert_true_time(3, "corrected").await;
            fixture.cluster.end().await;
        });
    }
}

#[test]
fn a_node_that_restarts_with_a_wrong_clock_and_the_longest_log_expires_nothing() {
    within(async {
        let mut fixture = Fixture::start(3).await;
        fixture.cluster.stop(2).await;
        fixture.create(1, "missed").await;
        fixture.cluster.stop(1).await;
        fixture.cluster.stop(3).await;
        fixture.skew(&[0, 0, 9]);
        fixture.cluster.restart_all(&[3, 2]).await;
        until("node 3 is elected", async || fixture.leads(3)).await;
        fixture.assert_true_time(2, "one-down").await;
        assert_eq!(fixture.problems(2).await.len(), 1);

        fixture.cluster.restart(1).await;
        until("node 3 hands over", async || !fixture.leads(3)).await;
        fixture.assert_status(1, "missed", 200).await;
        fixture.cluster.end().await;
    });
}

#[test]
fn a_wrong_clock_stays_contradicted_when_another_node_fails() {
    within(async {
        let mut fixture = Fixture::start(3).await;
        fixture.cluster.stop(1).await;
        fixture.skew(&[0, 0, -9]);
        fixture.assert_true_time(2, "one-down").await;
        until("node 3 hands over", async || !fixture.leads(3)).await;
        fixture.cluster.end().await;
    });
}

#[test]
fn a_cluster_whose_clocks_all_disagree_stays_available() {
    for hours in [&[0, 9][..], &[-9, 0], &[9, 0, 18], &[-9, 9, 0]] {
        within(async move {
            let fixture = Fixture::start(hours.len() as u64).await;
            fixture.skew(hours);
            fixture.assert_true_time(1, "at-once").await;
            rt::sleep(Duration::from_secs(12)).await;
            fixture.assert_true_time(2, "later").await;
            let problems = fixture.problems(1).await;
            assert_eq!(problems.len(), hours.len() - 1, "{problems:?}");
            assert!(problems.iter().all(|it| it.ends_with("no majority agrees")));
            fixture.cluster.end().await;
        });
    }
}

#[test]
fn time_passes_at_once_if_all_clocks_are_set() {
    for nodes in 1..=3 {
        within(async move {
            let fixture = Fixture::start(nodes).await;
            fixture.skew(&[9, 9, 9]);
            fixture.assert_status(1, "session", 404).await;
            assert_eq!(fixture.problems(1).await, [""; 0]);
            fixture.cluster.end().await;
        });
    }
}
