//! What more nodes gain and cost: CPU per append, appends during a rebalance, and readers on an edge node.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::Server;
use http::Request;
use node::admin_api::{ClusterReport, GroupReport, Operation};
use serde_json::json;

use crate::load::Load;
use crate::processes::{self, Usage, authorities, cluster_report, cpu_us, join, kill, start, start_baseline};
use crate::{KIB, live, median, report};

const GROUPS: &str = "cluster.groups = 16";

/// The default of `cluster.voters`.
const VOTERS: usize = 3;

/// Disk usage counts as final when it has not changed by a MiB for this long, which is several rounds of maintenance.
const COMPACTED_AFTER: Duration = Duration::from_secs(6);

/// The clusters get the load in turns, because the speed of a shared machine varies.
const CPU_ROUNDS: usize = 5;
const CPU_ROUND: Duration = Duration::from_secs(2);

/// The second load of the CPU benchmark has so many times the connections. The first leaves twelve nodes little to batch.
const BUSY_FACTOR: usize = 10;

/// The longest wait for a balanced placement.
const BALANCED_WITHIN: Duration = Duration::from_secs(300);

/// Measures the CPU time of all nodes per append, with three, six and twelve nodes. Clients connect to all of them.
pub(crate) async fn cpu(load: &Load) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut clusters = Vec::new();
    for (name, nodes) in [("three", 3), ("six", 6), ("twelve", 12)] {
        let servers = start(folder.path(), name, nodes, GROUPS);
        until_balanced(&servers).await;
        clusters.push((format!("{nodes} nodes"), servers));
    }
    let baseline = start_baseline(folder.path(), 3, GROUPS);
    clusters.extend(baseline.map(|servers| ("3 nodes of the baseline".to_owned(), servers)));

    for connections in [load.connections, BUSY_FACTOR * load.connections] {
        let load = Load {
            connections,
            span: CPU_ROUND,
            ..*load
        };
        compare_cpu(&clusters, &load).await;
    }
    clusters.into_iter().for_each(|(_, servers)| kill(servers));
}

/// Reports the CPU time per append of each cluster, relative to the first.
async fn compare_cpu(clusters: &[(String, Vec<Server>)], load: &Load) {
    let connections = load.connections;
    let mut costs = vec![Vec::new(); clusters.len()];
    // The first round is a warm-up.
    for round in 0..=CPU_ROUNDS {
        for ((_, servers), costs) in clusters.iter().zip(&mut costs) {
            let before = cpu_us(servers);
            let run = load.append(&authorities(servers)).await;
            if round > 0 {
                assert_eq!(run.failures(), 0, "{}", run.sentence());
                costs.push((cpu_us(servers) - before) as f64 / run.acknowledged() as f64);
            }
        }
    }
    for ((label, _), own) in clusters.iter().zip(&costs) {
        let per_append = median(own.clone());
        let ratio = median(own.iter().zip(&costs[0]).map(|(own, three)| own / three).collect());
        let sentence = format!(
            "{label}, {connections} connections: {per_append:.0} µs CPU an append · {ratio:.2} times that of 3 nodes"
        );
        let figures = json!({ "cluster": label, "connections": connections, "cpu_us_per_append": own, "ratio": ratio });
        report("placement-cpu", &sentence, figures);
    }
}

/// Three nodes store `mib` MiB, and a fourth joins. Clients append to the first three: before, meanwhile and afterwards.
pub(crate) async fn rebalance(mib: usize, load: &Load) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut servers = start(folder.path(), "data", 3, GROUPS);
    fill(&servers, mib).await;
    let first_three = authorities(&servers);
    let before = load.append(&first_three).await;

    let began = Instant::now();
    join(folder.path(), &mut servers, GROUPS);
    let meanwhile = load.append_during(&first_three, until_balanced(&servers)).await;
    let took = began.elapsed().as_secs_f64();

    // Compaction follows the moves, and must not lower the rate that they are compared with.
    let compacting = load.append(&first_three).await;
    until_compacted(&servers).await;
    let after = load.append(&first_three).await;
    let usual = f64::midpoint(before.per_second(), after.per_second());
    let [share, compacting_share] = [&meanwhile, &compacting].map(|run| run.per_second() / usual);
    let sentence = format!(
        "3 to 4 nodes with {mib} MiB in {took:.1} s · meanwhile {} · {share:.2} of the rate before and afterwards · \
         {compacting_share:.2} while the journals are compacted",
        meanwhile.sentence()
    );
    let more = json!({ "seconds": took, "share": share, "before": before.figures(None), "after": after.figures(None) });
    report("rebalance", &sentence, meanwhile.figures(Some(more)));
    kill(servers);
}

