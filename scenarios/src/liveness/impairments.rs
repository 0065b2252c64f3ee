//! Which nodes are impaired, and for how long.
//!
//! A node is *impaired* from a fault until the fault is healed, the settling time has passed, and the node has caught up. It must have
//! caught up once the cluster has been free of faults for a fixed time. The other nodes are *healthy*. Only a fault or an exit impairs a
//! node, so no misbehaviour of a running node excuses a failed request.

use std::collections::BTreeSet;
use std::ops::Range;

use sim::cluster::{Condition, Exemption, Exit, Health, NodeState, Shape};
use sim::fault::{Fault, Target};

use super::timing::{MS, OBSERVATION, Timing};
use crate::fault_scope::{Kind, Scope, healed_ns, scope};

/// The settling time after a fault of the clocks, the object store or the index.
const SETTLING: u64 = 5000 * MS;

/// How long a node keeps a promise that it has made with longer timeouts.
const LONG_PROMISE: u64 = 10_000 * MS;

pub(super) fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start <= other.end && other.start <= one.end
}

pub(super) fn any_overlaps<'a>(periods: impl IntoIterator<Item = &'a Range<u64>>, period: &Range<u64>) -> bool {
    periods.into_iter().any(|it| overlap(it, period))
}

/// The first observation from this time on at which a node had caught up.
fn caught_up_ns(health: &Health, node: u32, from_ns: u64) -> u64 {
    let states = health.nodes.get(&node).map_or(&[][..], Vec::as_slice);
    let later = &states[states.partition_point(|(at_ns, _)| *at_ns < from_ns)..];
    let first = later.iter().find(|(_, state)| *state == NodeState::CaughtUp);
    first.map_or(u64::MAX, |(at_ns, _)| *at_ns)
}

/// Whether a machine has run a node up to this time. A spare one may never do so.
fn has_run_by(health: &Health, node: u32, at_ns: u64) -> bool {
    let mut states = health.nodes.get(&node).into_iter().flatten();
    states
        .find(|(_, state)| *state != NodeState::Down)
        .is_some_and(|(first_ns, _)| *first_ns <= at_ns)
}

/// A period in which a node is impaired.
#[derive(Clone, Debug)]
pub(super) struct Impairment {
    pub(super) node: u32,
    pub(super) kind: Kind,
    pub(super) period: Range<u64>,
    pub(super) healed_ns: u64,
    /// Whether it still applied at the last observation.
    is_ongoing: bool,
}

impl Impairment {
    /// Whether the node stays down or out of the cluster, and the others have had time to notice that.
    pub(super) fn has_departed(&self, at_ns: u64) -> bool {
        let is_gone = matches!(self.kind, Kind::Stopped | Kind::Crashed | Kind::Absent);
        is_gone && self.is_ongoing && self.period.start + SETTLING < at_ns
    }
}

/// A node that has not caught up in time.
#[derive(Debug)]
pub(super) struct Straggler {
    pub(super) node: u32,
    pub(super) healed_ns: u64,
    pub(super) deadline_ns: u64,
}

/// The periods in which faults can have an effect, including the settling time.
#[derive(Debug, Default)]
pub(super) struct Impairments {
    pub(super) nodes: Vec<Impairment>,
    /// Nodes that their clients cannot use.
    pub(super) clients: Vec<(u32, Range<u64>)>,
    pub(super) clocks: Vec<Range<u64>>,
    pub(super) object_store: Vec<Range<u64>>,
    pub(super) slow_indexes: Vec<Range<u64>>,
    /// Any node may be affected, for this reason.
    pub(super) cluster: Vec<(Range<u64>, Exemption)>,
    pub(super) quorum_losses: Vec<Range<u64>>,
    /// When the first record was corrupted.
    pub(super) corrupt_from_ns: Option<u64>,
    /// When an operator first gave an order that may transfer leadership.
    pub(super) ordered_from_ns: Option<u64>,
    pub(super) stragglers: Vec<Straggler>,
    /// The periods in which anything may delay catch-up or an election, by their beginning. No running node can extend them.
    disturbances: Vec<Range<u64>>,
    /// The time of the last observation.
    observed_ns: u64,
}

