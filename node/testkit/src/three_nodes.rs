//! The configuration of a member, and a cluster of three.

use std::time::Duration;

use net::rt;
use node::ids::NodeId;
use node::{
    config::{Cluster, Config},
    server::Environment,
};

use crate::ports::free_authorities;
use crate::server::{Server, environment};

/// The configuration of the node that listens on `address`, in a cluster that node 1 bootstraps with all `routes`.
pub fn member(name: &str, number: u64, address: &str, routes: &[String]) -> Config {
    let mut config = Config::default();
    config.server.node_id = NodeId(number);
    config.server.listen = address.to_owned();
    config.server.advertise = Some(address.to_owned());
    config.cluster = Some(Cluster {
        name: name.to_owned(),
        bootstrap_node_id: NodeId(1),
        routes: routes.iter().filter(|route| *route != address).cloned().collect(),
        // A cluster with access rules needs the setting. Only a test that supplies an encryption uses one.
        secret: Some("$CLUSTER_SECRET".to_owned()),
        ..Cluster::default()
    });
    config.raft.heartbeat = Duration::from_millis(100);
    config
}

/// Configurations of three nodes of a cluster.
pub fn configs(change: impl Fn(&mut Config)) -> Vec<Config> {
    let addresses = free_authorities::<3>();
    let config = |(number, address): (u64, &String)| {
        let mut config = member("three", number, address, &addresses);
        config.raft.election_min = Duration::from_millis(400);
        config.raft.election_max = Duration::from_millis(800);
        config.raft.lease = Duration::from_millis(150);
        change(&mut config);
        config
    };
    (1..).zip(&addresses).map(config).collect()
}

/// Starts a cluster of three nodes.
pub async fn three(change: impl Fn(&mut Config)) -> Vec<Server> {
    three_in(environment, change).await
}

/// The same, each in such an environment.
pub async fn three_in(environment: impl Fn() -> Environment, change: impl Fn(&mut Config)) -> Vec<Server> {
    let servers = start_all(&configs(change), &[(); 3].map(|()| environment())).await;
    until_all_ready(&servers).await;
    servers
}

/// Starts a node for each configuration and its environment, without waiting until they are ready.
pub async fn start_all(configs: &[Config], environments: &[Environment]) -> Vec<Server> {
    let mut servers = Vec::new();
    for (config, environment) in configs.iter().zip(environments) {
        servers.push(Server::start(config.clone(), environment.clone()).await);
    }
    servers
}

pub async fn until_all_ready(servers: &[Server]) {
    for server in servers {
        until_status(server, "/readyz/cluster", 200).await;
    }
}

pub async fn until_status(server: &Server, path: &str, status: u16) {
    while server.call_at("GET", path, &[], b"").await.status() != status {
        rt::sleep(Duration::from_millis(50)).await;
    }
}

pub async fn end(servers: Vec<Server>) {
    for server in servers {
        server.node.shutdown(Duration::ZERO).await;
    }
}
