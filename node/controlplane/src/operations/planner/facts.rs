//! What the planner knows of nodes and groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use node_membership::cluster::roster::{Roster, quorum::has_quorum};
use node_model::ids::{GroupId, MemberId, NodeId};
use storage::disk::Space;

use crate::operations::wanted::placed_members;

/// How long the planner waits for an unreachable node that would be the best target of a move. Longer than a restart takes.
pub(super) const TARGET_TIMEOUT: Duration = Duration::from_secs(30);

/// A move leaves as many bytes free as the cluster stores, within these bounds,
const HEADROOM: RangeInclusive<u64> = 1 << 30..=10 << 30;

/// or this part of the disk if that is less.
const HEADROOM_PART: u64 = 5;

/// The state of a cluster at one moment.
#[derive(Debug, Clone, Default)]
pub(in crate::operations) struct Facts {
    /// In Unix milliseconds.
    pub(in crate::operations) now_ms: u64,
    /// `cluster.repair_after`. `None`: self-repair is disabled.
    pub(in crate::operations) repair_after: Option<Duration>,
    /// The nodes that are unreachable, and for how long.
    pub(in crate::operations) away: BTreeMap<NodeId, Duration>,
    /// The nodes whose disks are nearly full.
    pub(in crate::operations) full: BTreeSet<NodeId>,
    /// The disk space of the nodes, as far as it is known.
    pub(in crate::operations) space: BTreeMap<NodeId, Space>,
    /// Whether more nodes wait to be added, so that a rebalance would have to be repeated.
    pub(in crate::operations) is_growing: bool,
    /// By group.
    pub(in crate::operations) groups: Vec<GroupFacts>,
}

/// The state of a group.
#[derive(Debug, Clone, Default)]
pub(in crate::operations) struct GroupFacts {
    /// One set of voters, or two in a joint configuration.
    pub(in crate::operations) voters: Vec<BTreeSet<MemberId>>,
    /// Voters and learners.
    pub(in crate::operations) members: BTreeSet<MemberId>,
    pub(in crate::operations) has_leader: bool,
    /// The size of a replica; 0 if it is not known.
    pub(in crate::operations) bytes: u64,
}

/// Whether a group serves, and has the members that the roster names.
pub(super) fn is_settled(roster: &Roster, facts: &Facts, number: GroupId) -> bool {
    let group = facts.group(number);
    let is_met = |placed| placed_members(roster, placed).are_met_by(&group.voters, &group.members);
    facts.is_available(roster, number) && roster.placement_of(number).is_some_and(is_met)
}

impl Facts {
    pub(super) fn group(&self, number: GroupId) -> &GroupFacts {
        &self.groups[number.index()]
    }

    pub(super) fn group_ids(&self) -> impl Iterator<Item = GroupId> + use<> {
        GroupId::all(self.groups.len() as u32)
    }

    pub(in crate::operations) fn is_reachable(&self, roster: &Roster, node: NodeId) -> bool {
        roster.nodes.contains_key(&node) && !self.away.contains_key(&node)
    }

    /// Whether a node was removed, or has been unreachable for so long that its replicas are rebuilt.
    pub(super) fn is_lost(&self, roster: &Roster, node: NodeId) -> bool {
        let away = self.away.get(&node).zip(self.repair_after);
        !roster.nodes.contains_key(&node) || away.is_some_and(|(away, limit)| *away >= limit)
    }

    /// Whether a node is lost, or has been unreachable for so long that no move waits for it.
    pub(super) fn is_overdue(&self, roster: &Roster, node: NodeId) -> bool {
        self.is_lost(roster, node) || self.away.get(&node).is_some_and(|away| *away >= TARGET_TIMEOUT)
    }

    /// Whether the disk of a node can take a replica of a group.
    pub(in crate::operations) fn has_room(&self, node: NodeId, number: GroupId) -> bool {
        !self.full.contains(&node) && self.space.get(&node).is_none_or(|space| self.fits(space, number))
    }

    /// Whether a replica of a group fits into this space.
    pub(super) fn fits(&self, space: &Space, number: GroupId) -> bool {
        let stored = self.groups.iter().map(|group| group.bytes).fold(0, u64::saturating_add);
        let headroom = stored.clamp(*HEADROOM.start(), *HEADROOM.end());
        let headroom = headroom.min(space.total / HEADROOM_PART);
        space.free >= self.group(number).bytes.saturating_add(headroom)
    }

    /// Whether the present data directory of a node votes in a group.
    pub(super) fn votes(&self, roster: &Roster, number: GroupId, node: NodeId) -> bool {
        let mut sets = self.group(number).voters.iter();
        let node = roster.nodes.get(&node);
        node.is_some_and(|node| sets.any(|set| set.contains(&node.member)))
    }

    /// Whether a quorum of the voters of a group is reachable.
    pub(in crate::operations) fn has_quorum(&self, roster: &Roster, number: GroupId) -> bool {
        let group = self.group(number);
        let is_up = |member: &&MemberId| {
            let node = roster.nodes.get(&member.node());
            node.is_some_and(|node| node.member == **member) && !self.away.contains_key(&member.node())
        };
        has_quorum(&group.voters, &group.members.iter().filter(is_up).copied().collect())
    }

    /// Whether a group can change its members.
    pub(super) fn is_available(&self, roster: &Roster, number: GroupId) -> bool {
        self.group(number).has_leader && self.has_quorum(roster, number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headroom_follows_the_stored_bytes_and_the_size_of_the_disk() {
        const MIB: u64 = 1 << 20;
        // A replica of two groups, the disk, and the least free space, in MiB.
        for (replica, total, needed) in [
            (1, 250_000, 1025),
            (1, 1000, 201),
            (2000, 250_000, 6000),
            (9000, 250_000, 19_240),
        ] {
            let group = GroupFacts {
                bytes: replica * MIB,
                ..GroupFacts::default()
            };
            let facts = Facts {
                groups: vec![group; 2],
                ..Facts::default()
            };
            let fits = |free| {
                facts.fits(
                    &Space {
                        total: total * MIB,
                        free,
                    },
                    GroupId(0),
                )
            };
            assert!(
                fits(needed * MIB) && !fits(needed * MIB - 1),
                "{replica} MiB on {total} MiB"
            );
        }
    }
}
