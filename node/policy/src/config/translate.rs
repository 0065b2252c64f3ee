//! Reads settings of Ursula's configuration files.

use node_model::ids::NodeId;
use toml::de::DeValue;

use super::{
    AccessMode, HOW_TO_OPEN, S3Addressing,
    draft::Draft,
    format::Input,
    problem::Location,
    ursula::{Meaning, Peer},
};

/// The name of a cluster that a file of Ursula defines, where clusters have none.
const CLUSTER_NAME: &str = "ursula";

impl Draft {
    /// Reads the value of `key`, whose meaning stands under `name`: the key itself, or a section.
    pub(super) fn translate(
        &mut self,
        location: Location,
        key: &str,
        name: &'static str,
        meaning: Meaning,
        value: &DeValue<'_>,
    ) {
        self.is_of_ursula = true;
        match meaning {
            Meaning::Setting(setting) => {
                self.warn(
                    location.clone(),
                    key,
                    format!("translated this Ursula setting: rename it to {setting}"),
                );
                self.set(location, key, setting, Input::Toml(value));
            }
            // One warning for a section, not one for each line.
            Meaning::Nothing(message) => {
                let warned = |warnings: &[super::ConfigProblem]| {
                    warnings
                        .iter()
                        .any(|warning| warning.key == name && warning.message == message)
                };
                if !warned(&self.warnings) {
                    self.warn(location, name, message);
                }
            }
            Meaning::Peers => match peers(value) {
                Some(peers) => self.peers = Some((location, peers)),
                None => self.error(location, key, "expected a list of tables, each with node_id and url"),
            },
        }
    }

    /// Adds what depends on several settings, when all sources are read.
    pub(super) fn finish_translation(&mut self) {
        if self.is_translated("s3.endpoint") && !self.locations.contains_key("s3.addressing") {
            self.config.s3.addressing = S3Addressing::Path;
            let location = self.locations.get("s3.endpoint").cloned().unwrap_or(Location::Nowhere);
            let message = "not set, assuming \"path\", which most object stores other than AWS require: set it to \"path\" or \"host\"";
            self.warn(location, "s3.addressing", message);
        }
        if let Some((location, peers)) = self.peers.take() {
            self.join_peers(location, peers);
        }
        if self.is_of_ursula && self.config.access.mode() == AccessMode::Local {
            let message = format!(
                "unlike Ursula, a node without access rules serves only its own machine: to serve every client, set {HOW_TO_OPEN}"
            );
            self.warn(Location::Nowhere, "", message);
        }
    }

    /// Makes a section `[cluster]` of `raft.peers`, now that the number of this node is known.
    fn join_peers(&mut self, location: Location, peers: Vec<Peer>) {
        let key = "raft.peers";
        if self.config.cluster.is_some() {
            let message = "conflicts with the [cluster] section: remove raft.peers";
            return self.error(location, key, message);
        }
        let node_id = self.config.server.node_id;
        let (own, others): (Vec<Peer>, Vec<Peer>) = peers.into_iter().partition(|peer| peer.node_id == node_id);
        let Some(own) = own.into_iter().next() else {
            let message = format!("does not list this node (node {node_id}): set the node number with --node-id");
            return self.error(location, key, message);
        };
        let Some(bootstrap_node_id) = others.iter().map(|peer| peer.node_id.min(node_id)).min() else {
            return;
        };
        self.config.server.advertise.get_or_insert(own.address);
        let cluster = self.config.cluster.get_or_insert_default();
        cluster.name = CLUSTER_NAME.to_owned();
        cluster.bootstrap_node_id = bootstrap_node_id;
        cluster.routes = others.into_iter().map(|peer| peer.address).collect();
        let message = format!(
            "translated this Ursula setting: replace it with server.advertise and a [cluster] section with name = \
             {CLUSTER_NAME:?}, bootstrap_node_id = {bootstrap_node_id} and routes"
        );
        self.locations.insert("cluster.routes", location.clone());
        self.warn(location, key, message);
    }
}

fn peers(value: &DeValue<'_>) -> Option<Vec<Peer>> {
    let peer = |peer: &DeValue<'_>| {
        let url = peer.get("url")?.get_ref().as_str()?;
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        Some(Peer {
            node_id: NodeId(Input::Toml(peer.get("node_id")?.get_ref()).number()?),
            address: address.to_owned(),
        })
    };
    value.as_array()?.iter().map(|value| peer(value.get_ref())).collect()
}
