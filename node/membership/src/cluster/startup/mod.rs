//! The startup decision: a pure function of the data directory, the configuration and the responses of other nodes.
//!
//! [`decide`] is called until it returns a final step, and its callers (`join`, `quarantine`) only perform the I/O. Each step that writes is
//! durable and idempotent, so a node resumes from its identity file after a crash.
//! `docs/internals/membership.md` explains why the rules are safe.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node_model::ids::{MemberId, NodeId};
use node_policy::config::NodeRole;
use node_policy::decision_row::DecisionRow;

use super::{
    MembershipSettings,
    extension::HelloExtension,
    handshake_result::{HandshakeResult, evaluate},
    identity_file::{Identity, Mismatch},
    object_stores::StoreName,
    rejection::{Rejection, not_admitted},
    release,
};
use crate::identity::{BootstrapRecord, Hello, Member};

/// How long a node with corrupt data waits for its peers to confirm that they have a quorum without it.
pub(super) const CONFIRM_WITHIN: Duration = Duration::from_secs(20);

/// The state of a data directory.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    /// Its identity as stored, or a new one if it has none.
    pub(super) identity: Identity,
    pub(super) data: Data,
}

/// What is known of the journal and the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Data {
    /// They have not been opened, and nothing has been written.
    Unopened,
    /// They are open.
    Open,
    /// They are corrupt beyond repair.
    Corrupt {
        /// Whether the directory still holds the data of an earlier quarantine.
        has_quarantine: bool,
    },
}

/// What another node said of itself in a handshake.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) hello: Hello,
    pub(super) extension: HelloExtension,
}

impl Identity {
    /// This unused identity as a member of the cluster of a peer, if the peer's record has its directory.
    pub(in crate::cluster) fn as_member_beside(&self, peer: &Peer) -> Option<Self> {
        let record = peer.hello.bootstrap.clone().filter(|_| self.bootstrap.is_none())?;
        let member_id = record.member_with(self.data)?;
        Some(Self {
            member_id,
            groups: peer.hello.groups,
            restore: peer.extension.restore,
            layout: peer.extension.layout.clone().filter(|_| member_id.epoch() == 0),
            bootstrap: Some(record),
            bootstrapped: true,
            refill: None,
            ..self.clone()
        })
    }
}

/// What other nodes have responded.
#[derive(Clone, Debug, Default)]
pub(super) struct Responses {
    /// The result of the last [`Step::Ask`], by address.
    pub(super) asked: Option<BTreeMap<String, Result<Peer, String>>>,
    /// The addresses of the nodes that showed, since this process started, that the cluster exists: see [`Peer::shows_cluster`].
    pub(super) witnesses: BTreeMap<NodeId, String>,
    /// Whether the step has been [`Step::Listen`] for long enough.
    pub(super) has_listened: bool,
    /// Whether the S3 bucket may hold a backup of the cluster: no [`Step::CheckBackup`] has succeeded yet.
    pub(super) may_have_backup: bool,
    /// The result of the last [`Step::ConfirmQuorum`].
    pub(super) quorum: Option<Result<(), String>>,
    /// How long the node has been waiting for responses.
    pub(super) waited: Duration,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Exit: the directory does not match the configuration.
    Mismatch(Mismatch),
    /// Exit: other nodes forbid the use of the directory.
    Refuse(Rejection),
    /// Ask the nodes at these addresses who they are.
    Ask(BTreeSet<String>),
    /// Open the journal and the index.
    Open,
    /// Ask the members whether a healthy quorum has every group without this node.
    ConfirmQuorum,
    /// Quarantine the data, to be rebuilt from the peers.
    Quarantine,
    /// Exit, and leave the corrupt data in place.
    Keep(Denied),
    /// Forget the responses, and decide again after a pause. The texts say what the node waits for.
    Wait(Vec<String>),
    /// The same, when only the time is missing in which members of an existing cluster would connect to one of the nodes.
    Listen,
    /// Search the S3 bucket for a backup that a new cluster would hide, and wait while there is one.
    CheckBackup,
    /// Store the record of a new cluster with these members.
    Create(BTreeMap<MemberId, Member>),
    /// Initialise the groups that are not, then store that all are.
    Initialise(BootstrapRecord),
    /// Store the record of the node at this address, which lists this directory as a member.
    Join(String),
    /// Serve.
    Serve,
}

