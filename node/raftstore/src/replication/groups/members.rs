//! Members of the groups, and their changes.

use std::collections::BTreeSet;

use node_model::ids::{GroupId, MemberId};

use super::Groups;
use crate::replication::membership::{MembersStatus, WantedMembers};

impl Groups {
    /// Takes one step towards the members that are wanted, if this node leads the group. `None`: it doesn't.
    pub async fn change_members(&self, group: GroupId, wanted: &WantedMembers) -> Option<MembersStatus> {
        self.group(group).change_members(wanted, self.answer_age_max()).await
    }

    /// Whether a group has the members that are wanted, as far as this node has applied its log.
    #[must_use]
    pub fn are_members_as_wanted(&self, group: GroupId, wanted: &WantedMembers) -> bool {
        let (voters, all) = self.applied_members(group);
        wanted.are_met_by(&voters, &all)
    }

    /// The id of this node as a member of the groups.
    pub fn member_id(&self) -> MemberId {
        self.shared.settings.member_id
    }

    /// The voters of a group by the last membership entry in this node's log, or as announced if the group is not local: one set, or
    /// two in a joint configuration.
    pub fn voter_sets(&self, group: GroupId) -> Vec<BTreeSet<MemberId>> {
        if !self.is_local(group) {
            return self.applied_members(group).0;
        }
        self.group(group).voter_sets()
    }

    /// The newest committed members of a group that this node has applied, or was told of: sets of voters, and all.
    #[must_use]
    pub fn applied_members(&self, group: GroupId) -> (Vec<BTreeSet<MemberId>>, BTreeSet<MemberId>) {
        let applied = self.group(group).applied_members();
        let announced = self.group(group).locality.announced();
        let newer = announced
            .as_ref()
            .filter(|announced| announced.members.since > applied.since);
        let members = newer.map_or(applied, |announced| announced.members.clone());
        (members.voters, members.all)
    }
}
