//! Zones and roles of the members, as they report them in handshakes, and the first roster, which follows from them.

use std::collections::BTreeMap;

use node_model::ids::{GroupId, MemberId};

use super::{
    ClusterMembership,
    layout::{Layout, first_voters},
    roster::Roster,
    startup::Responses,
};
use crate::identity::{BootstrapRecord, Profile};

impl ClusterMembership {
    /// The zone and the role of this node.
    pub fn profile(&self) -> Profile {
        self.observed().profile.clone()
    }

    /// The zone of a member, if it has one, and is this node or has connected since it started.
    pub fn zone_of(&self, member: MemberId) -> Option<String> {
        if member == self.member_id() {
            return self.profile().zone;
        }
        self.observed().zones.get(&member).cloned()
    }

    /// Whether the first roster has a placement, and so is followed before any is stored.
    pub fn has_layout(&self) -> bool {
        self.identity().first_layout().is_some()
    }

    /// The roster of a cluster that has stored none. `None`: this node belongs to no cluster yet.
    pub fn first_roster(&self) -> Option<Roster> {
        let identity = self.identity().clone();
        let record = identity.bootstrap.as_ref()?;
        if let Some(layout) = identity.first_layout() {
            return Some(layout.roster(record, identity.groups));
        }
        let mut first = Roster::of_bootstrap(record);
        first.voters = first.voters.max(self.observed().voters);
        for node in first.nodes.values_mut() {
            node.profile.zone = self.zone_of(node.member);
        }
        Some(first)
    }

    /// The layout of the cluster that this node is about to create with these nodes. `None`: each of them has every group.
    pub(super) fn layout_for(&self, record: &BootstrapRecord, responses: &Responses) -> Option<Layout> {
        let origin = self.0.settings.node_id;
        let theirs = responses
            .peers()
            .map(|(_, peer)| (peer.hello.member_id.node(), peer.extension.profile.clone()));
        let profiles = theirs.chain([(origin, self.profile())]);
        let profiles = profiles.filter(|(_, profile)| !profile.is_default()).collect();
        let layout = Layout {
            origin,
            voters: self.observed().voters,
            profiles,
        };
        layout.roster(record, 0).placement.is_some().then_some(layout)
    }

    /// The members with which each group is initialised, and their addresses.
    pub(super) fn first_members(&self, record: &BootstrapRecord) -> Vec<(GroupId, BTreeMap<MemberId, String>)> {
        let first = self.first_roster();
        let members = |group| first.as_ref().and_then(|first| first_voters(first, group));
        let groups = GroupId::all(self.groups());
        groups
            .map(|group| (group, members(group).unwrap_or_else(|| record.addresses())))
            .collect()
    }
}
