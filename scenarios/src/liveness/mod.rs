//! Liveness during faults: which requests must succeed and how soon, and whether failed leaders are replaced in time.
//!
//! A request has a [`Guarantee`] if, while it is in flight, its node is healthy, and each group that it needs has a healthy quorum and a
//! healthy leader.
//!
//! | file | contents |
//! |---|---|
//! | `impairments` | which nodes a fault impairs, and for how long |
//! | `outages` | when a group has no healthy leader |
//! | `timing` | the time limits |

mod impairments;
mod outages;
#[cfg(test)]
mod tests;
mod timing;

use std::ops::Range;

use jepsen::checker::availability_during_faults::{self, Guarantee};
use jepsen::checker::pipelined_append_acceptance;
use jepsen::context::Context;
use jepsen::history::{Append, Ending, Event, History, Op, Refusal};
use jepsen::verdict::{CheckResult, Verdict};
use jepsen::workload::LONG;
use net::serve::ClientOptions;
use node::config::{ColdBackend, WriteRouting};
use node::stream::{StreamName, group_of};
use sim::cluster::{Exemption, Health, Shape};
use sim::fault::Fault;

use self::impairments::{Impairments, Kind, NETWORK_SETTLING, caught_up_ns, overlap};
use self::outages::Outages;
pub(crate) use self::timing::Timing;
use self::timing::{MS, nanos};
use crate::execution::DEADLINE;

/// The name of the property that a failed leader is replaced within the documented time.
const FAILOVER_TIME: &str = "failover-time";

/// The interval of observations. A node has caught up with an outage only at the second observation after its end.
const OBSERVATION: u64 = 400 * MS;

/// The guarantees of a finished run.
pub(crate) struct Liveness {
    shape: Shape,
    timing: Timing,
    health: Health,
    impairments: Impairments,
    /// By group.
    outages: Vec<Outages>,
    /// The node that serves all clients of a cluster that begins with one.
    only_node: Option<u32>,
}

impl Liveness {
    /// Nothing is guaranteed from `until_ns` on.
    pub(crate) fn new(shape: &Shape, timing: Timing, faults: &[(u64, Fault)], health: Health, until_ns: u64) -> Self {
        let voters = if shape.begins_alone { 1 } else { shape.nodes };
        let mut impairments = Impairments::of(faults, &health, voters, &timing);
        impairments.cluster.push(until_ns..u64::MAX);
        let outages = (0..shape.groups).map(|group| Outages::of(group, voters, &health, &impairments, &timing));
        Self {
            outages: outages.collect(),
            only_node: shape.begins_alone.then_some(1),
            shape: shape.clone(),
            timing,
            health,
            impairments,
        }
    }

    /// The results of `availability-during-faults`, `pipelined-append-acceptance` and `failover-time`.
    pub(crate) fn check(&self, history: &History, first_fault_ns: u64, context: &Context) -> [CheckResult; 3] {
        let guarantee = |event: &Event| self.guarantee(event);
        let available = availability_during_faults::check_in(history, first_fault_ns, context, guarantee);
        let accepted = pipelined_append_acceptance::check(history, |event| self.has_stable_leader(event));
        [
            (FAILOVER_TIME, self.check_failovers()),
            (availability_during_faults::NAME, available),
            (pipelined_append_acceptance::NAME, accepted),
        ]
        .map(|(name, verdict)| CheckResult {
            law: name.into(),
            verdict,
        })
    }

    /// Whether no leader was elected during a request or just before it, and no fault may have lost data.
    fn has_stable_leader(&self, event: &Event) -> bool {
        let end_ns = event.returned.map_or(u64::MAX, |at| at.ns);
        let period = event.invoked.ns.saturating_sub(self.timing.response())..end_ns;
        let mut elections = self.health.terms.values().filter_map(|term| term.elected);
        !elections.any(|(_, at_ns)| period.contains(&at_ns))
            && !self.impairments.cluster.iter().any(|fault| overlap(fault, &period))
    }

    fn check_failovers(&self) -> Verdict {
        let mut groups = self.outages.iter().enumerate();
        let violation = groups.find_map(|(group, outages)| outages.failovers.iter().find_map(|it| it.violation(group)));
        violation.map_or(Verdict::Holds, |because| Verdict::broken(FAILOVER_TIME, because, []))
    }

    /// How many failovers had a time limit.
    pub(crate) fn failovers(&self) -> u64 {
        self.outages.iter().map(|outages| outages.failovers.len() as u64).sum()
    }

