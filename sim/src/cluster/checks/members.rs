//! Checks of the members of groups, while machines get new disks and their nodes new ids.

use std::collections::BTreeSet;

use node::Node;
use node::ids::MemberId;
use node::replication::{EntryId, GroupStatus};

use crate::cluster::machine::Machine;
use crate::cluster::observation::place;
use crate::cluster::{Cluster, Exemption};
use crate::invariant::{
    Violation, catch_up_before_promotion, match_index_accuracy, quarantine_safety, release_safety, role_safety,
};

/// Checks that a node which votes has the data directory that it always had.
pub(super) fn check_directory(
    cluster: &Cluster,
    id: u32,
    node: &Node,
    groups: &[GroupStatus],
) -> Result<(), Violation> {
    let member = node.member_id();
    let votes = groups.iter().any(|status| status.voters.contains(&member));
    // Nodes that lost a majority of the disks may found another cluster.
    if !votes || cluster.exempts_majority_corruption() {
        return Ok(());
    }
    let directory = cluster.machine(id).state().identity;
    directory.map_or(Ok(()), |directory| {
        cluster.checks().directories.observe(member.0, directory)
    })
}

/// The other members whose directories can be started.
pub(crate) fn holders_beside(cluster: &Cluster, id: u32) -> BTreeSet<u64> {
    let has_data = |machine: &&Machine| machine.id != id && !cluster.state().rebuilding.contains(&machine.id);
    let others = cluster.machines().iter().filter(has_data);
    others.filter_map(|machine| cluster.member_on(machine)).collect()
}

/// Checks that the other nodes can do without one whose quarantine they have confirmed. `holders` had their data when
/// it asked: a disk may be lost just after its node has responded.
pub(crate) fn check_quarantine(cluster: &Cluster, id: u32, mut holders: BTreeSet<u64>) {
    holders.extend(holders_beside(cluster, id));
    let voters = cluster.state().voters.clone();
    let mut groups = voters.iter();
    cluster.record(groups.try_for_each(|(group, voters)| quarantine_safety(id, *group, voters, &holders)));
}

/// Compares what leaders make of other members with the logs of these.
pub(super) fn check_members_of_leaders(cluster: &Cluster) -> Result<(), Violation> {
    let intact = cluster.machines().iter().filter(|it| !cluster.is_damaged(it.id));
    let running: Vec<(u32, Node)> = intact.filter_map(|it| Some((it.id, it.node()?))).collect();
    for (_, leader) in &running {
        for status in leader.groups().status().iter().filter(|status| status.role == "Leader") {
            for (id, other) in &running {
                check_member_of(cluster, leader, status, *id, other)?;
            }
        }
    }
    Ok(())
}

/// The last entry that was seen applied while a node was no member of a group, unless this leader has yet to apply it.
fn last_absence(cluster: &Cluster, leader: &Node, seen: &GroupStatus, member: MemberId) -> Option<u64> {
    let applied = seen.applied.filter(|_| cluster.is_spread())?;
    let (_, members) = leader.groups().applied_members(seen.group);
    let is_uncertain = may_be_inherited(cluster.checks().is_successor, applied.term, seen.term);
    let is_absent = !members.contains(&member) && !cluster.exempt_if(is_uncertain, Exemption::MembersOfBackup);
    let mut state = cluster.checks();
    let last = state.absences.entry((seen.group.0, member.0)).or_default();
    if is_absent {
        *last = applied.index.max(*last);
    }
    Some(*last).filter(|last| *last <= applied.index)
}

fn check_member_of(
    cluster: &Cluster,
    leader: &Node,
    seen: &GroupStatus,
    id: u32,
    other: &Node,
) -> Result<(), Violation> {
    let (group, member) = (seen.group, other.member_id());
    let absent_at = last_absence(cluster, leader, seen, member);
    let log = other.groups().status_of(group);
    // A replica saves a new term before it changes its log, but may report it only afterwards.
    let terms_differ = log.term != seen.term || log.saved_vote.is_some_and(|vote| vote.term > seen.term);
    // A precondition, not an exemption: only a member must keep what it has acknowledged. A later leader may have
    // removed this one, which has then released its log, and may have begun a new one as a learner.
    let is_voter = |voters: &Vec<u64>| voters.contains(&member.0);
    if terms_differ && !cluster.state().voters.get(&group.0).is_some_and(is_voter) {
        return Ok(());
    }
    if seen.voters.contains(&member) {
        let marks = cluster.state().replaced_disks.get(&id).cloned();
        let renewed_at = marks.and_then(|marks| marks.get(&group.0).copied());
        let log_end = log.last_log.map_or(0, |last| last.index);
        catch_up_before_promotion(group.0, member.0, log_end, renewed_at.max(absent_at).unwrap_or(0))?;
    }
    // It may also have replaced entries, but no committed ones.
    let is_committed =
        |entry: &EntryId| entry.term == seen.term && Some(entry.index) <= seen.committed.map(|it| it.index);
    let acknowledged = leader.groups().acknowledged(group, member);
    let binding = acknowledged.filter(|entry| !terms_differ || is_committed(entry));
    match binding.map(place) {
        Some((index, term)) if log.purged.is_none_or(|purged| purged.index < index) => {
            let found = other.groups().log_entry(group, index).map(|found| found.term);
            match_index_accuracy(group.0, member.0, (index, term), found)
        }
        _ => Ok(()),
    }
}

/// Checks that a node has no replica or vote that its role forbids, and lacks none that a group counts on.
pub(super) fn check_replica(cluster: &Cluster, id: u32, node: &Node, status: &GroupStatus) -> Result<(), Violation> {
    let (group, member) = (status.group.0, node.member_id().0);
    let voters = cluster.state().voters.get(&group).cloned().unwrap_or_default();
    release_safety(group, member, status.is_released, &voters)?;
    let votes = status.voters.contains(&node.member_id());
    role_safety(id, cluster.role_of(id), group, status.last_log.is_some(), votes)
}

/// Whether the applied members of a leader may be those of the cluster that its own has succeeded.
fn may_be_inherited(is_successor: bool, applied_term: u64, leader_term: u64) -> bool {
    is_successor && applied_term != leader_term
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seed 5160 of `swarm` failed because of that.
    #[test]
    fn the_members_of_a_restored_backup_show_no_absence() {
        assert!(may_be_inherited(true, 3, 4));
        assert!(!may_be_inherited(true, 4, 4));
        assert!(!may_be_inherited(false, 3, 4));
    }
}
