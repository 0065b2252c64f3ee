//! `holdfast cluster …` against clusters in this process.

use std::{io::Cursor, time::Duration};

use clap::Parser;
use net::rt;
use node::ids::NodeId;
use node::{
    Node,
    admin_api::{ClusterReport, NodeProgress},
    config::NodeRole,
};
use node_testkit::{ports, three_nodes::member};

use super::{Finished, Output, environment};
use crate::cli::{ClusterArgs, IoStreams, Variables};

#[derive(Parser)]
pub(super) struct CommandLine {
    #[command(flatten)]
    pub(super) cluster: ClusterArgs,
}

/// Runs a command. With `typed`, it has a terminal on which that is typed.
async fn run(node: &Node, line: &str, typed: Option<&str>) -> Finished {
    let parsed = CommandLine::parse_from(["holdfast"].into_iter().chain(line.split_whitespace()));
    let out = Output::default();
    let err = Output::default();
    let io = IoStreams {
        stdin: Box::new(Cursor::new(typed.unwrap_or_default().to_owned())),
        stdout: Box::new(out.clone()),
        stderr: Box::new(err.clone()),
        show_progress: false,
        is_interactive: false,
    };
    let variables = Variables {
        url: Some(format!("http://{}", node.address())),
        token: None,
        ..Variables::default()
    };
    let code = parsed.cluster.run_with(typed.is_some(), variables, io).await;
    Finished {
        code,
        out: out.bytes(),
        err: err.text(),
    }
}

fn text(finished: &Finished) -> String {
    String::from_utf8_lossy(&finished.out).into_owned() + &finished.err
}

/// Runs `status` until it prints this, and returns the result.
async fn until_status(node: &Node, expected: &str) -> Finished {
    loop {
        let status = run(node, "status", None).await;
        if text(&status).lines().any(|line| line.trim().starts_with(expected)) {
            return status;
        }
        rt::sleep(Duration::from_millis(50)).await;
    }
}

/// Runs a test against a healthy cluster of three nodes.
fn with_cluster(test: impl AsyncFnOnce(&[Node])) {
    with_nodes([(NodeRole::Storage, None); 3], test);
}

/// Runs a test against a healthy cluster whose nodes have these roles and zones.
fn with_nodes<const N: usize>(profiles: [(NodeRole, Option<&str>); N], test: impl AsyncFnOnce(&[Node])) {
    let whole = async {
        let addresses = ports::free_authorities::<N>();
        let mut nodes = Vec::new();
        for ((number, address), (role, zone)) in (1..).zip(&addresses).zip(profiles) {
            let mut config = member("cli", number, address, &addresses);
            (config.server.role, config.server.zone) = (role, zone.map(str::to_owned));
            nodes.push(Node::start(config, environment()).await.expect("the node starts"));
        }
        let status = until_status(&nodes[0], "healthy: tolerates 1 failure").await;
        assert_eq!(status.code, 0, "{}", text(&status));
        test(&nodes).await;
        for node in nodes {
            node.shutdown(Duration::ZERO).await;
        }
    };
    let finished = rt::block_on(async { rt::timeout(Duration::from_secs(90), whole).await });
    finished.expect("a runtime").expect("the test ends");
}

#[test]
fn status_and_scrub_report_each_failure() {
    with_cluster(async |nodes| {
        let status = serde_json::to_value(nodes[0].status()).unwrap();
        let progress: NodeProgress = serde_json::from_value(status).expect("a part of the status");
        assert_eq!(progress.groups.len(), nodes[0].groups().count() as usize);

        let scrub = run(&nodes[1], "scrub", None).await;
        assert_eq!(scrub.code, 0, "{}", text(&scrub));
        assert_eq!(text(&scrub).matches("corrupt 0").count(), 3, "{}", text(&scrub));

        nodes[2].shutdown(Duration::from_secs(5)).await;
        for node in &nodes[..2] {
            let status = until_status(node, "unhealthy: tolerates no failure").await;
            assert_eq!(status.code, 1);
            assert!(status.err.contains("node 3 is unreachable"), "{}", status.err);
        }
        let scrub = run(&nodes[0], "scrub", None).await;
        assert_eq!(scrub.code, 1);
        assert!(scrub.err.contains("node 3 was not verified"), "{}", scrub.err);
        for line in ["restart", "transfer --group 0 --to 3"] {
            let rejected = run(&nodes[0], line, None).await;
            assert_eq!(rejected.code, 1, "{line}");
            assert!(rejected.err.contains("is unreachable"), "{}", rejected.err);
        }

        nodes[1].shutdown(Duration::ZERO).await;
        let status = until_status(&nodes[0], "writes are unavailable: no quorum in all groups").await;
        assert_eq!(status.code, 1);
        let order = run(&nodes[0], "remove 3 --lost", None).await;
        for finished in [status, order] {
            assert!(finished.err.contains("holdfast recover"), "{}", finished.err);
        }
    });
}

