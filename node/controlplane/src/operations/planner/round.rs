//! One round of the planner: the rules by which moves begin, the most urgent first.
//!
//! A move for zones lowers the number of pairs of voters that share one. A move for balance does not raise that number, and lowers the
//! sum of the squared numbers of replicas of the nodes. So moves come to an end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use node_membership::cluster::roster::{Move, MoveReason, Role, Roster};
use node_model::ids::{GroupId, NodeId};
use node_policy::config::VOTERS_DEFAULT;
use node_policy::decision_row::DecisionRow;
use storage::disk::Space;

use super::facts::{Facts, is_settled};

/// How many moves begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// A node receives one replica at a time.
    OnePerNode,
    /// All that are needed, and none for balance: for a forecast.
    AtOnce,
}

/// Where a replica can go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Node(NodeId),
    /// The best nodes are receiving other replicas, or are briefly unreachable.
    Later,
    /// All nodes that lack the group are unreachable or full.
    Blocked,
    /// Every active storage node has the group.
    Nowhere,
}

pub(super) struct Round<'a> {
    roster: &'a mut Roster,
    facts: &'a Facts,
    pace: Pace,
    /// The number of replicas of each node that takes any, once all moves have finished.
    loads: BTreeMap<NodeId, usize>,
    /// The disk space that the moves of this round leave.
    space: BTreeMap<NodeId, Space>,
    receiving: BTreeSet<NodeId>,
    /// The groups that serve, have the members that the roster names, and have no move.
    settled: BTreeSet<GroupId>,
}

impl<'a> Round<'a> {
    pub(super) fn new(roster: &'a mut Roster, facts: &'a Facts, pace: Pace) -> Self {
        let takers = roster.nodes.iter().filter(|(_, node)| node.takes_replicas());
        let mut loads: BTreeMap<NodeId, usize> = takers.map(|(number, _)| (*number, 0)).collect();
        let groups = roster.placement.iter().flat_map(|placement| &placement.groups);
        for node in groups.flat_map(|group| &group.voters) {
            loads.entry(*node).and_modify(|load| *load += 1);
        }
        // A group without a quorum sends nothing, however long its move lasts.
        let sending = roster.moves().filter(|(number, _)| facts.has_quorum(roster, *number));
        let is_at_rest = |number: &GroupId| {
            let has_no_move = roster.placement_of(*number).is_some_and(|it| it.moving.is_none());
            has_no_move && is_settled(roster, facts, *number)
        };
        Self {
            receiving: sending.filter_map(|(_, moving)| moving.to).collect(),
            settled: facts.group_ids().filter(is_at_rest).collect(),
            space: facts.space.clone(),
            loads,
            roster,
            facts,
            pace,
        }
    }

    pub(super) fn run(mut self) {
        for number in self.facts.group_ids() {
            if let Some(repair) = self.repair(number) {
                self.begin(number, repair);
                // The lost node may return, without replicas.
                self.roster.set_balancing(true);
            }
        }
        self.apply(Self::resize);
        self.apply(Self::evacuate);
        if self.roster.holds_optional_moves() {
            return;
        }
        self.apply(Self::spread);
        let is_balancing = self.roster.placement.as_ref().is_some_and(|it| it.is_balancing);
        if is_balancing && self.pace == Pace::OnePerNode && !self.facts.is_growing {
            while let Some((number, change)) = self.balance() {
                self.begin(number, change);
            }
            self.roster.set_balancing(!self.is_final());
        }
    }

    /// Applies a rule to each settled group.
    fn apply(&mut self, rule: fn(&Self, GroupId) -> Option<Move>) {
        for number in self.settled.clone() {
            if let Some(change) = rule(self, number) {
                self.begin(number, change);
            }
        }
    }

    /// Replaces a replica on a lost node. Without a quorum or another node, that cannot help, and the node keeps its place.
    fn repair(&self, number: GroupId) -> Option<Move> {
        let placed = self.roster.placement_of(number).filter(|it| it.moving.is_none())?;
        let mut lost = placed
            .voters
            .iter()
            .filter(|node| self.facts.is_lost(self.roster, **node));
        let repair = lost.find_map(|&from| {
            let is_removed = !self.roster.nodes.contains_key(&from);
            let to = match self.target(number, Some(from)) {
                _ if placed.voters.len() > self.roster.voters => None,
                Target::Node(to) => Some(to),
                Target::Blocked | Target::Nowhere if is_removed => None,
                _ => return None,
            };
            Some(change(Some(from), to, MoveReason::Repair))
        });
        repair.filter(|_| self.facts.is_available(self.roster, number))
    }

