//! Operator mistakes. None may harm the cluster.

use std::time::Duration;

use net::rt;
use node::config::{Cluster as ClusterSection, Config};
use node::ids::NodeId;
use node::{Ending, Node};
use rand::RngExt;

use super::{Cluster, Fault, Outcome, Skipped, Target, require};
use crate::cluster::machine::Machine;
use crate::disk::DiskCopy;
use crate::engine::Down;
use crate::index::IndexCopy;
use crate::invariant::Violation;

/// How long a node that must exit may run.
pub(super) const EXITS_WITHIN: Duration = Duration::from_secs(30);

/// How long a node runs without routes: longer than it waits for peers before it bootstraps a cluster.
const MISTAKE_LASTS: Duration = Duration::from_secs(5);

/// A copy of a data directory, and the configuration of its node.
pub(in crate::cluster) struct DirectoryCopy {
    config: Config,
    disk: DiskCopy,
    index: IndexCopy,
}

impl Cluster {
    pub(super) fn copy_directory(&self, id: u32) -> DirectoryCopy {
        let machine = self.machine(id);
        DirectoryCopy {
            config: self.config(id),
            disk: machine.disk.copy(),
            index: machine.index.copy(),
        }
    }

    /// Keeps the directory of a node that leaves the cluster, for [`Cluster::start_former_member`].
    pub(super) fn keep_former_member(&self, id: u32) {
        let copy = self.copy_directory(id);
        self.state().lifecycle.former_member = Some(copy);
    }

    /// A node is started with a configuration that contradicts its data directory, and then with the right one.
    pub(crate) async fn misconfigure(self, target: Target) -> Outcome {
        let id = self.member_for(&target);
        self.quiesce().await;
        self.shut_down(id).await;
        let mut config = self.config(id);
        let section = config.cluster.clone().unwrap_or_else(|| ClusterSection {
            name: "sim".into(),
            bootstrap_node_id: NodeId(id.into()),
            ..ClusterSection::default()
        });
        let mistake = self.rng().random_range(0..3);
        match mistake {
            0 => config.server.node_id.0 += 10,
            1 if self.deployed().len() > 1 => {
                let name = "other".into();
                config.cluster = Some(ClusterSection { name, ..section });
            }
            _ => {
                let groups = Some(self.0.shape.groups + 1);
                config.cluster = Some(ClusterSection { groups, ..section });
            }
        }
        let machine = self.machine(id);
        let before = machine.disk.copy();
        if self.run_unobserved(machine, config, EXITS_WITHIN).await.is_none() {
            self.report(
                "misconfiguration-rejected",
                format!("n{id} started with a configuration that contradicts its data directory"),
            );
        } else if let Some(path) = machine.disk.first_change_since(&before) {
            self.report(
                "startup-atomicity",
                format!("n{id} failed to start, but modified `{path}`"),
            );
        }
        self.release(id);
        Ok(())
    }

    /// A bootstrap node without routes loses its disk, and starts empty. It must learn from its peers that the cluster exists.
    pub(super) async fn wipe_bootstrap_node_without_routes(&self, id: u32) {
        // Without any contact to them, it could not tell this from its first start.
        self.quiesce().await;
        self.lose_directory(id);
        self.change_deployment(|deployment| deployment.without_routes = Some(id));
        self.boot(id);
        self.sleep(MISTAKE_LASTS).await;
        self.add_routes(id).await;
        self.resume_faults();
    }

    /// A bootstrap node without routes has no way to find its cluster again, so it must admit no other nodes. If it does, it loses its disk
    /// while they are unreachable, which shows the second cluster.
    pub(super) async fn expose_admission_without_routes(&self, id: u32, joining: &[u32]) {
        self.sleep(MISTAKE_LASTS).await;
        if joining.iter().any(|other| self.has_joined(*other)) {
            self.quiesce().await;
            self.perform(Fault::Isolate(Target::node(id)));
            self.lose_directory(id);
            self.boot(id);
            self.sleep(MISTAKE_LASTS).await;
            self.repair_network();
        }
    }

    pub(super) async fn add_routes(&self, id: u32) {
        self.shut_down(id).await;
        self.change_deployment(|deployment| deployment.without_routes = None);
        self.release(id);
    }

    /// A copy of the directory of a running node is started on another machine.
    pub(crate) async fn clone_node(self, target: Target) -> Outcome {
        // The clone of a sole voter has a quorum by itself.
        require(self.voters().len() > 1, "there is only one voter")?;
        let id = self.member_for(&target);
        self.quiesce().await;
        if !self.copy_exits(self.copy_directory(id)).await {
            self.report("clone-fencing", format!("a clone of n{id} did not exit"));
        }
        Ok(())
    }

    /// The directory that was last removed, replaced or given up for lost is started again on another machine.
    pub(crate) async fn start_former_member(self) -> Outcome {
        let former = self.state().lifecycle.former_member.take();
        let former = former.ok_or(Skipped("no member was removed"))?;
        let id = former.config.server.node_id;
        self.quiesce().await;
        if !self.copy_exits(former).await {
            self.report("former-member-fencing", format!("the former member n{id} did not exit"));
        }
        Ok(())
    }

    async fn copy_exits(&self, copy: DirectoryCopy) -> bool {
        let config = self.install_on_outsider(&copy);
        let ending = self.run_unobserved(&self.0.outsider, config, EXITS_WITHIN).await;
        ending.is_some()
    }

    /// Puts a copy on the machine outside of the cluster, and returns the configuration to start it with.
    pub(super) fn install_on_outsider(&self, copy: &DirectoryCopy) -> Config {
        let (machine, mut config) = (&self.0.outsider, copy.config.clone());
        machine.disk.restore_copy(&copy.disk);
        machine.index.restore_copy(&copy.index);
        config.server.listen = machine.authority();
        config.server.advertise = Some(machine.authority());
        config
    }

    /// Runs a node that no invariant observes and no init system restarts, for at most this long. Returns why it failed to start or
    /// exited, if it did.
    pub(super) async fn run_unobserved(&self, machine: &Machine, config: Config, limit: Duration) -> Option<Ending> {
        self.state().lifecycle.waiting_for = "the node that was started by mistake has not exited".into();
        machine.state().incarnation += 1;
        self.engine().boot(machine.host);
        let environment = self.environment(machine, &config);
        let run = async move {
            match Node::start(config, environment).await {
                Ok(node) => node.fatal().await,
                Err(error) => Ending::from(error),
            }
        };
        let run = self.engine().spawn_on(machine.host, "node", run);
        let ending = rt::timeout(limit, run).await;
        self.kill_machine(machine, Down::Crash);
        let ending = ending.ok()?.ok()?;
        self.note(format_args!("sees the node exit: {ending}"));
        Some(ending)
    }

    pub(super) fn report(&self, invariant: &'static str, because: String) {
        self.record_violation(Violation::new(invariant, because));
    }
}
