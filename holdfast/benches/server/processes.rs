//! The servers of the benchmarks, with their CPU time and memory.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use harness::{Builder, Server};
use node::admin_api::ClusterReport;

use crate::load::get;

/// Profilers need a regular exit of the server.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The last nodes of a cluster have no successor to wait for when they are stopped.
const CLUSTER_SETTINGS: &str = "server.drain = '1s'";

/// Resource usage of a running server.
pub(crate) trait Usage {
    /// User and system time in µs, with a resolution of 10 ms.
    fn cpu_us(&self) -> u64;

    /// Resident memory in KiB: present and peak.
    fn memory_kib(&self) -> (u64, u64);
}

impl Usage for Server {
    fn cpu_us(&self) -> u64 {
        cpu_us_of(&pid(self))
    }

    fn memory_kib(&self) -> (u64, u64) {
        memory_kib_of(&pid(self))
    }
}

/// Resident memory of a process in KiB: present and peak.
pub(crate) fn memory_kib_of(process: &str) -> (u64, u64) {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let of = |name: &str| {
        let line = status.lines().find(|line| line.starts_with(name)).unwrap_or_default();
        line.split_whitespace()
            .nth(1)
            .and_then(|kib| kib.parse().ok())
            .unwrap_or(0)
    };
    (of("VmRSS:"), of("VmHWM:"))
}

fn pid(server: &Server) -> String {
    server.pid().expect("the server is running").to_string()
}

/// The sum for several servers.
pub(crate) fn cpu_us(servers: &[Server]) -> u64 {
    servers.iter().map(Server::cpu_us).sum()
}

/// The addresses of several servers.
pub(crate) fn authorities(servers: &[Server]) -> Vec<String> {
    servers.iter().map(|server| server.authority.clone()).collect()
}

/// The cluster as this node reports it. `None` while it cannot.
pub(crate) async fn cluster_report(server: &Server) -> Option<ClusterReport> {
    let response = get(server, "/cluster/nodes").await;
    let response = response.ok().filter(|response| response.status().is_success())?;
    Some(serde_json::from_slice(response.body()).expect("a report"))
}

/// The position of the leader of group 0 among the nodes that [`start`] returned, according to this node.
pub(crate) async fn leader(server: &Server) -> usize {
    let leader = cluster_report(server).await.expect("a report").groups[0].leader;
    u64::from(leader.expect("a leader")) as usize - 1
}

/// Kills servers: a graceful shutdown of one node after the other would take longer than a measurement.
pub(crate) fn kill(mut servers: Vec<Server>) {
    servers.iter_mut().for_each(Server::kill);
}

/// User and system time of a process in µs, with a resolution of 10 ms.
pub(crate) fn cpu_us_of(process: &str) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // After the name in parentheses: state is field 3, utime and stime are fields 14 and 15, in ticks of 10 ms.
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let ticks = |at: usize| fields.get(at).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
    (ticks(11) + ticks(12)) * 10_000
}

/// Starts another server of the protocol for comparison: the program in `PEER`, with the arguments of Electric's server (`cargo
/// install durable-streams`, the program is `durable-streams-server`).
pub(crate) fn peer(folder: &Path) -> Option<Server> {
    let builder = Builder::new(std::env::var_os("PEER")?, folder).env_remove(harness::WORKERS_VARIABLE);
    let mut server = builder.grace_period(GRACE_PERIOD).node("peer");
    let port = server.authority.rsplit(':').next().unwrap_or_default();
    server.arguments = vec![
        "--port".into(),
        port.into(),
        "--data-dir".into(),
        server.data_dir().into(),
    ];
    server.start().unwrap();
    server.wait_for_listener().unwrap();
    Some(server)
}

/// Starts one node, or a cluster of several, with additional settings, and waits until they are ready.
pub(crate) fn start(folder: &Path, name: &str, nodes: usize, settings: &str) -> Vec<Server> {
    start_program(program(), folder, name, nodes, settings)
}

/// Starts another node of the cluster that [`start`] returned, without waiting for it.
pub(crate) fn join(folder: &Path, cluster: &mut Vec<Server>, settings: &str) {
    let name = cluster[0].settings.get("cluster.name").expect("a cluster");
    let id = cluster.len() + 1;
    let builder = builder(program(), folder, settings).settings(CLUSTER_SETTINGS);
    let mut server = builder.node(&format!("{name}{id}"));
    server.settings.set("server.node_id", id);
    server.set_cluster(name, 1, std::slice::from_ref(&cluster[0].authority));
    server.start().unwrap();
    cluster.push(server);
}

pub(crate) fn program() -> OsString {
    std::env::var_os("SERVER").unwrap_or_else(|| env!("CARGO_BIN_EXE_holdfast").into())
}

fn builder(program: OsString, folder: &Path, settings: &str) -> Builder {
    Builder::new(program, folder)
        .env_remove(harness::WORKERS_VARIABLE)
        .env("HOLDFAST_LOG", "warn")
        .env("BENCH_SECRET", "secret")
        .grace_period(GRACE_PERIOD)
        .settings(settings)
}

fn start_program(program: OsString, folder: &Path, name: &str, nodes: usize, settings: &str) -> Vec<Server> {
    let builder = builder(program, folder, settings);
    let mut servers = match nodes {
        1 => vec![builder.node(name)],
        _ => builder.settings(CLUSTER_SETTINGS).cluster(name, nodes),
    };
    harness::start_all(&mut servers).unwrap();
    servers
}

/// Starts the build in `BASELINE`, if that is set.
pub(crate) fn start_baseline(folder: &Path, nodes: usize, settings: &str) -> Option<Vec<Server>> {
    let program = std::env::var_os("BASELINE")?;
    Some(start_program(program, folder, "baseline", nodes, settings))
}
