//! Which nodes have a replica of a group, and which of them vote and lead.

use std::collections::BTreeSet;

use node::Node;
use node::ids::{GroupId, MemberId};
use node::replication::{GroupStatus, Leader};

use super::Cluster;
use super::machine::Machine;
use crate::cluster::operator::model::Roster;
use crate::cluster::operator::submission::read_roster;

/// The machine of a member.
pub(crate) fn machine_of(member: MemberId) -> u32 {
    member.node().0 as u32
}

/// The leader that a node would send a write to. It reads the clock, so it must run on the node's host; see [`Cluster::leader_known_on`].
pub(crate) fn known_leader(node: &Node, group: GroupId) -> Option<MemberId> {
    match node.groups().leader(group) {
        Leader::ThisNode => Some(node.member_id()),
        Leader::Other { node } => Some(node),
        Leader::Unknown => None,
    }
}

/// The voters of a group as far as a node knows: by its log, or as announced.
pub(crate) fn known_voters(node: &Node, group: GroupId) -> BTreeSet<MemberId> {
    let groups = node.groups();
    match groups.is_local(group) {
        true => groups.status_of(group).voters.into_iter().collect(),
        false => groups.applied_members(group).0.into_iter().flatten().collect(),
    }
}

impl Cluster {
    /// [`known_leader`] of the node on a machine, from any host. Announcements expire by that machine's clock.
    pub(crate) fn leader_known_on(&self, id: u32, node: &Node, group: GroupId) -> Option<MemberId> {
        let host = self.machine(id).host;
        self.engine().run_as(host, || known_leader(node, group))
    }

    /// See [`Shape::is_spread`](super::Shape::is_spread).
    pub(crate) fn is_spread(&self) -> bool {
        self.0.shape.is_spread()
    }

    /// The groups that a node must keep up with: all, or those of which it is a member.
    pub(crate) fn replicas_on(&self, node: &Node) -> Vec<GroupStatus> {
        let mut groups = node.groups().status();
        let is_member = |group| node.groups().applied_members(group).1.contains(&node.member_id());
        groups.retain(|status| !self.is_spread() || is_member(status.group));
        groups
    }

    /// The running node that has applied the most entries of a group.
    fn foremost_node(&self, group: GroupId) -> Option<Node> {
        let nodes = self.0.machines.iter().filter_map(Machine::node);
        nodes.max_by_key(|node| node.groups().status_of(group).applied.map(|entry| entry.index))
    }

    /// The machines that vote in a group, as the foremost running replica has it.
    pub(crate) fn voters_of(&self, group: u32) -> Vec<u32> {
        let group = GroupId(group);
        let foremost = self.foremost_node(group).map(|node| node.groups().status_of(group));
        let voters = foremost.into_iter().flat_map(|status| status.voters);
        voters.map(machine_of).collect()
    }

    /// Whether a group may need the vote of a node. A leader reports new voters once it has proposed them. If it fails
    /// before they are committed, its followers need an old majority, too (seed 3 of `swarm-spread` on madsim).
    pub(crate) fn may_need_vote_of(&self, group: u32, id: u32) -> bool {
        let foremost = self.foremost_node(GroupId(group));
        let sets = foremost.map(|node| node.groups().applied_members(GroupId(group)).0);
        let mut applied = sets.into_iter().flatten().flatten().map(machine_of);
        self.voters_of(group).contains(&id) || applied.any(|voter| voter == id)
    }

    /// The newest roster, as the first node that can read it has it.
    pub(crate) async fn roster(&self) -> Option<Roster> {
        for (host, node) in self.others(0) {
            let reading = async move { read_roster(&node, false).await };
            if let Ok(Some(roster)) = self.engine().spawn_on(host, "roster", reading).await {
                return Some(roster);
            }
        }
        None
    }
}
