//! Lifecycle of a cluster: an operator carries out the documented procedures, one after the other, while faults go on.
//!
//! A procedure begins and ends with a settled cluster: the operator first finishes an upgrade and all operations, and replaces damaged
//! disks. One that does not apply to the cluster as it is then is skipped. So are operations and damage while a procedure is pending.
//!
//! | file | procedures |
//! |---|---|
//! | `membership.rs` | grow, shrink, replace a disk, rebuild a node from its peers |
//! | `configuration.rs` | restart with other settings, add an S3 bucket |
//! | `recovery.rs` | restore from a backup, forced recovery |
//! | `empty_nodes.rs` | a supervisor that restarts the nodes after the loss of all disks |
//! | `neighbour.rs` | a second single node with the same S3 bucket |
//! | `vanished_objects.rs` | objects that another program deletes, truncates or archives |
//! | `mistakes.rs` | a wrong configuration, a clone, a former member |
//! | `timeouts.rs` | Raft timeouts that differ between nodes |
//! | `other_store.rs` | nodes with another object store |
//! | `second_history.rs` | a bootstrap and a forced recovery beside members that they do not know |
//! | `strangers.rs` | nodes with another history that are given the name and the routes of the cluster |
//! | `impeded_join.rs` | nodes that join while disks are full, and fail meanwhile |
//! | `older_copy.rs` | a copy of a directory that predates a restart of its node |
//! | `admin_drill.rs` | admin requests that must be accepted or rejected; pause, resume, cancel, leadership transfer |
//! | `availability.rs` | failures that must not cause an outage |
//! | `impairment.rs` | a leader with a slow disk, or without access to the object store |
//! | `self_repair.rs` | a node that stays down until its replicas are rebuilt |
//! | `slow_network.rs` | catch-up behind a bottleneck, and a restart with slow name lookups |
//! | `outage.rs` | a temporary loss of the quorum |
//! | `redeployment.rs` | renamed nodes, and dropped access rules |
//! | `readiness.rs` | a load balancer and an evictor that act on `/readyz/serving` |
//! | `corrupt_index.rs` | an unreadable row in the index of a running node |
//! | `quarantine.rs` | a quarantine that must be denied |
//! | `inspection.rs` | inspection of a stopped node's journal |
//! | `tiering.rs` | data that exceeds each limit of the journal |

mod admin_drill;
mod availability;
mod configuration;
mod corrupt_index;
mod empty_nodes;
mod impairment;
mod impeded_join;
mod inspection;
mod membership;
mod mistakes;
mod neighbour;
mod older_copy;
mod other_store;
mod outage;
mod probe;
mod quarantine;
mod readiness;
mod recovery;
mod redeployment;
mod second_history;
mod self_repair;
mod slow_network;
mod stalled_duties;
mod strangers;
mod tiering;
mod timeouts;
mod vanished_objects;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;

use super::fault::{Fault, Target};
use super::replicas::machine_of;
use super::{Cluster, Exemption};
use crate::engine::{Down, HostId};
use mistakes::DirectoryCopy;
use node::Node;
use node::ids::{GroupId, MemberId};
pub use recovery::Rollback;

/// The pause between two polls of the operator.
const POLL: Duration = Duration::from_millis(200);

/// How long the operator waits under faults before it ends them. Overlapping faults may never leave all nodes running at once.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How many nodes vote in a cluster that has grown, and how many a cluster needs to survive the loss of one.
const VOTERS: usize = 3;

