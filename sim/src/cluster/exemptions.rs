//! Exemptions: where a check or a fault is skipped because the documented guarantee ends. Each is counted, and sweeps report the sums.

use std::collections::BTreeMap;

use super::Cluster;

/// Defines [`Exemption`] with the name, the maximum rate and the reason of each.
/// The rate `20% above 5` lets it apply more than five times in a fifth of the runs of `swarm`.
macro_rules! exemptions {
    ($($variant:ident $name:literal $percent:literal % $(above $times:literal)? $reason:literal,)*) => {
        /// A check or a fault that is skipped.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption {
            $(#[doc = $reason] $variant,)*
        }

        impl Exemption {
            /// All exemptions.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// In how many runs of a hundred it may apply more often than the second number.
            #[must_use]
            pub fn max_rate(self) -> (u32, u64) {
                match self {
                    $(Self::$variant => ($percent, 0 $(+ $times)?),)*
                }
            }

            /// Why it is not a violation.
            #[must_use]
            pub fn reason(self) -> &'static str {
                match self { $(Self::$variant => $reason,)* }
            }
        }
    };
}

exemptions! {
    CorruptReplica "corrupt-replica" 55%
        "A replica whose disk was corrupted or lost is not checked until it has been replaced.",
    CorruptNodeRemoved "corrupt-node-removed" 15%
        "A node with a corrupt or lost disk that no operator replaces is stopped before the recovery phase.",
    CorruptJournal "corrupt-journal" 10%
        "The repair of a bad sector leaves a gap in a journal, so that of a corrupted disk counts with its readable records.",
    DiskRollback "disk-rollback" 5%
        "After a disk was rolled back, Raft guarantees nothing, and no replica is checked.",
    MajorityCorruption "majority-corruption" 5%
        "After a majority of the disks was corrupted, leases and identities are not checked, and appends may lie behind a lost record.",
    ForcedRecovery "forced-recovery" 15%
        "Until a forced recovery is complete, its entries are invisible to clients, and may be written again in a higher term.",
    MembersOfBackup "members-of-a-restored-backup" 10%
        "Until a leader of a restored cluster has applied an entry of its own term, its members may be those of the backup.",
    PlacementWithDeadMember "placement-with-dead-member" 5%
        "While a node that no operator replaces is down, replicas may stay on it, and a move to it may not end.",
    ExitAfterDiskFault "exit-after-disk-fault" 15%
        "A process that has met a fault of its own disk may exit until 8 s after the repair.",
    ExitAfterDataLoss "exit-after-data-loss" 5%
        "A node may exit while its disk is corrupt or lost, or after any disk has lost acknowledged data undetected.",
    SealAfterDiskFault "seal-after-disk-fault" 25%
        "A journal is not inspected after a shutdown if its disk is full, has failed, or was corrupted.",
    DamageWithoutRedundancy "corruption-without-redundancy" 25%
        "Corruption or disk loss is not injected if the other replicas could not repair it.",
    FaultDuringCheck "fault-during-check" 35%
        "A fault is not injected while a procedure checks the effect of a single failure.",
    ProcedureSkipped "procedure-skipped" 25%
        "A procedure is not carried out if it does not apply to the cluster, or other faults have used up its redundancy.",
    TieringOfLargeJournal "tiering-of-large-journal" 5%
        "Data may be tiered before it is old if the writes of clients may have taken a journal beyond `cold.hot_group`.",
    RequestToImpairedNode "request-to-impaired-node" 20% above 200
        "A fault impairs a node that the request or the work needs, or has just ended.",
    RequestToSpareNode "request-to-spare-node" 25% above 100
        "The node is no full member: it is joining or leaving, or its data is lost.",
    RequestOnStaleConnection "request-on-stale-connection" 15%
        "A request may fail on a pooled connection that a fault has broken while it was idle.",
    RequestWithoutQuorum "request-without-quorum" 15% above 10
        "Faults impair half of the voters of a group.",
    RequestWithoutLeader "request-without-leader" 15% above 3
        "A fault impairs the leader of a group that is needed, or there is an election.",
    RequestAcrossGroups "request-across-groups" 15% above 3
        "The request or the work may need any group, and one of them has or has just had an outage.",
    RequestDuringFailover "request-during-failover" 10%
        "A failed leader is being replaced within the documented time.",
    RequestNeedsObjectStore "request-needs-object-store" 10%
        "The request may need the object store, which has a fault.",
    RequestNeedsClocks "request-needs-clocks" 10%
        "A clock is wrong, and the work depends on a deadline, a TTL or the grace period of objects.",
    RequestNeedsRepair "request-needs-repair" 25%
        "A record is corrupt, and either a fault impairs the node with the copy, or the work needs intact disks.",
    RequestDuringMisconfiguration "request-during-misconfiguration" 10%
        "A member has other Raft timeouts or another object store than the cluster.",
    RequestAfterDataLoss "request-after-data-loss" 30%
        "A restore or a forced recovery is in progress, or a disk has dropped synced writes.",
    CheckAcrossRollback "check-across-rollback" 20%
        "A restore or a forced recovery may undo the writes that a round of an actor relies on, so the actor begins another.",
    DeadlineAfterStart "deadline-after-start" 25%
        "A node that has just started may wait for the revocations before the deadline of a request begins.",
    MirrorDelay "mirror-delay" 5%
        "A node without a replica waits for each stream separately. During faults, one stream of a group may fall behind the others.",
    LagUnderLoad "lag-under-load" 25%
        "Under load, a cluster has converged when every replica has applied what any had applied a second ago.",
    LagOfSlowDisk "lag-of-slow-disk" 5%
        "A node whose disk is slower than those of its leaders may fall behind under load, and is then not ready.",
    SlowOperation "convergence-during-operation" 55%
        "The work may wait for an admin operation that is unfinished, or has just ended. Convergence waits at most 150 s.",
    HistoryAfterDivergence "history-after-divergence" 5%
        "After a node has reported diverged histories, acknowledged data may be lost, and only one-history is checked.",
    UnreadAppendsBeforeRollback "unread-appends-before-rollback" 30%
        "No read followed the last appends before a restore or forced recovery. The ledger checks what must survive.",
    PropertyOmitted "property-omitted" 5%
        "The reads after a loss at the end of a run may fail without a quorum, and get other tokens and ETags after a restore.",
    LongProcedures "procedures-outlast-faults" 5%
        "Procedures extend the fault phase by at most 90 s. The rest of them is carried out without faults.",
    RetainedGarbage "retained-garbage-with-wrong-clocks" 15%
        "The backup retention of an object begins at a time of its group, which does not go back with its leader's clock.",
    ShortenedPeriod "shortened-restorable-period" 15%
        "Wrong clocks and lost objects may shorten the restorable period, and a log that is purged during failures may leave a gap in it.",
    ClocksAfterLoss "clocks-after-loss" 5%
        "If a scenario loses a majority, TTL renewals may be lost with it, so expiry is not checked against the clocks of the nodes.",
    UnauthorizedRequestFailed "unauthorized-request-failed" 15%
        "A request without permission may get 400, 405 or 5xx before it is authorized, which reveals nothing.",
    ErasureBeforeLateWrite "erasure-before-late-write" 5%
        "A write with an unknown outcome may be stored after an erasure has begun. The next erasure must remove it.",
    TransferBeforeLateCreation "transfer-before-late-creation" 5%
        "A request with an unknown outcome may create a stream again, or change a copied subscription, after later ones.",
    CopyWithWrongClocks "copy-with-wrong-clocks" 5%
        "With wrong clocks, a copy lowers a commit time that is in the future of its group, and raises one that decreases.",
    UndoWithoutBackup "undo-without-backup" 10%
        "If a backup fails, or a deletion may be outside of the restorable period, the copier imports an export.",
    EmptyCopyKept "empty-copy-kept" 10%
        "An empty copy without history does not record its source, so a mirror neither deletes nor replaces it.",
    FollowedReadDelay "followed-read-delay" 5%
        "While a disk or the object store has faults, `/v1/follow` may serve other streams before one whose read is slow.",
    ResumptionWithoutQuorum "resumption-without-quorum" 5%
        "After a fault, `/v1/follow` may resume an incarnation from a replica that lacks its deletion, but not call an open one up to date.",
    EarlySubscriptionTimer "early-subscription-timer" 10%
        "If a clock was wrong, the lease of a wake or a backoff may end early.",
    MemoryWithSuspension "memory-with-suspension" 5%
        "A task that is suspended within a destructor when its node crashes frees only part of its memory.",
}

impl Cluster {
    /// Counts an exemption.
    pub fn exempt(&self, exemption: Exemption) {
        *self.state().exemptions.entry(exemption).or_default() += 1;
    }

    /// Counts an exemption if it applies, and returns whether it does.
    pub fn exempt_if(&self, applies: bool, exemption: Exemption) -> bool {
        if applies {
            self.exempt(exemption);
        }
        applies
    }

    /// How often each exemption has applied.
    #[must_use]
    pub fn exemptions(&self) -> BTreeMap<Exemption, u64> {
        self.state().exemptions.clone()
    }
}
