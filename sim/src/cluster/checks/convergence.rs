//! Whether a cluster has converged, and its replicas are where they belong.

use std::collections::{BTreeMap, BTreeSet};

use node::Node;
use node::ids::GroupId;
use node::keys::Key;

use crate::cluster::machine::Machine;
use crate::cluster::observation::place;
use crate::cluster::replicas::machine_of;
use crate::cluster::{Cluster, Exemption};
use crate::invariant::placement_is_reached::{PlacedGroup, PlacedNode, placement_is_reached};

/// The first group without exactly one replica per machine or, if groups are spread, on whose members nodes differ.
fn first_misplaced(cluster: &Cluster) -> Option<String> {
    if cluster.is_spread() {
        return first_disputed(cluster);
    }
    // Procedures may leave learners, such as the second of two nodes.
    let may_have_learners = cluster.deployed().len().is_multiple_of(2) || cluster.state().lifecycle.has_begun;
    cluster.members().find_map(|machine| {
        let node = machine.node()?;
        let (member, count) = (node.member_id(), cluster.deployed().len());
        let mut groups = node.groups().status().into_iter();
        let misplaced = groups.find(|status| {
            let replicas = match may_have_learners {
                true => node.groups().applied_members(status.group).1,
                false => status.voters.iter().copied().collect(),
            };
            !replicas.contains(&member) || replicas.len() != count
        })?;
        let (id, group, voters) = (machine.id, misplaced.group, misplaced.voters);
        Some(format!(
            "group {group} has unexpected members on n{id}, which is member {member}; {voters:?} vote"
        ))
    })
}

/// Why the cluster has not converged while clients are active: as [`pending`], but replicas need only have
/// applied up to these entries. Under load, one replica is always a little behind another.
#[must_use]
pub fn pending_up_to(cluster: &Cluster, marks: &BTreeMap<u32, u64>) -> Option<String> {
    first_unavailable(cluster).or_else(|| {
        for machine in cluster.members() {
            for status in cluster.replicas_on(&machine.node()?) {
                let (mark, at) = (marks.get(&status.group.0), status.applied.map_or(0, |at| at.index));
                if mark.is_none_or(|mark| at < *mark) {
                    let (id, group) = (machine.id, status.group);
                    return Some(format!(
                        "group {group}: n{id} has applied up to entry {at}, but another replica had already applied entry {}",
                        mark.map_or("none".to_owned(), ToString::to_string)
                    ));
                }
            }
        }
        None
    })
}

/// Why the cluster has not converged; `None` once every node runs, every group has one leader, and all replicas
/// have applied the same.
#[must_use]
pub fn pending(cluster: &Cluster) -> Option<String> {
    /// A node, its last applied entry, and its digest.
    type Applied = (u32, Option<(u64, u64)>, u64);
    let mut applied: BTreeMap<u32, Applied> = BTreeMap::new();
    if let Some(pending) = first_unavailable(cluster) {
        return Some(pending);
    }
    for machine in cluster.members() {
        for status in cluster.replicas_on(&machine.node()?) {
            let (group, at, digest) = (status.group, status.applied.map(place), status.digest);
            let (first, there, theirs) = *applied.entry(group.0).or_insert((machine.id, at, digest));
            if (there, theirs) != (at, digest) {
                let (there, id, at) = (up_to(there), machine.id, up_to(at));
                return Some(format!(
                    "group {group}: n{first} has applied {there} and n{id} has applied {at}"
                ));
            }
        }
    }
    None
}

/// The first node that doesn't run, group without a leader, or unfinished change of members. If a majority has stopped
/// for good because histories diverged, no group needs a leader.
fn first_unavailable(cluster: &Cluster) -> Option<String> {
    if cluster.has_reported_divergence() && cluster.members().count() <= cluster.machines().len() / 2 {
        return None;
    }
    if let Some(procedure) = cluster.operator().unfinished_procedure() {
        return Some(procedure);
    }
    for machine in cluster.members() {
        let Some(node) = machine.node() else {
            return Some(format!("n{} is not running", machine.id));
        };
        if node.groups().status().len() < cluster.shape().groups as usize {
            return Some(format!("n{} has not started all groups", machine.id));
        }
    }
    let leaders = cluster.leaders();
    let leaderless = leaders.iter().position(Option::is_none);
    leaderless
        .map(|group| format!("group {group} has no leader"))
        .or_else(|| cluster.operator().unfinished_order())
        .or_else(|| first_misplaced(cluster))
}

