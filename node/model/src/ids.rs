//! Identifiers of nodes, cluster members and Raft groups.
//!
//! Each is stored, sent and printed as its number. Log events take the number itself (`group = group.0`), so that JSON logs have a number.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

macro_rules! identifier {
    ($(#[$attribute:meta])* $name:ident($number:ty)) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $number);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                text.parse().map(Self)
            }
        }
    };
}

identifier! {
    /// The number that an operator gives a node (`server.node_id`). It outlives the node's data directory, and is what users see.
    NodeId(u64)
}

identifier! {
    /// A node with one particular data directory, as Raft and the peer protocol know it. A member id is never used twice: a replaced node
    /// keeps its [`NodeId`] and gets a new member id.
    ///
    /// The lower 32 bits are the node id, and the upper 32 bits the [epoch](Self::epoch).
    MemberId(u64)
}

identifier! {
    /// The number of a Raft group, from 0.
    GroupId(u32)
}

impl NodeId {
    /// The highest node id: it must fit into a member id.
    pub const MAX: Self = Self(u32::MAX as u64);

    /// The member id of this node in a cluster that it has bootstrapped with the others, and before it belongs to a cluster.
    #[must_use]
    pub const fn initial_member(self) -> MemberId {
        MemberId::new(self, 0)
    }
}

impl From<u64> for NodeId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl From<NodeId> for u64 {
    fn from(node: NodeId) -> Self {
        node.0
    }
}

impl MemberId {
    /// The member id that `node` gets when version `epoch` of the roster adds it.
    #[must_use]
    pub const fn new(node: NodeId, epoch: u64) -> Self {
        Self(epoch << 32 | node.0)
    }

    /// The node that this member runs on.
    #[must_use]
    pub const fn node(self) -> NodeId {
        NodeId(self.0 & NodeId::MAX.0)
    }

    /// The version of the roster that added this member; 0 for the initial members.
    #[must_use]
    pub const fn epoch(self) -> u64 {
        self.0 >> 32
    }
}

/// For openraft's test suite of log stores.
#[doc(hidden)]
impl From<u64> for MemberId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl GroupId {
    /// The groups of a cluster that has `count` of them, in order.
    pub fn all(count: u32) -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator + Clone {
        (0..count).map(Self)
    }

    /// Its position in a list of all groups.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_id_holds_its_node_and_epoch() {
        assert_eq!(NodeId(3).initial_member(), MemberId(3));
        let replaced = MemberId::new(NodeId::MAX, 7);
        assert_eq!((replaced.node(), replaced.epoch()), (NodeId::MAX, 7));
        assert_eq!(replaced, MemberId(0x7_ffff_ffff));
    }

    #[test]
    fn identifiers_are_encoded_as_their_numbers() {
        let identifiers = (NodeId(300), MemberId(1 << 40), GroupId(70_000));
        let numbers = (300_u64, 1_u64 << 40, 70_000_u32);
        assert_eq!(postcard::to_vec(&identifiers), postcard::to_vec(&numbers));
        assert_eq!(format!("{identifiers:?}"), format!("{numbers:?}"));
        let map = std::collections::BTreeMap::from([(GroupId(2), NodeId(3))]);
        assert_eq!(serde_json::to_string(&map).unwrap(), r#"{"2":3}"#);
        assert_eq!(serde_json::from_str(r#"{"2":3}"#).ok(), Some(map));
    }
}
