//! The settings that are compared between members. Each node sends its own in the handshake.

use std::collections::BTreeMap;
use std::time::Duration;

use node_policy::config::{ACCESS_REQUIRED, AccessMode, is_conflict, shared_duration};
use serde::{Deserialize, Serialize};

/// The name and value of each setting, as in a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SharedSettings(pub BTreeMap<String, String>);

impl SharedSettings {
    /// The settings that both nodes have, with different values: the name, this node's value, and the other's.
    fn differing<'a>(&'a self, theirs: &'a Self) -> impl Iterator<Item = (&'a String, &'a String, &'a String)> {
        let both = self
            .0
            .iter()
            .filter_map(|(name, ours)| Some((name, ours, theirs.0.get(name)?)));
        both.filter(|(_, ours, theirs)| ours != theirs)
    }

    /// Adds the settings that this node lacks, each with the value that most of the others have: one may be misconfigured.
    pub(super) fn completed_by<'a>(mut self, others: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut counts = BTreeMap::<_, usize>::new();
        for setting in others.into_iter().flat_map(|other| &other.0) {
            *counts.entry(setting).or_default() += 1;
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| *count);
        for ((name, value), _) in counts.into_iter().rev() {
            self.0.entry(name.clone()).or_insert_with(|| value.clone());
        }
        self
    }

    /// A phrase for each setting that both nodes have, with different values.
    pub(super) fn differences(&self, theirs: &Self) -> Vec<String> {
        let phrase = |(name, ours, theirs)| format!("{name} is {ours} here and {theirs} there");
        self.differing(theirs).map(phrase).collect()
    }

    /// Why a node with the settings `theirs` cannot be in one cluster with this one, if so.
    pub(super) fn conflict(&self, theirs: &Self) -> Option<String> {
        match (self.access(), theirs.access()) {
            // An empty directory has no record of the protection, and its node would serve the data of all others.
            (AccessMode::Protected, AccessMode::Local | AccessMode::Open) => {
                return Some("the cluster requires access control, but it has no access rules".to_owned());
            }
            // The members would stop serving clients.
            (AccessMode::Local, AccessMode::Protected) => {
                return Some("it has access rules, but the members of the cluster have none".to_owned());
            }
            _ => {}
        }
        let mut differing = self.differing(theirs);
        let (name, ours, theirs) = differing.find(|(name, ours, theirs)| is_conflict(name, ours, theirs))?;
        Some(format!("its `{name}` is {theirs}, but that of the cluster is {ours}"))
    }

    /// Whom the node serves.
    pub(super) fn access(&self) -> AccessMode {
        match self.0.get(ACCESS_REQUIRED).map(String::as_str) {
            None => AccessMode::Local,
            Some("false") => AccessMode::Open,
            Some(_) => AccessMode::Protected,
        }
    }

    /// For how long the node votes for no other candidate after it has heard from a leader. Zero if it does not say.
    pub(super) fn promise(&self) -> Duration {
        let value = self.0.get("raft.election_min");
        value.and_then(|value| shared_duration(value)).unwrap_or_default()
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

    #[test]
    fn a_node_without_a_setting_finds_conflicts_with_that_of_another_member() {
        let edge = settings(&[("cluster.groups", "4")]);
        let storage = settings(&[("cluster.groups", "8"), ("cold.record_every", "\"30s\"")]);
        let joining = |every| settings(&[("cluster.groups", "4"), ("cold.record_every", every)]);
        assert_eq!(edge.conflict(&joining("\"0s\"")), None);
        let completed = edge.completed_by([&joining("\"0s\""), &storage, &storage]);
        assert_eq!(completed.conflict(&joining("\"1m\"")), None);
        let conflict = completed.conflict(&joining("\"0s\"")).unwrap();
        assert!(conflict.contains("cold.record_every"), "{conflict}");
    }
}
