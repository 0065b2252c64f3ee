//! The counts that the simulator and the actors keep of a run.

use serde::{Deserialize, Serialize};

/// How often a run met what it can't force. The names are keys in the JSON output of a sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// Snapshots that nodes installed.
    pub snapshots: u64,
    /// Reads of disks and of the object store with a flipped bit.
    pub flipped: u64,
    /// Failed syncs.
    pub failed_syncs: u64,
    /// How often a group got another leader.
    pub leader_changes: u64,
    /// Reads of forks that begin within a record.
    pub cuts: u64,
    /// Committed entries that were found on the synced disks of a majority.
    pub on_disks: u64,
    /// Objects that were uploaded.
    pub moved: u64,
    /// Nodes that did not return from damage beyond repair.
    pub stayed_down: u64,
    /// Procedures that the operator completed.
    pub procedures: u64,
    /// Faults that were injected or skipped.
    pub planned_faults: u64,
    /// Requests between the first fault and the end of the fault phase.
    pub requests_during_faults: u64,
    /// Those of them that had to succeed.
    pub guaranteed_during_faults: u64,
    /// Those that could fail, but had to get a response in time.
    pub timed_during_faults: u64,
    /// Failovers that had a time limit.
    pub timed_failovers: u64,
    /// Nodes that were upgraded.
    pub upgraded: u64,
    /// Resumptions that got 412, because their stream was recreated or rolled back.
    pub rejected_resumptions: u64,
    /// Pages that were read with `tail`.
    pub pages: u64,
    /// Records whose commit time was read.
    pub timed_records: u64,
    /// Records that `/v1/follow` delivered.
    pub followed_records: u64,
    /// Wakes of subscriptions that workers completed.
    pub completed_wakes: u64,
    /// Webhooks that arrived.
    pub webhooks: u64,
    /// Replicas that nodes released.
    pub released: u64,
}

impl std::fmt::Display for Coverage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = [
            (self.snapshots, "Raft snapshots installed"),
            (self.flipped, "bits flipped on reads"),
            (self.failed_syncs, "failed syncs"),
            (self.leader_changes, "leader changes"),
            (self.on_disks, "commits verified as durable"),
            (self.cuts, "reads of forks that begin within a record"),
            (self.moved, "objects uploaded"),
            (self.procedures, "procedures completed"),
            (self.requests_during_faults, "requests during faults"),
            (self.guaranteed_during_faults, "of them required to succeed"),
            (self.timed_during_faults, "others required to get a response"),
            (self.timed_failovers, "failovers timed"),
            (self.rejected_resumptions, "resumptions rejected"),
            (self.pages, "backward pages"),
            (self.timed_records, "commit times"),
            (self.followed_records, "records followed"),
            (self.completed_wakes, "wakes completed"),
            (self.webhooks, "webhooks received"),
            (self.released, "replicas released"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let words: Vec<String> = counts.map(|(count, what)| format!("{count} {what}")).collect();
        f.write_str(&words.join(", "))
    }
}
