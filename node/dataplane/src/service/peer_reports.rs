//! What peers have reported: which groups they reach (`peer_reach`), and whether their disks are full (`free_space`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::AtomicBool,
};

use net::rt::Mutex;
use node_model::ids::{GroupId, MemberId};
use serde::{Deserialize, Serialize};

/// The response to [`Message::Reach`](node_membership::peer::Message::Reach). JSON, so that fields can be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reach {
    /// Those of the requested groups for which the peer has just obtained a read index.
    pub confirmed: BTreeSet<GroupId>,
    /// The groups that the peer has not reached for longer than elections take.
    pub unreachable: BTreeSet<GroupId>,
    /// Whether the peer is ready, apart from those groups.
    pub takes_clients: bool,
}

/// The peers that responded to the last poll.
pub type PeerReach = BTreeMap<MemberId, Reach>;

/// The result of the last poll; empty while every group is reachable.
#[derive(Default)]
pub(super) struct LastPoll(pub(super) Mutex<PeerReach>);

/// The peers whose disks are nearly full, by their notices.
#[derive(Default)]
pub(super) struct FullPeers {
    pub(super) members: Mutex<BTreeSet<MemberId>>,
    /// Whether there is one: mostly not, which costs appends no lock.
    pub(super) any: AtomicBool,
}
