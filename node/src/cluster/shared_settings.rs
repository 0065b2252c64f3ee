//! Comparison of settings that should be the same on every member: each node sends its own in the handshake, and logs
//! differences.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{object_stores::StoreName, starts::Start};
use crate::identity::{Exclusion, Restore, UniqueId};

/// The settings that a node sends. JSON: later versions may add keys, which earlier ones ignore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SharedSettings {
    /// Name and value of each, as in a configuration file.
    #[serde(rename = "shared")]
    pub(super) values: BTreeMap<String, String>,
    /// The start of the node that sends them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) start: Option<Start>,
    /// The damaged data directory whose place the node asks for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replaces: Option<UniqueId>,
    /// The last restore of its cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restore: Option<Restore>,
    /// Its object store: see `object_stores`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) store: Option<StoreName>,
    /// Whether it admits no other nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_closed: bool,
    /// Why the receiver must end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) exclusion: Option<Exclusion>,
}

impl SharedSettings {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        // A map of texts is always valid JSON.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// What a peer sent; empty if it is of an older version, or the JSON is invalid.
    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    /// A phrase for each setting that both nodes have, with different values.
    pub(super) fn differences(&self, theirs: &Self) -> Vec<String> {
        let both = self.values.iter().filter_map(|(name, ours)| {
            let theirs = theirs.values.get(name)?;
            (ours != theirs).then(|| format!("{name} is {ours} here and {theirs} there"))
        });
        both.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(values: &[(&str, &str)]) -> SharedSettings {
        let own = |text: &&str| (*text).to_owned();
        SharedSettings {
            values: values.iter().map(|(name, value)| (own(name), own(value))).collect(),
            ..SharedSettings::default()
        }
    }

    #[test]
    fn only_settings_that_both_nodes_have_can_differ() {
        let ours = settings(&[("raft.heartbeat", "500ms"), ("raft.lease", "500ms"), ("raft.new", "1")]);
        let theirs = settings(&[("raft.heartbeat", "250ms"), ("raft.lease", "500ms"), ("raft.old", "1")]);
        assert_eq!(
            ours.differences(&theirs),
            ["raft.heartbeat is 500ms here and 250ms there"]
        );
        assert_eq!(ours.differences(&ours), [""; 0]);
    }

    #[test]
    fn other_versions_are_compatible() {
        let ours = settings(&[("raft.lease", "500ms")]);
        assert_eq!(SharedSettings::from_bytes(&ours.to_bytes()), ours);
        let newer = br#"{"shared":{"raft.lease":"500ms"},"unknown":[1]}"#;
        assert_eq!(SharedSettings::from_bytes(newer), ours);
        for older in [&b""[..], b"{}", b"[", b"\xff"] {
            assert_eq!(SharedSettings::from_bytes(older), SharedSettings::default());
        }
    }
}
