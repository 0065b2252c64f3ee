//! Names for the rows of the decision tables in `docs/`, so that it can be seen which row has applied.

/// Defines [`DecisionRow`] with the name and the description of each.
macro_rules! rows {
    ($($variant:ident $name:literal $description:literal,)*) => {
        /// A row of a decision table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum DecisionRow {
            $(#[doc = $description] $variant,)*
        }

        impl DecisionRow {
            /// All rows.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name of its event, which begins with that of its table.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

rows! {
    StartupMismatch "startup_mismatch" "The directory contradicts the configuration.",
    StartupClone "startup_clone" "A process with the same data id is running.",
    StartupNameTaken "startup_name_taken" "A single node would take the name of an existing cluster.",
    StartupOpen "startup_open" "The journal and the index are opened.",
    StartupCorruptAlone "startup_corrupt_alone" "The data is corrupt, and there is no other member.",
    StartupCorruptAgain "startup_corrupt_again" "The data is corrupt, and an earlier quarantine is still there.",
    StartupQuarantine "startup_quarantine" "The data is corrupt, and a peer confirms a quorum without it.",
    StartupUnconfirmed "startup_unconfirmed" "The data is corrupt, and no peer confirms a quorum in time.",
    StartupServe "startup_serve" "The node is a member.",
    StartupInitialize "startup_initialize" "The node has a bootstrap record, and its groups are not initialized.",
    StartupRestoreBesideCluster "startup_restore_beside_cluster" "A restore is prepared, but a route belongs to the cluster.",
    StartupJoin "startup_join" "The record of a route lists this directory.",
    StartupAwaitAdmission "startup_await_admission" "A route belongs to the cluster, which does not list this directory.",
    StartupAwaitRoutes "startup_await_routes" "A route is unreachable or conflicts, or another node must bootstrap.",
    StartupAwaitMembers "startup_await_members" "A quarantine or a witness shows that the cluster exists.",
    StartupListen "startup_listen" "The bootstrap node listens for members.",
    StartupAwaitRestore "startup_await_restore" "The S3 bucket holds a backup of the cluster, or cannot be searched.",
    StartupBootstrap "startup_bootstrap" "The node bootstraps a cluster.",

    RepairFromPeer "repair_from_peer" "A corrupt record is rewritten from a copy.",
    RepairHeader "repair_header" "A header is corrected from its checksum.",
    RepairByPurge "repair_by_purge" "A running node purges a corrupt applied entry.",
    RepairStartIntact "repair_start_intact" "At startup, nothing that is needed is still corrupt.",
    RepairStartPurge "repair_start_purge" "At startup, a corrupt applied entry is purged.",
    RepairStartLater "repair_start_later" "The node starts with a corrupt chunk, and retries in the background.",
    RepairStartWithoutCopy "repair_start_without_copy" "A restored or recovered node starts with a corrupt chunk.",
    RepairStartRetry "repair_start_retry" "The startup waits for a copy.",
    RepairFailNoPeer "repair_fail_no_peer" "The startup fails: no other node can provide a copy.",
    RepairFailTimeout "repair_fail_timeout" "The startup fails: no copy of an unapplied entry has arrived.",
    RepairFailGap "repair_fail_gap" "The startup fails: corrupt headers or segments may hide unapplied entries.",
    RepairDuringRaftStart "repair_during_raft_start" "An entry is repaired while Raft starts.",

    JoinReplace "join_replace" "A run of short chunks is replaced by a joined one.",
    JoinConflict "join_conflict" "A join is postponed, because the rows of its stream have changed.",
    JoinSplit "join_split" "A joined chunk is split where a tiered run begins or ends.",
    JoinTrim "join_trim" "A joined chunk loses its trimmed parts.",

    ReadinessDefect "readiness_defect" "The node can serve no group, for example during a shutdown.",
    ReadinessStarting "readiness_starting" "A replica has not caught up since the start.",
    ReadinessBehind "readiness_behind" "A replica lags.",
    ReadinessAwaitsVote "readiness_awaits_vote" "A group lacks a voter until this node is promoted.",
    ReadinessReachesAll "readiness_reaches_all" "The node reaches every group.",
    ReadinessPeerServesMore "readiness_peer_serves_more" "A peer serves more groups.",
    ReadinessReachesSome "readiness_reaches_some" "The node reaches some groups, and no peer serves more.",
    ReadinessCutOff "readiness_cut_off" "The node reaches no group, and the silent nodes may have a quorum.",
    ReadinessTotalOutage "readiness_total_outage" "No node can reach any group.",

    PlacementUndo "placement_undo" "A move that cannot finish is undone.",
    PlacementRepair "placement_repair" "A replica on a lost node is rebuilt.",
    PlacementRepairDrop "placement_repair_drop" "A replica on a lost node is dropped without a successor.",
    PlacementAddVoter "placement_add_voter" "A group has too few voters.",
    PlacementRemoveVoter "placement_remove_voter" "A group has too many voters.",
    PlacementDrain "placement_drain" "A replica moves off a node that takes none.",
    PlacementDrainDrop "placement_drain_drop" "A drained or leaving voter is dropped without a successor.",
    PlacementZone "placement_zone" "A replica moves to a zone with fewer voters.",
    PlacementBalance "placement_balance" "A replica moves to a node with fewer replicas.",

    MembersAddLearner "members_add_learner" "New members are added as learners.",
    MembersCatchingUp "members_catching_up" "A change waits for a new voter to catch up.",
    MembersAwaitQuorum "members_await_quorum" "A change waits for a majority of the new voters.",
    MembersPaused "members_paused" "A change waits because its operation is paused.",
    MembersTransfer "members_transfer" "A leader that will not stay a voter transfers its leadership.",
    MembersAwaitSuccessor "members_await_successor" "Such a leader has no successor yet.",
    MembersLeaveJoint "members_leave_joint" "A joint configuration ends.",
    MembersRemoveLearner "members_remove_learner" "Members that are not wanted are removed.",

    RecoveryOwnDirectory "recovery_own_directory" "A group is recovered from the survivor's directory.",
    RecoveryOtherDirectory "recovery_other_directory" "A group is recovered from another directory.",
    RecoveryNewerBackup "recovery_newer_backup" "A group is recovered from a more recent backup.",
    RecoveryIntactBackup "recovery_intact_backup" "A group is recovered from a backup that is as recent as its corrupt copies.",
    RecoveryLostGroup "recovery_lost_group" "No copy of a group is left.",
    RecoveryDiscard "recovery_discard" "A replica of the survivor is discarded before the import.",
    RecoveryMemberRunning "recovery_member_running" "The recovery is rejected: another member is running.",
    RecoveryOnEdge "recovery_on_edge" "The recovery is rejected: the survivor is an edge node.",
    RecoveryLossNotAccepted "recovery_loss_not_accepted" "The recovery is rejected: the loss of a group is not accepted.",
    RecoveryNoSpace "recovery_no_space" "The recovery is rejected: the disk is too small.",
    RecoverySuperseded "recovery_superseded" "The recovery is rejected: the S3 bucket has backups of a later history.",
    RecoveryInterrupted "recovery_interrupted" "The node does not start, because an import is unfinished.",
}

impl DecisionRow {
    /// Reports that the row applies, in the debug log and to the runtime. That has no other effect, so pure functions may call it.
    pub fn record(self) {
        tracing::debug!(row = self.name(), "decision");
        net::rt::note(self.name());
    }
}
