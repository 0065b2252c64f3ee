//! Damaged disks: which nodes have damaged copies of acknowledged data, and how many may.
//!
//! Acknowledged data is on a majority of the disks, so damage to fewer disks than the others can make up for must lose nothing, and
//! greater damage must be reported. As an operator can't repair a damaged copy, such a node is removed when all else is healed.
//!
//! Nodes are counted, not records: one that finds a single damaged record stops for good, and all its intact copies go with it.

use std::io;
use std::time::Duration;

use node::cluster::IDENTITY;
use node::{Ending, FatalError, StartError, replication};

use super::Cluster;
use super::exemptions::Exemption;
use super::fault::Fault;
use super::machine::{Machine, STOPPED};
use crate::engine::Down;
use crate::index::SimulatedIndex;

/// How long after the repair of its disk a node may still exit: it may have been frozen meanwhile.
const EXITS_WITHIN: Duration = Duration::from_secs(8);

/// A fault of a disk that may stop its node.
#[derive(Clone, Copy)]
pub(crate) enum DiskFault {
    Active,
    /// It has ended at this time, during or after this incarnation of the node.
    Repaired {
        at_ns: u64,
        incarnation: u64,
    },
}

impl Cluster {
    /// Ends all faults of a disk.
    pub(crate) fn repair_disk(&self, machine: &Machine) {
        machine.disk.repair();
        machine.index.repair();
        let mut state = machine.state();
        if matches!(state.disk_fault, Some(DiskFault::Active)) {
            let (at_ns, incarnation) = (self.now_ns(), state.incarnation);
            state.disk_fault = Some(DiskFault::Repaired { at_ns, incarnation });
        }
    }

    /// Whether the running process has met a fault of its disk that may still stop it.
    pub(crate) fn has_met_disk_fault(&self, machine: &Machine) -> bool {
        let state = machine.state();
        state.disk_fault.is_some_and(|fault| match fault {
            DiskFault::Active => true,
            DiskFault::Repaired { at_ns, incarnation } => {
                incarnation == state.incarnation && self.since(at_ns) <= EXITS_WITHIN
            }
        })
    }

    /// Whether this node may be damaged: it is already, or enough others are intact. If so, it counts as damaged.
    pub(crate) fn may_damage(&self, id: u32) -> bool {
        // The number of voters may be lowered to three at any time, and a procedure may have done so.
        let may_have_three = self.is_spread() || self.state().lifecycle.has_begun;
        let nodes = self.storage_nodes().len();
        let voters = if may_have_three { nodes.min(3) } else { nodes };
        let most = (voters - 1) / 2;
        // No operator expects a second loss.
        let is_busy = self.is_rejoining(id) || self.operator().unfinished_procedure().is_some();
        let lacks_copies = is_busy || !self.state().corruption.machines.is_empty();
        if self.machine(id).state().is_spare || lacks_copies && !self.state().may_damage_all {
            self.exempt(Exemption::DamageWithoutRedundancy);
            return false;
        }
        let mut state = self.state();
        let may = state.may_damage_all || state.damaged.contains(&id) || state.damaged.len() < most;
        if may {
            state.damaged.insert(id);
        }
        drop(state);
        self.exempt_if(!may, Exemption::DamageWithoutRedundancy);
        may
    }

    /// From now on any number of nodes may be damaged: acknowledged data may be lost.
    pub fn allow_majority_damage(&self) {
        self.state().may_damage_all = true;
    }

    /// The index of a machine, counted from 0.
    #[must_use]
    pub fn index(&self, node: usize) -> SimulatedIndex {
        self.0.machines[node].index.clone()
    }

    /// Deletes the index of a stopped node. Once its log was purged, the node needs a peer or the backup to rebuild it.
    pub fn delete_index(&self, id: u32) {
        if self.may_damage(id) {
            self.machine(id).index.wipe();
        }
    }

    /// Whether this node is damaged, or any node has forgotten what it acknowledged: then others may come to contradict each other, which
    /// they must detect by themselves.
    pub(crate) fn is_damaged(&self, id: u32) -> bool {
        let is_new = self.is_new_member(self.machine(id));
        let state = self.state();
        let is_corrupt = state.damaged.contains(&id) && !state.leaving.contains(&id);
        let has_lost_data = is_corrupt || state.replaced_disks.contains_key(&id);
        state.has_forgotten || has_lost_data && !is_new
    }

