//! Settings that should be the same on every member. Each node sends its own in the handshake, and logs the differences.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The name and value of each setting, as in a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct SharedSettings(pub(super) BTreeMap<String, String>);

impl SharedSettings {
    /// A phrase for each setting that both nodes have, with different values.
    pub(super) fn differences(&self, theirs: &Self) -> Vec<String> {
        let both = self.0.iter().filter_map(|(name, ours)| {
            let theirs = theirs.0.get(name)?;
            (ours != theirs).then(|| format!("{name} is {ours} here and {theirs} there"))
        });
        both.collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn settings(values: &[(&str, &str)]) -> SharedSettings {
        let own = |text: &&str| (*text).to_owned();
        SharedSettings(values.iter().map(|(name, value)| (own(name), own(value))).collect())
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
}
