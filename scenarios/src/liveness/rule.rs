//! The rule of all liveness checks: progress is *due* in a period if nothing that it needs was impaired in that period.
//!
//! A check states its [`Needs`]. If progress is not due, the rule names the obstacle, which is counted as an exemption
//! if the check has failed.

use std::ops::Range;

use sim::cluster::{Exemption, NodeState};

use super::Liveness;
use super::impairments::{Impairment, any_overlaps, overlap};
use super::outages::Outages;
use super::timing::MS;
use crate::fault_scope::Kind;
use crate::finding::nanos;
use crate::needs::{CLEANUP, Groups, Needs, Nodes};
use crate::transport::DEADLINE;

/// The longest pause between two attempts to repair a record.
const REPAIR_BACKOFF: u64 = 8000 * MS;

/// The obstacles that are no faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transitions {
    /// The periods in which an admin operation or a procedure was unfinished.
    operations: Vec<Range<u64>>,
}

impl Transitions {
    /// Adds an observation. `between` begins with the previous one.
    pub(crate) fn observe(&mut self, between: Range<u64>, has_operation: bool) {
        match self.operations.last_mut() {
            _ if !has_operation => {}
            Some(last) if last.end == between.start => last.end = between.end,
            _ => self.operations.push(between),
        }
    }

    /// The part of the rule that concerns them. It is cheap enough to be polled.
    pub(crate) fn is_due(&self, needs: Needs, period: &Range<u64>) -> Result<(), Exemption> {
        // Nodes learn of the end of an operation one by one, and leadership is rebalanced afterwards.
        let settled = period.start.saturating_sub(CLEANUP)..period.end;
        let is_operating = needs.no_operation && any_overlaps(&self.operations, &settled);
        unless(is_operating, Exemption::SlowOperation)
    }
}

pub(super) fn unless(applies: bool, exemption: Exemption) -> Result<(), Exemption> {
    if applies { Err(exemption) } else { Ok(()) }
}

impl Liveness {
    /// Checks that progress is due throughout a period.
    ///
    /// # Errors
    /// The obstacle.
    pub(crate) fn is_due(&self, needs: Needs, period: &Range<u64>) -> Result<(), Exemption> {
        let all = &self.impairments;
        self.check_nodes(needs.nodes, period)?;
        if needs.repairs {
            self.check_repairs(needs.nodes, period)?;
        }
        let has_quorum = matches!(needs.groups, Groups::None) || !any_overlaps(&all.quorum_losses, period);
        unless(!has_quorum, Exemption::RequestWithoutQuorum)?;
        match needs.groups {
            Groups::None => {}
            Groups::One(group) => self.check_leader(&self.outages[group], needs.nodes, period)?,
            Groups::All(settling) => self.check_all_leaders(settling, needs.nodes, period)?,
        }
        let lacks_store = needs.object_store && any_overlaps(&all.object_store, period);
        unless(lacks_store, Exemption::RequestNeedsObjectStore)?;
        let lacks_clocks = needs.clocks && any_overlaps(&all.clocks, period);
        unless(lacks_clocks, Exemption::RequestNeedsClocks)?;
        let near = period.start..period.end.saturating_add(self.timing.response());
        let has_election = needs.no_election && self.has_election(&near);
        unless(has_election, Exemption::RequestWithoutLeader)?;
        let is_corrupt = needs.no_corruption && all.corrupt_from_ns.is_some_and(|at_ns| at_ns < period.end);
        unless(is_corrupt, Exemption::RequestNeedsRepair)?;
        self.transitions.is_due(needs, period)
    }

