//! The operator of a cluster: it changes the members, and carries out the documented `procedures` one after the other,
//! while faults go on.
//!
//! A procedure begins and ends with a settled cluster: the operator first finishes an upgrade and all operations, and replaces damaged
//! disks. One that does not apply to the cluster as it is then is skipped. Operations and damage wait
//! while a procedure is pending.

pub(crate) mod admin_http;
pub mod erasure;
pub(crate) mod model;
pub(crate) mod moves;
pub(crate) mod operations;
pub(crate) mod procedures;
pub mod restore;
pub(crate) mod submission;

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::LocalBoxFuture;
use node::Node;
use node::ids::{GroupId, MemberId};
use rand::seq::SliceRandom;

use crate::actor::{Actor, Violation};
use crate::cluster::checks::chunks::unrepaired_on;
use crate::cluster::checks::convergence::{first_disputed, placement_problem};
use crate::cluster::fault::{Fault, Target};
use crate::cluster::replicas::machine_of;
use crate::cluster::{Cluster, Exemption};
use crate::engine::{Down, HostId};
use crate::thread_bound::ThreadBound;
use operations::{has_no_operation, replace_disk, unfinished_move};
use procedures::availability::kill_if_healthy;
use procedures::mistakes::DirectoryCopy;
use submission::is_connected_to;

/// The pause between two polls of the operator.
const POLL: Duration = Duration::from_millis(200);

/// How long the operator waits under faults before it ends them. Overlapping faults may never leave all nodes running at once.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How many nodes vote in a cluster that has grown, and how many a cluster needs to survive the loss of one.
const VOTERS: usize = 3;

/// The operator of a [`Cluster`], to which it dereferences. Clones are the same operator.
#[derive(Clone)]
pub struct Operator {
    cluster: Cluster,
    state: Arc<State>,
}

#[derive(Default)]
pub(crate) struct State {
    /// Held during a procedure. It is granted in the order of requests.
    turn: tokio::sync::Mutex<()>,
    agenda: ThreadBound<Agenda>,
}

/// What the operator has begun or plans.
#[derive(Default)]
struct Agenda {
    /// When [`WAIT_MAX`] began, in simulated nanoseconds.
    waiting_since_ns: u64,
    /// The procedures that are queued or in progress.
    pending: u32,
    /// The procedure in progress.
    current: &'static str,
    /// What it waits for.
    waiting_for: String,
    /// How many operations it supervises outside of procedures.
    restarts: u32,
    /// Whether the next operation that is accepted is to be paused.
    pauses_next_operation: bool,
    /// The node to kill as soon as the status is healthy.
    kill_when_healthy: Option<u32>,
    /// The data directory that left the cluster last.
    former_member: Option<DirectoryCopy>,
    /// How often each procedure was completed.
    completed: BTreeMap<&'static str, u64>,
}

impl Deref for Operator {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

/// One procedure or mistake. It goes on after a violation, in order to leave a settled cluster.
struct Procedure {
    operator: Operator,
    name: &'static str,
    steps: LocalBoxFuture<'static, Outcome>,
}

#[async_trait(?Send)]
impl Actor for Procedure {
    async fn run(&mut self) -> Result<(), Violation> {
        let (operator, name) = (&self.operator, self.name);
        let _turn = operator.state.turn.lock().await;
        operator.agenda().current = name;
        if operator.exempt_if(!operator.take_over().await, Exemption::ProcedureSkipped) {
            operator.agenda().pending -= 1;
            operator.resume_faults();
            return Ok(());
        }
        operator.unsettle().await;
        operator.note(format_args!("starts a procedure: {name}"));
        match self.steps.as_mut().await {
            Ok(()) => {
                operator.reach_placement().await;
                operator.note(format_args!("completes a procedure: {name}"));
                *operator.agenda().completed.entry(name).or_default() += 1;
            }
            Err(Skipped(reason)) => {
                operator.exempt(Exemption::ProcedureSkipped);
                operator.note(format_args!("skips a procedure ({name}): {reason}"));
            }
        }
        operator.end_procedure();
        Ok(())
    }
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

impl Operator {
    pub(crate) fn new(cluster: Cluster, state: Arc<State>) -> Self {
        Self { cluster, state }
    }

    fn agenda(&self) -> RefMut<'_, Agenda> {
        self.state.agenda.borrow_mut()
    }

