//! Nodes with configuration files, and the commands of an operator.

use std::{
    collections::BTreeMap,
    fs,
    ops::{Index, IndexMut},
    path::{Path, PathBuf},
};

use harness::{Server, Signal};
use serde::Serialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Finished, builder, ensure, eventually, fetch, fetch_json, holdfast};

/// Settings with which a few hundred KiB behave as much data does: segments fill, the log is purged, streams above 4 KiB are tiered
/// if there is an object store, and large bodies bypass the log. Without caches, every read uses the journal or the object store.
const SMALL_SCALE: &str = "
http.max_body = '64KiB'
journal.segment = '128KiB'
raft.keep_entries = 2
index.flush_interval = '500ms'
cache.tail = '0B'
cold.cache = '0B'
cold.patience = '2s'
cold.hot_stream = '4KiB'
cold.object = '16KiB'
cold.reference = '16KiB'
cold.every = '200ms'
cold.record_every = '1s'
server.drain = '3s'
";

/// The default of `cluster.voters`.
const VOTERS: usize = 3;

/// A node and its configuration. Changed settings take effect at the next start.
pub(super) struct Node {
    pub(super) server: Server,
}

impl Node {
    pub(super) fn set(&mut self, key: &str, value: impl Serialize) -> &mut Self {
        self.server.settings.set(key, value);
        self
    }

    /// Removes a setting, or all settings of a section such as `cluster.`.
    pub(super) fn unset(&mut self, prefix: &str) -> &mut Self {
        self.server.settings.unset(prefix);
        self
    }

    pub(super) fn set_address(&mut self, authority: &str) -> &mut Self {
        authority.clone_into(&mut self.server.authority);
        self.set("server.listen", authority).set("server.advertise", authority)
    }

    pub(super) fn authority(&self) -> String {
        self.server.authority.clone()
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.server.data_dir()
    }

    /// Whether it tiers data: to S3, or to its own directory as a single node does by default.
    pub(super) fn has_object_store(&self) -> bool {
        match self.server.settings.get("cold.backend") {
            Some(backend) => backend != "none",
            None => self.server.settings.get("cluster.name").is_none(),
        }
    }

    /// Writes the configuration file, and returns its path.
    pub(super) fn write_config(&self) -> String {
        self.server.write_config().unwrap()
    }

    pub(super) fn start(&mut self) {
        self.server.start().unwrap();
    }

    /// Starts the node, and waits until it serves with a quorum.
    pub(super) fn start_ready(&mut self) {
        self.server.start_ready().unwrap();
    }

    /// Shuts the node down with SIGTERM.
    pub(super) fn stop(&mut self) {
        self.server.signal(Signal::TERM);
        self.exit().assert(0, &[]);
    }

    /// Sends SIGKILL.
    pub(super) fn kill(&mut self) {
        self.server.kill();
    }

    /// Kills the node, and deletes its data directory.
    pub(super) fn lose_disk(&mut self) {
        self.kill();
        fs::remove_dir_all(self.data_dir()).unwrap();
    }

    /// Waits until the node exits.
    pub(super) fn exit(&mut self) -> Finished {
        Finished {
            code: self.server.wait_exit().unwrap().code(),
            stdout: String::new(),
            stderr: self.server.log_since_start(),
        }
    }

    /// Starts a node that is expected to exit.
    pub(super) fn start_and_exit(&mut self) -> Finished {
        self.start();
        self.exit()
    }

    /// Waits until the node has logged a text since its last start.
    pub(super) async fn logs(&self, text: &str) {
        let check = async || ensure(self.server.log_since_start().contains(text), self.server.log_tail());
        eventually(&format!("the log contains {text:?}"), check).await;
    }

    /// Status and body of a GET.
    pub(super) async fn get(&self, path: &str) -> Result<(u16, String), String> {
        fetch(&self.server, path).await
    }

    /// Waits until a GET returns this status, with this text in the body.
    pub(super) async fn responds(&self, path: &str, status: u16, text: &str) {
        eventually(&format!("{path} returns {status} with {text:?}"), async || {
            let response = self.get(path).await?;
            ensure(
                response.0 == status && response.1.contains(text),
                format!("{response:?}"),
            )
        })
        .await;
    }

    pub(super) async fn json(&self, path: &str) -> Result<Value, String> {
        fetch_json(&self.server, path).await
    }

    /// Runs `holdfast cluster` with these words against this node.
    pub(super) async fn admin(&self, words: &str) -> Finished {
        let line = format!("cluster {words} --url http://{}", self.authority());
        holdfast(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// Repeats `holdfast cluster` until it has this exit code.
    pub(super) async fn admin_until(&self, words: &str, code: i32) -> Finished {
        eventually(&format!("`cluster {words}` exits with {code}"), async || {
            let finished = self.admin(words).await;
            ensure(finished.code == Some(code), format!("{finished:?}")).map(|()| finished)
        })
        .await
    }

    /// Submits an operation, and returns its number. It is repeated while it is rejected, as during an election.
    pub(super) async fn submit(&self, words: &str) -> u64 {
        let accepted = self.admin_until(&format!("{words} --json"), 0).await;
        accepted.json()["operation"].as_u64().unwrap()
    }

    /// Waits until an operation is done.
    pub(super) async fn wait_for(&self, operation: u64) {
        // This node may not have applied the operation yet.
        let finished = self.admin_until(&format!("operations --wait {operation}"), 0).await;
        finished.assert(0, &["done"]);
    }

    /// Submits an operation, and waits until it is done.
    pub(super) async fn operate(&self, words: &str) {
        self.wait_for(self.submit(words).await).await;
    }

    /// Runs an offline command, such as `restore`, with this node's configuration.
    pub(super) async fn offline(&self, words: &str) -> Finished {
        let config = self.write_config();
        let arguments: Vec<&str> = words.split(' ').chain(["--config", &config]).collect();
        holdfast(&arguments).await
    }
}

/// The nodes of a test, by a key that is also their `server.node_id` unless the test changes that.
pub(super) struct Cluster {
    /// Dropped first: a failed test prints their logs.
    nodes: BTreeMap<u64, Node>,
    directory: TempDir,
}

impl Cluster {
    /// Single nodes with empty data directories, not started.
    pub(super) fn of(ids: &[u64]) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            directory: tempfile::tempdir().unwrap(),
        };
        for id in ids {
            cluster.add(*id);
        }
        cluster
    }

