//! Liveness: when progress is due, and whether nodes fail over and catch up in time.
//!
//! For example, a request must succeed if, while it is in flight, its node is healthy, and each group that it needs has
//! a healthy quorum and a healthy leader.
//!
//! | file | contents |
//! |---|---|
//! | `impairments` | which nodes are impaired, and for how long |
//! | `outages` | when a group has no healthy leader |
//! | `rule` | when progress is due |
//! | `guarantees` | what each request needs |
//! | `causes` | which repairs and membership changes the faults explain |
//! | `timing` | the time limits |

mod causes;
mod guarantees;
mod impairments;
mod outages;
mod rule;
#[cfg(test)]
mod tests;
mod timing;

use std::ops::Range;

use jepsen::checker::availability_during_faults::{self, Guarantee};
use jepsen::checker::pipelined_append_acceptance;
use jepsen::context::Context;
use jepsen::history::{Ending, Event, History, node_name};
use jepsen::verdict::CheckResult;
use net::serve::CallErrorKind;
use sim::cluster::{Cluster, Exemption, Health, Shape};
use sim::fault::Fault;

pub(crate) use self::causes::false_corruption_report;
use self::impairments::{Impairments, overlap};
use self::outages::Outages;
pub(crate) use self::rule::Transitions;
use self::timing::MS;
pub(crate) use self::timing::Timing;
use crate::finding::{Excuse, Finding, holds_unless, result};
pub(crate) use crate::needs::Needs;

/// The property that a failed leader is replaced within the documented time.
const FAILOVER_TIME: &str = "failover-time";

/// The property that a node catches up once the cluster is free of faults.
const CATCH_UP_LIVENESS: &str = "catch-up-liveness";

/// The property that a request gets a response within `http.request_deadline`, even without a leader.
const REQUEST_DEADLINE: &str = "request-deadline";

/// Whether the client of a request has given up waiting.
pub(crate) fn has_timed_out(event: &Event) -> bool {
    matches!(&event.ending, Ending::Unknown(why) if why.starts_with(&CallErrorKind::Deadline.to_string()))
}

/// The guarantees of a run, up to its last observation.
pub(crate) struct Liveness {
    shape: Shape,
    timing: Timing,
    health: Health,
    impairments: Impairments,
    transitions: Transitions,
    /// By group.
    outages: Vec<Outages>,
}

impl Liveness {
    /// Nothing is guaranteed from `until_ns` on.
    pub(crate) fn of(cluster: &Cluster, timing: Timing, transitions: Transitions, until_ns: u64) -> Self {
        let faults = cluster.injected_faults();
        Self {
            transitions,
            ..Self::new(cluster.shape(), timing, &faults, cluster.health(), until_ns)
        }
    }

    fn new(shape: &Shape, timing: Timing, faults: &[(u64, Fault)], health: Health, until_ns: u64) -> Self {
        let impairments = Impairments::of(faults, &health, shape, &timing, until_ns);
        let outages = (0..shape.groups).map(|group| Outages::of(group, shape, &health, &impairments, &timing));
        Self {
            outages: outages.collect(),
            shape: shape.clone(),
            timing,
            health,
            impairments,
            transitions: Transitions::default(),
        }
    }

    /// The results of the properties of this module, `availability-during-faults` and `pipelined-append-acceptance`.
    pub(crate) fn check(&self, history: &History, first_fault_ns: u64, context: &Context) -> [CheckResult; 5] {
        let guarantee = |event: &Event| self.guarantee(event).map_or(Guarantee::None, |()| Guarantee::Response);
        let available = availability_during_faults::check_in(history, first_fault_ns, context, guarantee);
        let accepted = pipelined_append_acceptance::check(history, |event| self.has_stable_leader(event));
        [
            holds_unless(FAILOVER_TIME, self.late_failover()),
            result(availability_during_faults::NAME, available),
            result(pipelined_append_acceptance::NAME, accepted),
            holds_unless(REQUEST_DEADLINE, self.late_response(history)),
            holds_unless(CATCH_UP_LIVENESS, self.late_catch_up()),
        ]
    }

    /// The obstacle that explains a finding, if there is one.
    pub(crate) fn explain(&self, Finding { period, excuse, .. }: &Finding) -> Option<Exemption> {
        let Excuse::UnlessDue(mut needs) = *excuse else {
            return None;
        };
        // A client knows only the machine, whose requests another one may have received.
        if let crate::needs::Nodes::One(id) = &mut needs.nodes {
            *id = self.health.receiver(*id, period.start);
        }
        self.is_due(needs, period).err()
    }

    /// How many failovers had a time limit.
    pub(crate) fn failovers(&self) -> u64 {
        self.outages.iter().map(|outages| outages.failovers.len() as u64).sum()
    }

    /// Whether a leader was elected in a period, or just before it.
    fn has_election(&self, period: &Range<u64>) -> bool {
        let period = period.start.saturating_sub(self.timing.response())..period.end;
        let mut elections = self.health.terms.values().filter_map(|term| term.elected);
        elections.any(|(_, at_ns)| period.contains(&at_ns))
    }

    /// Whether no leader was elected during a request or just before it, and no group has had an outage.
    fn has_stable_leader(&self, event: &Event) -> bool {
        let period = guarantees::period_of(event);
        // A leader whose lease has expired rejects proposals, and may accept the next one after it has rejected a predecessor.
        let mut outages = self.outages.iter().flat_map(|group| &group.periods);
        !self.has_election(&period) && !outages.any(|outage| overlap(outage, &period))
    }

    fn late_response(&self, history: &History) -> Option<String> {
        let mut requests = history.events.iter().chain(&history.forks);
        let event = requests.find(|event| has_timed_out(event) && self.must_get_response(event))?;
        let (stream, op, at_ms) = (&event.stream, &event.op, event.invoked.ns / MS);
        let (node, limit) = (node_name(event.node), self.shape.config.http.request_deadline);
        Some(format!(
            "{stream}: at {at_ms} ms, {node} did not respond to {op:?} within {limit:?}"
        ))
    }

    fn late_failover(&self) -> Option<String> {
        let mut groups = self.outages.iter().enumerate();
        groups.find_map(|(group, outages)| outages.failovers.iter().find_map(|it| it.violation(group)))
    }

    fn late_catch_up(&self) -> Option<String> {
        let late = self.impairments.stragglers.first()?;
        let (node, healed_ms, deadline_ms) = (late.node, late.healed_ns / MS, late.deadline_ns / MS);
        Some(format!(
            "the fault of n{node} was healed at {healed_ms} ms, but it had not caught up at {deadline_ms} ms"
        ))
    }
}
