//! Settings of a node's membership.

use std::collections::BTreeSet;

use node_model::ids::NodeId;
use node_model::stream::LOG_FORMAT;
use node_policy::config::{AccessMode, ColdBackend, Config, PlainConnections};

use super::shared_settings::SharedSettings;

/// What the configuration says about this node and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipSettings {
    /// This node's id.
    pub node_id: NodeId,
    /// Where other nodes reach it, `host:port`.
    pub advertise: String,
    /// The number of groups. `None`: as many as the cluster has, or for a new one
    /// [`GROUPS_DEFAULT`](node_policy::config::GROUPS_DEFAULT).
    pub groups: Option<u32>,
    /// The cluster's name; empty for a single node.
    pub cluster_name: String,
    /// The node that may bootstrap the cluster.
    pub bootstrap_node_id: NodeId,
    /// The other nodes, `host:port`; this one may be among them. Empty for a single node.
    pub routes: Vec<String>,
    /// The `host:port` that resolves to all nodes. Only the bootstrap node has it.
    pub discovery: Option<String>,
    /// The newest format of commands that this node reads.
    pub log_format: u8,
    /// Whether it uses an S3 bucket.
    pub has_bucket: bool,
    /// Whom it serves.
    pub access: AccessMode,
    /// Whether it has access control, and `cluster.plain = "accept"`.
    pub is_adding_secret: bool,
    /// Its settings that are compared with those of other nodes.
    pub shared: SharedSettings,
}

impl MembershipSettings {
    /// The settings of a configuration.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let single = Self {
            log_format: config.raft.log_format_max(),
            has_bucket: config.cold.backend == ColdBackend::S3,
            access: config.access.mode(),
            shared: SharedSettings(config.shared()),
            ..Self::alone(config.server.node_id, config.advertised())
        };
        let port = config.advertised().rsplit(':').next().unwrap_or_default();
        match &config.cluster {
            None => single,
            Some(cluster) => Self {
                is_adding_secret: config.authenticates_clients() && cluster.plain == PlainConnections::Accept,
                groups: cluster.groups,
                cluster_name: cluster.name.clone(),
                bootstrap_node_id: cluster.bootstrap_node_id,
                routes: cluster.routes.clone(),
                discovery: (cluster.headless_service_host.as_ref())
                    .filter(|_| cluster.bootstrap_node_id == config.server.node_id)
                    .map(|host| format!("{host}:{port}")),
                ..single
            },
        }
    }

    /// The settings of a single node.
    pub fn alone(node_id: NodeId, advertise: impl Into<String>) -> Self {
        Self {
            node_id,
            advertise: advertise.into(),
            groups: None,
            cluster_name: String::new(),
            bootstrap_node_id: node_id,
            routes: Vec::new(),
            discovery: None,
            log_format: LOG_FORMAT,
            has_bucket: false,
            access: AccessMode::Local,
            is_adding_secret: false,
            shared: SharedSettings::default(),
        }
    }

    /// The routes, without this node's own address.
    pub(super) fn other_routes(&self) -> BTreeSet<String> {
        let others = self.routes.iter().filter(|route| **route != self.advertise);
        others.cloned().collect()
    }
}