/// Why corrupt data is not quarantined.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// No other node has a copy.
    #[error("no other node has a copy of its data")]
    NoPeers,
    /// The data of an earlier quarantine is still there.
    #[error(
        "this node was rebuilt before, so its disk may be failing; replace the disk or move `damaged` out of the data directory, then \
         restart the node"
    )]
    Occupied,
    /// The peers did not confirm a quorum.
    #[error(
        "the data was not quarantined, because it may hold the last copy of acknowledged writes: no peer confirmed that every group has \
         a healthy quorum without this node ({0}). Start the other nodes, then this one. If the quorum is permanently lost, see \
         `holdfast recover`"
    )]
    Unconfirmed(String),
}

impl Peer {
    pub(super) fn new(hello: Hello, extension: &[u8]) -> Self {
        let extension = HelloExtension::from_bytes(extension);
        Self { hello, extension }
    }

    /// Whether this node is a member of a cluster, or has quarantined the data of one.
    pub(super) fn has_history(&self) -> bool {
        self.hello.bootstrap.is_some() || self.extension.replaces.is_some()
    }

    /// Whether this node proves that a cluster of this name has been bootstrapped.
    pub(super) fn shows_cluster(&self, name: &str) -> bool {
        self.has_history() && !name.is_empty() && self.hello.cluster_name == name
    }
}

impl Responses {
    pub(super) fn peers(&self) -> impl Iterator<Item = (&String, &Peer)> {
        let asked = self.asked.iter().flatten();
        asked.filter_map(|(address, response)| Some((address, response.as_ref().ok()?)))
    }
}

/// The next step of a starting node.
pub(super) fn decide(directory: &Directory, settings: &MembershipSettings, responses: &Responses) -> Step {
    let identity = match directory.identity.configured_as(settings) {
        Ok(identity) => identity,
        Err(mismatch) => return Step::Mismatch(mismatch),
    };
    match (directory.data, &identity.bootstrap) {
        (Data::Unopened, None) => Step::Open,
        (Data::Unopened, Some(record)) => {
            let is_renamed = identity.cluster_name != directory.identity.cluster_name;
            before_opening(&identity, record, is_renamed, settings, responses)
        }
        (Data::Corrupt { has_quarantine }, _) => with_corrupt_data(&identity, has_quarantine, responses),
        (Data::Open, Some(_)) if identity.bootstrapped => Step::Serve,
        (Data::Open, Some(record)) => Step::Initialise(record.clone()),
        (Data::Open, None) => match without_a_cluster(&identity, settings, responses) {
            Step::Create(_) if responses.may_have_backup && identity.restored.is_none() => Step::CheckBackup,
            step => step,
        },
    }
}

/// The rule that has led to a step. Steps that only gather responses have none.
pub(super) fn row_of(step: &Step, directory: &Directory, responses: &Responses) -> Option<DecisionRow> {
    let has_witness =
        !responses.witnesses.is_empty() || responses.peers().any(|(_, it)| !it.extension.witnesses.is_empty());
    Some(match step {
        Step::Ask(_) | Step::ConfirmQuorum | Step::CheckBackup => return None,
        Step::Mismatch(_) => DecisionRow::StartupMismatch,
        Step::Refuse(Rejection::AlreadyRunning { .. }) => DecisionRow::StartupClone,
        Step::Refuse(Rejection::ClusterExists { .. }) => DecisionRow::StartupNameTaken,
        Step::Refuse(_) => DecisionRow::StartupRestoreBesideCluster,
        Step::Open => DecisionRow::StartupOpen,
        Step::Keep(Denied::NoPeers) => DecisionRow::StartupCorruptAlone,
        Step::Keep(Denied::Occupied) => DecisionRow::StartupCorruptAgain,
        Step::Keep(Denied::Unconfirmed(_)) => DecisionRow::StartupUnconfirmed,
        Step::Quarantine => DecisionRow::StartupQuarantine,
        Step::Serve => DecisionRow::StartupServe,
        Step::Initialise(_) => DecisionRow::StartupInitialize,
        Step::Join(_) => DecisionRow::StartupJoin,
        Step::Wait(_) if responses.peers().any(|(_, it)| it.hello.bootstrap.is_some()) => {
            DecisionRow::StartupAwaitAdmission
        }
        Step::Wait(_) if has_witness || directory.identity.replaces().is_some() => DecisionRow::StartupAwaitMembers,
        Step::Wait(_) => DecisionRow::StartupAwaitRoutes,
        Step::Listen => DecisionRow::StartupListen,
        Step::Create(_) => DecisionRow::StartupBootstrap,
    })
}

