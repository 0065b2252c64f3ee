//! Deployment: which machines belong to the cluster, and the configuration and environment that each node starts with.

use std::sync::Arc;
use std::time::Duration;

use node::Environment;
use node::config::{Cluster as ClusterSection, ColdBackend, Config, ExistingBackup, NodeRole};
use node::ids::NodeId;
use node::stream::LOG_FORMAT_MIN;
use storage::cold::ColdStore;

use super::machine::Machine;
use super::webhooks::{self, SeededEntropy, SimulatedWebhooks};
use super::{Cluster, Shape};
use crate::cold::SimulatedColdStore;

/// The file that stands for the directory of a node-local object store.
const LOCAL_STORE: &str = "cold";

/// The `raft.election_min` of a node with long timeouts. Its lease outlasts the election timeouts of the others.
pub(crate) const LONG_ELECTION: Duration = Duration::from_secs(8);

/// What the operator has written into the configuration files. A node reads it when it starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deployment {
    /// Whether there is a `[cluster]` section.
    pub(crate) is_clustered: bool,
    pub(crate) bootstrap_node: u32,
    /// The node that takes itself for the bootstrap node, and has no `cluster.routes`.
    pub(crate) without_routes: Option<u32>,
    pub(crate) backend: ColdBackend,
    pub(crate) existing_backup: ExistingBackup,
    /// Whether sizes and intervals differ from those of the [`Shape`].
    pub(crate) is_retuned: bool,
    /// The learner that was made a storage node, for a forced recovery.
    pub(crate) promoted: Option<u32>,
}

impl Deployment {
    pub(crate) fn of(shape: &Shape) -> Self {
        Self {
            is_clustered: !shape.begins_alone,
            bootstrap_node: 1,
            without_routes: None,
            backend: shape.config.cold.backend,
            existing_backup: shape.config.cold.existing_backup,
            is_retuned: false,
            promoted: None,
        }
    }
}

impl Cluster {
    pub(crate) fn deployment(&self) -> Deployment {
        *self.0.deployment.borrow_mut()
    }

    pub(crate) fn change_deployment(&self, change: impl FnOnce(&mut Deployment)) {
        change(&mut self.0.deployment.borrow_mut());
    }

    /// The ids of the machines that belong to the cluster, or are joining it.
    #[must_use]
    pub fn deployed(&self) -> Vec<u32> {
        let deployed = self.0.machines.iter().filter(|machine| !machine.state().is_spare);
        deployed.map(|machine| machine.id).collect()
    }

    pub(crate) fn deployed_except(&self, ids: &[u32]) -> Vec<u32> {
        self.deployed().into_iter().filter(|id| !ids.contains(id)).collect()
    }

    /// The deployed machines whose nodes may vote.
    pub(crate) fn storage_nodes(&self) -> Vec<u32> {
        let mut nodes = self.deployed();
        nodes.retain(|id| self.role_of(*id) == NodeRole::Storage);
        nodes
    }

    /// The `server.role` of the node on a machine.
    pub(crate) fn role_of(&self, id: u32) -> NodeRole {
        match self.deployment().promoted {
            Some(promoted) if promoted == id => NodeRole::Storage,
            _ => self.0.shape.role_of(id),
        }
    }

    /// The machine itself if it is deployed, or else one that is, and that will not stay down.
    pub(crate) fn or_deployed(&self, id: u32) -> u32 {
        if !self.machine(id).state().is_spare {
            return id;
        }
        let (mut deployed, stopped) = (self.deployed(), self.permanently_stopped());
        let first = id as usize % deployed.len();
        deployed.rotate_left(first);
        let can_serve = |id: &&u32| !self.machine(**id).state().removed && !stopped.contains(id);
        *deployed.iter().find(can_serve).unwrap_or(&deployed[0])
    }

    /// Whether groups are backed up to the S3 bucket.
    #[must_use]
    pub fn has_backup(&self) -> bool {
        self.deployment().backend == ColdBackend::S3 && !self.0.shape.config.cold.record_every.is_zero()
    }

    /// Whether a node lacks the free space to recall its node-local object store, and so does not start.
    pub(super) fn cannot_recall(&self, machine: &Machine) -> bool {
        self.deployment().backend == ColdBackend::None && machine.disk.has(LOCAL_STORE) && machine.disk.is_filled()
    }

