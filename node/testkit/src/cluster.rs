//! A cluster with more nodes than replicas, and the requests of its operator. Nodes are named by their numbers, from 1.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use net::rt;
use node::{
    Ending,
    admin_api::{ClusterReport, GroupReport},
    config::{Config, NodeRole},
    ids::{GroupId, NodeId},
    server::Environment,
    stream::{self, StreamName},
};
use serde_json::{Value, json};

use crate::{
    ports::free_port,
    server::{Server, environment},
    three_nodes::member,
    time::{POLL_TIMEOUT, until},
};

/// The number of groups.
pub const GROUPS: u32 = 4;

/// The edge node of [`TestCluster::with_edge`].
pub const EDGE: u64 = 4;

/// The token with which the operator sends requests, for clusters that have access rules.
pub const OPERATOR: &str = "of the operator";

/// The group of a path below `/v1/stream/`.
pub fn group_of(path: &str) -> GroupId {
    stream::group_of(&StreamName::flat(path).expect("a valid path"), GROUPS)
}

/// A path in this group that consists of the prefix and a number.
pub fn stream_in(group: GroupId, prefix: &str) -> String {
    let mut paths = (0..1000).map(|number| format!("{prefix}{number}"));
    paths.find(|path| group_of(path) == group).expect("a path")
}

pub struct TestCluster {
    running: BTreeMap<u64, Server>,
    /// Also of the nodes that are stopped.
    installed: BTreeMap<u64, (Config, Environment)>,
    routes: Vec<String>,
    environment: Box<dyn Fn() -> Environment>,
    change: Box<dyn Fn(&mut Config)>,
}

impl TestCluster {
    /// Three storage nodes, and the edge node [`EDGE`].
    pub async fn with_edge(change: impl Fn(&mut Config) + 'static) -> Self {
        Self::start(EDGE, move |config| {
            assign_role(config, EDGE, NodeRole::Edge);
            change(config);
        })
        .await
    }

    /// Bootstraps a cluster of `count` nodes. `change` sees `server.node_id`, and also applies to nodes that are added later.
    pub async fn start(count: u64, change: impl Fn(&mut Config) + 'static) -> Self {
        Self::start_in(count, environment, change).await
    }

    /// The same, each node in such an environment.
    pub async fn start_in(
        count: u64,
        environment: impl Fn() -> Environment + 'static,
        change: impl Fn(&mut Config) + 'static,
    ) -> Self {
        let mut cluster = Self {
            running: BTreeMap::new(),
            installed: BTreeMap::new(),
            routes: (0..count).map(|_| free_address()).collect(),
            environment: Box::new(environment),
            change: Box::new(change),
        };
        for (number, address) in (1..).zip(cluster.routes.clone()) {
            cluster.install(number, address);
            cluster.launch(number).await;
        }
        cluster.settle().await;
        cluster
    }

    fn install(&mut self, number: u64, address: String) {
        let mut config = member("spread", number, &address, &self.routes);
        config.cluster.as_mut().expect("a member").groups = Some(GROUPS);
        config.raft.election_min = Duration::from_millis(600);
        config.raft.election_max = Duration::from_millis(1200);
        config.raft.lease = Duration::from_millis(150);
        (self.change)(&mut config);
        self.installed.insert(number, (config, (self.environment)()));
    }

    /// Changes what a node has from its next start on.
    pub fn reinstall(&mut self, number: u64, change: impl FnOnce(&mut Config, &mut Environment)) {
        let (config, environment) = self.installed.get_mut(&number).expect("an installed node");
        change(config, environment);
    }

    /// Starts a stopped node, without waiting until it is ready.
    pub async fn launch(&mut self, number: u64) {
        let (config, environment) = self.installed[&number].clone();
        self.running.insert(number, Server::start(config, environment).await);
    }

    /// Starts a new node, and waits until it has joined and the cluster has settled.
    pub async fn add(&mut self, number: u64) {
        self.install(number, free_address());
        self.launch(number).await;
        let ending = self.node(number).node.fatal().await;
        assert!(matches!(ending, Ending::StartAgain(_)), "{ending}");
        self.stop(number).await;
        self.launch(number).await;
        self.settle().await;
    }

    pub async fn stop(&mut self, number: u64) {
        let server = self.running.remove(&number).expect("a running node");
        server.node.shutdown(Duration::ZERO).await;
    }

    /// Starts a node with its data, after stopping it if it runs, and waits until it is ready.
    pub async fn restart(&mut self, number: u64) {
        if self.running.contains_key(&number) {
            self.stop(number).await;
        }
        self.restart_all(&[number]).await;
    }