/// The state of the operator.
#[derive(Default)]
pub(super) struct Lifecycle {
    /// Whether any procedure was queued. From then on the voters may differ from those of the bootstrap.
    pub(super) has_begun: bool,
    /// Whether a procedure has the cluster to itself, so that no other operator takes a disk away.
    pub(super) is_running: bool,
    /// When [`WAIT_MAX`] began, in simulated nanoseconds.
    waiting_since_ns: u64,
    /// The procedures that are queued or in progress.
    pending: u32,
    /// The procedure in progress.
    current: &'static str,
    /// What it waits for.
    waiting_for: String,
    /// The nodes that it gives a reason to exit.
    pub(super) may_exit: BTreeSet<u32>,
    /// While a check needs to know every fault, others are skipped, and their repairs wait here.
    pub(super) deferred_repairs: Option<Vec<Fault>>,
    /// Whether the survivor of a forced recovery has yet to serve.
    pub(super) is_recovering: bool,
    /// Whether the next operation that is accepted is to be paused.
    pub(super) pauses_next_operation: bool,
    /// The node to kill as soon as the status is healthy.
    kill_when_healthy: Option<u32>,
    /// The data directory that left the cluster last.
    pub(super) former_member: Option<DirectoryCopy>,
    rollbacks: Vec<Rollback>,
    /// The objects that the procedure has deleted, and no node.
    pub(super) vanished: BTreeSet<String>,
    /// How often each procedure was completed.
    completed: BTreeMap<&'static str, u64>,
}

