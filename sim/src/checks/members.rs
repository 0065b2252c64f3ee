//! Checks of the members of groups, while machines get new disks and their nodes new ids.

use node::Node;
use node::ids::MemberId;
use node::replication::GroupStatus;

use super::Cluster;
use super::exemptions::Exemption;
use super::machine::Machine;
use super::watch::place;
use crate::invariant::{Violation, catch_up_before_promotion, match_index_accuracy, quarantine_safety};

impl Cluster {
    /// The machine gets an empty disk.
    pub(super) fn renew(&self, machine: &Machine) {
        machine.replace();
        self.note_renewed(machine.id);
    }

    pub(super) fn note_renewed(&self, id: u32) {
        let applied = self.highest_applied();
        self.machine(id).state().member = None;
        self.state().replaced_disks.insert(id, applied);
        self.state().corruption.machines.remove(&id);
        self.state().truncated.remove(&id);
    }

    /// The member whose log is on the disk of this machine, if there is one.
    pub(super) fn member_on(&self, machine: &Machine) -> Option<u64> {
        if machine.state().is_spare {
            return None;
        }
        let first = u64::from(machine.id);
        let member = machine.state().member;
        if self.state().replaced_disks.contains_key(&machine.id) {
            // Until it is added, a new node has the number that the lost one may have had as a member.
            return member.filter(|member| *member != first);
        }
        Some(member.unwrap_or(first))
    }

    /// Whether the node is another member than the one that had its place before.
    pub(super) fn is_new_member(&self, machine: &Machine) -> bool {
        let is_renewed = self.state().replaced_disks.contains_key(&machine.id);
        is_renewed && self.member_on(machine).is_some()
    }

    /// Checks that a node which votes has the data directory that it always had.
    pub(super) fn check_directory(&self, id: u32, node: &Node, groups: &[GroupStatus]) -> Result<(), Violation> {
        let member = node.member_id();
        let votes = groups.iter().any(|status| status.voters.contains(&member));
        // Nodes that lost a majority of the disks may found another cluster.
        if !votes || self.exempts_majority_corruption() {
            return Ok(());
        }
        let directory = self.machine(id).state().identity;
        directory.map_or(Ok(()), |directory| {
            self.state().directories.observe(member.0, directory)
        })
    }

    /// Checks that the other nodes can do without one that quarantines its directory.
    pub(super) fn check_quarantine(&self, id: u32) {
        if !self.state().lifecycle.is_running {
            return self.exempt(Exemption::QuarantineOutsideProcedure);
        }
        let has_data = |machine: &&Machine| machine.id != id && !self.state().rebuilding.contains(&machine.id);
        let others = self.0.machines.iter().filter(has_data);
        let holders = others.filter_map(|machine| self.member_on(machine)).collect();
        let voters = self.state().voters.clone();
        let mut groups = voters.iter();
        if let Err(violation) = groups.try_for_each(|(group, voters)| quarantine_safety(id, *group, voters, &holders)) {
            self.record_violation(violation);
        }
    }

    /// The first group without exactly one replica per machine or, if groups are spread, on whose members nodes differ.
    pub(super) fn first_misplaced(&self) -> Option<String> {
        if self.is_spread() {
            return self.first_disputed();
        }
        // Procedures may leave learners, such as the second of two nodes.
        let may_have_learners = self.deployed().len().is_multiple_of(2) || self.state().lifecycle.has_begun;
        self.members().find_map(|machine| {
            let node = machine.node()?;
            let (member, count) = (node.member_id(), self.deployed().len());
            let mut groups = node.groups().status().into_iter();
            let misplaced = groups.find(|status| {
                let replicas = match may_have_learners {
                    true => node.groups().applied_members(status.group).1,
                    false => status.voters.iter().copied().collect(),
                };
                !replicas.contains(&member) || replicas.len() != count
            })?;
            let (group, voters) = (misplaced.group, misplaced.voters);
            Some(format!(
                "group {group} has unexpected members on n{}, which is member {member}; {voters:?} vote",
                machine.id
            ))
        })
    }

    /// Compares what leaders make of other members with the logs of these.
    pub(super) fn check_members_of_leaders(&self) -> Result<(), Violation> {
        let intact = self.0.machines.iter().filter(|machine| !self.is_damaged(machine.id));
        let running: Vec<(u32, Node)> = intact
            .filter_map(|machine| Some((machine.id, machine.node()?)))
            .collect();
        for (_, leader) in &running {
            for status in leader.groups().status().iter().filter(|status| status.role == "Leader") {
                for (id, other) in &running {
                    self.check_member_of(leader, status, *id, other)?;
                }
            }
        }
        Ok(())
    }

    /// The last entry that was seen applied while a node was no member of a group, unless this leader has yet to apply it.
    fn last_absence(&self, leader: &Node, seen: &GroupStatus, member: MemberId) -> Option<u64> {
        let applied = seen.applied.filter(|_| self.is_spread())?;
        let (_, members) = leader.groups().applied_members(seen.group);
        let is_uncertain = may_be_inherited(self.state().is_successor, applied.term, seen.term);
        let is_absent = !members.contains(&member) && !self.exempt_if(is_uncertain, Exemption::MembersOfBackup);
        let mut state = self.state();
        let last = state.absences.entry((seen.group.0, member.0)).or_default();
        if is_absent {
            *last = applied.index.max(*last);
        }
        Some(*last).filter(|last| *last <= applied.index)
    }

    fn check_member_of(&self, leader: &Node, seen: &GroupStatus, id: u32, other: &Node) -> Result<(), Violation> {
        let (group, member) = (seen.group, other.member_id());
        let absent_at = self.last_absence(leader, seen, member);
        let log = other.groups().status_of(group);
        // A replica saves a new term before it changes its log, but may report it only afterwards.
        let terms_differ = log.term != seen.term || log.saved_vote.is_some_and(|vote| vote.term > seen.term);
        if self.exempt_if(terms_differ, Exemption::ReplicaInAnotherTerm) {
            return Ok(());
        }
        if seen.voters.contains(&member) {
            let renewed_at = self
                .state()
                .replaced_disks
                .get(&id)
                .and_then(|marks| marks.get(&group.0).copied());
            let log_end = log.last_log.map_or(0, |last| last.index);
            catch_up_before_promotion(group.0, member.0, log_end, renewed_at.max(absent_at).unwrap_or(0))?;
        }
        let acknowledged = leader.groups().acknowledged(group, member).map(place);
        match acknowledged {
            Some((index, term)) if log.purged.is_none_or(|purged| purged.index < index) => {
                let found = other.groups().log_entry(group, index).map(|found| found.term);
                match_index_accuracy(group.0, member.0, (index, term), found)
            }
            _ => Ok(()),
        }
    }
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