    pub(super) fn check_nodes(&self, nodes: Nodes, period: &Range<u64>) -> Result<(), Exemption> {
        let all = &self.impairments;
        if let Some((_, exemption)) = all.cluster.iter().find(|(it, _)| overlap(it, period)) {
            return Err(*exemption);
        }
        let is_needed = |id| match nodes {
            Nodes::Local(node) | Nodes::One(node) => node == id,
            Nodes::Running | Nodes::Every => true,
        };
        let matters = |it: &&Impairment| match nodes {
            Nodes::Local(_) => !matches!(it.kind, Kind::Partitioned | Kind::PeerLinks),
            Nodes::Running => !it.has_departed(period.start),
            Nodes::One(_) | Nodes::Every => true,
        };
        let needed = all.during(period.clone()).filter(|it| is_needed(it.node));
        let impaired = Vec::from_iter(needed.filter(matters));
        let is_absent = impaired.iter().any(|it| it.kind == Kind::Absent);
        unless(is_absent, Exemption::RequestToSpareNode)?;
        let mut muted = all.clients.iter().filter(|(_, it)| overlap(it, period));
        let is_muted = muted.any(|(id, _)| is_needed(*id) || self.is_redirected());
        // A slow index delays no request, but what nodes do in the background.
        let is_slow = matches!(nodes, Nodes::Every) && any_overlaps(&all.slow_indexes, period);
        let is_impaired = is_muted || is_slow || !impaired.is_empty();
        unless(is_impaired, Exemption::RequestToImpairedNode)
    }

    pub(super) fn check_repairs(&self, nodes: Nodes, period: &Range<u64>) -> Result<(), Exemption> {
        let Some(from_ns) = self.impairments.corrupt_from_ns.filter(|at_ns| *at_ns < period.end) else {
            return Ok(());
        };
        let attempts = period.start.saturating_sub(REPAIR_BACKOFF).max(from_ns)..period.end;
        // No record is corrupted unless a healthy node has a copy, and a client that retries reaches it in the end.
        let is_replaceable = |it: &Impairment| matches!(nodes, Nodes::Running) && it.has_departed(attempts.start);
        let mut impaired = self.impairments.during(attempts.clone());
        unless(impaired.any(|it| !is_replaceable(it)), Exemption::RequestNeedsRepair)
    }

    /// Checks that no group has had an outage in a period, or within `settling` before it.
    fn check_all_leaders(&self, settling: u64, nodes: Nodes, period: &Range<u64>) -> Result<(), Exemption> {
        let settled = period.start.saturating_sub(settling)..period.end;
        let mut outages = self.outages.iter().flat_map(Outages::all);
        let is_affected = outages.any(|outage| overlap(outage, &settled) || self.affects(outage, nodes, period));
        unless(is_affected, Exemption::RequestAcrossGroups)
    }

    /// Checks that a request to one group finds its leader in time.
    fn check_leader(&self, group: &Outages, nodes: Nodes, period: &Range<u64>) -> Result<(), Exemption> {
        let has_outage = group.periods.iter().any(|outage| self.affects(outage, nodes, period));
        unless(has_outage, Exemption::RequestWithoutLeader)?;
        let mut from_ns = period.start;
        let failovers = group.failovers.iter();
        for failover in failovers.filter(|it| self.affects(&it.period, nodes, period)) {
            // Once the followers know that the leader's process has ended, requests wait for the election, unless they
            // are redirected.
            let waits = matches!(failover.kind, Kind::Stopped | Kind::Crashed)
                && self.timing.refuses_connections
                && !self.is_redirected();
            let is_early = period.start <= failover.period.start + self.timing.slack;
            unless(!waits || is_early, Exemption::RequestDuringFailover)?;
            from_ns = from_ns.max(failover.period.end);
        }
        // The request may time out during the election.
        let timeout_ns = period.start + nanos(DEADLINE).min(self.request_deadline());
        unless(
            from_ns > period.start && from_ns.saturating_add(self.timing.response()) >= timeout_ns,
            Exemption::RequestDuringFailover,
        )
    }

    /// Whether an outage, which lasts for each node until it has caught up, overlaps a period.
    fn affects(&self, outage: &Range<u64>, nodes: Nodes, period: &Range<u64>) -> bool {
        let (all, health) = (&self.impairments, &self.health);
        let is_behind = |node| period.start <= all.caught_up_after(health, node, outage.end, &self.timing);
        let is_up = |states: &[(u64, NodeState)]| states.last().is_some_and(|(_, state)| *state != NodeState::Down);
        outage.start <= period.end
            && match nodes {
                Nodes::Local(node) | Nodes::One(node) => is_behind(node),
                // A node that stays down never catches up.
                Nodes::Running | Nodes::Every => health.nodes.iter().any(|(id, seen)| is_up(seen) && is_behind(*id)),
            }
    }
}