    /// Whether the invariants skip the replicas of this node. Counts the exemption.
    pub(crate) fn exempts_replicas(&self, id: u32) -> bool {
        let exemption = match self.state().has_forgotten {
            true => Exemption::DiskRollback,
            false => Exemption::CorruptReplica,
        };
        self.exempt_if(self.is_damaged(id), exemption)
    }

    /// Whether a majority of the disks may be corrupt, so that a check is skipped. Counts the exemption.
    pub(crate) fn exempts_majority_corruption(&self) -> bool {
        let applies = self.state().may_damage_all;
        self.exempt_if(applies, Exemption::MajorityCorruption)
    }

    /// Whether a node must exit with this error: it was removed, or lacks the space to recall its objects.
    fn must_end(&self, id: u32, ending: &Ending) -> bool {
        if let Ending::Failed(FatalError::Start(error)) = ending {
            let is_recall = matches!(**error, StartError::Data(replication::StartError::Recall(_)));
            return is_recall && self.cannot_recall(self.machine(id));
        }
        let state = self.state();
        let is_replaced = state.rejoining.contains(&id) && !state.draining.contains(&id);
        ending.has_left_cluster() && (is_replaced || state.lifecycle.may_exit.contains(&id))
    }

    /// Whether it must, or its own disk has failed, or a node may have forgotten what it acknowledged.
    pub(super) fn may_end(&self, id: u32, ending: &Ending) -> bool {
        let is_undetected = self.has_had(|fault| matches!(fault, Fault::OlderDisk(_) | Fault::LyingSync(_)));
        let state = self.state();
        let is_corrupt = state.damaged.contains(&id) && !state.leaving.contains(&id) || state.rebuilding.contains(&id);
        let has_lost_data = is_corrupt || state.may_damage_all || is_undetected;
        drop(state);
        self.must_end(id, ending)
            || self.exempt_if(self.has_met_disk_fault(self.machine(id)), Exemption::ExitAfterDiskFault)
            || self.exempt_if(has_lost_data, Exemption::ExitAfterDataLoss)
    }

    /// The first node that ended by itself, or refused to start, without such a reason.
    #[must_use]
    pub fn gave_up(&self) -> Option<u32> {
        self.state().unexpected_exit
    }

    /// A machine loses power, and comes back with the last copy of its disk, if there is one.
    pub(super) fn restore_disk_copy(&self, machine: &Machine) {
        let id = machine.id;
        self.kill(id, Down::PowerLoss);
        // An operation might never end if the cluster forgot a part of it.
        if self.operator().busy_operator().is_none() && machine.restore_copy() {
            self.state().has_forgotten = true;
            let line = format_args!("the disk of n{id} is rolled back to its last copy");
            self.tell(u64::from(id), line);
        }
    }

    /// The nodes that have detected diverged histories and stopped for good, by id.
    #[must_use]
    pub fn permanently_stopped(&self) -> Vec<u32> {
        let machines = self.0.machines.iter();
        let stopped = machines.filter(|machine| machine.is_permanently_stopped());
        stopped.map(|machine| machine.id).collect()
    }

    /// Restores the identity of a node that has stopped for good, as an operator can, so that it may be started again.
    ///
    /// # Errors
    /// If it has not stopped for good.
    pub async fn allow_restart(&self, id: u32) -> io::Result<()> {
        let disk = self.machine(id).disk.mount();
        disk.rename(STOPPED, IDENTITY).await?;
        disk.sync_dir("").await
    }

    /// Whether a node came back with an older copy of its disk, and another has reported diverged histories.
    #[must_use]
    pub fn has_reported_divergence(&self) -> bool {
        let has_forgotten = self.state().has_forgotten;
        has_forgotten && !self.permanently_stopped().is_empty()
    }

    /// The nodes that don't run now, by id, and whether each has given a reason.
    #[must_use]
    pub fn down(&self) -> Vec<(u32, bool)> {
        let is_down = |machine: &&Machine| machine.node().is_none() && !machine.state().is_spare;
        let down = self.0.machines.iter().filter(is_down);
        down.map(|it| (it.id, !it.exit_reasons().is_empty())).collect()
    }

    /// Removes the damaged nodes for good; returns their indexes, from 0.
    pub fn remove_damaged_nodes(&self) -> Vec<usize> {
        let damaged = {
            let state = self.state();
            &state.damaged - &state.rejoining
        };
        for id in &damaged {
            self.exempt(Exemption::CorruptNodeRemoved);
            self.kill(*id, Down::Crash);
            self.machine(*id).state().removed = true;
            self.tell(u64::from(*id), format_args!("n{id} is removed"));
        }
        damaged.into_iter().map(|id| id as usize - 1).collect()
    }
}
