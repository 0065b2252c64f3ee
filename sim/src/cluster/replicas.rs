//! Replicas in a cluster whose groups are spread: which nodes have one, and whether they should.

use std::collections::BTreeSet;

use node::Node;
use node::config::NodeRole;
use node::ids::{GroupId, MemberId};
use node::keys::Key;
use node::replication::{GroupStatus, Leader};

use super::machine::Machine;
use super::operator::model::Roster;
use super::operator::submission::read_roster;
use super::{Cluster, Exemption};
use crate::invariant::placement_is_reached::{PlacedGroup, PlacedNode};
use crate::invariant::{Violation, placement_is_reached, release_safety, role_safety};

/// Why the state of all groups cannot be inspected.
pub(super) const NO_HOLDER: &str = "a group has no replica on any running node";

/// The machine of a member.
pub(super) fn machine_of(member: MemberId) -> u32 {
    member.node().0 as u32
}

/// The leader that a node would send a write to. It reads the clock, so it must run on the node's host; see [`Cluster::leader_known_on`].
pub(super) fn known_leader(node: &Node, group: GroupId) -> Option<MemberId> {
    match node.groups().leader(group) {
        Leader::ThisNode => Some(node.member_id()),
        Leader::Other { node } => Some(node),
        Leader::Unknown => None,
    }
}

/// The voters of a group as far as a node knows: by its log, or as announced.
pub(super) fn known_voters(node: &Node, group: GroupId) -> BTreeSet<MemberId> {
    let groups = node.groups();
    match groups.is_local(group) {
        true => groups.status_of(group).voters.into_iter().collect(),
        false => groups.applied_members(group).0.into_iter().flatten().collect(),
    }
}

impl Cluster {
    /// [`known_leader`] of the node on a machine, from any host. Announcements expire by that machine's clock.
    pub(super) fn leader_known_on(&self, id: u32, node: &Node, group: GroupId) -> Option<MemberId> {
        let mut leader = None;
        self.engine()
            .as_host(self.machine(id).host, &mut || leader = known_leader(node, group));
        leader
    }

    /// See [`Shape::is_spread`](super::Shape::is_spread).
    pub(super) fn is_spread(&self) -> bool {
        self.0.shape.is_spread()
    }

    /// The groups that a node must keep up with: all, or those of which it is a member.
    pub(super) fn replicas_on(&self, node: &Node) -> Vec<GroupStatus> {
        let mut groups = node.groups().status();
        if self.is_spread() {
            groups.retain(|status| {
                node.groups()
                    .applied_members(status.group)
                    .1
                    .contains(&node.member_id())
            });
        }
        groups
    }

    /// For each group, a running node that has its rows: this one if it does. `None` if some group has no such node.
    pub(super) fn holders_for(&self, node: &Node) -> Option<Vec<(GroupId, Node)>> {
        let holder = |group| {
            let others = self.members().filter_map(Machine::node);
            let mut nodes = std::iter::once(node.clone()).chain(others);
            Some((group, nodes.find(|node| node.groups().is_local(group))?))
        };
        node.groups().ids().map(holder).collect()
    }

    /// The machines that vote in a group, as the foremost running replica has it.
    pub(super) fn voters_of(&self, group: u32) -> Vec<u32> {
        let nodes = self.0.machines.iter().filter_map(Machine::node);
        let replicas = nodes.map(|node| node.groups().status_of(GroupId(group)));
        let foremost = replicas.max_by_key(|status| status.applied.map(|entry| entry.index));
        let voters = foremost.into_iter().flat_map(|status| status.voters);
        voters.map(machine_of).collect()
    }

    /// Checks that a node has no replica or vote that its role forbids, and lacks none that a group counts on.
    pub(super) fn check_replica(&self, id: u32, node: &Node, status: &GroupStatus) -> Result<(), Violation> {
        let (group, member) = (status.group.0, node.member_id().0);
        let voters = self.state().voters.get(&group).cloned().unwrap_or_default();
        release_safety(group, member, status.is_released, &voters)?;
        let votes = status.voters.contains(&node.member_id());
        role_safety(id, self.role_of(id), group, status.last_log.is_some(), votes)
    }

