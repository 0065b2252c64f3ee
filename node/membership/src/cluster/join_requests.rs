//! What a node remembers for admission: requests to join, and the parts of the roster that decide on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use net::rt::Instant;
use node_model::ids::{MemberId, NodeId};

use super::{object_stores::DeclaredStore, roster::JoiningNode};
use crate::identity::{Mark, UniqueId};

/// How long a node counts as one that asks, after it last did.
const ASKS_FOR: Duration = Duration::from_secs(5);

/// What a node knows of the roster and of other nodes that want to be on it.
#[derive(Default)]
pub(super) struct Admission {
    /// Data directories that must not come back.
    pub(super) former: BTreeMap<UniqueId, NodeId>,
    /// The edge nodes that hold no replica.
    pub(super) edges: BTreeSet<MemberId>,
    /// Whether a roster was read since the start.
    pub(super) has_roster: bool,
    /// Nodes that have asked to join, by number.
    pub(super) requests: BTreeMap<NodeId, Screening>,
}

/// A request to join, with what decides whether the node may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    pub joining_node: JoiningNode,
    /// Why its version or its settings do not fit into this cluster, if so.
    pub conflict: Option<String>,
    pub store: DeclaredStore,
    /// The mark of its start, and whether that is in its object store yet. `None`: its hello lacks it.
    pub mark: Option<(Mark, bool)>,
}

pub(super) struct Screening {
    pub(super) request: JoinRequest,
    /// When the node last asked.
    pub(super) asked: Instant,
    /// `None` until the request is decided. The error says why it is rejected.
    pub(super) result: Option<Result<(), String>>,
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

    /// A member with this number has connected, so the request may be that of a mistaken start with another directory.
    /// A node that still runs asks again.
    pub(super) fn forget_request(&mut self, node: NodeId) {
        self.requests.remove(&node);
    }

    /// The requests of the nodes that still ask.
    pub(super) fn current(&mut self) -> &mut BTreeMap<NodeId, Screening> {
        self.requests.retain(|_, it| it.asked.elapsed() < ASKS_FOR);
        &mut self.requests
    }
}
