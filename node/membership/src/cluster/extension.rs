//! The extension of a hello: what a node sends in a handshake besides the fixed fields. JSON, so that later versions can add keys.

use std::collections::BTreeMap;

use node_model::ids::NodeId;
use serde::{Deserialize, Serialize};

use super::{layout::Layout, object_stores::StoreName, shared_settings::SharedSettings};
use crate::identity::{Exclusion, Profile, Restore, UniqueId};

/// A start of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Start {
    /// How many there were, this one included.
    pub(super) count: u64,
    /// Random.
    pub(super) token: u64,
    /// The token of the start before.
    pub(super) former: u64,
}

/// Each field has its own reader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HelloExtension {
    /// The sender's settings, which are compared: see `shared_settings`.
    #[serde(rename = "shared")]
    pub(super) settings: SharedSettings,
    /// The sender's release, from 0.7.0 on: see `release`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) release: Option<String>,
    /// The sender's current start: see `starts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) start: Option<Start>,
    /// In a join request, the quarantined data directory that the sender's replaces: see `quarantine`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replaces: Option<UniqueId>,
    /// The last restore of the sender's cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restore: Option<Restore>,
    /// The sender's object store: see `object_stores`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) store: Option<StoreName>,
    /// Whether the mark of the sender's start is in its object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_marked: Option<bool>,
    /// From a node that belongs to no cluster, the addresses of those that have shown it that the cluster exists: see `witnesses`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) witnesses: BTreeMap<NodeId, String>,
    /// Why the sender does not admit nodes that have asked to join: see `admission`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) not_admitted: BTreeMap<NodeId, String>,
    /// From a bootstrap node, what keeps it from bootstrapping the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) obstacles: Vec<String>,
    /// The sender's zone and role.
    #[serde(skip_serializing_if = "Profile::is_default")]
    pub(super) profile: Profile,
    /// The layout with which the sender's cluster was bootstrapped: see `layout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) layout: Option<Layout>,
    /// Whether the sender ignores join requests: see `admission`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_closed: bool,
    /// Why the receiver must exit: see `exclusion`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) exclusion: Option<Exclusion>,
}

impl HelloExtension {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        // All keys are strings, so this cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// What a peer sent; empty if the JSON is invalid.
    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::shared_settings::tests::settings;

    #[test]
    fn the_extension_keeps_its_format() {
        let golden = concat!(
            r#"{"shared":{"raft.lease":"500ms"},"start":{"count":2,"token":20,"former":10},"#,
            r#""replaces":"00000000000000000000000000000005","restore":{"count":1,"origin":"00000000000000000000000000000006"},"#,
            r#""store":{"s3":"streams/prod"},"is_closed":true,"exclusion":"has_left"}"#
        );
        let extension = HelloExtension::from_bytes(golden.as_bytes());
        assert_eq!(String::from_utf8(extension.to_bytes()).unwrap(), golden);
        assert_eq!(HelloExtension::default().to_bytes(), br#"{"shared":{}}"#);
    }

    #[test]
    fn other_versions_are_compatible() {
        let ours = HelloExtension {
            settings: settings(&[("raft.lease", "500ms")]),
            ..HelloExtension::default()
        };
        assert_eq!(HelloExtension::from_bytes(&ours.to_bytes()), ours);
        let newer = br#"{"shared":{"raft.lease":"500ms"},"unknown":[1]}"#;
        assert_eq!(HelloExtension::from_bytes(newer), ours);
        for older in [&b""[..], b"{}", b"[", b"\xff"] {
            assert_eq!(HelloExtension::from_bytes(older), HelloExtension::default());
        }
    }
}