impl Impairments {
    /// The faults have resolved targets. Nothing is guaranteed from `until_ns` on.
    pub(super) fn of(faults: &[(u64, Fault)], health: &Health, shape: &Shape, timing: &Timing, until_ns: u64) -> Self {
        let last_states = health.nodes.values().filter_map(|states| states.last());
        let mut all = Self {
            observed_ns: last_states.map(|(at_ns, _)| *at_ns).max().unwrap_or(0),
            ..Self::default()
        };
        let mut faults = [faults, &health.actions].concat();
        faults.sort_by_key(|(at_ns, _)| *at_ns);
        for (number, (at_ns, fault)) in faults.iter().enumerate() {
            all.add_fault(*at_ns, fault, &faults[number + 1..], timing);
        }
        all.add_observations(health, timing);
        all.cluster.push((until_ns..u64::MAX, Exemption::RequestAfterDataLoss));
        // A single node has no peers to be cut off from.
        let has_effect = |kind| shape.nodes > 1 || !matches!(kind, Kind::Partitioned | Kind::PeerLinks);
        all.nodes
            .retain(|it| has_effect(it.kind) && has_run_by(health, it.node, it.period.end));

        let of_nodes = all.nodes.iter().map(|it| &it.period);
        let of_cluster = all.cluster.iter().map(|(period, _)| period);
        let others = all.object_store.iter().chain(&all.slow_indexes);
        all.disturbances = of_nodes.chain(of_cluster).chain(others).cloned().collect();
        all.disturbances.sort_by_key(|period| period.start);
        all.add_catch_up(health, timing);
        all.add_quorum_losses(health);
        all
    }

    fn add_node(&mut self, node: u32, kind: Kind, fault: Range<u64>, timing: &Timing) {
        let settling = timing.settling(kind, fault.end - fault.start);
        self.nodes.push(Impairment {
            node,
            kind,
            period: fault.start..fault.end.saturating_add(settling),
            healed_ns: fault.end,
            is_ongoing: fault.end > self.observed_ns,
        });
    }

    fn add_fault(&mut self, at_ns: u64, fault: &Fault, later: &[(u64, Fault)], timing: &Timing) {
        let lasts = |node| at_ns..healed_ns(fault, at_ns, node, later);
        let period = || at_ns..lasts(None).end.saturating_add(SETTLING);
        match scope(fault) {
            Scope::Nothing | Scope::Downtime => {}
            Scope::Operation => self.ordered_from_ns = self.ordered_from_ns.or(Some(at_ns)),
            Scope::Nodes(target, kind) => {
                for node in target.ids() {
                    self.add_node(*node, kind, lasts(Some(*node)), timing);
                }
            }
            Scope::Clients(target) => {
                let fault = lasts(None);
                let end = fault
                    .end
                    .saturating_add(timing.settling(Kind::PeerLinks, fault.end - at_ns));
                self.clients.extend(target.ids().iter().map(|node| (*node, at_ns..end)));
            }
            Scope::Background => self.slow_indexes.push(period()),
            Scope::Records(Target::Nodes(ids)) if ids.is_empty() => {}
            Scope::Records(_) => self.corrupt_from_ns = self.corrupt_from_ns.or(Some(at_ns)),
            Scope::Clocks => self.clocks.push(period()),
            Scope::ObjectStore => self.object_store.push(period()),
            Scope::RestOfRun => self.cluster.push((at_ns..u64::MAX, Exemption::RequestAfterDataLoss)),
        }
    }

    fn add_observations(&mut self, health: &Health, timing: &Timing) {
        for Range { start, end } in &health.rollbacks {
            self.cluster
                .push((*start..end + OBSERVATION, Exemption::RequestAfterDataLoss));
        }
        for downtime in &health.downtimes {
            let kind = match downtime.exit {
                Exit::Shutdown => Kind::Stopped,
                Exit::Crash => Kind::Crashed,
                Exit::PowerLoss => Kind::Unreachable,
            };
            self.add_node(downtime.node, kind, downtime.from_ns..downtime.until_ns, timing);
        }
        for ((node, condition), periods) in &health.conditions {
            for Range { start, end } in periods.iter().cloned() {
                let period = start..end + OBSERVATION;
                match condition {
                    Condition::Absent => self.add_node(*node, Kind::Absent, period, timing),
                    Condition::DiskFault => self.add_node(*node, Kind::Degraded, period, timing),
                    Condition::Misconfigured => {
                        let exemption = Exemption::RequestDuringMisconfiguration;
                        self.cluster.push((start..end + LONG_PROMISE, exemption));
                    }
                }
            }
        }
    }