    /// The exemption that is specific to spread clusters, if a request has needed one.
    pub(crate) fn placement_exemption(&self, event: &Event) -> Option<Exemption> {
        let node = self.node_of(event);
        if self.shape.begins_spare(node) {
            return Some(Exemption::RequestToSpareNode);
        }
        let period = event.invoked.ns..event.returned?.ns;
        let is_late = period.end > period.start + self.timing.response();
        if is_late && self.may_wait_for_count(event, &period) {
            return Some(Exemption::QuotaCount);
        }
        (is_late && self.may_ask_impaired_replica(event, node, &period)).then_some(Exemption::ReadDetour)
    }

    fn node_of(&self, event: &Event) -> u32 {
        self.only_node.unwrap_or(event.node as u32 + 1)
    }

    /// What a request is entitled to.
    pub(crate) fn guarantee(&self, event: &Event) -> Guarantee {
        let Some(returned) = event.returned else {
            return Guarantee::None;
        };
        let period = event.invoked.ns..returned.ns;
        let node = self.node_of(event);
        if self.shape.begins_spare(node) {
            // Another node has served it.
            return Guarantee::None;
        }
        // A local read from an offset that the replica lacks waits for the leader. In a spread cluster the replica may be on another node.
        let is_local = matches!(&event.op, Op::Read(read) if read.local && read.live.is_none() && read.from == "-1");
        let is_local = is_local && (!self.shape.is_spread() || self.only_node.is_some());
        let affects = |kind| !is_local || !matches!(kind, Kind::Partitioned | Kind::PeerLinks);
        let mut impairments = self.impairments.during(period.clone());
        if impairments.any(|it| it.node == node && affects(it.kind)) || self.may_be_stale_connection(event, node) {
            return Guarantee::None;
        }
        if self.impairments.cluster.iter().any(|fault| overlap(fault, &period)) {
            return Guarantee::None;
        }
        match self.only_group(event) {
            Some(_) if self.needs_faulty_storage(event, &period) => Guarantee::None,
            Some(_) if is_local => Guarantee::Response,
            Some(group) => self.guarantee_in(group, event, node, &period),
            None if self.is_undisturbed(event, node, &period) => Guarantee::Response,
            None => Guarantee::None,
        }
    }

    /// The group of a request that needs no other. Creations, deletions, forks, snapshots and buckets may need any.
    fn only_group(&self, event: &Event) -> Option<&Outages> {
        let is_plain = match &event.op {
            Op::Append(_) | Op::Head => true,
            Op::Read(read) => !read.bootstrap,
            _ => false,
        };
        if !is_plain || event.stream.starts_with("tree-") || event.stream.contains('/') {
            return None;
        }
        let name = StreamName::flat(&event.stream).ok()?;
        self.outages.get(group_of(&name, self.shape.groups).0 as usize)
    }

    fn guarantee_in(&self, group: &Outages, event: &Event, node: u32, period: &Range<u64>) -> Guarantee {
        if group.periods.iter().any(|outage| self.affects(outage, node, period)) {
            return Guarantee::None;
        }
        let mut from_ns = period.start;
        for failover in &group.failovers {
            // Once the followers know that the leader's process has ended, requests wait for the election, unless they are redirected.
            let waits = matches!(failover.kind, Kind::Stopped | Kind::Crashed)
                && self.timing.refuses_connections
                && self.shape.config.http.write_routing == WriteRouting::Forward;
            let Range { start, end } = failover.period;
            if !self.affects(&failover.period, node, period) {
                continue;
            }
            if !waits || period.start <= start + self.timing.slack {
                return Guarantee::None;
            }
            from_ns = from_ns.max(end);
        }
        let by_ns = from_ns.saturating_add(self.timing.response());
        let is_small = match &event.op {
            Op::Read(read) => {
                let bytes = event.seen().map_or(0, |(_, seen)| seen.bytes);
                read.live.is_none() && !self.is_tiered() && bytes <= u64::from(LONG)
            }
            Op::Append(append) => !self.may_be_uploaded(append) && !self.may_wait_for_count(event, period),
            _ => true,
        };
        match (by_ns < period.start + nanos(DEADLINE), from_ns > period.start) {
            (true, _) if is_small && !self.may_ask_impaired_replica(event, node, period) => {
                Guarantee::ResponseBy(by_ns)
            }
            // The client may time out during the election.
            (false, true) => Guarantee::None,
            _ => Guarantee::Response,
        }
    }

