//! The I/O of the planner: collects its facts, and stores its decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::Instant;
use node_membership::cluster::roster::{Move, MoveReason, Roster, quorum::has_quorum};
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};
use node_raftstore::replication::Leader;
use serde::{Deserialize, Serialize};
use storage::disk::Space;

use super::{
    Operations,
    planner::{Facts, GroupFacts, is_at_rest, plan},
};

/// How long a node has to report its capacity.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to [`Message::Capacity`]. JSON, so that fields can be added.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Capacity {
    /// Free and total bytes of the disk, if they are known.
    disk: Option<(u64, u64)>,
    /// The bytes of streams in each replica on the node.
    replicas: BTreeMap<GroupId, u64>,
}

impl Operations {
    /// Measures for how long each member has been unreachable. Every node does, so that a new leader of the roster's group knows.
    pub(super) fn note_absences(&self, roster: &Roster) {
        let reachable = self.reachable();
        let mut since = self.unreachable_since.acquire();
        let before = std::mem::take(&mut *since);
        // This node may be the one that is cut off: afterwards, the others get the full time to reconnect.
        if has_quorum(&self.service.groups.voter_sets(self.store.group()), &reachable) {
            let members = roster.nodes.values().map(|node| node.member);
            let absent = members.filter(|member| !reachable.contains(member));
            since.extend(absent.map(|member| (member, before.get(&member).copied().unwrap_or_else(Instant::now))));
        }
    }

    /// What this node knows without asking: everything but disk space and the sizes of groups.
    pub(super) fn facts(&self, roster: &Roster) -> Facts {
        let service = &self.service;
        let reachable = self.reachable();
        let since = self.unreachable_since.acquire().clone();
        let absent = roster
            .nodes
            .iter()
            .filter(|(_, node)| !reachable.contains(&node.member));
        let away_for = |member| since.get(member).map_or(Duration::ZERO, |since| since.elapsed());
        let group = |number| {
            let (voters, members) = service.groups.applied_members(number);
            GroupFacts {
                voters,
                members,
                has_leader: service.groups.leader(number) != Leader::Unknown,
                bytes: 0,
            }
        };
        let repair_after = service.config.cluster.as_ref().map(|cluster| cluster.repair_after);
        let full = service.leaders.full_members().into_iter();
        Facts {
            now_ms: self.clock.now_ms(),
            repair_after: repair_after.filter(|time| !time.is_zero()),
            away: absent.map(|(number, node)| (*number, away_for(&node.member))).collect(),
            full: full
                .filter(|member| reachable.contains(member))
                .map(MemberId::node)
                .collect(),
            space: BTreeMap::new(),
            is_growing: self.next_joining_node(Some(roster)).is_some(),
            groups: service.groups.ids().map(group).collect(),
        }
    }

    /// Adds disk space and the sizes of groups. A node that does not report them counts as unreachable.
    pub(super) async fn measure(&self, roster: &Roster, facts: &mut Facts) {
        let nodes = roster
            .nodes
            .iter()
            .filter(|(number, _)| !facts.away.contains_key(number));
        let reports = join_all(nodes.map(async |(number, node)| (*number, self.capacity_of(node.member).await))).await;
        for (node, capacity) in reports {
            let Some(Capacity { disk, replicas }) = capacity else {
                facts.away.insert(node, Duration::ZERO);
                continue;
            };
            facts
                .space
                .extend(disk.map(|(free, total)| (node, Space { free, total })));
            for (number, bytes) in replicas {
                if let Some(group) = facts.groups.get_mut(number.index()) {
                    group.bytes = group.bytes.max(bytes);
                }
            }
        }
    }

    async fn capacity_of(&self, member: MemberId) -> Option<Capacity> {
        if member == self.service.membership.member_id() {
            return Some(self.own_capacity());
        }
        let peers = &self.service.peers;
        let response = peers.request(member, Message::Capacity, GroupId(0), Vec::new(), CAPACITY_TIMEOUT);
        serde_json::from_slice(&response.await.ok()?).ok()
    }

    fn own_capacity(&self) -> Capacity {
        let groups = &self.service.groups;
        let local = groups.ids().filter(|group| groups.is_local(*group));
        Capacity {
            disk: groups.journal().space().map(|space| (space.free, space.total)),
            replicas: local
                .map(|group| (group, groups.view(group).tier_sizes().hot_bytes))
                .collect(),
        }
    }

    /// Responds to [`Message::Capacity`].
    pub fn answer_capacity(&self) -> Vec<Bytes> {
        // All keys are numbers, so this cannot fail.
        vec![serde_json::to_vec(&self.own_capacity()).unwrap_or_default().into()]
    }

    /// Runs the planner, if this node leads the roster's group. Returns whether the placement is at rest.
    pub(super) async fn plan(&self, roster: &Roster) -> bool {
        if roster.placement.is_none() || !self.is_in_charge() {
            return false;
        }
        let mut facts = self.facts(roster);
        let mut next = roster.clone();
        plan(&mut next, &facts);
        // So an idle cluster sends no messages for this.
        if new_moves(roster, &next).any(|(_, moving)| moving.to.is_some() && moving.reason != MoveReason::Undo) {
            self.measure(roster, &mut facts).await;
            next.clone_from(roster);
            plan(&mut next, &facts);
        }
        if next == *roster {
            return roster.open().is_some() && is_at_rest(roster, &facts);
        }
        // It is stored only if `roster` is still the newest.
        next.version += 1;
        match self.store.write(&next, self.deadline()).await {
            Ok(true) => log_moves(roster, &next),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "failed to store the placement; retrying"),
        }
        false
    }

    /// The voters of each group, for a roster that gets its placement. `None`: this node does not know them all.
    pub(super) fn present_voters(&self) -> Option<Vec<BTreeSet<MemberId>>> {
        let groups = &self.service.groups;
        let voters = |group| groups.voter_sets(group).pop().filter(|voters| !voters.is_empty());
        groups.ids().map(voters).collect()
    }
}

/// The moves that `after` has and `before` has not.
fn new_moves<'a>(before: &'a Roster, after: &'a Roster) -> impl Iterator<Item = (GroupId, Move)> + 'a {
    let was_moving = |group| before.placement_of(group).and_then(|placed| placed.moving);
    after
        .moves()
        .filter(move |(group, moving)| was_moving(*group) != Some(*moving))
}

fn log_moves(before: &Roster, after: &Roster) {
    for (group, moving) in new_moves(before, after) {
        let [from, to] = [moving.from, moving.to].map(|node| node.map(|node| node.0));
        let reason = moving.reason.name();
        tracing::info!(
            event = "replica_moving",
            group = group.0,
            from,
            to,
            reason,
            "moving a replica"
        );
    }
}
