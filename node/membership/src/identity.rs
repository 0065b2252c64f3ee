//! Identity of nodes and clusters: their unique ids, the bootstrap record, and what a node tells of itself in a
//! handshake.

use std::{collections::BTreeMap, fmt, str::FromStr};

use net::rt;
use node_model::ids::{MemberId, NodeId};
use node_policy::config::NodeRole;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// For `serialize_with`: people are shown the number of a node, not its id as a member.
pub mod numbers {
    use node_model::ids::MemberId;
    use serde::Serializer;

    pub fn one<S: Serializer>(member: &MemberId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(member.node().0)
    }

    pub fn optional<S: Serializer>(member: &Option<MemberId>, serializer: S) -> Result<S::Ok, S::Error> {
        match member {
            Some(member) => serializer.serialize_some(&member.node()),
            None => serializer.serialize_none(),
        }
    }

    pub fn all<S: Serializer>(members: &[MemberId], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(members.iter().copied().map(MemberId::node))
    }
}

/// A random 128-bit id. Files and logs show 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UniqueId(pub u128);

impl UniqueId {
    /// A new one.
    pub fn generate() -> UniqueId {
        // Not from `Environment::rng`, whose numbers repeat after a restart.
        UniqueId(u128::from(rt::random_u64()) << 64 | u128::from(rt::random_u64()))
    }
}

impl fmt::Display for UniqueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for UniqueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for UniqueId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<UniqueId, Self::Err> {
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err("expected 32 hexadecimal digits");
        }
        u128::from_str_radix(text, 16)
            .map(UniqueId)
            .map_err(|_| "expected 32 hexadecimal digits")
    }
}

impl Serialize for UniqueId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for UniqueId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<UniqueId, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
        } else {
            u128::deserialize(deserializer).map(UniqueId)
        }
    }
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its last known address, `host:port`. What the member itself advertises takes precedence.
    pub address: String,
    /// The id of its data directory.
    pub data: UniqueId,
}

/// A cluster and its members. The bootstrap node stores it before anything else, and every member keeps its last known state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapRecord {
    /// The cluster's id.
    pub cluster: UniqueId,
    /// The members, by id.
    pub members: BTreeMap<MemberId, Member>,
}

impl BootstrapRecord {
    /// The id of the member with this data directory.
    pub fn member_with(&self, data: UniqueId) -> Option<MemberId> {
        let found = self.members.iter().find(|(_, member)| member.data == data);
        found.map(|(id, _)| *id)
    }

    /// The member that is the node of this number.
    pub fn member_of(&self, number: NodeId) -> Option<&Member> {
        let found = self.members.iter().find(|(id, _)| id.node() == number);
        found.map(|(_, member)| member)
    }

    /// The members' addresses, by id.
    pub fn addresses(&self) -> BTreeMap<MemberId, String> {
        self.members
            .iter()
            .map(|(id, member)| (*id, member.address.clone()))
            .collect()
    }
}

/// What the configuration of a node says about the replicas that it may get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// `server.role`.
    #[serde(skip_serializing_if = "NodeRole::is_storage")]
    pub role: NodeRole,
    /// `server.zone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl Profile {
    /// Whether it is that of a storage node without a zone.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The lost cluster that this node restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredCluster {
    /// The id of the lost cluster, which the restored one keeps.
    pub cluster: UniqueId,
    /// How many times it has been restored, including this time.
    pub generation: u64,
}

/// How a restore differs from that of the latest backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePlan {
    /// The last entry to restore, by group. Empty for the latest backup.
    pub ends: Vec<BackupPosition>,
    /// Whether the cluster is a clone, which must not act as its original.
    pub is_clone: bool,
}

/// A log entry in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPosition {
    /// The generation of the cluster that committed it.
    pub generation: u64,
    /// Its log index.
    pub index: u64,
}

/// The last restore or forced recovery of a cluster. Either may drop acknowledged writes, so that offsets are assigned again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The restore counter: higher with each restore or forced recovery.
    pub count: u64,
    /// Random. It distinguishes two restores of one state, and is the owner's id in the S3 bucket.
    pub origin: UniqueId,
}

/// Identifies an empty object that one start of a node puts into its object store. A node that finds it uses the same store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    /// The id of the node's data directory.
    pub data: UniqueId,
    /// The random token of the start, so that an earlier copy of the store lacks the mark.
    pub start: u64,
}

/// Why a node can never be a member with its data directory again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exclusion {
    /// The cluster removed it, or the node has another one.
    HasLeft,
    /// It is an older copy of the node's directory.
    IsOlderCopy,
    /// The cluster was restored or recovered without it. A node concludes this by itself: it is never sent.
    IsSuperseded,
}

/// The formats of commands that a node knows of. The default is that of a program which does not negotiate formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogFormats {
    /// The newest format that it reads.
    pub supported: u8,
    /// The newest format that, as far as it knows, every member of its cluster reads.
    pub agreed: u8,
}

/// What a node tells of itself in a handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Its id as a member of its cluster; its number if there is none yet.
    pub member_id: MemberId,
    /// The id of its data directory.
    pub data: UniqueId,
    /// Where it can be reached, `host:port`.
    pub advertise: String,
    /// The name of its cluster in its configuration.
    pub cluster_name: String,
    /// The number of groups in its configuration.
    pub groups: u32,
    /// The node that may bootstrap the cluster, by its configuration.
    pub bootstrap_node_id: NodeId,
    /// The cluster that it belongs to, if there is one yet.
    pub bootstrap: Option<BootstrapRecord>,
    /// The formats of commands that it knows. Sent after the rest.
    #[serde(skip)]
    pub formats: LogFormats,
}

impl Hello {
    /// That of a node that belongs to no cluster yet, for tests.
    #[cfg(test)]
    pub(crate) fn of_new_node(node_id: u64, data: u128) -> Self {
        Self {
            member_id: MemberId(node_id),
            data: UniqueId(data),
            advertise: format!("n{node_id}:1"),
            cluster_name: "prod".into(),
            groups: 4,
            bootstrap_node_id: NodeId(1),
            bootstrap: None,
            formats: LogFormats {
                supported: node_model::stream::LOG_FORMAT,
                agreed: 0,
            },
        }
    }

    /// The node as a member of a cluster.
    pub(crate) fn member(&self) -> Member {
        Member {
            address: self.advertise.clone(),
            data: self.data,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_exactly_32_hexadecimal_digits() {
        assert_eq!(format!("{:032x}", 255).parse(), Ok(UniqueId(255)));
        for text in ["ff".to_owned(), "0".repeat(33), format!("+{:031x}", 255)] {
            assert_eq!(
                text.parse::<UniqueId>(),
                Err("expected 32 hexadecimal digits"),
                "{text}"
            );
        }
    }
}
