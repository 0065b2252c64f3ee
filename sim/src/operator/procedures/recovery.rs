//! Procedures after the loss of a quorum, which may lose acknowledged writes: `docs/backup.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::config::{ColdBackend, Config, NodeRole};
use node::ids::GroupId;
use node::keys::Key;
use node::recovery::{self, Directory, Request, Site};
use node::replication::applied_index;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::mistakes::EXITS_WITHIN;
use super::{Cluster, Fault, Outcome, Target, VOTERS, require};
use crate::cluster::machine::Machine;
use crate::engine::Down;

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

/// The arguments of `holdfast recover`.
#[derive(Clone, Default)]
struct Arguments {
    dry_run: bool,
    /// The machines whose directories are given with `--from`.
    others: BTreeSet<u32>,
    accepted_losses: BTreeSet<GroupId>,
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
        self.lose_cluster(nodes).await?;
        // Without a `[cluster]` section, a node has the default number of groups.
        let is_clustered = self.deployed().len() > 1 || self.0.shape.groups != node::config::GROUPS_DEFAULT;
        self.change_deployment(|deployment| deployment.is_clustered = is_clustered);
        self.restore_by_command().await;
        self.start_restored().await;
        Ok(())
    }

    /// All nodes are lost under load. So many empty machines are deployed, but not started.
    pub(super) async fn lose_cluster(&self, nodes: u32) -> Outcome {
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
        self.change_deployment(|deployment| deployment.bootstrap_node = 1);
        Ok(())
    }

    pub(super) async fn restore_by_command(&self) {
        self.state().lifecycle.waiting_for = "the restore is not prepared".into();
        if self.prepare_restore().await.is_ok() {
            return;
        }
        // Frequent faults may interrupt every attempt.
        self.end_faults().await;
        if let Err(error) = self.prepare_restore().await {
            self.report("restore-completion", format!("the restore failed: {error}"));
        }
    }

    pub(super) async fn start_restored(&self) {
        self.record_rollback();
        self.deployed().into_iter().for_each(|id| self.release(id));
        self.settle().await;
        self.finish_restore();
        if self.chance(0.5) {
            self.recover_superseded_member().await;
        }
    }

    /// The operator finds a directory of the cluster from before its restore, and tries to recover from it.
    async fn recover_superseded_member(&self) {
        let former = self.state().lifecycle.former_member.take();
        let Some(former) = former else { return };
        self.wait_for_backup().await;
        let config = self.install_on_outsider(&former);
        if self
            .recover_on(&self.0.outsider, &config, &Arguments::default())
            .await
            .is_ok()
        {
            self.report(
                "single-active-cluster",
                "a directory from before the restore was recovered".into(),
            );
        }
        self.state().lifecycle.former_member = Some(former);
    }

    /// A quorum is lost under load, and this node becomes a cluster by itself. Other directories may survive, too, and
    /// then each has a corrupt record that only the other has intact.
    pub(crate) async fn force_recovery(self, target: Target) -> Outcome {
        require(self.voters().len() > 1, "there is only one voter")?;
        let mut survivor = self.member_for(&target);
        if self.role_of(survivor) == NodeRole::Edge {
            survivor = self.any_of(self.voters()).expect("there are several voters");
        }
        let config = self.config(survivor);
        if self.chance(0.2) {
            self.recover_beside_running_members(survivor).await;
        }
        let mut backed_up = BTreeMap::new();
        if self.has_backup() {
            backed_up = self.state().applied_marks.clone();
            self.wait_for_backup().await;
        }
        self.scrub().await;
        let others = self.other_survivors(survivor);
        self.lose_quorum(survivor, &others).await;
        let mut kept = backed_up;
        for id in [survivor].into_iter().chain(others.clone()) {
            self.shut_down(id).await;
        }
        for id in [survivor].into_iter().chain(others.clone()) {
            for (group, index) in self.committed_on(id).await {
                let best = kept.entry(group).or_default();
                *best = index.max(*best);
            }
        }
        if let Some(&other) = others.first() {
            self.corrupt_one_of(survivor, other);
            self.corrupt_one_of(other, survivor);
        }
        let mut arguments = Arguments {
            others,
            ..Arguments::default()
        };
        let groups = 0..self.0.shape.groups;
        if !self.has_backup() && groups.clone().any(|group| !kept.contains_key(&group)) {
            self.recover_without_a_copy(survivor, &config, &arguments).await;
        }
        for group in groups {
            if *kept.entry(group).or_default() == 0 {
                arguments.accepted_losses.insert(GroupId(group));
            }
        }
        self.forget_members();
        for (group, index) in &kept {
            self.state().invariants.comes_back(*group, *index);
        }
        self.state().applied_marks = kept;
        self.change_deployment(|deployment| deployment.bootstrap_node = survivor);
        if self.chance(0.2) {
            self.recover_as_edge(survivor, &config, &arguments).await;
        }
        if !arguments.others.is_empty() && self.chance(0.3) {
            self.machine(survivor).disk.fill(0);
        }
        self.maybe_lose_power_soon(survivor);
        while let Err(error) = self.prepare_recovery(survivor, &config, &arguments).await {
            self.machine(survivor).disk.repair();
            self.start_during_import(survivor, &config).await;
            self.retry_later(error).await;
        }
        if self.machine(survivor).disk.is_filled() {
            self.machine(survivor).disk.repair();
        }
        arguments.others.into_iter().for_each(|id| self.retire(id));
        if self.role_of(survivor) != NodeRole::Storage {
            self.change_deployment(|deployment| deployment.promoted = Some(survivor));
        }
        self.record_rollback();
        self.state().lifecycle.is_recovering = true;
        self.release(survivor);
        self.settle().await;
        self.state().lifecycle.is_recovering = false;
        self.finish_restore();
        Ok(())
    }

    /// The other machines whose directories survive. Mostly they and the survivor have a voter of every group.
    fn other_survivors(&self, survivor: u32) -> BTreeSet<u32> {
        let mut survivors = BTreeSet::from([survivor]);
        if self.is_spread() && self.role_of(survivor) == NodeRole::Storage {
            for group in 0..self.0.shape.groups {
                let voters = self.voters_of(group);
                let is_covered = voters.iter().any(|id| survivors.contains(id));
                if self.chance(if is_covered { 0.2 } else { 0.8 }) {
                    let chosen = voters.choose(&mut *self.rng()).copied();
                    survivors.extend(chosen);
                }
            }
        }
        if !self.is_spread() && self.voters().len() >= VOTERS && self.chance(0.4) {
            survivors.extend(self.any_of(self.voters().into_iter().filter(|id| *id != survivor)));
        }
        survivors.remove(&survivor);
        survivors
    }

    /// The operator has not accepted the loss of a group of which no copy is left.
    async fn recover_without_a_copy(&self, id: u32, config: &Config, arguments: &Arguments) {
        if self.prepare_recovery(id, config, arguments).await.is_ok() {
            self.report(
                "restore-completion",
                format!("n{id} was recovered without a copy of every group"),
            );
        }
    }

    /// The survivor is configured as an edge node, which cannot have replicas.
    async fn recover_as_edge(&self, id: u32, config: &Config, arguments: &Arguments) {
        let mut config = config.clone();
        config.server.role = NodeRole::Edge;
        if self.prepare_recovery(id, &config, arguments).await.is_ok() {
            self.report(
                "misconfiguration-rejected",
                format!("the edge node n{id} was recovered"),
            );
        }
    }

    /// If a recovery was interrupted while it copied groups, the operator starts the node instead of repeating it.
    async fn start_during_import(&self, id: u32, config: &Config) {
        let machine = self.machine(id);
        let identity = machine.disk.durable("identity").unwrap_or_default();
        let is_importing = String::from_utf8_lossy(&identity).contains("importing");
        if is_importing
            && self
                .run_unobserved(machine, config.clone(), EXITS_WITHIN)
                .await
                .is_none()
        {
            self.report(
                "restore-completion",
                format!("n{id} runs although its recovery is unfinished"),
            );
        }
    }

    /// The operator takes the other nodes for lost, though they run. Neither a dry run nor the rejected recovery may change anything.
    async fn recover_beside_running_members(&self, id: u32) {
        self.quiesce().await;
        self.shut_down(id).await;
        self.expect_rejected_recovery(id, &self.config(id)).await;
    }

    /// Runs `holdfast recover` on a stopped node while other members run, and starts the node again.
    pub(super) async fn expect_rejected_recovery(&self, id: u32, config: &Config) {
        // What is not synced would otherwise be lost later, and look like a change.
        self.kill(id, Down::PowerLoss);
        let disk = &self.machine(id).disk;
        let before = disk.copy();
        let mut arguments = Arguments {
            dry_run: true,
            others: BTreeSet::new(),
            accepted_losses: GroupId::all(self.0.shape.groups).collect(),
        };
        let _report = self.prepare_recovery(id, config, &arguments).await;
        arguments.dry_run = false;
        if self.prepare_recovery(id, config, &arguments).await.is_ok() {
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

    /// All nodes but the survivors are lost. The first may have fallen behind before, and the lost ones may have run with corrupt data.
    async fn lose_quorum(&self, survivor: u32, other_survivors: &BTreeSet<u32>) {
        if self.chance(0.5) {
            self.perform(Fault::Isolate(Target::node(survivor)));
            let lag = Duration::from_millis(self.rng().random_range(0..3000));
            self.sleep(lag).await;
            self.repair_network();
        }
        let mut others = self.deployed();
        others.retain(|id| *id != survivor && !other_survivors.contains(id));
        if self.chance(0.4) {
            others.iter().for_each(|id| self.lose_index(*id));
            others.iter().for_each(|id| self.boot(*id));
            self.sleep(CORRUPT_NODES_RUN).await;
        }
        others.into_iter().for_each(|id| self.retire(id));
    }

    /// The last committed entry of each group that is on the synced disk of a stopped node. Groups of which it certainly has no copy
    /// are left out.
    async fn committed_on(&self, id: u32) -> BTreeMap<u32, u64> {
        let machine = self.machine(id);
        let logs = self.durable_on(machine).await;
        let state = self.state();
        let last = |group| {
            if machine.index.rows().contains_key(&Key::Released { group }.encode()) {
                return None;
            }
            let row = machine.index.durable_row(&Key::Applied { group }.encode());
            let applied = row.and_then(|row| applied_index(&row).ok());
            let log = logs.as_ref().and_then(|logs| logs.get(&group.0));
            let entries = log.into_iter().flat_map(|log| &log.entries);
            let committed = entries.filter(|(index, term)| state.applied_terms.get(&(group.0, **index)) == Some(term));
            let may_have_copy = logs.is_none() || log.is_some();
            let last = committed.map(|(index, _)| *index).chain(applied).max();
            last.or(may_have_copy.then_some(0))
        };
        (0..self.0.shape.groups)
            .filter_map(|group| Some((group, last(GroupId(group))?)))
            .collect()
    }

    /// Runs `holdfast recover` on a stopped node.
    async fn prepare_recovery(&self, id: u32, config: &Config, arguments: &Arguments) -> Result<(), String> {
        self.recover_on(self.machine(id), config, arguments).await
    }

    async fn recover_on(&self, machine: &Machine, config: &Config, arguments: &Arguments) -> Result<(), String> {
        let config = config.clone();
        machine.state().incarnation += 1;
        self.engine().boot(machine.host);
        let environment = self.environment(machine, &config);
        let directory = |other: &u32| Directory {
            name: format!("n{other}"),
            disk: self.machine(*other).disk.mount(),
            index: self.machine(*other).index.mount(),
        };
        let request = Request {
            dry_run: arguments.dry_run,
            others: arguments.others.iter().map(directory).collect(),
            accepted_losses: arguments.accepted_losses.clone(),
        };
        let site = Site {
            disk: environment.disk,
            index: environment.index.clone(),
            open_index: Box::new(move || Ok(environment.index)),
            cold: environment.cold.filter(|_| config.cold.backend == ColdBackend::S3),
            encryption: None,
            rng: environment.rng,
            clock: environment.clock,
        };
        let prepare = async move { recovery::prepare(&config, site, request, &mut ()).await };
        let prepared = self.engine().spawn_on(machine.host, "recover", prepare).await;
        self.kill_machine(machine, Down::PowerLoss);
        match prepared {
            Ok(prepared) => prepared.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err("the machine crashed".into()),
        }
    }

    /// Waits until the backup of every group has what is applied now.
    pub(super) async fn wait_for_backup(&self) {
        // Right after the bootstrap, the id of the cluster has not been observed, and `backup_gap` would find no gap.
        while self.state().clusters.id().is_none() && !self.exempts_majority_corruption() {
            self.wait_for("the id of the cluster is unknown").await;
        }
        let marks = self.state().applied_marks.clone();
        while let Some(incomplete) = self.backup_gap(&marks) {
            self.wait_for(incomplete).await;
        }
    }

    /// Records that the cluster has returned to what is applied now.
    pub fn record_rollback(&self) {
        let mut state = self.state();
        let rollback = Rollback {
            at_ns: self.engine().now_ns(),
            kept: state.applied_marks.clone(),
        };
        state.lifecycle.rollbacks.push(rollback);
    }
}
