//! Checks of a running cluster. They collect the state of its nodes, disks and objects, and pass it to the pure
//! [invariants](crate::invariant). [`watch`] runs those that hold at any time; the others hold once faults have ended.

pub mod backup_history;
pub mod backup_verification;
pub mod chunks;
mod clocks;
pub mod cold;
pub mod compaction;
pub mod convergence;
pub mod durability;
pub mod duties;
pub mod leaks;
mod leases;
mod leftovers;
pub(crate) mod members;
pub mod salvage;
pub mod watch;

use std::collections::BTreeMap;

use crate::invariant::stall_reporting::StallReporting;
use crate::invariant::{Invariants, LeaseSafety, ObjectGracePeriod, OneLogPerReplicaId};

/// What the checks remember.
#[derive(Default)]
pub(crate) struct State {
    invariants: Invariants,
    grace_period: ObjectGracePeriod,
    directories: OneLogPerReplicaId,
    leases: LeaseSafety,
    stalls: StallReporting<duties::Work>,
    reported_stalls: u64,
    names: cold::Names,
    backups: backup_history::BackupHistory,
    /// How many committed entries were found durable on a majority.
    confirmed_on_disks: u64,
    /// By group and member: the last entry that a leader had applied while that was no member.
    absences: BTreeMap<(u32, u64), u64>,
    /// Whether this cluster has succeeded another, by a restore or a forced recovery.
    is_successor: bool,
    /// Whether a node has led a group as its only voter, and so with a clock that no other confirms.
    has_had_sole_voter: bool,
    /// When all nodes were lost, in Unix milliseconds, until the restore is complete.
    pub(crate) lost_ms: Option<u64>,
}

impl State {
    /// The cluster has ended. The members of the one that succeeds it may have the same ids.
    pub(crate) fn end_era(&mut self) {
        self.invariants.all_lost();
        self.grace_period.all_lost();
        self.directories.all_lost();
        self.leases.all_lost();
        self.absences.clear();
        self.is_successor = true;
    }

    /// A group was restored up to this entry, to a time if `is_rewound`. Returns the last entry that it shares with
    /// all earlier eras.
    pub(crate) fn comes_back(&mut self, group: u32, index: u64, is_rewound: bool) -> u64 {
        // A second restore may return to entries that the first one replaced.
        let earlier = is_rewound.then(|| self.backups.rewound_to.insert(group, index));
        let shared = earlier.flatten().map_or(index, |earlier| earlier.min(index));
        self.invariants.comes_back(group, shared);
        shared
    }
}