/// Rejects a copy of a running member, and a single node that would take the name of an existing cluster.
fn before_opening(
    identity: &Identity,
    record: &BootstrapRecord,
    is_renamed: bool,
    settings: &MembershipSettings,
    responses: &Responses,
) -> Step {
    let mut addresses = BTreeSet::new();
    // A copy of a single node without an S3 bucket shares nothing with the original.
    if !identity.cluster_name.is_empty() || settings.has_bucket {
        addresses.insert(settings.advertise.clone());
        addresses.extend(record.members.get(&identity.member_id).map(|me| me.address.clone()));
    }
    if is_renamed {
        addresses.extend(settings.routes.iter().cloned());
    }
    if responses.asked.is_none() && !addresses.is_empty() {
        return Step::Ask(addresses);
    }
    let node = identity.member_id.node();
    for (address, peer) in responses.peers() {
        if peer.hello.data == identity.data {
            let address = address.clone();
            return Step::Refuse(Rejection::AlreadyRunning { node, address });
        }
        if is_renamed && peer.shows_cluster(&identity.cluster_name) {
            return Step::Refuse(Rejection::ClusterExists {
                node,
                address: address.clone(),
                cluster_name: identity.cluster_name.clone(),
            });
        }
    }
    Step::Open
}

fn with_corrupt_data(identity: &Identity, has_quarantine: bool, responses: &Responses) -> Step {
    if !identity.has_peers() {
        return Step::Keep(Denied::NoPeers);
    }
    match &responses.quorum {
        _ if has_quarantine => Step::Keep(Denied::Occupied),
        Some(Ok(())) => Step::Quarantine,
        Some(Err(why)) if responses.waited >= CONFIRM_WITHIN => Step::Keep(Denied::Unconfirmed(why.clone())),
        Some(Err(_)) | None => Step::ConfirmQuorum,
    }
}

