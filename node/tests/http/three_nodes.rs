//! A cluster of three nodes under test.

use std::time::Duration;

use net::rt;
use node::ids::NodeId;
use node::{
    Node,
    config::{Cluster, Config},
    server::Environment,
};

use crate::ports::free_authorities;
use crate::server::{Server, environment};

/// Configurations of three nodes of a cluster.
pub(crate) fn configs(change: impl Fn(&mut Config)) -> Vec<Config> {
    let addresses = free_authorities::<3>();
    let config = |(index, address): (usize, &String)| {
        let mut config = Config::default();
        config.server.node_id = NodeId(index as u64 + 1);
        config.server.listen = address.clone();
        config.server.advertise = Some(address.clone());
        config.cluster = Some(Cluster {
            name: "three".to_owned(),
            bootstrap_node_id: NodeId(1),
            routes: addresses.iter().filter(|other| *other != address).cloned().collect(),
            ..Cluster::default()
        });
        config.raft.heartbeat = Duration::from_millis(100);
        config.raft.election_min = Duration::from_millis(400);
        config.raft.election_max = Duration::from_millis(800);
        config.raft.lease = Duration::from_millis(150);
        change(&mut config);
        config
    };
    addresses.iter().enumerate().map(config).collect()
}

/// Starts a cluster of three nodes.
pub(crate) async fn three(change: impl Fn(&mut Config)) -> Vec<Server> {
    three_in(environment, change).await
}

/// The same, each in such an environment.
pub(crate) async fn three_in(environment: impl Fn() -> Environment, change: impl Fn(&mut Config)) -> Vec<Server> {
    let mut servers = Vec::new();
    for config in configs(change) {
        servers.push(Server::new(
            Node::start(config, environment()).await.expect("the node starts"),
        ));
    }
    for server in &servers {
        until_status(server, "/readyz/cluster", 200).await;
    }
    servers
}

pub(crate) async fn until_status(server: &Server, path: &str, status: u16) {
    while server.call_at("GET", path, &[], b"").await.status() != status {
        rt::sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) async fn end(servers: Vec<Server>) {
    for server in servers {
        server.node.shutdown(Duration::ZERO).await;
    }
}
