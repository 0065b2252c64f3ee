//! When a group may be unavailable although a quorum is healthy: while its leader is impaired, and until it has been replaced.
//!
//! A leader change that no fault explains excuses nothing, so an impaired follower must not depose a healthy leader.

use std::ops::Range;

use sim::cluster::{Health, Shape};

use super::impairments::{Impairment, Impairments, overlap};
use super::timing::{MS, Timing};
use crate::fault_scope::Kind;

/// The replacement of a leader that failed in an otherwise healthy cluster.
#[derive(Debug)]
pub(super) struct Failover {
    pub(super) leader: u32,
    pub(super) kind: Kind,
    /// From the fault until another leader serves.
    pub(super) period: Range<u64>,
    /// The documented duration, in nanoseconds.
    pub(super) limit: u64,
}

impl Failover {
    /// Why it violates its limit.
    pub(super) fn violation(&self, group: usize) -> Option<String> {
        let (leader, at_ms, limit_ms) = (self.leader, self.period.start / MS, self.limit / MS);
        let took = self.period.end - self.period.start;
        let replaced = match self.period.end {
            u64::MAX => "was never replaced".to_owned(),
            _ => format!("was replaced after {} ms", took / MS),
        };
        let failed = match self.kind {
            Kind::Stopped => "was stopped",
            Kind::Crashed => "crashed",
            _ => "became unreachable",
        };
        (took > self.limit).then(|| {
            format!("group {group}: leader n{leader} {failed} at {at_ms} ms and {replaced}; the limit is {limit_ms} ms")
        })
    }
}

/// The outages of one group.
#[derive(Debug, Default)]
pub(super) struct Outages {
    /// The failovers that have a time limit.
    pub(super) failovers: Vec<Failover>,
    /// All other periods in which it may be unavailable.
    pub(super) periods: Vec<Range<u64>>,
}

/// A leadership that served requests, until the next one did.
struct Tenure {
    leader: u32,
    /// From its election.
    period: Range<u64>,
    serving_ns: u64,
    /// When a replica first entered a higher term.
    challenged_ns: u64,
}

fn tenures(health: &Health, group: u32) -> Vec<Tenure> {
    let terms_from = |term| health.terms.range((group, term)..=(group, u64::MAX));
    let tenures = terms_from(0).filter_map(|((_, number), term)| {
        let ((leader, elected_ns), serving_ns) = term.elected.zip(term.serving_ns)?;
        let end_ns = terms_from(number + 1)
            .find_map(|(_, term)| term.serving_ns)
            .unwrap_or(u64::MAX);
        let challenged = terms_from(number + 1).map(|(_, term)| term.began_ns);
        Some(Tenure {
            leader,
            period: elected_ns..end_ns.max(serving_ns),
            serving_ns,
            challenged_ns: challenged.min().unwrap_or(u64::MAX),
        })
    });
    tenures.collect()
}

impl Outages {
    pub(super) fn of(group: u32, shape: &Shape, health: &Health, impairments: &Impairments, timing: &Timing) -> Self {
        let mut outages = Self {
            failovers: Vec::new(),
            periods: impairments.without_quorum().cloned().collect(),
        };
        for tenure in tenures(health, group) {
            let Range { start, end } = tenure.period;
            // The causes of the next leader change lie in this period.
            let causes = tenure.challenged_ns.saturating_sub(timing.leader_change()).max(start)..end;
            let mut add = |period: &Range<u64>| {
                let is_cause = end < u64::MAX && overlap(period, &causes);
                let elected_by_ns = impairments.quiet_for(timing.elections(), period.end);
                let until_ns = end.min(if is_cause { elected_by_ns } else { period.end });
                outages.periods.push(period.start.max(start)..until_ns);
            };
            let losses = impairments.without_quorum();
            losses.filter(|it| overlap(it, &tenure.period)).for_each(&mut add);
            for impairment in impairments.during(start..end) {
                if impairment.node == tenure.leader {
                    match failover(&tenure, impairment, impairments, timing) {
                        Some(failover) => outages.failovers.push(failover),
                        None => add(&impairment.period),
                    }
                } else if end < u64::MAX
                    && overlap(&impairment.period, &causes)
                    && may_be_preferred(impairment.node, group, shape, impairments, end)
                {
                    // Balancing transfers leadership to a node that has responded recently, even if that has failed since.
                    add(&(impairment.period.start.max(causes.start)..impairment.period.end));
                }
            }
            // A candidate of the previous election deposes the leader when it is reachable again.
            if tenure.challenged_ns <= tenure.serving_ns + timing.slack && end < u64::MAX {
                add(&(end.saturating_sub(timing.leader_change())..end));
            }
        }
        outages
    }

    /// The periods of all outages, including failovers.
    pub(super) fn all(&self) -> impl Iterator<Item = &Range<u64>> {
        self.periods.iter().chain(self.failovers.iter().map(|it| &it.period))
    }
}

/// Whether balancing may choose this node to lead the group. Unless groups are spread, the nodes take turns until the
/// members change or a clock has been wrong.
fn may_be_preferred(node: u32, group: u32, shape: &Shape, impairments: &Impairments, at_ns: u64) -> bool {
    let is_ordered = impairments.ordered_from_ns.is_some_and(|ordered_ns| ordered_ns < at_ns);
    let has_changed = is_ordered || impairments.during(0..at_ns).any(|it| it.kind == Kind::Absent);
    let has_wrong_clock = impairments.clocks.iter().any(|it| it.start < at_ns);
    shape.is_spread() || has_changed || has_wrong_clock || node == group % shape.nodes + 1
}

/// The failover after this impairment of a leader, if it is the only fault, and lasts until the leader is replaced or the limit is exceeded.
fn failover(tenure: &Tenure, impairment: &Impairment, all: &Impairments, timing: &Timing) -> Option<Failover> {
    let (kind, failed_ns) = (impairment.kind, impairment.period.start);
    let limit = timing.failover(kind)?;
    let checked = failed_ns..tenure.period.end.min(failed_ns + limit);
    let is_same_fault = |other: &Impairment| (other.kind, other.period.start) == (kind, failed_ns);
    let is_only_fault =
        all.during(checked.clone()).all(is_same_fault) && !all.without_quorum().any(|period| overlap(period, &checked));
    // A node that was stopped may shut down without a transfer if its successor is stopped with it.
    let is_alone = kind != Kind::Stopped || all.during(checked.clone()).count() == 1;
    let was_serving = (tenure.serving_ns..tenure.challenged_ns).contains(&failed_ns);
    (is_only_fault && is_alone && was_serving && checked.end < impairment.healed_ns).then_some(Failover {
        leader: tenure.leader,
        kind,
        period: failed_ns..tenure.period.end,
        limit,
    })
}