/// Joins a cluster, or bootstraps one if nothing shows that there has been one.
fn without_a_cluster(identity: &Identity, settings: &MembershipSettings, responses: &Responses) -> Step {
    let me = identity.hello(settings);
    let restores = identity.restored.is_some();
    let routes = settings.other_routes();
    if responses.asked.is_none() && (!routes.is_empty() || settings.discovery.is_some()) {
        return Step::Ask(routes);
    }

    let mut members = BTreeMap::from([(me.member_id, me.member())]);
    let mut obstacles = Vec::new();
    let mut witnesses = responses.witnesses.clone();
    for (route, response) in responses.asked.iter().flatten() {
        let peer = match response {
            Ok(peer) if (peer.hello.member_id, peer.hello.data) == (me.member_id, me.data) => continue,
            Ok(peer) => peer,
            Err(reason) => {
                obstacles.push(format!("{route} is unreachable: {reason}"));
                continue;
            }
        };
        match evaluate(&me, &peer.hello) {
            HandshakeResult::Join(record) if restores => {
                return Step::Refuse(Rejection::RestoreByMember {
                    node: me.member_id.node(),
                    peer: peer.hello.member_id.node(),
                    cluster: record.cluster,
                });
            }
            HandshakeResult::Join(_) => return Step::Join(route.clone()),
            HandshakeResult::NotAdmitted(_) if restores => {
                return Step::Refuse(Rejection::RestoreBesideCluster(route.clone()));
            }
            HandshakeResult::NotAdmitted(_) if peer.extension.is_closed => obstacles.push(format!(
                "the node at {route} admits no other nodes, because it has no `cluster.routes`; add this node to that setting and restart it"
            )),
            HandshakeResult::NotAdmitted(why) => {
                let reason = peer.extension.not_admitted.get(&me.member_id.node());
                obstacles.push(reason.cloned().unwrap_or(why));
            }
            HandshakeResult::Rejected(why) => obstacles.push(why),
            HandshakeResult::Accepted | HandshakeResult::NotBootstrapped => {
                obstacles.extend(peer.extension.replaces.map(|_| quarantined(peer.hello.member_id.node())));
                obstacles.extend(find_conflict(&members, &peer.hello));
                obstacles.extend(disagreement(settings, peer));
                witnesses.extend(peer.extension.witnesses.clone());
                members.insert(peer.hello.member_id, peer.hello.member());
            }
        }
    }
    let has_member = responses.peers().any(|(_, peer)| peer.hello.bootstrap.is_some());
    if me.bootstrap_node_id.initial_member() != me.member_id && !has_member {
        obstacles.insert(
            0,
            format!("node {} has not bootstrapped the cluster yet", me.bootstrap_node_id),
        );
        for (_, peer) in responses.peers() {
            let node = peer.hello.member_id.node();
            let unknown = peer.extension.obstacles.iter().filter(|it| !obstacles.contains(it));
            let reported: Vec<String> = unknown.map(|it| format!("node {node} reports: {it}")).collect();
            obstacles.extend(reported);
        }
    }
    let too_old = responses
        .peers()
        .filter_map(|(_, peer)| release::check_hello(&peer.hello, &peer.extension).err());
    obstacles.extend(too_old.map(|why| why.to_string()));
    // A restore is the operator's statement that the earlier cluster is lost, and the S3 bucket fences what is left of it.
    if !restores && !has_member {
        obstacles.extend(identity.replaces().map(|_| quarantined(me.member_id.node())));
        obstacles.extend(
            witnesses
                .first_key_value()
                .map(|(node, address)| existed(&me, *node, address)),
        );
    }
    if !obstacles.is_empty() {
        Step::Wait(obstacles)
    } else if restores || me.cluster_name.is_empty() || responses.has_listened {
        Step::Create(members)
    } else {
        Step::Listen
    }
}

/// Why the settings of another node do not fit into a cluster that this one would bootstrap.
fn disagreement(settings: &MembershipSettings, peer: &Peer) -> Option<String> {
    let (me, node, extension) = (settings.node_id, peer.hello.member_id.node(), &peer.extension);
    if me != settings.bootstrap_node_id {
        return None;
    }
    let store = extension
        .store
        .as_ref()
        .filter(|_| extension.profile.role != NodeRole::Edge);
    let reason = match store.map(|store| *store != StoreName::Private) {
        Some(has_bucket) if has_bucket != settings.has_bucket => {
            format!("only one of it and node {me} has `cold.backend = \"s3\"`")
        }
        _ => settings.shared.conflict(&extension.settings)?,
    };
    Some(not_admitted(node, &reason))
}

fn quarantined(node: NodeId) -> String {
    format!(
        "node {node} has quarantined data of this cluster in its directory `damaged`, so no new cluster is bootstrapped; start the \
         members that still have their data, or restore the cluster"
    )
}

fn existed(me: &Hello, witness: NodeId, address: &str) -> String {
    let (node, name) = (me.member_id, &me.cluster_name);
    format!(
        "node {witness} at {address} reports that cluster `{name}` already exists, so no second one is bootstrapped. If the directory of \
         node {node} is lost, run `holdfast cluster replace {node}` against a member. To start over, stop all nodes, \
         move their data directories aside, and start them again"
    )
}

/// Two routes may lead to one node, but two nodes must not have the same id or address.
fn find_conflict(members: &BTreeMap<MemberId, Member>, them: &Hello) -> Option<String> {
    let (id, address) = (them.member_id, &them.advertise);
    if let Some(known) = members.get(&id)
        && known.data != them.data
    {
        return Some(format!(
            "the nodes at {} and {address} both have node id {id}; `server.node_id` must be unique",
            known.address
        ));
    }
    let mut others = members.iter().filter(|(other, _)| **other != id);
    let (twin, _) = others.find(|(_, member)| member.address == *address)?;
    Some(format!(
        "nodes {twin} and {id} both advertise {address}; `server.advertise` must be unique"
    ))
}