    /// Adds or removes a replica, towards the wanted number of voters.
    fn resize(&self, number: GroupId) -> Option<Move> {
        let voters = self.voters(number);
        if voters.len() < self.roster.voters {
            let to = self.target(number, None).node()?;
            return Some(change(None, Some(to), MoveReason::Voters));
        }
        if voters.len() == self.roster.voters {
            return None;
        }
        let removable = voters.iter().copied().filter(|node| self.can_do_without(number, *node));
        let from = removable.max_by_key(|node| {
            let load = self.loads.get(node);
            let is_away = self.facts.away.contains_key(node);
            (load.is_none(), is_away, self.crowding(number, *node), load)
        })?;
        Some(change(Some(from), None, MoveReason::Voters))
    }

    /// Moves a replica off a node that takes none. If it is drained or leaving and there is no other node, the group shrinks.
    fn evacuate(&self, number: GroupId) -> Option<Move> {
        let mut unwanted = self.voters(number).iter().filter(|node| !self.loads.contains_key(node));
        unwanted.find_map(|&from| {
            let is_ordered = self.roster.nodes.get(&from)?.role != Role::Active;
            let to = match self.target(number, Some(from)) {
                Target::Node(to) if self.can_swap(number, from) => Some(to),
                Target::Nowhere if is_ordered && self.can_do_without(number, from) => None,
                _ => return None,
            };
            Some(change(Some(from), to, MoveReason::Drain))
        })
    }

    /// Moves a replica to a zone that has fewer of the group.
    fn spread(&self, number: GroupId) -> Option<Move> {
        let crowding = |node: &NodeId| (self.crowding(number, *node), self.loads.get(node));
        let from = self.voters(number).iter().copied().max_by_key(crowding)?;
        let before = self.crowding(number, from);
        if before == 0 || !self.is_intact(number) {
            return None;
        }
        let to = self.target(number, Some(from)).node()?;
        let after = self.roster.zone_peers(to, self.voters(number), Some(from));
        (after < before).then_some(change(Some(from), Some(to), MoveReason::Zone))
    }

    /// Moves a replica from a node that has the most to one that has at least two fewer.
    fn balance(&self) -> Option<(GroupId, Move)> {
        let free = self.loads.iter().filter(|(node, _)| self.can_receive(**node));
        let least = free.map(|(_, load)| *load).min()?;
        let mut sources: Vec<(&NodeId, &usize)> = self.loads.iter().filter(|(_, load)| **load > least + 1).collect();
        sources.sort_by_key(|(_, load)| Reverse(**load));
        sources.into_iter().find_map(|(&from, &load)| {
            let mut groups = self
                .settled
                .iter()
                .filter(|number| self.voters(**number).contains(&from));
            groups.find_map(|&number| {
                let to = self.target(number, Some(from)).node()?;
                let crowding = self.roster.zone_peers(to, self.voters(number), Some(from));
                let is_better = self.loads[&to] + 1 < load && crowding <= self.crowding(number, from);
                let balancing = change(Some(from), Some(to), MoveReason::Balance);
                (is_better && self.is_intact(number)).then_some((number, balancing))
            })
        })
    }

    /// Whether nothing but the balance itself has kept further moves from beginning.
    fn is_final(&self) -> bool {
        let largest = self
            .facts
            .group_ids()
            .max_by_key(|number| self.facts.group(*number).bytes);
        let is_usable = |node: &NodeId| self.can_receive(*node) && largest.is_none_or(|it| self.has_room(*node, it));
        self.settled.len() == self.facts.groups.len() && self.loads.keys().all(is_usable)
    }

    /// The node for a replica that is added, or that leaves `from`: in the zone with the fewest of the group, the one with the fewest.
    fn target(&self, number: GroupId, from: Option<NodeId>) -> Target {
        let voters = self.voters(number);
        let lacking = || self.loads.keys().copied().filter(|node| !voters.contains(node));
        let rank = |node: NodeId| (self.roster.zone_peers(node, voters, from), self.loads[&node]);
        let usable =
            lacking().filter(|node| !self.facts.is_overdue(self.roster, *node) && self.has_room(*node, number));
        match usable.min_by_key(|node| (rank(*node), !self.can_receive(*node))) {
            Some(node) if self.can_receive(node) => Target::Node(node),
            Some(_) => Target::Later,
            None if lacking().next().is_some() => Target::Blocked,
            None => Target::Nowhere,
        }
    }

    fn can_receive(&self, node: NodeId) -> bool {
        let is_busy = self.pace == Pace::OnePerNode && self.receiving.contains(&node);
        !is_busy && self.facts.is_reachable(self.roster, node)
    }

