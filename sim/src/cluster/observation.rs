//! What can be observed of a cluster: its members and leaders, counters, and the first violation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::Node;
use node::ids::GroupId;
use node::objects::named;
use node::operations::OpenOperation;
use node::replication::{EntryId, GroupStatus};

use super::fault::Fault;
use super::machine::Machine;
use super::spans::Span;
use super::{Cluster, Level, Rare};
use crate::clock::EPOCH_MS;
use crate::engine::HostId;
use crate::invariant::Violation;

/// How many transfers of snapshots have begun, by node, incarnation and group.
pub type Transfers = BTreeMap<(u32, u64, u32), u64>;

/// A restore or a forced recovery: the cluster has returned to an earlier state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollback {
    /// A time between the end of the old cluster and the start of the new one, in simulated nanoseconds.
    pub at_ns: u64,
    /// The last entry of each group that the procedure guarantees to keep.
    pub kept: BTreeMap<u32, u64>,
}

/// How long a healed fault may have effects: a dead connection is noticed after four pings, and free space after three seconds.
const AFTERMATH: Duration = Duration::from_secs(6);

impl Cluster {
    /// Whether faults outside of procedures have taken copies or members away, or nodes of an earlier version may run.
    pub(super) fn has_unplanned_loss(&self) -> bool {
        let is_upgrading = self.deployed().into_iter().any(|id| self.runs_earlier_version(id));
        let state = self.state();
        let has_damage = state.has_forgotten || state.may_damage_all || !state.damaged.is_empty();
        has_damage || !state.rejoining.is_empty() || is_upgrading
    }

    /// The true time, in Unix milliseconds.
    #[must_use]
    pub fn true_time_ms(&self) -> u64 {
        EPOCH_MS + self.now_ns() / 1_000_000
    }

    /// How many transfers of snapshots each running replica has begun to receive.
    #[must_use]
    pub fn transfers(&self) -> Transfers {
        let mut transfers = Transfers::new();
        for (id, node) in self.running() {
            for status in node.groups().status() {
                transfers.insert((id, self.incarnation(id), status.group.0), status.snapshots_begun);
            }
        }
        transfers
    }

