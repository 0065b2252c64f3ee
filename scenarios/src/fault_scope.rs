//! What each fault can affect, according to the manual.

use std::time::Duration;

use sim::fault::{Fault, Target};

/// The most that a slow disk adds to an operation without counting as stalled.
const SLOWDOWN_MAX: Duration = Duration::from_millis(300);

/// How a node is impaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It shuts down cleanly.
    Stopped,
    /// Its process has ended, and its host closes its connections.
    Crashed,
    /// It does not respond.
    Unreachable,
    /// It reaches clients, but no healthy node.
    Partitioned,
    /// Some of its links to other nodes fail.
    PeerLinks,
    /// Any of its links may be slow or unreliable.
    Links,
    /// It is slower by a fraction of a second, or has just lost its connections.
    Slow,
    /// It may stall, reject requests or exit.
    Degraded,
    /// It is no full member.
    Absent,
}

/// What a fault can affect.
pub(crate) enum Scope<'a> {
    Nothing,
    /// The nodes that it stops or takes out of the cluster, when it does. [`Health`](sim::cluster::Health) records that.
    Downtime,
    /// The same, and it may transfer the leadership of any group to any voter.
    Operation,
    Nodes(&'a Target, Kind),
    /// The clients of these nodes, but not their peers.
    Clients(&'a Target),
    /// No request, but catch-up and other background work.
    Background,
    /// Reads that need a repair while the node with the copy is impaired.
    Records(&'a Target),
    Clocks,
    ObjectStore,
    /// Every request, to the end of the run.
    RestOfRun,
}

/// Whether a fault can delay the reads of one stream, but not those of another in its group.
pub(crate) fn may_delay_reads(fault: &Fault) -> bool {
    // These procedures impair a disk or the object store themselves.
    use Fault::{ImpairLeader, RouteByReadiness, StallDuties, StallLeader};
    matches!(fault, ImpairLeader | StallLeader | StallDuties | RouteByReadiness)
        || matches!(fault, Fault::SlowDisk { .. })
        || matches!(
            scope(fault),
            Scope::ObjectStore | Scope::Records(_) | Scope::Nodes(_, Kind::Degraded)
        )
}

pub(crate) fn scope(fault: &Fault) -> Scope<'_> {
    // Without the nodes at either end of the faulty links, the rest is connected.
    fn fewer<'a>(from: &'a Target, to: &'a Target) -> &'a Target {
        if from.ids().len() < to.ids().len() { from } else { to }
    }
    match fault {
        Fault::Stop(_)
        | Fault::Crash(_)
        | Fault::PowerLoss(_)
        | Fault::LoseZone(_)
        | Fault::Upgrade(_)
        | Fault::DieInOperation { .. }
        | Fault::ChangeAddress(_)
        | Fault::LoseDisk(_) => Scope::Downtime,
        Fault::Freeze(target) | Fault::CutOff(target) => Scope::Nodes(target, Kind::Unreachable),
        Fault::StaleRoster(target) => Scope::Nodes(target, Kind::PeerLinks),
        Fault::Isolate(target) | Fault::Split(target) => Scope::Nodes(target, Kind::Partitioned),
        Fault::OneWay { from, to } | Fault::Clog { from, to } => Scope::Nodes(fewer(from, to), Kind::PeerLinks),
        Fault::SlowLink {
            target, to: Some(to), ..
        } => Scope::Nodes(fewer(target, to), Kind::Links),
        Fault::ResetConnections(target) => Scope::Nodes(target, Kind::Slow),
        Fault::SlowDisk { target, by } if *by <= SLOWDOWN_MAX => Scope::Nodes(target, Kind::Slow),
        Fault::SlowLink { target, .. }
        | Fault::LossyLink { target, .. }
        | Fault::NarrowLink { target, .. }
        | Fault::Bottleneck { target, .. }
        | Fault::SlowAccept { target, .. }
        | Fault::SlowDns { target, .. }
        | Fault::GreedyTenant(target)
        | Fault::Overload(target) => Scope::Nodes(target, Kind::Links),
        Fault::Mute(target) => Scope::Clients(target),
        Fault::SlowDisk { target, .. }
        | Fault::StallDisk { target, .. }
        | Fault::LimitDisk { target, .. }
        | Fault::FillDisk { target, .. }
        | Fault::FailRead { target, .. }
        | Fault::FailWrite { target, .. }
        | Fault::FailSync { target, .. }
        | Fault::FullDisk(target)
        | Fault::FlipBitOnRead(target) => Scope::Nodes(target, Kind::Degraded),
        Fault::SlowIndexFlush { .. } => Scope::Background,
        Fault::AstrayWrite { target, .. }
        | Fault::RotBit(target)
        | Fault::CorruptRecord(target)
        | Fault::DamageJournal(target) => Scope::Records(target),
        Fault::ClockSkew { .. } | Fault::ClockDrift { .. } | Fault::ClockJump { .. } => Scope::Clocks,
        Fault::ColdOut
        | Fault::RevokeStore { .. }
        | Fault::DenyStore { .. }
        | Fault::SlowCold { .. }
        | Fault::ColdFails { .. }
        | Fault::ColdLies { .. } => Scope::ObjectStore,
        Fault::LyingSync(_) | Fault::OlderDisk(_) => Scope::RestOfRun,
        Fault::RebuildNode(target)
        | Fault::CorruptIndex(target)
        | Fault::UnreadableIndex(target)
        | Fault::UnreadableJournal(target) => Scope::Records(target),
        Fault::CorruptTwoIndexes | Fault::LoseAllIndexes => Scope::Records(&Target::Everyone),
        Fault::ReplaceDisk(_)
        | Fault::TruncateJournal(_)
        | Fault::LoseIndex(_)
        | Fault::LeaveAndRejoin(_)
        | Fault::DrainAndActivate(_)
        | Fault::RestartInTurn
        | Fault::TransferLeadership(_)
        | Fault::AddNode
        | Fault::MoveReplica(_)
        | Fault::SetVoters { .. }
        | Fault::Grow { .. }
        | Fault::Shrink { .. }
        | Fault::ReplaceNode { .. }
        | Fault::Reconfigure
        | Fault::AddBucket
        | Fault::Restore { .. }
        | Fault::RestartEmpty
        | Fault::ForceRecovery(_)
        | Fault::RecoverDamaged(_)
        | Fault::CutOffReaders(_)
        | Fault::RecoverNeedlessly(_)
        | Fault::LoseSmallFile(_)
        | Fault::StartCopy
        | Fault::UnpackDirectory
        | Fault::Misconfigure(_)
        | Fault::ChangeTimeouts(_)
        | Fault::OtherStore(_)
        | Fault::WipeFirstNodes
        | Fault::StartRenamedNode(_)
        | Fault::DropAccessRules
        | Fault::ReturnWithoutRules(_)
        | Fault::RecoverStaleNode(_)
        | Fault::ImpedeJoin
        | Fault::CorruptObject
        | Fault::StartOlderCopy(_)
        | Fault::AdminDrill(_)
        | Fault::KillWhenHealthy(_)
        | Fault::StrandLeader
        | Fault::InterruptRemoval(_)
        | Fault::AwaitRepair(_)
        | Fault::StallLeader
        | Fault::ImpairLeader
        | Fault::SlowCatchUp { .. }
        | Fault::RestartWithSlowDns { .. }
        | Fault::StopMajority
        | Fault::RouteByReadiness
        | Fault::EvictWithinBudget(_)
        | Fault::InspectJournal(_) => Scope::Operation,
        Fault::CopyDisk(_)
        | Fault::CancelOperation
        | Fault::PauseOperation
        | Fault::JoinWithOtherStore
        | Fault::StartStranger
        | Fault::StartRestoredCopy
        | Fault::StartNeighbour
        | Fault::LoseObjects
        | Fault::TruncateObjects
        | Fault::ArchiveObjects
        | Fault::StallDuties
        | Fault::CloneNode(_)
        | Fault::StartFormerMember
        | Fault::DenyQuarantine(_)
        | Fault::ExceedTieringLimits
        | Fault::Restart(_)
        | Fault::Thaw(_)
        | Fault::Heal
        | Fault::MendDisk(_)
        | Fault::MendClock(_)
        | Fault::MendCold
        | Fault::Mend => Scope::Nothing,
    }
}

/// When a fault is healed, on this node or on all. `later` are the faults that follow it.
pub(crate) fn healed_ns(fault: &Fault, at_ns: u64, node: Option<u32>, later: &[(u64, Fault)]) -> u64 {
    let Some(repair) = fault.healed_by().first() else {
        return at_ns;
    };
    let covers = |target: &Target, node: u32| target.ids().contains(&node);
    let heals = |other: &Fault| match other {
        Fault::Mend => true,
        _ if std::mem::discriminant(other) != std::mem::discriminant(repair) => false,
        Fault::Restart(target) | Fault::Thaw(target) | Fault::MendDisk(target) | Fault::MendClock(target) => match node
        {
            Some(node) => covers(target, node),
            None => {
                let mut fault = fault.clone();
                let targets = fault.targets_mut();
                targets.iter().flat_map(|it| it.ids()).all(|id| covers(target, *id))
            }
        },
        _ => true,
    };
    let repair = later.iter().find(|(_, other)| heals(other));
    repair.map_or(u64::MAX, |(at_ns, _)| *at_ns)
}