    fn has_room(&self, node: NodeId, number: GroupId) -> bool {
        let fits = |space| self.facts.fits(space, number);
        !self.facts.full.contains(&node) && self.space.get(&node).is_none_or(fits)
    }

    /// How many other voters a group has, and how many of them are reachable.
    fn other_voters(&self, number: GroupId, without: NodeId) -> (usize, usize) {
        let is_other = |node: &&NodeId| **node != without && self.facts.votes(self.roster, number, **node);
        let others = || self.voters(number).iter().filter(is_other);
        let reachable = others().filter(|node| self.facts.is_reachable(self.roster, **node));
        (others().count(), reachable.count())
    }

    /// Whether the other voters of a group have a quorum of their own.
    fn can_do_without(&self, number: GroupId, node: NodeId) -> bool {
        let (others, reachable) = self.other_voters(number, node);
        reachable > others / 2
    }

    /// Whether the other voters of a group have a quorum with a new one. With fewer than three, the new one would not vote.
    fn can_swap(&self, number: GroupId, from: NodeId) -> bool {
        let (others, reachable) = self.other_voters(number, from);
        let voters = others + 1;
        voters >= VOTERS_DEFAULT && reachable + 1 > voters / 2
    }

    /// Whether a group can afford a move that it does not need.
    fn is_intact(&self, number: GroupId) -> bool {
        let voters = self.voters(number);
        voters.len() >= VOTERS_DEFAULT && voters.iter().all(|node| self.facts.is_reachable(self.roster, *node))
    }

    /// How many other voters of a group are in the zone of one.
    fn crowding(&self, number: GroupId, voter: NodeId) -> usize {
        self.roster.zone_peers(voter, self.voters(number), Some(voter))
    }

    fn voters(&self, number: GroupId) -> &BTreeSet<NodeId> {
        static NONE: BTreeSet<NodeId> = BTreeSet::new();
        self.roster.placement_of(number).map_or(&NONE, |placed| &placed.voters)
    }

    fn begin(&mut self, number: GroupId, change: Move) {
        debug_assert!(
            change.from.is_none_or(|from| self.voters(number).contains(&from))
                && change.to.is_none_or(|to| !self.voters(number).contains(&to)),
            "{change:?} does not fit the voters of group {number}"
        );
        debug_assert!(
            change
                .to
                .is_none_or(|to| self.roster.nodes[&to].takes_replicas() && !self.facts.full.contains(&to)),
            "the target of {change:?} takes no replicas"
        );
        if self.pace == Pace::OnePerNode {
            row_of(change).inspect(|row| row.record());
        }
        if let Some(from) = change.from {
            self.loads.entry(from).and_modify(|load| *load -= 1);
        }
        if let Some(to) = change.to {
            self.loads.entry(to).and_modify(|load| *load += 1);
            let bytes = self.facts.group(number).bytes;
            self.space
                .entry(to)
                .and_modify(|it| it.free = it.free.saturating_sub(bytes));
            self.receiving.insert(to);
        }
        self.settled.remove(&number);
        if let Some(placement) = &mut self.roster.placement {
            placement.groups[number.index()].begin(change);
        }
    }
}

impl Target {
    fn node(self) -> Option<NodeId> {
        match self {
            Self::Node(node) => Some(node),
            Self::Later | Self::Blocked | Self::Nowhere => None,
        }
    }
}

/// The row of the planner's table that has led to a move, unless an operator has ordered it.
fn row_of(change: Move) -> Option<DecisionRow> {
    Some(match (change.reason, change.to) {
        (MoveReason::Ordered, _) => return None,
        (MoveReason::Undo, _) => DecisionRow::PlacementUndo,
        (MoveReason::Repair, Some(_)) => DecisionRow::PlacementRepair,
        (MoveReason::Repair, None) => DecisionRow::PlacementRepairDrop,
        (MoveReason::Voters, Some(_)) => DecisionRow::PlacementAddVoter,
        (MoveReason::Voters, None) => DecisionRow::PlacementRemoveVoter,
        (MoveReason::Drain, Some(_)) => DecisionRow::PlacementDrain,
        (MoveReason::Drain, None) => DecisionRow::PlacementDrainDrop,
        (MoveReason::Zone, _) => DecisionRow::PlacementZone,
        (MoveReason::Balance, _) => DecisionRow::PlacementBalance,
    })
}

fn change(from: Option<NodeId>, to: Option<NodeId>, reason: MoveReason) -> Move {
    Move { from, to, reason }
}