#[test]
fn a_drain_down_to_two_voters_warns_before_it_acts() {
    with_cluster(async |nodes| {
        let warning = "warning: `drain 3` reduces the voters from 3 to 2";
        for (line, typed, code) in [("drain 3 --dry-run", None, 0), ("drain 3", Some("n\n"), 1)] {
            let finished = run(&nodes[0], line, typed).await;
            assert_eq!(finished.code, code, "{line}: {}", finished.err);
            assert!(finished.err.starts_with(warning), "{}", finished.err);
            assert_eq!(text(&run(&nodes[0], "operations", None).await), "");
        }
        for (line, code) in [("transfer --group 0 --to 2", 0), ("replace 3", 1), ("activate 9", 1)] {
            let finished = run(&nodes[0], &format!("{line} --dry-run --wait"), None).await;
            assert_eq!(finished.code, code, "{line}: {}", finished.err);
            assert_eq!(text(&run(&nodes[0], "operations", None).await), "");
        }
        // A script is not asked.
        let drained = run(&nodes[0], "drain 3 --wait", None).await;
        assert!(drained.code == 0 && drained.err.starts_with(warning), "{}", drained.err);
        assert_eq!(drained.out, b"operation 1   drain 3   done\n");
        let status = until_status(&nodes[2], "healthy: tolerates no failure").await;
        assert!(text(&status).contains("warning: fewer than three nodes vote"));

        let confirmed = run(&nodes[0], "drain 2", Some("y\n")).await;
        assert!(
            confirmed.code == 0 && confirmed.err.contains("from 2 to 1"),
            "{}",
            confirmed.err
        );
    });
}

#[test]
fn a_request_for_the_present_state_says_so() {
    with_cluster(async |nodes| {
        let set = run(&nodes[0], "set voters=3", None).await;
        assert!(set.code == 0 && set.err.contains("voters is already 3"), "{}", set.err);
        assert_eq!(run(&nodes[0], "operations --wait 1", None).await.code, 0);
        for (line, message) in [
            ("transfer --group 0 --to 2", None),
            ("operations --wait 2", None),
            ("transfer --group 0 --to 2", Some("node 2 already leads group 0")),
            ("rotate-webhook-key", None),
            ("rotate-webhook-key", Some("nothing changed")),
        ] {
            let finished = run(&nodes[1], line, None).await;
            let is_said = message.is_none_or(|message| finished.err.contains(message));
            assert!(finished.code == 0 && is_said, "{line}: {}", finished.err);
        }
    });
}

#[test]
fn a_rejected_order_names_the_command_that_continues_the_open_operation() {
    with_cluster(async |nodes| {
        // It cannot finish, because nothing restarts the nodes of this process.
        assert_eq!(run(&nodes[0], "restart 3", None).await.code, 0);
        for line in ["restart 3 --wait", "replace 2"] {
            let rejected = run(&nodes[0], line, None).await;
            let hint = "`restart`, run `holdfast cluster operations --";
            assert!(
                rejected.code == 1 && rejected.err.contains(hint),
                "{line}: {}",
                rejected.err
            );
        }
    });
}

/// Polls `status` until the cluster is healthy and no replica is due to move.
async fn until_settled(node: &Node) -> ClusterReport {
    loop {
        let status = run(node, "status --json", None).await;
        let report: ClusterReport = serde_json::from_slice(&status.out).unwrap_or_default();
        if status.code == 0 && report.placement.balanced {
            return report;
        }
        rt::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn an_edge_node_shows_placement_and_takes_orders() {
    let storage = |zone| (NodeRole::Storage, Some(zone));
    let edge = (NodeRole::Edge, None);
    with_nodes(
        [storage("a"), storage("b"), storage("c"), storage("c"), edge],
        async |nodes| {
            let edge = &nodes[4];
            let report = until_settled(edge).await;
            let replicas: Vec<usize> = report.nodes.iter().map(|node| node.replicas).collect();
            assert_eq!(replicas, [4, 4, 2, 2, 0]);
            until_status(edge, "healthy: tolerates 1 failure, or the loss of 1 zone").await;

            let mut groups = report.groups.iter();
            let group = groups.find(|group| group.voters.contains(&NodeId(3))).unwrap().group;
            let rejected = run(edge, &format!("move --group {group} --from 3 --to 5"), None).await;
            assert!(rejected.code == 1 && rejected.err.contains("edge"), "{}", rejected.err);
            for line in [&format!("move --group {group} --from 3 --to 4"), "operations --wait 1"] {
                let finished = run(edge, line, None).await;
                assert_eq!(finished.code, 0, "{line}: {}", finished.err);
            }
            let report = until_settled(edge).await;
            assert_eq!(report.groups[group.index()].voters, [1, 2, 4].map(NodeId).into());

            let rejected = run(edge, "set voters=4", None).await;
            assert_eq!(rejected.code, 1, "{}", text(&rejected));
            let listed = text(&run(edge, "operations", None).await);
            assert_eq!(listed, format!("operation 1   move group {group} from 3 to 4   done\n"));

            // The edge node still reports when every replica is gone.
            for node in &nodes[..4] {
                node.shutdown(Duration::ZERO).await;
            }
            let status = until_status(edge, "writes are unavailable: no quorum in all groups").await;
            assert!(text(&status).contains("voters 1 2 4"), "{}", text(&status));
        },
    );
}
