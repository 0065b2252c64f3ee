//! Procedures after the loss of a quorum, which may lose acknowledged writes: `docs/backup.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use node::config::{ColdBackend, Config};
use node::ids::GroupId;
use node::keys::Key;
use node::recovery::{self, Site};
use node::replication::applied_index;
use rand::RngExt;

use super::{Cluster, Outcome, POLL, Target, VOTERS, require};
use crate::engine::Down;
use crate::invariant::incomplete_backup;

/// How long nodes with corrupt data run before the operator gives them up: long enough to be quarantined.
const CORRUPT_NODES_RUN: Duration = Duration::from_secs(3);

/// A restore or a forced recovery: the cluster has returned to an earlier state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollback {
    /// A time between the end of the old cluster and the start of the new one, in simulated nanoseconds.
    pub at_ns: u64,
    /// The last entry of each group that the procedure guarantees to keep.
    pub kept: BTreeMap<u32, u64>,
}

impl Cluster {
    /// The restores and forced recoveries so far.
    #[must_use]
    pub fn rollbacks(&self) -> Vec<Rollback> {
        self.state().lifecycle.rollbacks.clone()
    }

    /// An index that no entry of this group exceeds which is applied anywhere by now.
    #[must_use]
    pub fn applied_bound(&self, group: u32) -> u64 {
        let nodes = self.0.machines.iter().filter_map(|machine| machine.node());
        let nodes = nodes.filter(|node| group < node.groups().count());
        let logged = nodes.filter_map(|node| node.groups().status_of(GroupId(group)).last_log);
        let observed = self.state().applied_marks.get(&group).copied();
        logged.map(|entry| entry.index).chain(observed).max().unwrap_or(0)
    }

    /// All nodes are lost under load, and the cluster is restored with so many.
    pub(crate) async fn restore(self, nodes: u32) -> Outcome {
        require(self.has_backup(), "the cluster has no backup")?;
        self.wait_for_backup().await;
        let unsaved = Duration::from_millis(self.rng().random_range(0..1500));
        self.sleep(unsaved).await;
        self.state().lifecycle.former_member = None;
        // One that has a quorum by itself would go on for a while.
        if let [first, ..] = self.voters()[..]
            && self.voters().len() >= VOTERS
        {
            self.keep_former_member(first);
        }
        self.lose_all();
        let nodes = nodes.clamp(1, self.0.shape.nodes);
        for machine in &self.0.machines {
            let mut state = machine.state();
            state.is_spare = machine.id > nodes;
            state.is_held = true;
        }
        self.change_deployment(|deployment| {
            deployment.is_clustered = nodes > 1;
            deployment.bootstrap_node = 1;
        });
        self.state().lifecycle.waiting_for = "the restore is not prepared".into();
        if let Err(error) = self.prepare_restore().await {
            self.report("restore-completion", format!("the restore failed: {error}"));
        }
        self.record_rollback();
        self.deployed().into_iter().for_each(|id| self.release(id));
        self.settle().await;
        self.finish_restore();
        Ok(())
    }

    /// All other nodes are lost under load, and this one becomes a cluster by itself.
    pub(crate) async fn force_recovery(self, target: Target) -> Outcome {
        require(self.voters().len() > 1, "there is only one voter")?;
        let survivor = self.member_for(&target);
        let config = self.config(survivor);
        if self.chance(0.2) {
            self.recover_beside_running_members(survivor).await;
        }
        if self.has_backup() {
            self.wait_for_backup().await;
        }
        self.scrub().await;
        self.lose_quorum(survivor).await;
        self.shut_down(survivor).await;
        let kept = self.committed_on(survivor).await;
        self.forget_members();
        for (group, index) in &kept {
            self.state().invariants.comes_back(*group, *index);
        }
        self.state().applied_marks = kept;
        self.change_deployment(|deployment| deployment.bootstrap_node = survivor);
        self.maybe_lose_power_soon(survivor);
        while let Err(error) = self.prepare_recovery(survivor, &config, false).await {
            self.state().lifecycle.waiting_for = error;
            self.sleep(POLL).await;
        }
        self.record_rollback();
        self.state().lifecycle.is_recovering = true;
        self.release(survivor);
        self.settle().await;
        self.state().lifecycle.is_recovering = false;
        self.finish_restore();
        Ok(())
    }