    /// Whether a node is stopping in an orderly way, and still runs.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.members().any(|machine| machine.state().is_stopping)
    }

    /// What requests of clients hold now, by node and kind. Without any, each kind is free at some moment.
    #[must_use]
    pub fn reserved(&self) -> BTreeSet<(u32, &'static str)> {
        let taken = self.running().flat_map(|(id, node)| {
            let all = node.reservations().into_iter().filter(|(_, taken)| *taken > 0);
            all.map(move |(kind, _)| (id, kind))
        });
        taken.collect()
    }

    /// The first violated invariant.
    #[must_use]
    pub fn broken(&self) -> Option<Violation> {
        self.state().violation.as_ref().map(|(_, broken)| broken.clone())
    }

    /// When it was violated, in simulated nanoseconds.
    #[must_use]
    pub fn broken_at_ns(&self) -> Option<u64> {
        self.state().violation.as_ref().map(|(at_ns, _)| *at_ns)
    }

    /// How many snapshots nodes have installed.
    #[must_use]
    pub fn snapshots(&self) -> u64 {
        self.state().snapshots.values().sum()
    }

    /// Counters of rare events, and how often the cold store was read.
    #[must_use]
    pub fn rare(&self) -> (Rare, u64) {
        (self.state().seen.rare, self.0.cold.reads())
    }

    /// How many disk reads returned a flipped bit.
    #[must_use]
    pub fn flipped(&self) -> u64 {
        self.0.machines.iter().map(|machine| machine.disk.flipped()).sum()
    }

    /// How many disk syncs failed.
    #[must_use]
    pub fn failed_syncs(&self) -> u64 {
        self.0.machines.iter().map(|machine| machine.disk.failed_syncs()).sum()
    }

    /// How often a group got another leader.
    #[must_use]
    pub fn leader_changes(&self) -> u64 {
        self.state().leader_changes
    }

    /// Incarnations and leaderships, in the order in which they began.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        self.state().spans.all.clone()
    }

    /// The progress of each node, in the order of observation.
    #[must_use]
    pub fn levels(&self) -> Vec<Level> {
        self.state().levels.clone()
    }

    /// Whether no wall clock has been wrong so far.
    #[must_use]
    pub fn has_right_clocks(&self) -> bool {
        self.clocks().into_iter().flatten().all(|(_, offset_ms)| offset_ms == 0)
    }

    /// How far the wall clock of each machine was off, in milliseconds, by simulated time in nanoseconds. It ran evenly
    /// between two entries.
    #[must_use]
    pub fn clocks(&self) -> Vec<Vec<(u64, i64)>> {
        self.0.machines.iter().map(|machine| machine.clock.track()).collect()
    }

    /// Keeps the first violation.
    pub(crate) fn record_violation(&self, broken: Violation) {
        self.tell(0xbad, format_args!("{broken}"));
        let at_ns = self.now_ns();
        self.state().violation.get_or_insert((at_ns, broken));
    }

    /// The leader of each group, as the running nodes report it: of several, the one with the highest term.
    #[must_use]
    pub fn leaders(&self) -> Vec<Option<u32>> {
        let mut leaders = vec![None; self.0.shape.groups as usize];
        for machine in &self.0.machines {
            let Some(node) = machine.node() else { continue };
            for status in node.groups().status().iter().filter(|status| leads(status)) {
                let known: &mut Option<(u64, u32)> = &mut leaders[status.group.index()];
                if known.is_none_or(|(term, _)| term < status.term) {
                    *known = Some((status.term, machine.id));
                }
            }
        }
        leaders.into_iter().map(|leader| leader.map(|(_, id)| id)).collect()
    }

    /// The highest applied entry of each group.
    #[must_use]
    pub fn highest_applied(&self) -> BTreeMap<u32, u64> {
        let mut highest_applied: BTreeMap<u32, u64> = BTreeMap::new();
        for node in self.0.machines.iter().filter_map(|machine| machine.node()) {
            for status in node.groups().status() {
                let applied = status.applied.map_or(0, |at| at.index);
                let known = highest_applied.entry(status.group.0).or_default();
                *known = applied.max(*known);
            }
        }
        highest_applied
    }

    /// The deployed machines that were not removed, nor stopped for good after a node had forgotten acknowledged entries.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Machine> {
        let has_forgotten = self.state().has_forgotten;
        let is_in = move |machine: &&Machine| {
            let is_out = machine.state().removed || has_forgotten && machine.is_permanently_stopped();
            !is_out && !machine.state().is_spare
        };
        self.0.machines.iter().filter(is_in)
    }

    /// The running nodes of these, with their ids.
    pub(crate) fn running(&self) -> impl Iterator<Item = (u32, Node)> {
        self.members().filter_map(|it| Some((it.id, it.node()?)))
    }

    /// Whether such a fault was injected.
    pub(crate) fn has_had(&self, is_such: impl Fn(&Fault) -> bool) -> bool {
        self.state().injected_faults.iter().any(|(_, fault)| is_such(fault))
    }

    /// Whether operations can end: nothing acknowledged is lost.
    pub(crate) fn is_operable(&self) -> bool {
        let state = self.state();
        !state.has_forgotten && !state.may_damage_all
    }

    /// Whether a node is yet to become a member again.
    pub(crate) fn is_rejoining(&self, id: u32) -> bool {
        self.state().rejoining.contains(&id)
    }

    /// The nodes that run, except this one.
    pub(crate) fn others(&self, id: u32) -> Vec<(HostId, Node)> {
        let others = self.0.machines.iter().filter(|machine| machine.id != id);
        others.filter_map(|it| Some((it.host, it.node()?))).collect()
    }

    /// A description of the operation that a running node knows to be unfinished.
    pub(crate) fn open_operation(&self) -> Option<String> {
        self.known_operation().map(|open| open.to_string())
    }

    pub(crate) fn known_operation(&self) -> Option<OpenOperation> {
        let mut machines = self.0.machines.iter();
        machines.find_map(|machine| machine.node()?.open_operation())
    }

    pub(crate) fn report(&self, invariant: &'static str, because: impl Into<String>) {
        self.record_violation(Violation::new(invariant, because.into()));
    }

    /// Keeps the violation that a check has found, if any.
    pub(crate) fn record(&self, checked: Result<(), Violation>) {
        checked.unwrap_or_else(|violation| self.record_violation(violation));
    }

    /// Whether a node is configured with another store now. Procedures are queued, so that may be long after the fault
    /// was injected.
    #[must_use]
    pub fn has_node_with_other_store(&self) -> bool {
        let mut machines = self.0.machines.iter();
        machines.any(|machine| machine.state().other_store.is_some())
    }

    /// The result of `/readyz/serving`. `None`: the node does not run.
    pub(crate) fn unready_reasons(&self, id: u32) -> Option<Vec<String>> {
        let (host, node) = (self.machine(id).host, self.machine(id).node()?);
        Some(self.engine().run_as(host, || node.unready_reasons()))
    }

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

    /// Whether tiered data is unreadable now. Procedures are queued, so that may be long after the fault was injected.
    #[must_use]
    pub fn has_vanished_cold_data(&self) -> bool {
        let vanished = &self.state().lifecycle.vanished;
        vanished.iter().any(|key| named(key).is_some())
    }

    /// The storage nodes that were not removed, by id.
    #[must_use]
    pub fn storage_members(&self) -> Vec<u32> {
        let ids = self.members().map(|machine| machine.id);
        ids.filter(|id| self.storage_nodes().contains(id)).collect()
    }

    /// Whether a node came back with an older copy of its disk, so that replicas and their backup may have diverged.
    #[must_use]
    pub fn may_have_diverged(&self) -> bool {
        self.state().has_forgotten
    }

    /// Whether a restore or a forced recovery is in progress: from the end of the old cluster until the new one has converged.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.state().restoring
    }

    /// Whether the bootstrap node of a restored cluster is still filling its groups. That takes a request for each
    /// backup file, so the time limit for convergence depends on their number. No check is skipped meanwhile.
    #[must_use]
    pub fn is_replaying_backup(&self) -> bool {
        let is_filling = |node: Node| {
            let membership = &node.service().membership;
            membership.restored().is_some() && !membership.status().bootstrapped
        };
        let first = self.machine(self.deployment().bootstrap_node);
        self.is_restoring() && first.node().is_some_and(is_filling)
    }

    /// Whether all faults were healed so long ago that they have no effect.
    #[must_use]
    pub fn is_healed(&self) -> bool {
        let mut unhealed: BTreeSet<String> = BTreeSet::new();
        let mut disturbed_ns = 0;
        for (at_ns, fault) in self.injected_faults() {
            let has_effect = match &fault {
                Fault::Mend => !std::mem::take(&mut unhealed).is_empty(),
                repair if repair.is_repair() => unhealed.remove(&repair.kind()),
                fault => {
                    unhealed.extend(fault.healed_by().iter().map(Fault::kind));
                    true
                }
            };
            if has_effect {
                disturbed_ns = at_ns;
            }
        }
        unhealed.is_empty() && self.since(disturbed_ns) > AFTERMATH
    }
}

pub(crate) fn leads(status: &GroupStatus) -> bool {
    status.role == "Leader" && status.vote_committed
}

pub(crate) fn place(entry: EntryId) -> (u64, u64) {
    (entry.index, entry.term)
}
