//! Admission: nodes that ask to join, and what a node makes of a new roster.

use std::{collections::BTreeMap, io};

use net::rt::Instant;
use node_model::ids::NodeId;
use node_policy::config::NodeRole;

use super::release::RELEASE;
use super::{
    ClusterMembership,
    extension::HelloExtension,
    identity_file::Identity,
    join_requests::{JoinRequest, Screening},
    object_stores::StoreName,
    plain_peers::NOT_AUTHENTICATED,
    rejection::not_admitted,
    roster::{JoiningNode, Roster},
    shared_settings::SharedSettings,
};
use crate::identity::{Exclusion, Hello, Mark};
use crate::peer::{HandshakePolicy, Peers};

/// Most nodes to remember that ask to join. A peer may claim any number.
const APPLICANTS_MAX: usize = 100;

impl ClusterMembership {
    /// Takes over a newer roster: its members are connected from now on, and others no longer. If this node has left, it ends.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn follow_roster(&self, roster: &Roster, peers: &Peers) -> io::Result<()> {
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
        self.promises().update(Instant::now(), |promises| {
            promises.retain(|member, _| record.members.contains_key(member));
        });
        peers.keep_only(record.members.keys().copied().collect());
        self.connect(peers, &record);
        self.replace(|identity| Identity {
            bootstrap: Some(record),
            ..identity
        })
        .await?;
        // The last member that held the format back may have left.
        self.update_log_format();
        Ok(())
    }

    /// Whether this node has joined later, and has yet to learn which nodes were members before.
    pub fn awaits_roster(&self) -> bool {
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
        let asks = theirs.bootstrap.is_none()
            && !theirs.cluster_name.is_empty()
            && theirs.cluster_name == mine.cluster_name
            && record.member_with(theirs.data).is_none()
            && !self.observed().admission.has_left(theirs.data);
        if !asks {
            return;
        }
        let (number, request) = (theirs.member_id.node(), self.join_request(theirs, extension));
        let mut observed = self.observed();
        let requests = observed.admission.current();
        let earlier = requests.remove(&number).filter(|it| it.request == request);
        // The directory may have asked under another number, before its configuration was corrected.
        requests.retain(|_, it| it.request.joining_node.data != theirs.data);
        if requests.len() < APPLICANTS_MAX {
            let (asked, result) = (Instant::now(), earlier.and_then(|it| it.result));
            requests.insert(number, Screening { request, asked, result });
        }
    }

    pub(super) fn join_request(&self, hello: &Hello, extension: &HelloExtension) -> JoinRequest {
        let ours = self.observed().store.clone().unwrap_or(StoreName::Private);
        let mark = extension.start.map(|start| Mark {
            data: hello.data,
            start: start.token,
        });
        // A node that cannot read the log would never catch up, so its operation would not end.
        let (supported, in_use) = (hello.formats.supported, self.log_format());
        let outdated = (supported < in_use).then(|| {
            format!("its version or its `raft.log_format` allows log format {supported}, but the cluster uses {in_use}")
        });
        // Only a member can be asked for its release, and one that is too old would then be rejected by all others.
        let unnamed = extension.release.is_none();
        let unnamed = unnamed.then(|| format!("it runs an earlier release; start it with {RELEASE}"));
        let unauthenticated = self.awaits_peer_authentication().then(|| NOT_AUTHENTICATED.to_owned());
        JoinRequest {
            joining_node: JoiningNode {
                data: hello.data,
                address: hello.advertise.clone(),
                replaces: extension.replaces,
                profile: extension.profile.clone(),
            },
            conflict: outdated
                .or(unnamed)
                .or(unauthenticated)
                .or_else(|| self.settings_for_admission().conflict(&extension.settings)),
            store: ours.compare(extension.store.as_ref()),
            mark: mark.zip(extension.is_marked),
        }
    }

    /// The settings that a new node must fit. An edge node may have no S3 bucket, and then lacks the settings for one.
    fn settings_for_admission(&self) -> SharedSettings {
        let (mut own, record) = (self.shared_settings(), self.bootstrap_record());
        self.declare_access_of_cluster(&mut own);
        let observed = self.observed();
        match record.filter(|_| observed.profile.role == NodeRole::Edge) {
            Some(record) => own.completed_by(record.members.keys().filter_map(|member| observed.settings.get(member))),
            None => own,
        }
    }

    /// The request of a node, if that runs at this address and belongs to no cluster.
    pub async fn join_request_at(&self, node: NodeId, address: &str) -> Option<JoinRequest> {
        let peer = self.identify(address).await.ok()?;
        let is_new = peer.hello.bootstrap.is_none() && peer.hello.member_id.node() == node;
        is_new.then(|| self.join_request(&peer.hello, &peer.extension))
    }

    /// The nodes that ask to join, by number, and whether each has been found fit to.
    pub fn join_requests(&self) -> BTreeMap<NodeId, (JoinRequest, bool)> {
        let mut observed = self.observed();
        let requests = observed.admission.current().iter();
        requests
            .map(|(number, it)| (*number, (it.request.clone(), it.result == Some(Ok(())))))
            .collect()
    }

    /// The directories that ask to join, by node number, whether or not they may.
    pub fn joining_nodes(&self) -> BTreeMap<NodeId, JoiningNode> {
        let requests = self.join_requests().into_iter();
        requests.map(|(number, (it, _))| (number, it.joining_node)).collect()
    }

    /// Records the decision on a request, unless the node has sent another one meanwhile. Returns whether it is new.
    pub fn decide_join_request(&self, node: NodeId, request: &JoinRequest, result: Result<(), String>) -> bool {
        let mut observed = self.observed();
        let screening = observed.admission.current().get_mut(&node);
        let screening = screening.filter(|it| it.request == *request);
        screening.is_some_and(|it| it.result.replace(result.clone()) != Some(result))
    }

    /// A message for each node that asks to join and is rejected.
    pub fn not_admitted(&self) -> BTreeMap<NodeId, String> {
        let mut observed = self.observed();
        let requests = observed.admission.current().iter();
        requests
            .filter_map(|(node, it)| Some((*node, not_admitted(*node, it.result.as_ref()?.as_ref().err()?))))
            .collect()
    }
}
