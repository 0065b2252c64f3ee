//! Admission: nodes that ask to join, and what a node makes of a new roster.

use std::{collections::BTreeMap, io, time::Duration};

use net::rt::Instant;

use super::{
    ClusterMembership,
    identity_file::Identity,
    roster::{Applicant, Roster},
};
use crate::identity::{Exclusion, Hello, UniqueId};
use crate::ids::NodeId;
use crate::peer::{HandshakePolicy, Peers};

/// How long a node counts as one that asks, after it last did.
const ASKS_FOR: Duration = Duration::from_secs(5);

/// Most nodes to remember that ask to join. A peer may claim any number.
const APPLICANTS_MAX: usize = 100;

/// What a node knows of the roster and of other nodes that want to be on it.
#[derive(Default)]
pub(super) struct Admission {
    /// Data directories that must not come back.
    former: BTreeMap<UniqueId, NodeId>,
    /// Whether a roster was read since the start.
    has_roster: bool,
    /// Nodes that have asked to join, by number, and when they last did.
    applicants: BTreeMap<NodeId, (Applicant, Instant)>,
}

impl Admission {
    /// Whether a directory has left the cluster.
    pub(super) fn has_left(&self, data: UniqueId) -> bool {
        self.former.contains_key(&data)
    }
}

impl ClusterMembership {
    /// Takes over a newer roster: its members are connected from now on, and others no longer. If this node has left, it ends.
    ///
    /// # Errors
    /// If the disk fails.
    pub(crate) async fn follow_roster(&self, roster: &Roster, peers: &Peers) -> io::Result<()> {
        let data = self.identity().data;
        {
            let admission = &mut self.observed().admission;
            admission.former.clone_from(&roster.former);
            admission.has_roster = true;
        }
        if roster.former.contains_key(&data) {
            self.exclude(Exclusion::HasLeft);
            return Ok(());
        }
        let record = roster.record();
        peers.keep_only(record.members.keys().copied().collect());
        self.connect(peers, &record);
        self.replace(|identity| Identity {
            bootstrap: Some(record),
            ..identity
        })
        .await
    }

    /// Whether this node has joined later, and has yet to learn which nodes were members before.
    pub(crate) fn awaits_roster(&self) -> bool {
        let member = self.member_id();
        member.epoch() > 0 && self.last_restore().is_none() && !self.observed().admission.has_roster
    }

    /// Whether this node admits no others: it is the only member, and has no routes. With an empty disk it could not find out that its
    /// cluster has other members, and would bootstrap a second one.
    pub(super) fn is_closed(&self) -> bool {
        let is_alone = self
            .identity()
            .bootstrap
            .as_ref()
            .is_some_and(|record| record.members.len() == 1);
        is_alone && self.0.settings.other_routes().is_empty()
    }

    /// Records a hello as a join request, if it is one. `replaces` is the quarantined directory of the same node.
    pub(super) fn record_join_request(&self, theirs: &Hello, replaces: Option<UniqueId>) {
        let mine = self.hello();
        let Some(record) = mine.bootstrap.filter(|_| !self.is_closed()) else {
            return;
        };
        let mut observed = self.observed();
        let admission = &mut observed.admission;
        let asks = theirs.bootstrap.is_none()
            && !theirs.cluster_name.is_empty()
            && theirs.cluster_name == mine.cluster_name
            && record.member_with(theirs.data).is_none()
            && !admission.has_left(theirs.data);
        if asks && admission.applicants.len() < APPLICANTS_MAX {
            let applicant = Applicant {
                data: theirs.data,
                address: theirs.advertise.clone(),
                replaces,
            };
            let number = theirs.member_id.node();
            admission.applicants.insert(number, (applicant, Instant::now()));
        }
    }

    /// The nodes that ask to join, by number.
    pub(crate) fn applicants(&self) -> BTreeMap<NodeId, Applicant> {
        let applicants = &mut self.observed().admission.applicants;
        applicants.retain(|_, (_, asked)| asked.elapsed() < ASKS_FOR);
        let current = applicants.iter();
        current
            .map(|(number, (applicant, _))| (*number, applicant.clone()))
            .collect()
    }
}