/// The first group on whose members the running nodes differ, or that a node reads in the wrong place.
pub(crate) fn first_disputed(cluster: &Cluster) -> Option<String> {
    let nodes: Vec<(u32, Node)> = cluster.running().collect();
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
            let has_leader = cluster.leader_known_on(*id, node, group).is_some();
            (!has_leader).then(|| format!("group {group} has no leader on n{id}"))
        })
    })
}

/// How the replicas of a spread cluster differ from the documented placement. Without faults, they stop doing so.
pub async fn placement_problem(cluster: &Cluster) -> Option<String> {
    if !cluster.is_spread() {
        return None;
    }
    let Some(roster) = cluster.roster().await else {
        return Some("no node can read the roster".into());
    };
    if let Some(disputed) = first_disputed(cluster) {
        return Some(disputed);
    }
    let has_dead_member = cluster.machines().iter().any(|machine| machine.state().removed);
    if cluster.exempt_if(has_dead_member, Exemption::PlacementWithDeadMember) {
        return None;
    }
    if roster.has_moves() {
        return Some("the roster has an unfinished move".into());
    }
    let node = cluster.members().find_map(Machine::node)?;
    let stored: Vec<(u32, BTreeSet<GroupId>)> = cluster.members().map(|it| (it.id, groups_in_index(it))).collect();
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
        role: cluster.role_of(id),
        zone: cluster.shape().zone_of(id),
        is_active: roster.is_active(id),
    };
    let groups: Vec<PlacedGroup> = node.groups().ids().map(placed_group).collect();
    let nodes: Vec<PlacedNode> = cluster.deployed().into_iter().map(placed_node).collect();
    let voters = roster.voters.unwrap_or(cluster.shape().voters() as usize);
    placement_is_reached(voters, !roster.ends_with_move(), &nodes, &groups)
}

/// A vote of a node that is down for good, if self-repair is due within a run and another node can replace it.
#[must_use]
pub fn unreplaced_voter(cluster: &Cluster) -> Option<String> {
    let nodes = cluster.storage_nodes().into_iter();
    let (dead, others): (Vec<u32>, Vec<u32>) = nodes.partition(|id| cluster.machine(*id).state().removed);
    let is_due = |id: &u32| cluster.shape().placement.repair_after_ms > 0 && can_replace(cluster, *id, &others);
    dead.into_iter().filter(is_due).find_map(|id| {
        let group = (0..cluster.shape().groups).find(|group| cluster.voters_of(*group).contains(&id))?;
        Some(format!("n{id} is down, but still votes in group {group}"))
    })
}

/// Whether self-repair has no node to use, because every node has every group. One of them is a learner if their number
/// is even, which [`unreplaced_voter`] takes for a free node.
pub async fn exempts_repair(cluster: &Cluster) -> bool {
    unreplaced_voter(cluster).is_some() && cluster.storage_nodes().len() < wanted_voters(cluster).await
}

pub(crate) async fn wanted_voters(cluster: &Cluster) -> usize {
    let wanted = cluster.roster().await.and_then(|roster| roster.voters);
    wanted.unwrap_or(cluster.shape().voters() as usize)
}

/// Whether every group can do without a node, and keep its zones.
pub(crate) fn can_replace(cluster: &Cluster, id: u32, others: &[u32]) -> bool {
    let zone = |id: u32| cluster.shape().zone_of(id);
    let has_successor = |group| {
        let voters = cluster.voters_of(group);
        let mut free = others.iter().filter(|other| !voters.contains(other));
        !voters.contains(&id) || voters.len() > 2 && free.any(|other| zone(*other) == zone(id))
    };
    (0..cluster.shape().groups).all(has_successor)
}

/// An applied entry, in words.
fn up_to(at: Option<(u64, u64)>) -> String {
    at.map_or("nothing".into(), |(index, term)| {
        format!("up to entry {index} of term {term}")
    })
}

/// The groups of which the index of a machine has streams or chunks, in any generation.
fn groups_in_index(machine: &Machine) -> BTreeSet<GroupId> {
    let group_of = |key: bytes::Bytes| match Key::decode(&key) {
        Ok(Key::Stream { group, .. } | Key::Chunk { group, .. }) => Some(group),
        _ => None,
    };
    machine.index.rows().into_keys().filter_map(group_of).collect()
}
