//! Layout of the cluster: the zone and role of each node, and where replicas may therefore be.

use std::collections::BTreeSet;

/// The default of `cluster.voters`.
pub(super) const VOTERS: usize = 3;

/// The number of zones, if there are any: one for each voter of a group.
pub(super) const ZONES: usize = VOTERS;

/// See the [module](self). Nodes are numbered from 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    /// The number of storage nodes. All later nodes are edge nodes.
    pub(super) storage_nodes: usize,
    pub(super) has_zones: bool,
}

/// A move of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) from: usize,
    pub(super) to: usize,
}

impl Layout {
    pub(super) fn is_edge(self, node: usize) -> bool {
        node >= self.storage_nodes
    }

    pub(super) fn zone(self, node: usize) -> Option<usize> {
        self.has_zones.then_some(node % ZONES)
    }

    /// Whether these nodes are a valid placement of a group.
    pub(super) fn permits(self, voters: &BTreeSet<usize>) -> bool {
        let zones: BTreeSet<_> = voters.iter().filter_map(|node| self.zone(*node)).collect();
        voters.len() == VOTERS
            && voters.iter().all(|node| !self.is_edge(*node))
            && (!self.has_zones || zones.len() == ZONES)
    }

    /// All moves that lead from these voters to a valid placement.
    pub(super) fn moves(self, voters: &BTreeSet<usize>) -> Vec<Move> {
        let mut moves = Vec::new();
        for &from in voters {
            for to in (0..self.storage_nodes).filter(|to| !voters.contains(to)) {
                let moved = voters.iter().map(|&voter| if voter == from { to } else { voter });
                if self.permits(&moved.collect()) {
                    moves.push(Move { from, to });
                }
            }
        }
        moves
    }
}

/// `a` for the first zone.
pub(super) fn zone_name(zone: usize) -> &'static str {
    const NAMES: [&str; ZONES] = ["a", "b", "c"];
    NAMES[zone]
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIVE: Layout = Layout {
        storage_nodes: 5,
        has_zones: true,
    };

    #[test]
    fn a_placement_has_one_storage_node_in_each_zone() {
        assert!(FIVE.permits(&[2, 3, 4].into()));
        for invalid in [&[0, 1][..], &[0, 1, 3], &[0, 1, 5], &[0, 1, 2, 3]] {
            assert!(!FIVE.permits(&invalid.iter().copied().collect()), "{invalid:?}");
        }
    }

    #[test]
    fn replicas_move_within_their_zone() {
        let voters = [0, 1, 2].into();
        assert_eq!(FIVE.moves(&voters), [Move { from: 0, to: 3 }, Move { from: 1, to: 4 }]);
        let has_zones = false;
        assert_eq!(Layout { has_zones, ..FIVE }.moves(&voters).len(), 6);
    }
}