    /// The configuration of one node.
    pub(crate) fn config(&self, id: u32) -> Config {
        let deployment = self.deployment();
        let machine = self.machine(id);
        let mut config = self.0.shape.config.clone();
        config.server.node_id = NodeId(u64::from(id));
        machine.give_address(&mut config);
        config.subscriptions.webhook_networks = vec![webhooks::NETWORK.into()];
        config.server.role = self.role_of(id);
        config.cold.backend = match config.server.role {
            NodeRole::Edge => ColdBackend::None,
            NodeRole::Storage | NodeRole::Learner => deployment.backend,
        };
        let has_routes = deployment.without_routes != Some(id);
        // The search for a backup would hide whether a node without routes finds its cluster.
        config.cold.existing_backup = if has_routes {
            deployment.existing_backup
        } else {
            ExistingBackup::Ignore
        };
        let others = self.deployed().into_iter().filter(|other| has_routes && *other != id);
        let routes: Vec<String> = others.map(|other| self.machine(other).authority()).collect();
        let bootstrap_node = if routes.is_empty() {
            id
        } else {
            deployment.bootstrap_node
        };
        config.cluster = deployment.is_clustered.then(|| ClusterSection {
            name: "sim".into(),
            bootstrap_node_id: NodeId(bootstrap_node.into()),
            routes,
            groups: Some(self.0.shape.groups),
            ..ClusterSection::default()
        });
        super::access::complete(&mut config);
        self.0.shape.place(id, &mut config);
        config.cold.backup_retention = match config.cold.backup_retention {
            // The default would outlast the run, which could then check no deletion of garbage.
            None | Some(Duration::ZERO) => Some(Duration::ZERO),
            // The restorable period must not depend on which node leads.
            period => period.filter(|_| !id.is_multiple_of(2)),
        };
        if self.0.shape.mixes_settings {
            super::mixed_settings::mix(&mut config, &mut machine.rng.stream("settings"));
        }
        if deployment.is_retuned {
            config.journal.segment *= 2;
            config.index.flush_interval = Duration::from_millis(300);
            config.cache.tail = 8 << 10;
            config.raft.snapshot_entries = (config.raft.snapshot_entries / 4).max(config.raft.keep_entries).max(10);
        }
        if machine.state().has_long_timeouts {
            config.raft.election_min = LONG_ELECTION;
            config.raft.election_max = LONG_ELECTION + config.raft.heartbeat * 2;
            config.raft.lease = LONG_ELECTION / 2;
        }
        if machine.state().runs_old_version {
            config.raft.log_format = LOG_FORMAT_MIN.into();
        }
        config
    }

    /// What `holdfast serve` hands to a node that starts on this machine now.
    pub(crate) fn environment(&self, machine: &Machine, config: &Config) -> Environment {
        let rng = machine.rng.fork(&format!("life {}", machine.incarnation()));
        // A restored copy of the cluster has the same subscriptions, and receivers cannot tell its webhooks apart.
        let endpoint = self.webhook_endpoint().filter(|_| machine.id != self.0.outsider.id);
        let receiver = endpoint.map(|endpoint| endpoint.addr.ip());
        Environment {
            disk: machine.disk.mount(),
            index: machine.index.mount(),
            cold: self.object_store(machine, config),
            clock: machine.clock.mount(),
            entropy: Arc::new(SeededEntropy::new(rng.stream("entropy"))),
            rng,
            webhooks: Arc::new(SimulatedWebhooks { receiver }),
            access: super::access::access(&config.access),
            encryption: None,
            traces: None,
        }
    }

    fn object_store(&self, machine: &Machine, config: &Config) -> Option<Arc<dyn ColdStore>> {
        let other = machine.state().other_store.as_ref().map(SimulatedColdStore::mount);
        match config.cold.backend {
            ColdBackend::S3 => {
                other.or_else(|| Some(machine.store_access.guard(self.mount_cold(machine.clock.mount()))))
            }
            ColdBackend::Local => {
                machine.disk.touch(LOCAL_STORE);
                Some(machine.local_store().mount())
            }
            // The node recalls what an earlier configuration has tiered.
            ColdBackend::None => machine.disk.has(LOCAL_STORE).then(|| machine.local_store().mount()),
        }
    }
}