    /// Whether an append may have to count its quota in a group whose replica is on an impaired node. All simulated access rules
    /// have a quota for these streams.
    fn may_wait_for_count(&self, event: &Event, period: &Range<u64>) -> bool {
        matches!(event.op, Op::Append(_))
            && self.shape.is_spread()
            && self.shape.config.access.has_rules()
            && self.impairments.during(period.clone()).next().is_some()
    }

    /// A node without a replica reads from one in its zone first. One that is slow or silent delays queries until they are hedged.
    fn may_ask_impaired_replica(&self, event: &Event, node: u32, period: &Range<u64>) -> bool {
        let zone = self.shape.zone_of(node);
        let refuses = |kind| matches!(kind, Kind::Stopped | Kind::Crashed) && self.timing.refuses_connections;
        let mut impaired = self.impairments.during(period.clone());
        zone.is_some()
            && self.shape.is_spread()
            && !matches!(event.op, Op::Append(_))
            && impaired.any(|it| self.shape.zone_of(it.node) == zone && !refuses(it.kind))
    }

    /// Whether an outage, which lasts for each node until it has caught up, overlaps a request to this node.
    fn affects(&self, outage: &Range<u64>, node: u32, period: &Range<u64>) -> bool {
        outage.start <= period.end
            && period.start <= caught_up_ns(&self.health, node, outage.end.saturating_add(OBSERVATION))
    }

    /// Whether no group, clock or object store had a fault. An interrupted request that needs several groups can block others until it is
    /// cleaned up, so outages have a settling time here.
    fn is_undisturbed(&self, event: &Event, node: u32, period: &Range<u64>) -> bool {
        let settled = period.start.saturating_sub(NETWORK_SETTLING)..period.end;
        let is_available = |group: &Outages| {
            let mut outages = group.periods.iter().chain(group.failovers.iter().map(|it| &it.period));
            !outages.any(|outage| overlap(outage, &settled) || self.affects(outage, node, period))
        };
        // The deadlines of forks and uploads, and the grace period of objects, depend on the wall clock.
        let needs_clocks = self.is_tiered() || !matches!(&event.op, Op::Create(_) | Op::Delete | Op::Bucket(_));
        let clocks = self.impairments.clocks.iter().filter(|_| needs_clocks);
        let mut others = clocks.chain(&self.impairments.object_store);
        self.outages.iter().all(is_available) && !others.any(|fault| overlap(fault, period))
    }

    fn is_tiered(&self) -> bool {
        self.shape.config.cold.backend == ColdBackend::S3
    }

    /// Whether the leader may upload the body before it proposes the append. A body is at most twice as long as its record.
    fn may_be_uploaded(&self, append: &Append) -> bool {
        let threshold = self.shape.config.cold.reference;
        self.is_tiered() && (append.len >= LONG || (1..=2 * u64::from(append.len)).contains(&threshold))
    }

    /// Whether a request may depend on a faulty object store, or on the grace period of objects while clocks are wrong.
    fn needs_faulty_storage(&self, event: &Event, period: &Range<u64>) -> bool {
        let is_faulty = |faults: &[Range<u64>]| faults.iter().any(|fault| overlap(fault, period));
        let needs_store = match (&event.op, &event.ending) {
            (Op::Head, _) => false,
            // Appends are rejected once too much data waits to be tiered.
            (Op::Append(_), Ending::Refused(Refusal::Unavailable { code })) if code == "backpressure" => true,
            (Op::Append(append), _) => self.may_be_uploaded(append),
            _ => true,
        };
        self.is_tiered()
            && needs_store
            && (is_faulty(&self.impairments.object_store) || is_faulty(&self.impairments.clocks))
    }

    /// Whether a request may have failed on a pooled connection that was lost while it was idle.
    fn may_be_stale_connection(&self, event: &Event, node: u32) -> bool {
        if !matches!(&event.ending, Ending::Unknown(why) if why.starts_with("connection error")) {
            return false;
        }
        let is_redirected = self.shape.config.http.write_routing == WriteRouting::Redirect;
        let idle_ns = nanos(ClientOptions::default().idle_patience);
        let idle = event.invoked.ns.saturating_sub(idle_ns)..event.invoked.ns;
        self.impairments.during(idle).any(|it| is_redirected || it.node == node)
    }
}
