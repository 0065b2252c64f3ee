//! The layout of a new cluster in which not every node has every group, and its first roster. Pure.
//!
//! The bootstrap node stores the layout with the bootstrap record, and the other members get both when they join. Each derives the same
//! first roster from them, so the cluster does not depend on the bootstrap node to store one.
//!
//! Only a voter can initialise a group, and in a restore only the bootstrap node has the data. So each group starts with the bootstrap
//! node among its voters, and the first roster moves that replica to where it belongs.

use std::collections::{BTreeMap, BTreeSet};

use node_model::ids::{GroupId, MemberId, NodeId};
use serde::{Deserialize, Serialize};

use super::roster::{GroupPlacement, Move, MoveReason, Placement, Roster};
use crate::identity::{BootstrapRecord, Profile};

/// What decides the first placement of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    /// The bootstrap node.
    pub(super) origin: NodeId,
    /// Its `cluster.voters`.
    pub(super) voters: usize,
    /// The nodes that have a zone, or are no storage nodes.
    pub(super) profiles: BTreeMap<NodeId, Profile>,
}

impl Layout {
    /// The first roster. It has no placement if every node has every group.
    pub(super) fn roster(&self, record: &BootstrapRecord, groups: u32) -> Roster {
        let mut roster = Roster {
            voters: self.voters,
            ..Roster::of_bootstrap(record)
        };
        for (number, node) in &mut roster.nodes {
            node.profile = self.profiles.get(number).cloned().unwrap_or_default();
        }
        if roster.needs_placement() {
            let storage = roster.nodes.iter().filter(|(_, node)| node.takes_replicas());
            let mut loads = storage.map(|(number, _)| (*number, 0)).collect();
            roster.placement = Some(Placement {
                groups: (0..groups).map(|_| self.place(&roster, &mut loads)).collect(),
                is_balancing: true,
            });
        }
        roster
    }

    /// Places one more group on the nodes with the fewest replicas, in different zones.
    fn place(&self, roster: &Roster, loads: &mut BTreeMap<NodeId, usize>) -> GroupPlacement {
        let mut voters = BTreeSet::new();
        for _ in 0..self.voters {
            let others = loads.iter_mut().filter(|(node, _)| !voters.contains(*node));
            let best = others.min_by_key(|(node, load)| (roster.zone_peers(**node, &voters, None), **load));
            let Some((node, load)) = best else { break };
            voters.insert(*node);
            *load += 1;
        }
        // The bootstrap node stands in for the voter of its zone, if there is one.
        let origin = BTreeSet::from([self.origin]);
        let late = voters
            .iter()
            .max_by_key(|node| roster.zone_peers(**node, &origin, None));
        let moving = Move {
            from: Some(self.origin),
            to: late.copied(),
            reason: MoveReason::Balance,
        };
        GroupPlacement {
            moving: (!voters.contains(&self.origin)).then_some(moving),
            voters,
            leader: None,
        }
    }
}

/// The voters with which a group is initialised, and their addresses. `first` is the first roster.
pub(super) fn first_voters(first: &Roster, group: GroupId) -> Option<BTreeMap<MemberId, String>> {
    let placed = first.placement_of(group)?;
    let mut voters = placed.voters.clone();
    if let Some(moving) = placed.moving {
        voters.retain(|node| Some(*node) != moving.to);
        voters.extend(moving.from);
    }
    let nodes = voters.iter().filter_map(|number| first.nodes.get(number));
    Some(nodes.map(|node| (node.member, node.address.clone())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::roster::testing::roster;
    use node_policy::config::NodeRole;

    fn first_roster(nodes: u64, profiles: impl IntoIterator<Item = (u64, Profile)>) -> Roster {
        let layout = Layout {
            origin: NodeId(1),
            voters: 3,
            profiles: profiles.into_iter().map(|(node, it)| (NodeId(node), it)).collect(),
        };
        layout.roster(&roster(nodes).record(), 16)
    }

    #[test]
    fn up_to_three_storage_nodes_have_every_group() {
        assert_eq!(first_roster(3, []), roster(3));
    }

    #[test]
    fn each_group_starts_on_the_bootstrap_node_and_belongs_in_three_zones() {
        let in_zone = |node: u64| Profile {
            zone: Some(format!("z{}", node % 3)),
            role: if node == 13 { NodeRole::Edge } else { NodeRole::Storage },
        };
        let first = first_roster(13, (1..=13).map(|node| (node, in_zone(node))));
        let mut loads = BTreeMap::<u64, usize>::new();
        for group in GroupId::all(16) {
            let starts_on = first_voters(&first, group).unwrap();
            assert!(starts_on.contains_key(&MemberId(1)));
            let zones: BTreeSet<u64> = starts_on.keys().map(|member| member.0 % 3).collect();
            assert_eq!((starts_on.len(), zones.len()), (3, 3));
            for node in &first.placement_of(group).unwrap().voters {
                *loads.entry(node.0).or_default() += 1;
            }
        }
        assert_eq!(loads, (1..=12).map(|node| (node, 4)).collect());
    }
}
