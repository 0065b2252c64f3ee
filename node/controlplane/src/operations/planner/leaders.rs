//! Preferred leaders: each node leads about as many groups as the others, and as few groups as possible change their leader.

use std::collections::{BTreeMap, VecDeque};

use node_membership::cluster::roster::Roster;
use node_model::ids::{GroupId, NodeId};

use super::facts::{Facts, is_settled};

/// Gives each group a preferred leader among its voters. Evens them out once no replica moves.
pub(super) fn assign(roster: &mut Roster, facts: &Facts) {
    let Some(placement) = &roster.placement else { return };
    let has_replica = |group: &GroupId, node: &mut NodeId| {
        let placed = placement.groups.get(group.index());
        placed.is_some_and(|placed| placed.voters.contains(node))
    };
    roster.leaders.retain(has_replica);

    let mut leaders = Leaders {
        candidates: facts
            .group_ids()
            .map(|group| candidates(roster, facts, group))
            .collect(),
        chosen: placement.groups.iter().map(|placed| placed.leader).collect(),
        counts: BTreeMap::new(),
    };
    leaders.fill();
    if roster.moves().next().is_none() && !roster.holds_optional_moves() {
        while leaders.shift() {}
    }
    let groups = roster.placement.iter_mut().flat_map(|placement| &mut placement.groups);
    for (placed, leader) in groups.zip(leaders.chosen) {
        placed.leader = leader;
    }
}

/// The nodes that may be the preferred leader of a group.
fn candidates(roster: &Roster, facts: &Facts, group: GroupId) -> Vec<NodeId> {
    if let Some(ordered) = roster.leaders.get(&group) {
        return vec![*ordered];
    }
    let Some(placed) = roster.placement_of(group) else {
        return Vec::new();
    };
    // Only in a settled group is a replica without a vote going to remain so.
    let is_settled = placed.moving.is_none() && is_settled(roster, facts, group);
    let can_lead = |node: &&NodeId| {
        let is_active = roster.nodes.get(node).is_some_and(|node| node.takes_replicas());
        is_active && (!is_settled || facts.votes(roster, group, **node))
    };
    placed.voters.iter().filter(can_lead).copied().collect()
}

/// An assignment of groups to nodes.
struct Leaders {
    /// By group.
    candidates: Vec<Vec<NodeId>>,
    /// By group.
    chosen: Vec<Option<NodeId>>,
    /// How many groups each candidate is chosen for.
    counts: BTreeMap<NodeId, usize>,
}

impl Leaders {
    /// Keeps the choices that are still possible, and gives each other group the candidate that leads the fewest.
    fn fill(&mut self) {
        self.counts = self.candidates.iter().flatten().map(|node| (*node, 0)).collect();
        for (chosen, candidates) in self.chosen.iter_mut().zip(&self.candidates) {
            *chosen = chosen.filter(|node| candidates.contains(node));
            if let Some(node) = chosen {
                *self.counts.entry(*node).or_default() += 1;
            }
        }
        for (chosen, candidates) in self.chosen.iter_mut().zip(&self.candidates) {
            if chosen.is_none()
                && let Some(node) = candidates.iter().copied().min_by_key(|node| self.counts[node])
            {
                *chosen = Some(node);
                *self.counts.entry(node).or_default() += 1;
            }
        }
    }

    /// Takes one group from a node and gives one to a node that has at least two fewer. `false`: that is not possible.
    fn shift(&mut self) -> bool {
        let least = self.counts.values().copied().min().unwrap_or_default();
        let mut sources = self.counts.iter().filter(|(_, count)| **count > least + 1);
        let Some(chain) = sources.find_map(|(node, _)| self.chain_from(*node)) else {
            return false;
        };
        for (group, to) in chain {
            if let Some(from) = self.chosen[group].replace(to) {
                self.counts.entry(from).and_modify(|count| *count -= 1);
            }
            *self.counts.entry(to).or_default() += 1;
        }
        true
    }

    /// The shortest chain of handovers from `source` to a node that has at least two groups fewer: they may share no group. Each link
    /// is a group and its new leader.
    fn chain_from(&self, source: NodeId) -> Option<Vec<(usize, NodeId)>> {
        // For each node that was reached, the group that it would take.
        let mut takes = BTreeMap::<NodeId, usize>::new();
        let mut queue = VecDeque::from([source]);
        while let Some(node) = queue.pop_front() {
            if self.counts[&node] + 1 < self.counts[&source] {
                let link = |node: NodeId| takes.get(&node).map(|group| (*group, node));
                return Some(std::iter::successors(link(node), |(group, _)| link(self.chosen[*group]?)).collect());
            }
            for group in (0..self.chosen.len()).filter(|group| self.chosen[*group] == Some(node)) {
                for &next in &self.candidates[group] {
                    if next != source && !takes.contains_key(&next) {
                        takes.insert(next, group);
                        queue.push_back(next);
                    }
                }
            }
        }
        None
    }
}