    /// The operator takes the other nodes for lost, though they run. Neither a dry run nor the rejected recovery may change anything.
    async fn recover_beside_running_members(&self, id: u32) {
        self.quiesce().await;
        self.shut_down(id).await;
        // What is not synced would otherwise be lost later, and look like a change.
        self.kill(id, Down::PowerLoss);
        let (config, disk) = (self.config(id), &self.machine(id).disk);
        let before = disk.copy();
        let _report = self.prepare_recovery(id, &config, true).await;
        if self.prepare_recovery(id, &config, false).await.is_ok() {
            self.report(
                "single-active-cluster",
                format!("n{id} was recovered while other members were running"),
            );
        } else if let Some(path) = disk.first_change_since(&before) {
            self.report(
                "startup-atomicity",
                format!("a rejected recovery modified `{path}` on n{id}"),
            );
        }
        self.release(id);
        self.settle().await;
        self.resume_faults();
    }

    /// All nodes but one are lost. It may have fallen behind before, and they may first have run with corrupt data.
    async fn lose_quorum(&self, survivor: u32) {
        if self.chance(0.5) {
            self.cut(&Target::node(survivor), &self.node_hosts());
            let lag = Duration::from_millis(self.rng().random_range(0..3000));
            self.sleep(lag).await;
            self.repair_network();
        }
        let mut others = self.deployed();
        others.retain(|id| *id != survivor);
        if self.chance(0.4) {
            others.iter().for_each(|id| self.lose_index(*id));
            others.iter().for_each(|id| self.boot(*id));
            self.sleep(CORRUPT_NODES_RUN).await;
        }
        others.into_iter().for_each(|id| self.retire(id));
    }

    /// The last committed entry of each group that is on the synced disk of a stopped node.
    async fn committed_on(&self, id: u32) -> BTreeMap<u32, u64> {
        let machine = self.machine(id);
        let logs = self.durable_on(machine).await.unwrap_or_default();
        let state = self.state();
        let last = |group| {
            let row = machine.index.durable_row(&Key::Applied { group }.encode());
            let applied = row.and_then(|row| applied_index(&row).ok());
            let entries = logs.get(&group.0).into_iter().flat_map(|log| &log.entries);
            let committed = entries.filter(|(index, term)| state.applied_terms.get(&(group.0, **index)) == Some(term));
            committed.map(|(index, _)| *index).chain(applied).max().unwrap_or(0)
        };
        (0..self.0.shape.groups)
            .map(|group| (group, last(GroupId(group))))
            .collect()
    }

    /// Runs `holdfast recover` on a stopped node.
    async fn prepare_recovery(&self, id: u32, config: &Config, dry_run: bool) -> Result<(), String> {
        let (machine, config) = (self.machine(id), config.clone());
        machine.state().incarnation += 1;
        self.engine().boot(machine.host);
        let environment = self.environment(machine, &config);
        let site = Site {
            disk: environment.disk,
            cold: environment.cold.filter(|_| config.cold.backend == ColdBackend::S3),
            encryption: None,
            rng: environment.rng,
            now_ms: environment.clock.now_ms(),
        };
        let prepare = async move { recovery::prepare(&config, site, dry_run, &mut ()).await };
        let prepared = self.engine().spawn_on(machine.host, "recover", prepare).await;
        self.kill(id, Down::PowerLoss);
        match prepared {
            Ok(prepared) => prepared.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err("the machine crashed".into()),
        }
    }

    /// Waits until the backup of every group has what is applied now.
    async fn wait_for_backup(&self) {
        let marks = self.state().applied_marks.clone();
        let marks: Vec<Option<u64>> = marks.into_values().map(Some).collect();
        let cluster = self.state().clusters.id().unwrap_or_default();
        while let Some(incomplete) = incomplete_backup(cluster, &marks, &self.cold_names()) {
            self.wait_for(incomplete).await;
        }
    }

    fn record_rollback(&self) {
        let mut state = self.state();
        let rollback = Rollback {
            at_ns: self.engine().now_ns(),
            kept: state.applied_marks.clone(),
        };
        state.lifecycle.rollbacks.push(rollback);
    }
}