    /// Extends each impairment until its node has caught up and votes, or should have.
    fn add_catch_up(&mut self, health: &Health, timing: &Timing) {
        for position in 0..self.nodes.len() {
            let impairment = &self.nodes[position];
            let (node, period, healed_ns) = (impairment.node, &impairment.period, impairment.healed_ns);
            let deadline_ns = self.catch_up_deadline(health, period, timing);
            let voting_ns = caught_up_ns(health, node, healed_ns).saturating_add(timing.first_vote());
            let caught_up_ns = caught_up_ns(health, node, period.end);
            if caught_up_ns > deadline_ns {
                self.stragglers.push(Straggler {
                    node,
                    healed_ns,
                    deadline_ns,
                });
            }
            self.nodes[position].period.end = voting_ns
                .max(caught_up_ns)
                .min(deadline_ns.saturating_add(timing.first_vote()));
        }
    }

    /// By when a node must have caught up after a period of faults. If any group has begun an election since, it may wait for that.
    fn catch_up_deadline(&self, health: &Health, faults: &Range<u64>, timing: &Timing) -> u64 {
        let deadline_ns = self.quiet_for(timing.catch_up(), faults.end);
        let mut terms = health.terms.values();
        match terms.any(|term| (faults.start..deadline_ns).contains(&term.began_ns)) {
            true => self.quiet_for(timing.catch_up() + timing.elections(), faults.end),
            false => deadline_ns,
        }
    }

    /// When a node has caught up with an outage that ended at this time, or should have. That takes a second observation.
    pub(super) fn caught_up_after(&self, health: &Health, node: u32, end_ns: u64, timing: &Timing) -> u64 {
        caught_up_ns(health, node, end_ns.saturating_add(OBSERVATION)).min(self.quiet_for(timing.catch_up(), end_ns))
    }

    /// The end of the first period of this length that begins at `from_ns` or later, and is free of faults.
    pub(super) fn quiet_for(&self, length: u64, mut from_ns: u64) -> u64 {
        for period in &self.disturbances {
            if period.start < from_ns.saturating_add(length) {
                from_ns = from_ns.max(period.end);
            }
        }
        from_ns.saturating_add(length)
    }

    fn add_quorum_losses(&mut self, health: &Health) {
        // A set may have been in force until the next observation.
        let mut sets = Vec::new();
        for (set, periods) in &health.voters {
            sets.extend(periods.iter().map(|it| (set, it.start..it.end + OBSERVATION)));
        }
        let of_nodes = self.nodes.iter().map(|it| &it.period);
        let periods = of_nodes.chain(sets.iter().map(|(_, period)| period));
        let bounds: BTreeSet<u64> = periods.flat_map(|it| [it.start, it.end]).collect();
        for pair in Vec::from_iter(bounds).windows(2) {
            let impaired = self.nodes.iter().filter(|it| it.period.contains(&pair[0]));
            let impaired: BTreeSet<u32> = impaired.map(|it| it.node).collect();
            let mut in_force = sets.iter().filter(|(_, period)| period.contains(&pair[0])).peekable();
            let is_lost = |set: &[u32]| 2 * set.iter().filter(|node| impaired.contains(node)).count() >= set.len();
            // Without a running node, no set is observed.
            if in_force.peek().is_none() || in_force.any(|(set, _)| is_lost(set)) {
                match self.quorum_losses.last_mut() {
                    Some(last) if last.end == pair[0] => last.end = pair[1],
                    _ => self.quorum_losses.push(pair[0]..pair[1]),
                }
            }
        }
    }

    /// The periods in which no quorum is known to be healthy.
    pub(super) fn without_quorum(&self) -> impl Iterator<Item = &Range<u64>> {
        self.cluster.iter().map(|(period, _)| period).chain(&self.quorum_losses)
    }

    /// The impairments of any node that overlap a period.
    pub(super) fn during(&self, period: Range<u64>) -> impl Iterator<Item = &Impairment> {
        self.nodes.iter().filter(move |it| overlap(&it.period, &period))
    }
}
