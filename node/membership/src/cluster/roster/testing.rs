//! Rosters for the tests of this crate and those above it.

use node_model::ids::{MemberId, NodeId};

use super::{AdminRequest, JoiningNode, Roster};
use crate::identity::{BootstrapRecord, Member, Profile, UniqueId};

pub fn roster(nodes: u64) -> Roster {
    let member = |number| {
        let data = UniqueId(u128::from(number) * 11);
        let address = format!("n{number}:1");
        (MemberId(number), Member { address, data })
    };
    Roster::of_bootstrap(&BootstrapRecord {
        cluster: UniqueId(7),
        members: (1..=nodes).map(member).collect(),
    })
}

pub fn joining_node(data: u128) -> Option<JoiningNode> {
    let address = format!("a{data}:1");
    Some(JoiningNode {
        data: UniqueId(data),
        address,
        replaces: None,
        profile: Profile::default(),
    })
}

pub fn remove(node: u64, lost: bool) -> AdminRequest {
    let node = NodeId(node);
    AdminRequest::Remove { node, lost }
}

pub fn drain(node: u64) -> AdminRequest {
    AdminRequest::Drain { node: NodeId(node) }
}

pub const RESTART: AdminRequest = AdminRequest::Restart {
    nodes: Vec::new(),
    version: None,
};