    /// Starts stopped nodes in this order, and then waits until they are ready.
    pub async fn restart_all(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.launch(*number).await;
        }
        for number in numbers {
            self.until_ready(*number).await;
        }
    }

    pub async fn end(self) {
        join_all(self.running.values().map(|server| server.node.shutdown(Duration::ZERO))).await;
    }

    pub fn node(&self, number: u64) -> &Server {
        &self.running[&number]
    }

    /// The running nodes.
    pub fn servers(&self) -> Vec<&Server> {
        self.running.values().collect()
    }

    /// The node that gets the operator's requests.
    fn contact(&self) -> &Server {
        self.running.values().next().expect("a running node")
    }

    /// The response to `GET /cluster/nodes`; null while it is unavailable.
    pub async fn report(&self) -> Value {
        let (status, report) = admin(self.contact(), "GET", "nodes", &Value::Null).await;
        if status == 200 { report } else { Value::Null }
    }

    /// The state of a group, once it has a leader.
    async fn group(&self, group: GroupId) -> GroupReport {
        let mut found = None;
        until(&format!("group {group} has a leader"), async || {
            let report: ClusterReport = serde_json::from_value(self.report().await).unwrap_or_default();
            found = report.groups.into_iter().nth(group.index());
            found.as_ref().is_some_and(|group| group.leader.is_some())
        })
        .await;
        found.expect("a group")
    }

    pub async fn leader(&self, group: GroupId) -> u64 {
        self.group(group).await.leader.expect("a leader").0
    }

    pub async fn voters(&self, group: GroupId) -> BTreeSet<u64> {
        self.group(group).await.voters.iter().map(|node| node.0).collect()
    }

    /// The running nodes that serve a group from a replica of their own.
    pub fn holders(&self, group: GroupId) -> BTreeSet<u64> {
        let nodes = self.running.iter();
        let holders = nodes.filter(|(_, server)| server.node.status().groups[group.index()].is_local);
        holders.map(|(number, _)| *number).collect()
    }

    /// The first running node that is no member of a group.
    pub async fn outsider(&self, group: GroupId) -> u64 {
        let members = members_of(&self.group(group).await);
        let mut numbers = self.running.keys().copied();
        numbers
            .find(|number| !members.contains(number))
            .expect("a node without the replica")
    }

    /// Submits an operation, and returns the status and the body of the response.
    pub async fn order(&self, order: &Value) -> (u16, Value) {
        admin(self.contact(), "POST", "operations", order).await
    }

    /// Submits an operation, and waits until it is done.
    pub async fn run(&self, order: Value) {
        let (status, accepted) = self.order(&order).await;
        assert_eq!(status, 202, "{order}: {accepted}");
        let path = format!("operations/{}", accepted["operation"]);
        until(&format!("{order} is done"), async || {
            admin(self.contact(), "GET", &path, &Value::Null).await.1["state"] == "done"
        })
        .await;
    }

    /// Moves a replica, and waits until the old one is released.
    pub async fn move_replica(&self, group: GroupId, from: u64, to: u64) {
        self.run(json!({ "do": "move", "group": group, "from": from, "to": to }))
            .await;
        until(&format!("node {from} has released group {group}"), async || {
            !self.holders(group).contains(&from)
        })
        .await;
    }

    /// Waits until the cluster is healthy and balanced, exactly the members of each group have a replica, and all nodes are ready.
    pub async fn settle(&self) {
        let began = rt::Instant::now();
        loop {
            let report = self.report().await;
            if self.is_settled(&report) {
                break;
            }
            let holders: Vec<_> = GroupId::all(GROUPS).map(|group| self.holders(group)).collect();
            assert!(began.elapsed() < POLL_TIMEOUT, "unsettled, on {holders:?}: {report}");
            rt::sleep(Duration::from_millis(100)).await;
        }
        for number in self.running.keys() {
            self.until_ready(*number).await;
        }
    }

    fn is_settled(&self, report: &Value) -> bool {
        if report["healthy"] != true || report["placement"]["balanced"] != true {
            return false;
        }
        let report: ClusterReport = serde_json::from_value(report.clone()).expect("a report");
        let is_placed = |group: &GroupReport| members_of(group) == self.holders(group.group);
        report.nodes.len() == self.running.len()
            && report.groups.iter().all(is_placed)
            && !report.operations.values().any(|operation| operation.is_open())
    }

    /// Waits until a node has caught up with the leaders of all groups.
    pub async fn until_ready(&self, number: u64) {
        until(&format!("node {number} is ready"), async || {
            let response = self.node(number).call_at("GET", "/readyz/cluster", &[], b"").await;
            response.status() == 200
        })
        .await;
    }
}

/// Sets the role if this is the configuration of that node.
pub fn assign_role(config: &mut Config, number: u64, role: NodeRole) {
    if config.server.node_id == NodeId(number) {
        config.server.role = role;
    }
}

/// Calls a route below `/cluster/`, with the token [`OPERATOR`]. `Value::Null` stands for no body.
pub async fn admin(server: &Server, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let authorization = format!("Bearer {OPERATOR}");
    let headers = [("authorization", authorization.as_str())];
    let path = format!("/cluster/{path}");
    let response = server.call_at(method, &path, &headers, body.as_bytes()).await;
    let body = serde_json::from_slice(response.body()).unwrap_or_default();
    (response.status().as_u16(), body)
}

fn members_of(group: &GroupReport) -> BTreeSet<u64> {
    group.voters.union(&group.learners).map(|node| node.0).collect()
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