/// A procedure does not apply to the cluster as it is, for this reason.
pub(crate) struct Skipped(&'static str);

/// The result of a procedure.
type Outcome = Result<(), Skipped>;

fn require(condition: bool, otherwise: &'static str) -> Outcome {
    condition.then_some(()).ok_or(Skipped(otherwise))
}

/// Whether these are the members of the cluster for a node.
fn knows_exactly(node: &Node, members: &BTreeSet<MemberId>) -> bool {
    let peers = node.status().peers.into_iter().map(|peer| peer.member_id);
    peers.chain([node.member_id()]).collect::<BTreeSet<_>>() == *members
}

impl Cluster {
    /// Queues a procedure.
    pub(crate) fn queue(&self, name: &'static str, procedure: impl Future<Output = Outcome> + Send + 'static) {
        if !self.is_operable() {
            return self.exempt(Exemption::ProcedureSkipped);
        }
        self.state().lifecycle.has_begun = true;
        self.state().lifecycle.pending += 1;
        let cluster = self.clone();
        self.spawn_operator(async move {
            let _turn = cluster.0.procedure_turn.lock().await;
            cluster.state().lifecycle.current = name;
            if cluster.exempt_if(!cluster.take_over().await, Exemption::ProcedureSkipped) {
                cluster.state().lifecycle.pending -= 1;
                return cluster.resume_faults();
            }
            cluster.unsettle().await;
            cluster.note(format_args!("starts a procedure: {name}"));
            match procedure.await {
                Ok(()) => {
                    cluster.reach_placement().await;
                    cluster.note(format_args!("completes a procedure: {name}"));
                    *cluster.state().lifecycle.completed.entry(name).or_default() += 1;
                }
                Err(Skipped(reason)) => {
                    cluster.exempt(Exemption::ProcedureSkipped);
                    cluster.note(format_args!("skips a procedure ({name}): {reason}"));
                }
            }
            cluster.end_procedure();
        });
    }

    /// Finishes what others have begun, as the manual demands before a procedure. Returns `false` if a node is given up meanwhile.
    async fn take_over(&self) -> bool {
        self.state().lifecycle.waiting_since_ns = self.engine().now_ns();
        // First, because an earlier version may reject the operations that are pending.
        for id in self.shuffled(1..=self.0.shape.nodes) {
            if self.runs_earlier_version(id) {
                self.shut_down(id).await;
                self.downgrade_index(id);
                self.release(id);
                self.sleep(POLL * 5).await;
            }
        }
        loop {
            if self.0.machines.iter().any(|machine| machine.state().removed) {
                return false;
            }
            let damaged = self.state().damaged.clone();
            damaged.into_iter().for_each(|id| self.replace_disk(self.machine(id)));
            let Some(work) = self.busy_operator() else { break };
            self.wait_for(work).await;
        }
        self.settle().await;
        self.resume_faults();
        let lifecycle = &mut self.state().lifecycle;
        (lifecycle.is_running, lifecycle.waiting_since_ns) = (true, self.engine().now_ns());
        true
    }

    fn end_procedure(&self) {
        self.resume_faults();
        for machine in &self.0.machines {
            machine.disk.change(|faults| faults.hang_after = None);
            machine.disk.thaw();
            // It may be of another member or another history by now.
            machine.state().copy = None;
        }
        let mut state = self.state();
        state.lifecycle.is_running = false;
        state.replaced_disks.clear();
        state.corruption.is_suspended = false;
        state.lifecycle.may_exit.clear();
        state.lifecycle.pending -= 1;
    }

    /// Whether faults outside of procedures have taken copies or members away, or nodes of an earlier version may run.
    pub(super) fn has_unplanned_loss(&self) -> bool {
        let is_upgrading = self.deployed().into_iter().any(|id| self.runs_earlier_version(id));
        let state = self.state();
        let has_damage = state.has_forgotten || state.may_damage_all || !state.damaged.is_empty();
        has_damage || !state.rejoining.is_empty() || is_upgrading
    }

    /// The procedure in progress, and what it waits for.
    #[must_use]
    pub fn unfinished_procedure(&self) -> Option<String> {
        let Lifecycle {
            pending,
            current,
            waiting_for,
            ..
        } = &self.state().lifecycle;
        (*pending > 0).then(|| format!("the procedure \"{current}\" is unfinished: {waiting_for}"))
    }

    /// How often each procedure was completed.
    #[must_use]
    pub fn completed_procedures(&self) -> BTreeMap<&'static str, u64> {
        self.state().lifecycle.completed.clone()
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        let line = format_args!("the operator {what}");
        self.engine().tell(HostId::WORLD, 0x11fe, line);
    }

    /// Waits for one poll.
    async fn wait_for(&self, what: impl Into<String>) {
        self.retry_later(what).await;
        self.kill_if_healthy().await;
    }

    /// The same where no other node may be killed meanwhile.
    async fn retry_later(&self, what: impl Into<String>) {
        self.state().lifecycle.waiting_for = what.into();
        self.sleep(POLL).await;
        let waited = Duration::from_nanos(self.engine().now_ns() - self.state().lifecycle.waiting_since_ns);
        if waited > WAIT_MAX && self.state().lifecycle.deferred_repairs.is_none() {
            self.end_faults().await;
        }
    }

    /// Waits until each of these nodes is connected to all of them and to no other, and follows one of them in every group.
    async fn wait_for_connections(&self, nodes: &[u32]) {
        let has_leaders = |id: u32| {
            self.machine(id).node().is_none_or(|node| {
                let mut leaders = node.groups().ids().map(|group| self.leader_known_on(id, &node, group));
                leaders.all(|leader| leader.is_some_and(|leader| nodes.contains(&machine_of(leader))))
            })
        };
        let is_pending = |id: &u32| !self.is_connected_to(*id, nodes) || !has_leaders(*id);
        while let Some(id) = nodes.iter().copied().find(is_pending) {
            self.wait_for(format!(
                "n{id} lacks a leader, or is not connected to exactly {nodes:?}"
            ))
            .await;
        }
    }

    /// Waits until every deployed node is a member of the cluster, no replica moves, and each has applied what is committed now.
    async fn settle(&self) {
        let marks = self.state().applied_marks.clone();
        loop {
            match self.first_unsettled(&marks) {
                Some(reason) => self.wait_for(reason).await,
                None if self.is_spread() && self.roster().await.is_none_or(|roster| roster.has_moves()) => {
                    self.wait_for("no quorum confirms that all moves are done").await;
                }
                None if self.has_no_operation().await => return,
                None => self.wait_for("no quorum confirms that all operations are done").await,
            }
        }
    }

    /// The same, and until the cluster has no reason left to move a replica.
    async fn reach_placement(&self) {
        self.settle().await;
        while let Some(problem) = self.placement_problem().await {
            self.wait_for(problem).await;
        }
    }

    fn first_unsettled(&self, marks: &BTreeMap<u32, u64>) -> Option<String> {
        let mut nodes = Vec::new();
        for id in self.deployed() {
            let Some(node) = self.machine(id).node() else {
                return Some(format!("n{id} is not running"));
            };
            nodes.push((id, node));
        }
        let wanted: BTreeSet<MemberId> = nodes.iter().map(|(_, node)| node.member_id()).collect();
        let voters_min = if self.storage_nodes().len() >= VOTERS {
            VOTERS
        } else {
            1
        };
        for (id, node) in &nodes {
            if !node.status().membership.bootstrapped {
                return Some(format!("n{id} waits for {:?}", node.status().membership.waiting_for));
            }
            if self.is_spread() && !knows_exactly(node, &wanted) {
                return Some(format!("n{id} knows the nodes {:?}", node.status().membership.members));
            }
            for status in self.replicas_on(node) {
                let group = status.group;
                let (voters, all) = node.groups().applied_members(group);
                let has_members = if self.is_spread() {
                    all.is_subset(&wanted)
                } else {
                    all == wanted
                };
                if !has_members || !matches!(&voters[..], [voters] if voters.len() >= voters_min) {
                    return Some(format!(
                        "group {group} has voters {voters:?} and members {all:?} on n{id}"
                    ));
                }
                if status.leader.is_none() {
                    return Some(format!("group {group} has no leader on n{id}"));
                }
                if status.applied.map(|entry| entry.index) < marks.get(&group.0).copied() {
                    return Some(format!("n{id} is behind in group {group}"));
                }
            }
        }
        let disputed = self.is_spread().then(|| self.first_disputed()).flatten();
        disputed.or_else(|| self.open_operation())
    }

    /// Scrubs every journal that was corrupted until nothing is left to repair. No more records are corrupted during this procedure.
    async fn scrub(&self) {
        self.state().corruption.is_suspended = true;
        let corrupted = self.state().corruption.machines.clone();
        for id in corrupted {
            while !self.is_intact_after_scrub(id).await {
                self.wait_for(format!("n{id} has corrupt records")).await;
            }
        }
    }

    async fn is_intact_after_scrub(&self, id: u32) -> bool {
        let machine = self.machine(id);
        let Some(node) = machine.node() else {
            return machine.state().is_spare;
        };
        let began_ns = self.engine().now_ns();
        let scrub = async move { node.groups().scrub().await };
        let scrubbed = self.engine().spawn_on(machine.host, "scrub", scrub).await;
        if !matches!(scrubbed, Ok(Ok(report)) if report.corrupt == 0) {
            return false;
        }
        let Some(chunk) = self.unrepaired_on(machine) else {
            return true;
        };
        // A repair that fails for a local reason is retried after the pass, and not counted until then.
        let is_running = machine.node().is_some() && !self.has_downtime_since(id, began_ns);
        if is_running && !self.has_met_disk_fault(machine) && !machine.disk.is_filled() {
            self.report("scrub-accuracy", format!("a scrub reported no corruption, but {chunk}"));
        }
        false
    }

    /// The machines that vote in group 0.
    fn voters(&self) -> Vec<u32> {
        self.voters_of(0)
    }

    /// The deployed machine that a resolved target stands for now.
    fn member_for(&self, target: &Target) -> u32 {
        self.or_deployed(target.ids().first().copied().unwrap_or(1))
    }

    /// The same if that is one of these nodes, or else another of them.
    fn one_of(&self, nodes: &[u32], target: &Target) -> u32 {
        let id = self.member_for(target);
        let other = self.any_of(nodes.iter().copied()).filter(|_| !nodes.contains(&id));
        other.unwrap_or(id)
    }

    /// Skips a procedure unless every group of the settled cluster survives the loss of a node.
    fn require_redundancy(&self) -> Outcome {
        require(self.storage_nodes().len() >= VOTERS, "it would lose quorum")
    }

    /// Whether the cluster moves the replicas of a node that a procedure keeps down for some seconds.
    fn repairs_itself(&self) -> bool {
        self.is_spread() && self.0.shape.placement.repair_after_ms > 0
    }

    /// These nodes or groups in a random order. It does not change the targets of later faults.
    pub(super) fn shuffled(&self, ids: impl IntoIterator<Item = u32>) -> Vec<u32> {
        let mut ids = Vec::from_iter(ids);
        let name = format!("operator at {} of {ids:?}", self.engine().now_ns());
        ids.shuffle(&mut self.random_stream(&name));
        ids
    }

    pub(super) fn any_of(&self, ids: impl IntoIterator<Item = u32>) -> Option<u32> {
        self.shuffled(ids).pop()
    }

    fn any_storage_node(&self) -> u32 {
        self.any_of(self.storage_nodes())
            .expect("no procedure removes the last one")
    }

    fn any_group(&self) -> u32 {
        self.rng().random_range(0..self.0.shape.groups)
    }

    fn kill_somehow(&self, id: u32) {
        let how = if self.chance(0.5) { Down::Crash } else { Down::PowerLoss };
        self.kill(id, how);
    }

    fn chance(&self, probability: f64) -> bool {
        self.rng().random_bool(probability)
    }

    /// Stops a node, cleanly or not, and keeps it down until [`Cluster::release`].
    async fn shut_down(&self, id: u32) {
        let machine = self.machine(id);
        machine.state().is_held = true;
        if self.chance(0.6) {
            self.stop(id);
            let mut waited = Duration::ZERO;
            while machine.node().is_some() && waited < self.0.shape.config.server.drain * 2 {
                self.sleep(POLL / 4).await;
                waited += POLL / 4;
            }
        }
        self.kill_somehow(id);
    }

    /// Starts a node. Its machine may lose power during the startup.
    fn release(&self, id: u32) {
        self.machine(id).state().is_held = false;
        self.maybe_lose_power_soon(id);
        self.boot(id);
    }

    /// Starts a node without any fault, and waits until it runs.
    async fn start_and_wait(&self, id: u32) {
        self.machine(id).state().is_held = false;
        self.boot(id);
        while self.machine(id).node().is_none() {
            self.wait_for(format!("n{id} is not running")).await;
        }
    }

    /// Asks the leader of a group to hand over to a node. Returns whether that leads soon.
    async fn make_leader(&self, group: u32, id: u32) -> bool {
        for _ in 0..10 {
            let leader = self.leaders()[group as usize];
            if leader == Some(id) {
                return true;
            }
            let from = leader.and_then(|leader| Some((self.machine(leader).host, self.machine(leader).node()?)));
            if let Some(((host, node), to)) = from.zip(self.machine(id).node()) {
                let transfer = async move { node.groups().transfer_leader(GroupId(group), to.member_id()).await };
                let _asked = self.engine().spawn_on(host, "transfer", transfer).await;
            }
            self.sleep(POLL).await;
        }
        false
    }

    /// At random, a machine loses power within one of its next disk operations, and is started again.
    fn maybe_lose_power_soon(&self, id: u32) {
        if !self.chance(0.3) {
            return;
        }
        let operations_max = 1 << self.rng().random_range(4..9);
        let after = self.rng().random_range(0..operations_max);
        let (cluster, disk) = (self.clone(), self.machine(id).disk.clone());
        disk.change(|faults| faults.hang_after = Some(after));
        self.spawn_operator(async move {
            if disk.hangs().await {
                cluster.kill(id, Down::PowerLoss);
                disk.thaw();
                cluster.sleep(POLL).await;
                cluster.boot(id);
            }
        });
    }

    /// Skips the faults of nemeses until the procedure ends.
    fn pause_faults(&self) {
        self.state().lifecycle.deferred_repairs.get_or_insert_default();
    }

    fn resume_faults(&self) {
        let repairs = self.state().lifecycle.deferred_repairs.take();
        for repair in repairs.into_iter().flatten() {
            self.inject(repair);
        }
    }

    /// Pauses faults, ends those in effect, and waits until the cluster has settled.
    async fn quiesce(&self) {
        self.end_faults().await;
        self.reach_placement().await;
    }

    async fn end_faults(&self) {
        self.pause_faults();
        self.repair_all();
        while self.is_stopping() {
            self.sleep(POLL).await;
        }
        self.repair_all();
        // A node whose disk has just failed is about to exit.
        self.sleep(POLL).await;
    }
}