    /// Queues a procedure.
    pub(crate) fn queue<F: Future<Output = Outcome> + 'static>(
        &self,
        name: &'static str,
        steps: impl FnOnce(Self) -> F,
    ) {
        if !self.is_operable() {
            return self.exempt(Exemption::ProcedureSkipped);
        }
        self.state().lifecycle.has_begun = true;
        self.agenda().pending += 1;
        let (operator, steps) = (self.clone(), Box::pin(steps(self.clone())));
        drop(self.spawn_actor(HostId::WORLD, "operator", Procedure { operator, name, steps }));
    }

    /// Finishes what others have begun, as the manual demands before a procedure. Returns `false` if a node is given up meanwhile.
    async fn take_over(&self) -> bool {
        self.agenda().waiting_since_ns = self.now_ns();
        // First, because a procedure may need the newest log format.
        for id in self.shuffled(1..=self.shape().nodes) {
            if self.runs_earlier_version(id) {
                self.shut_down(id).await;
                self.upgrade(id);
                self.release(id);
                self.sleep(POLL * 5).await;
            }
        }
        loop {
            if self.machines().iter().any(|machine| machine.state().removed) {
                return false;
            }
            let damaged = self.state().damaged.clone();
            damaged.into_iter().for_each(|id| replace_disk(self, self.machine(id)));
            let Some(work) = self.busy_operator() else { break };
            self.wait_for(work).await;
        }
        self.settle().await;
        self.resume_faults();
        self.state().lifecycle.is_running = true;
        self.agenda().waiting_since_ns = self.now_ns();
        true
    }

    fn end_procedure(&self) {
        self.resume_faults();
        for machine in self.machines() {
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
        self.agenda().pending -= 1;
    }

    /// The procedure in progress, and what it waits for.
    #[must_use]
    pub fn unfinished_procedure(&self) -> Option<String> {
        let agenda = self.agenda();
        let (current, waiting_for) = (agenda.current, &agenda.waiting_for);
        (agenda.pending > 0).then(|| format!("the procedure \"{current}\" is unfinished: {waiting_for}"))
    }

    /// How often each procedure was completed.
    #[must_use]
    pub fn completed_procedures(&self) -> BTreeMap<&'static str, u64> {
        self.agenda().completed.clone()
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.tell(0x11fe, format_args!("the operator {what}"));
    }

    /// Waits for one poll.
    async fn wait_for(&self, what: impl Into<String>) {
        self.retry_later(what).await;
        kill_if_healthy(self).await;
    }

