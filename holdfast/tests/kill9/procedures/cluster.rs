//! Nodes with configuration files, and the commands of an operator.

use std::{
    collections::BTreeMap,
    fs,
    ops::{Index, IndexMut},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    ports::free_authorities,
    process::{Finished, Server, client, ensure, eventually, get, holdfast},
};

/// Settings with which a few hundred KiB behave as much data does: segments fill, the log is purged, streams above 4 KiB are tiered
/// if there is an object store, and large bodies bypass the log. Without caches, every read uses the journal or the object store.
fn small_scale() -> [(&'static str, Value); 14] {
    [
        ("version", json!(1)),
        ("http.max_body", json!("64KiB")),
        ("journal.segment", json!("128KiB")),
        ("raft.keep_entries", json!(2)),
        ("index.flush_interval", json!("500ms")),
        ("cache.tail", json!("0B")),
        ("cold.cache", json!("0B")),
        ("cold.patience", json!("2s")),
        ("cold.hot_stream", json!("4KiB")),
        ("cold.object", json!("16KiB")),
        ("cold.reference", json!("16KiB")),
        ("cold.every", json!("200ms")),
        ("cold.record_every", json!("1s")),
        ("server.drain", json!("3s")),
    ]
}

/// A node and its configuration. Changed settings take effect at the next start.
pub(super) struct Node {
    pub(super) server: Server,
    settings: BTreeMap<String, Value>,
    config_file: PathBuf,
}

impl Node {
    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) -> &mut Self {
        self.settings.insert(key.to_owned(), value.into());
        self
    }

    /// Removes a setting, or all settings of a section such as `cluster.`.
    pub(super) fn unset(&mut self, prefix: &str) -> &mut Self {
        self.settings.retain(|key, _| !key.starts_with(prefix));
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
        self.settings["server.data_dir"].as_str().unwrap().into()
    }

    /// Whether it tiers data: to S3, or to its own directory as a single node does by default.
    pub(super) fn has_object_store(&self) -> bool {
        match self.settings.get("cold.backend") {
            Some(backend) => backend != "none",
            None => !self.settings.contains_key("cluster.name"),
        }
    }

    /// Writes the configuration file, and returns its path.
    pub(super) fn write_config(&self) -> String {
        let lines = self.settings.iter().map(|(key, value)| format!("{key} = {value}\n"));
        fs::write(&self.config_file, lines.collect::<String>()).unwrap();
        self.config_file.display().to_string()
    }

    pub(super) fn start(&mut self) {
        self.write_config();
        self.server.start();
    }

    /// Starts the node, and waits until it serves with a quorum.
    pub(super) async fn start_ready(&mut self) {
        self.start();
        self.server.ready("/readyz/cluster").await;
    }

    /// Shuts the node down with SIGTERM.
    pub(super) async fn stop(&mut self) {
        self.server.terminate();
        self.exit().await.assert(0, &[]);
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
    pub(super) async fn exit(&mut self) -> Finished {
        Finished {
            code: self.server.end().await.code(),
            stdout: String::new(),
            stderr: self.server.log_since_start(),
        }
    }

    /// Starts a node that is expected to exit.
    pub(super) async fn start_and_exit(&mut self) -> Finished {
        self.start();
        self.exit().await
    }

    /// Waits until the node has logged a text since its last start.
    pub(super) async fn logs(&self, text: &str) {
        let check = async || ensure(self.server.log_since_start().contains(text), self.server.log());
        eventually(&format!("the log contains {text:?}"), check).await;
    }

    /// Status and body of a GET.
    pub(super) async fn get(&self, path: &str) -> Result<(u16, String), String> {
        let response = get(&client(), &format!("http://{}{path}", self.authority())).await;
        let response = response.map_err(|error| format!("{}{path}: {error}", self.authority()))?;
        let body = String::from_utf8_lossy(response.body()).into_owned();
        Ok((response.status().as_u16(), body))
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
        let (status, body) = self.get(path).await?;
        ensure(status == 200, format!("{path}: {status} {body}"))?;
        serde_json::from_str(&body).map_err(|error| error.to_string())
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
        let [authority] = free_authorities();
        let name = format!("node{id}");
        let config_file = self.path(format!("{name}.toml"));
        let arguments = ["serve", "--config", config_file.to_str().unwrap()];
        let mut node = Node {
            server: Server::new(self.directory.path(), &name, &authority, &arguments),
            settings: small_scale().map(|(key, value)| (key.to_owned(), value)).into(),
            config_file,
        };
        node.set_address(&authority).set("server.node_id", id);
        node.set("server.data_dir", self.path(&name).to_str());
        self.nodes.entry(id).insert_entry(node).into_mut()
    }

    /// Gives these nodes a `[cluster]` section with routes to each other. The first one is the bootstrap node.
    pub(super) fn connect(&mut self, ids: &[u64]) {
        for id in ids {
            let others = ids.iter().filter(|other| *other != id);
            let routes: Vec<String> = others.map(|other| self[*other].authority()).collect();
            self[*id]
                .set("cluster.name", "procedures")
                .set("cluster.bootstrap_node_id", ids[0])
                .set("cluster.routes", routes);
        }
    }

    /// Starts these nodes, and waits until they are the voters of a healthy cluster.
    pub(super) async fn start(&mut self, ids: &[u64]) {
        for id in ids {
            self[*id].start();
        }
        self.settle(ids).await;
    }

    /// Kills all nodes at once.
    pub(super) fn kill(&mut self) {
        self.nodes.values_mut().for_each(Node::kill);
    }

    /// Waits until all started nodes are ready, no operation is in flight, every group has these voters, and `cluster status` exits 0.
    pub(super) async fn settle(&mut self, voters: &[u64]) {
        eventually(
            &format!("the cluster is healthy with the voters {voters:?}"),
            async || {
                for (id, node) in &mut self.nodes {
                    assert!(!node.server.has_exited(), "node {id} has exited");
                }
                for node in self.started() {
                    node.json("/readyz/cluster").await?;
                    let report = node.json("/cluster/nodes").await?;
                    let mut operations = report["operations"].as_object().unwrap().values();
                    let is_settled = report["problems"] == json!([])
                        && operations.all(|operation| operation["state"] != "running")
                        && groups(&report).all(|group| group["voters"] == json!(voters));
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

/// The groups in a response of `/cluster/nodes` or `/cluster/status`.
pub(super) fn groups(report: &Value) -> impl Iterator<Item = &Value> {
    report["groups"].as_array().expect("groups").iter()
}