    /// A running cluster of the nodes 1, 2 and 3.
    pub(super) async fn of_three() -> Self {
        let mut cluster = Self::of(&[1, 2, 3]);
        cluster.connect(&[1, 2, 3]);
        cluster.start(&[1, 2, 3]).await;
        cluster
    }

    /// Configures another single node.
    pub(super) fn add(&mut self, id: u64) -> &mut Node {
        let builder = builder(self.directory.path()).settings(SMALL_SCALE);
        let server = builder.node(&format!("node{id}"));
        let authority = server.authority.clone();
        let mut node = Node { server };
        node.set("server.advertise", authority).set("server.node_id", id);
        self.nodes.entry(id).insert_entry(node).into_mut()
    }

    /// Configures a node that joins the running cluster. It needs a route to one member.
    pub(super) fn add_joining(&mut self, id: u64, member: u64) -> &mut Node {
        let route = self[member].authority();
        self.add(id)
            .set("cluster.name", "procedures")
            .set("cluster.bootstrap_node_id", 1)
            .set("cluster.routes", vec![route])
    }

    /// Gives these nodes a `[cluster]` section with routes to each other. The first one is the bootstrap node.
    pub(super) fn connect(&mut self, ids: &[u64]) {
        let authorities: Vec<String> = ids.iter().map(|id| self[*id].authority()).collect();
        for id in ids {
            self[*id].server.set_cluster("procedures", ids[0], &authorities);
        }
    }

    /// Starts these nodes, and waits until they are the voters of a healthy cluster.
    pub(super) async fn start(&mut self, ids: &[u64]) {
        for id in ids {
            self[*id].start();
        }
        self.settle(ids).await;
    }

    /// Starts the survivor of a forced recovery, and waits until its only problem is that the other nodes are missing.
    pub(super) async fn start_recovered(&mut self, id: u64) {
        self[id].start();
        eventually("the recovered node is the only voter", async || {
            self[id].json("/readyz/cluster").await?;
            let report = self[id].json("/cluster/nodes").await?;
            let problems = report["problems"].as_array().unwrap();
            let lacks_nodes = matches!(&problems[..], [only] if only.to_string().contains("the cluster has 1 of the"));
            ensure(lacks_nodes && is_spread_over(&report, &[id]), &report)
        })
        .await;
    }

    /// Kills all nodes at once.
    pub(super) fn kill(&mut self) {
        self.nodes.values_mut().for_each(Node::kill);
    }

    /// Waits until all started nodes are ready, no operation is in flight, the voters of all groups are spread evenly over these nodes,
    /// and `cluster status` exits 0.
    pub(super) async fn settle(&mut self, voters: &[u64]) {
        eventually(
            &format!("the cluster is healthy with the voters {voters:?}"),
            async || {
                for (id, node) in &mut self.nodes {
                    assert!(node.server.try_wait().is_none(), "node {id} has exited");
                }
                for node in self.started() {
                    node.json("/readyz/cluster").await?;
                    let report = node.json("/cluster/nodes").await?;
                    let mut operations = report["operations"].as_object().unwrap().values();
                    let is_settled = report["problems"] == json!([])
                        && report["placement"]["balanced"] == true
                        && operations.all(|operation| operation["state"] != "running")
                        && is_spread_over(&report, voters);
                    ensure(is_settled, &report)?;
                }
                Ok(())
            },
        )
        .await;
        self[voters[0]].admin_until("status", 0).await;
    }

    pub(super) fn started(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.server.is_started())
    }

    /// The addresses of the started nodes.
    pub(super) fn authorities(&self) -> Vec<String> {
        self.started().map(Node::authority).collect()
    }

    /// A path in the directory of the test.
    pub(super) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Index<u64> for Cluster {
    type Output = Node;

    fn index(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }
}

impl IndexMut<u64> for Cluster {
    fn index_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("a node of the test")
    }
}

/// Whether each group has as many voters as it should, all among these nodes, and no node has two more than another.
fn is_spread_over(report: &Value, nodes: &[u64]) -> bool {
    let is_placed = |group: &Value| {
        let voters = voters(group);
        group["as_wanted"] == true
            && voters.len() == nodes.len().min(VOTERS)
            && voters.iter().all(|id| nodes.contains(id))
    };
    let replicas = |id: &u64| groups(report).filter(|group| voters(group).contains(id)).count();
    let fewest = nodes.iter().map(replicas).min().unwrap();
    groups(report).all(is_placed) && nodes.iter().all(|id| replicas(id) <= fewest + 1)
}

/// The voters of a group in a response of `/cluster/nodes`.
pub(super) fn voters(group: &Value) -> Vec<u64> {
    serde_json::from_value(group["voters"].clone()).expect("voters")
}

/// The groups in a response of `/cluster/nodes` or `/cluster/status`.
pub(super) fn groups(report: &Value) -> impl Iterator<Item = &Value> {
    report["groups"].as_array().expect("groups").iter()
}
