//! Repairs and membership changes need a cause: a fault that the simulator has injected, or a request of its operator.

use std::ops::Range;

use sim::cluster::Cluster;
use sim::fault::Fault;
use sim::log_capture::LogEvent;

use super::Liveness;
use super::timing::MS;
use crate::fault_scope::{Kind, Scope, scope};

impl Liveness {
    /// The first change of voters since `from_ns`, if nothing explains it. Later ones may follow from the first.
    pub(crate) fn needless_membership_change(&self, faults: &[(u64, Fault)], from_ns: u64) -> Option<String> {
        let (at_ns, group) = *self.health.voter_changes.iter().find(|(at_ns, _)| *at_ns > from_ns)?;
        let impairments = &self.impairments;
        let is_requested = faults
            .iter()
            .any(|(ns, fault)| *ns <= at_ns && may_change_members(fault));
        let is_lost = impairments.during(0..at_ns).any(|it| it.kind == Kind::Absent)
            || impairments.cluster.iter().any(|(period, _)| period.start <= at_ns);
        // Any impaired node counts: a healthy one is unreachable for it, and it may run the planner.
        let periods = impairments
            .during(0..at_ns)
            .map(|it| it.period.start..it.period.end.min(at_ns));
        let longest_ms = longest_union(periods.collect()) / MS;
        // The default of `cluster.repair_after` is longer than a run.
        let is_repair = (1..=longest_ms).contains(&self.shape.placement.repair_after_ms);
        (!is_requested && !is_lost && !is_repair).then(|| {
            format!(
                "at {} ms, the voters of group {group} changed without a request, although no node had been \
                 unreachable for more than {longest_ms} ms",
                at_ns / MS
            )
        })
    }
}

/// Whether a fault requests a membership change, or may force the rebuild of a node.
fn may_change_members(fault: &Fault) -> bool {
    match fault {
        Fault::AwaitRepair(_) | Fault::TransferLeadership(_) | Fault::RestartInTurn => false,
        _ => matches!(scope(fault), Scope::Operation | Scope::Records(_)) || fault.damages(),
    }
}

/// The longest time that these periods cover without a gap.
fn longest_union(mut periods: Vec<Range<u64>>) -> u64 {
    periods.sort_by_key(|period| period.start);
    let (mut union, mut longest) = (0..0, 0);
    for period in periods {
        if period.start > union.end {
            union.start = period.start;
        }
        union.end = union.end.max(period.end);
        longest = longest.max(union.end - union.start);
    }
    longest
}

/// The first report of corruption, if no disk had been corrupted or had failed by then.
pub(crate) fn false_corruption_report(cluster: &Cluster, logged: &[LogEvent]) -> Option<String> {
    let at_ns = logged.iter().find(|event| event.name == "data_damaged")?.at_ns;
    let may_corrupt = |fault: &Fault| fault.may_stop_node() || matches!(scope(fault), Scope::Records(_));
    let faults = cluster.injected_faults();
    let has_cause = cluster.corrupt_since_ns().is_some_and(|ns| ns <= at_ns)
        || faults.iter().any(|(ns, it)| *ns <= at_ns && may_corrupt(it));
    let at_ms = at_ns / MS;
    (!has_cause).then(|| format!("at {at_ms} ms, a node reported corruption, but all data was intact"))
}