    /// The first group on whose members the running nodes differ, or that a node reads in the wrong place.
    pub(super) fn first_disputed(&self) -> Option<String> {
        let nodes: Vec<(u32, Node)> = self.members().filter_map(|it| Some((it.id, it.node()?))).collect();
        let (first, reference) = nodes.first()?;
        reference.groups().ids().find_map(|group| {
            let members = reference.groups().applied_members(group);
            if members.0.len() != 1 {
                return Some(format!("group {group} has the voters {:?} on n{first}", members.0));
            }
            nodes.iter().find_map(|(id, node)| {
                let (known, is_local) = (node.groups().applied_members(group), node.groups().is_local(group));
                if known != members {
                    return Some(format!(
                        "group {group} has the members {members:?} on n{first}, and {known:?} on n{id}"
                    ));
                }
                if is_local != members.1.contains(&node.member_id()) {
                    let reads = if is_local { "reads" } else { "does not read" };
                    return Some(format!(
                        "group {group} has the members {members:?}, but n{id} {reads} a replica of its own"
                    ));
                }
                let has_leader = self.leader_known_on(*id, node, group).is_some();
                (!has_leader).then(|| format!("group {group} has no leader on n{id}"))
            })
        })
    }

    /// A group of a spread cluster to which a replica is being added.
    pub(super) fn unfinished_move(&self) -> Option<String> {
        let is_redundant = self.is_spread() && self.storage_nodes().len() > 2;
        let mut nodes = self.members().filter_map(Machine::node).filter(|_| is_redundant);
        nodes.find_map(|node| {
            let mut led = node
                .groups()
                .ids()
                .filter(|group| node.groups().leading_term(*group).is_some());
            led.find_map(|group| {
                let (voters, all) = node.groups().applied_members(group);
                let mut others = all
                    .iter()
                    .filter(|member| voters.iter().any(|set| !set.contains(member)));
                let moving = others.find(|member| self.role_of(machine_of(**member)) == NodeRole::Storage)?;
                Some(format!("group {group}: the replica on n{} is moving", moving.node()))
            })
        })
    }

    /// The newest roster, as the first node that can read it has it.
    pub(super) async fn roster(&self) -> Option<Roster> {
        for (host, node) in self.others(0) {
            let reading = async move { read_roster(&node, false).await };
            if let Ok(Some(roster)) = self.engine().spawn_on(host, "roster", reading).await {
                return Some(roster);
            }
        }
        None
    }

    /// How the replicas of a spread cluster differ from the documented placement. Without faults, they stop doing so.
    pub async fn placement_problem(&self) -> Option<String> {
        if !self.is_spread() {
            return None;
        }
        let Some(roster) = self.roster().await else {
            return Some("no node can read the roster".into());
        };
        if let Some(disputed) = self.first_disputed() {
            return Some(disputed);
        }
        let has_dead_member = self.0.machines.iter().any(|machine| machine.state().removed);
        if self.exempt_if(has_dead_member, Exemption::PlacementWithDeadMember) {
            return None;
        }
        if roster.has_moves() {
            return Some("the roster has an unfinished move".into());
        }
        let node = self.members().find_map(Machine::node)?;
        let stored: Vec<(u32, BTreeSet<GroupId>)> = self.members().map(|it| (it.id, groups_in_index(it))).collect();
        let placed_group = |group| {
            let (voters, all) = node.groups().applied_members(group);
            let holders = stored.iter().filter(|(_, groups)| groups.contains(&group));
            PlacedGroup {
                wanted: roster.voters_of(group),
                voters: voters.into_iter().flatten().map(machine_of).collect(),
                members: all.into_iter().map(machine_of).collect(),
                holders: holders.map(|(id, _)| *id).collect(),
            }
        };
        let placed_node = |id| PlacedNode {
            id,
            role: self.role_of(id),
            zone: self.0.shape.zone_of(id),
            is_active: roster.is_active(id),
        };
        let groups: Vec<PlacedGroup> = node.groups().ids().map(placed_group).collect();
        let nodes: Vec<PlacedNode> = self.deployed().into_iter().map(placed_node).collect();
        let voters = roster.voters.unwrap_or(self.0.shape.voters() as usize);
        placement_is_reached(voters, !roster.ends_with_move(), &nodes, &groups)
    }
}

/// The groups of which the index of a machine has streams or chunks, in any generation.
fn groups_in_index(machine: &Machine) -> BTreeSet<GroupId> {
    let group_of = |key: bytes::Bytes| match Key::decode(&key) {
        Ok(Key::Stream { group, .. } | Key::Chunk { group, .. }) => Some(group),
        _ => None,
    };
    machine.index.rows().into_keys().filter_map(group_of).collect()
}