/// Measures the CPU time of a stream's leader while an edge node has one SSE reader, and while it has many. That includes the
/// appends, and the requests with which the readers begin.
pub(crate) async fn edge_fan_out(readers: usize) {
    const ONE_GROUP: &str = "cluster.groups = 1";
    let folder = tempfile::tempdir().expect("a folder");
    let mut servers = start(folder.path(), "data", 3, ONE_GROUP);
    join(
        folder.path(),
        &mut servers,
        &format!("{ONE_GROUP}\nserver.role = 'edge'"),
    );
    servers[3].wait_ready().unwrap();
    let (edge, storage) = servers.split_last().expect("four nodes");
    let position = processes::leader(edge).await;
    let leader = &storage[position];

    let leader_ms = async |subscribers| {
        let before = leader.cpu_us();
        live::fan_out(edge, subscribers, Duration::from_secs(10)).await;
        (leader.cpu_us() - before) as f64 / 1e3
    };
    let before = leader_ms(1).await;
    let many = leader_ms(readers).await;
    let one = f64::midpoint(before, leader_ms(1).await);
    assert_eq!(processes::leader(edge).await, position, "the leader has changed");
    let ratio = many / one;
    report(
        "edge-fan-out",
        &format!(
            "the leader needs {many:.0} ms CPU with {readers} readers on an edge node, {one:.0} ms with one · ratio {ratio:.2}"
        ),
        json!({ "readers": readers, "leader_cpu_ms": [one, many], "ratio": ratio }),
    );
    kill(servers);
}

/// Stores `mib` MiB in small streams, so that the groups get equal shares, and every segment has data of all of them.
async fn fill(servers: &[Server], mib: usize) {
    let body = 64 * KIB;
    let load = Load {
        body,
        ..Load::default()
    };
    let put = |authority: &str, number| Request::put(format!("http://{authority}/v1/stream/stored-{number}"));
    load.each(&authorities(servers), mib * KIB * KIB / body, put).await;
}

/// Waits until no replica moves, and these nodes have equal numbers of replicas, give or take one.
async fn until_balanced(servers: &[Server]) {
    let began = Instant::now();
    loop {
        let report = cluster_report(&servers[0]).await;
        if report.as_ref().is_some_and(|report| is_balanced(report, servers.len())) {
            return;
        }
        assert!(began.elapsed() < BALANCED_WITHIN, "not balanced: {report:?}");
        net::rt::sleep(Duration::from_millis(500)).await;
    }
}

fn is_balanced(report: &ClusterReport, nodes: usize) -> bool {
    let is_placed = |group: &GroupReport| group.as_wanted && group.voters.len() == VOTERS && group.learners.is_empty();
    let replicas = |node| {
        report
            .groups
            .iter()
            .filter(|group| group.voters.contains(&node))
            .count()
    };
    let total = report.groups.len() * VOTERS;
    let even = total / nodes..=total.div_ceil(nodes);
    report.nodes.len() == nodes
        && report.groups.iter().all(is_placed)
        && report.nodes.iter().all(|node| even.contains(&replicas(node.node)))
        && !report.operations.values().any(Operation::is_open)
}

/// Waits until the disk usage of no data directory changes any more.
async fn until_compacted(servers: &[Server]) {
    let measure = || -> Vec<u64> {
        let directories = servers.iter().map(Server::data_dir);
        directories
            .map(|path| allocated_bytes(&path).div_ceil(1 << 20))
            .collect()
    };
    let mut used = measure();
    let mut changed = Instant::now();
    while changed.elapsed() < COMPACTED_AFTER {
        net::rt::sleep(Duration::from_millis(250)).await;
        let now = measure();
        if now.iter().zip(&used).any(|(now, used)| now.abs_diff(*used) > 1) {
            used = now;
            changed = Instant::now();
        }
    }
}

/// As `du` counts them. The server may delete a file at any time.
fn allocated_bytes(path: &Path) -> u64 {
    let own = fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| allocated_bytes(&entry.path())).sum::<u64>()
}