    /// The same where no other node may be killed meanwhile.
    async fn retry_later(&self, what: impl Into<String>) {
        self.agenda().waiting_for = what.into();
        self.sleep(POLL).await;
        let waited = self.since(self.agenda().waiting_since_ns);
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
        let is_pending = |id: &u32| !is_connected_to(self, *id, nodes) || !has_leaders(*id);
        while let Some(id) = nodes.iter().copied().find(is_pending) {
            let pending = format!("n{id} lacks a leader, or is not connected to exactly {nodes:?}");
            self.wait_for(pending).await;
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
                None if has_no_operation(self).await => return,
                None => self.wait_for("no quorum confirms that all operations are done").await,
            }
        }
    }

    /// The same, and until the cluster has no reason left to move a replica.
    async fn reach_placement(&self) {
        self.settle().await;
        while let Some(problem) = placement_problem(self).await {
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
        let is_redundant = self.storage_nodes().len() >= VOTERS;
        let voters_min = if is_redundant { VOTERS } else { 1 };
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
                let has_members = all == wanted || self.is_spread() && all.is_subset(&wanted);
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
        let disputed = self.is_spread().then(|| first_disputed(self)).flatten();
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
        let began_ns = self.now_ns();
        let scrub = async move { node.groups().scrub().await };
        let scrubbed = self.engine().spawn_on(machine.host, "scrub", scrub).await;
        if !matches!(scrubbed, Ok(Ok(report)) if report.corrupt == 0) {
            return false;
        }
        let Some(chunk) = unrepaired_on(self, machine) else {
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

    /// One of the voters of a random group, preferably the target.
    fn voter_for(&self, target: &Target) -> u32 {
        self.one_of(&self.voters_of(self.any_group()), target)
    }

    fn require_backup(&self) -> Outcome {
        require(self.has_backup(), "the cluster has no backup")
    }

    /// Skips a procedure unless every group of the settled cluster survives the loss of a node.
    fn require_redundancy(&self) -> Outcome {
        require(self.storage_nodes().len() >= VOTERS, "it would lose quorum")
    }

    /// Whether the cluster moves the replicas of a node that a procedure keeps down for some seconds.
    fn repairs_itself(&self) -> bool {
        self.is_spread() && self.shape().placement.repair_after_ms > 0
    }

    /// These nodes or groups in a random order. It does not change the targets of later faults.
    pub(super) fn shuffled(&self, ids: impl IntoIterator<Item = u32>) -> Vec<u32> {
        let mut ids = Vec::from_iter(ids);
        let name = format!("operator at {} of {ids:?}", self.now_ns());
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
        self.draw(0..self.shape().groups)
    }

    fn isolate(&self, id: u32) {
        self.perform(Fault::Isolate(Target::node(id)));
    }

    fn kill_somehow(&self, id: u32) {
        let how = if self.chance(0.5) { Down::Crash } else { Down::PowerLoss };
        self.kill(id, how);
    }

    /// Takes a node down at once, and keeps it down until [`Self::release`].
    fn hold_down(&self, id: u32) {
        self.machine(id).state().is_held = true;
        self.kill(id, Down::PowerLoss);
    }

    /// Whether something is true within this time. It is polled without any other action in between.
    async fn becomes_true(&self, within: Duration, mut is_true: impl AsyncFnMut() -> bool) -> bool {
        for _ in 0..within.as_millis() / POLL.as_millis() {
            if is_true().await {
                return true;
            }
            self.sleep(POLL).await;
        }
        false
    }

    /// Stops a node, cleanly or not, and keeps it down until [`Self::release`].
    async fn shut_down(&self, id: u32) {
        let machine = self.machine(id);
        machine.state().is_held = true;
        if self.chance(0.6) {
            self.stop(id);
            let mut waited = Duration::ZERO;
            while machine.node().is_some() && waited < self.settings().server.drain * 2 {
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
            if let Some((leader, to)) = leader.zip(self.machine(id).node().map(|node| node.member_id())) {
                let transfer = |node: Node| async move { node.groups().transfer_leader(GroupId(group), to).await };
                self.on_node(leader, "transfer", transfer).await;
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
        let operations_max = 1 << self.draw(4..9);
        let after = self.draw(0..operations_max);
        let disk = self.machine(id).disk.clone();
        disk.change(|faults| faults.hang_after = Some(after));
        self.spawn(|operator| async move {
            if disk.hangs().await {
                operator.kill(id, Down::PowerLoss);
                disk.thaw();
                operator.sleep(POLL).await;
                operator.boot(id);
            }
        });
    }

    /// Defers the faults of nemeses until the procedure ends.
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

    /// Before some procedures, a node has just returned from a partition or a crash, or has just lost its leadership.
    pub(super) async fn unsettle(&self) {
        let aims = self.state().aim.is_some();
        if !aims || self.deployed().len() < 3 || self.chance(0.4) {
            return;
        }
        let group = self.any_group();
        let leader = (!self.chance(0.5)).then(|| self.leaders()[group as usize]).flatten();
        let Some(victim) = leader.or_else(|| self.least_informed(group)) else {
            return;
        };
        let (is_partition, lasts) = (self.chance(0.5), self.draw_ms(100..2500));
        match is_partition {
            true => self.isolate(victim),
            false => self.kill(victim, Down::Crash),
        }
        self.sleep(lasts).await;
        match is_partition {
            true => self.repair_network(),
            false => self.boot(victim),
        }
    }

    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(&self, work: impl FnOnce(Self) -> F) {
        drop(self.engine().spawn_on(HostId::WORLD, "operator", work(self.clone())));
    }

    /// The operation that a running node knows to be unfinished, a node that is yet to become a member again, or a move of a replica.
    #[must_use]
    pub fn unfinished_operation(&self) -> Option<String> {
        self.unfinished_order().or_else(|| unfinished_move(self))
    }

    /// The same without the moves that the cluster has begun by itself.
    pub(super) fn unfinished_order(&self) -> Option<String> {
        let ordered = self.unfinished_procedure().or_else(|| self.busy_operator());
        ordered.or_else(|| self.open_operation())
    }

    /// What an operator outside of procedures still attends to.
    pub(super) fn busy_operator(&self) -> Option<String> {
        let state = self.state();
        if let Some(id) = state.rejoining.first() {
            return Some(format!("n{id} has not rejoined the cluster"));
        }
        (self.agenda().restarts > 0)
            .then(|| "a rolling restart, a leadership transfer, a move or a pause is in progress".into())
    }
}
