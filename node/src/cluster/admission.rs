//! Admission: nodes that ask to join, and what a node makes of a new roster.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::Duration,
};

use net::rt::Instant;

use super::{
    ClusterMembership,
    extension::HelloExtension,
    identity_file::Identity,
    roster::{Applicant, Roster},
};
use crate::config::NodeRole;
use crate::identity::{Exclusion, Hello, UniqueId};
use crate::ids::{MemberId, NodeId};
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
    /// The edge nodes that hold no replica.
    edges: BTreeSet<MemberId>,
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

    /// Whether a member is an edge node that holds no replica, and so needs no object store.
    pub(super) fn is_edge(&self, member: MemberId) -> bool {
        self.edges.contains(&member)
    }
}

fn applicant_of(hello: &Hello, extension: &HelloExtension) -> Applicant {
    Applicant {
        data: hello.data,
        address: hello.advertise.clone(),
        replaces: extension.replaces,
        profile: extension.profile.clone(),
        log_format: hello.formats.supported,
    }
}

impl ClusterMembership {
    /// Takes over a newer roster: its members are connected from now on, and others no longer. If this node has left, it ends.
    ///
    /// # Errors
    /// If the disk fails.
    pub(crate) async fn follow_roster(&self, roster: &Roster, peers: &Peers) -> io::Result<()> {
        let data = self.identity().data;
        let edges = roster.nodes.iter().filter(|(number, node)| {
            node.profile.role == NodeRole::Edge && roster.placement.is_some() && !roster.is_named_by_placement(**number)
        });
        {
            let admission = &mut self.observed().admission;
            admission.former.clone_from(&roster.former);
            admission.edges = edges.map(|(_, node)| node.member).collect();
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

    /// Records a hello as a join request, if it is one.
    pub(super) fn record_join_request(&self, theirs: &Hello, extension: &HelloExtension) {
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
            let applicant = applicant_of(theirs, extension);
            let number = theirs.member_id.node();
            admission.applicants.insert(number, (applicant, Instant::now()));
        }
    }

    /// The data directory of a node, if that runs at this address and belongs to no cluster.
    pub(crate) async fn applicant_at(&self, node: NodeId, address: &str) -> Option<Applicant> {
        let peer = self.identify(address).await.ok()?;
        let is_new = peer.hello.bootstrap.is_none() && peer.hello.member_id.node() == node;
        is_new.then(|| applicant_of(&peer.hello, &peer.extension))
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
