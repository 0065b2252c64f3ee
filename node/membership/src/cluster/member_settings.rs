//! The settings of all members, for decisions that destroy data. No node makes those by its own configuration alone.

use std::time::Duration;

use node_model::ids::MemberId;
use node_policy::config::shared_duration;

use super::ClusterMembership;

impl ClusterMembership {
    /// The value of a shared setting on each member that it applies to, including this node. `None` stands for a member
    /// that has not connected since this node started.
    pub fn declared(&self, key: &str) -> Vec<Option<String>> {
        let members: Vec<MemberId> = match &self.identity().bootstrap {
            Some(record) => record.members.keys().copied().collect(),
            None => Vec::new(),
        };
        let observed = self.observed();
        let others = members.iter().filter(|member| **member != self.member_id());
        let settings = others.map(|member| observed.settings.get(member));
        settings
            .chain([Some(&self.0.settings.shared)])
            .filter_map(|settings| match settings {
                Some(settings) => settings.0.get(key).cloned().map(Some),
                None => Some(None),
            })
            .collect()
    }

    /// The longest known value of a shared duration; zero if it applies to no member. A leader knows those of a quorum.
    pub fn longest_declared(&self, key: &str) -> Duration {
        let values = self.declared(key).into_iter().flatten();
        values
            .filter_map(|value| shared_duration(&value))
            .max()
            .unwrap_or_default()
    }

    /// Whether all known values of a shared setting are equal.
    pub fn is_agreed(&self, key: &str) -> bool {
        let mut values = self.declared(key).into_iter().flatten();
        values.next().is_none_or(|first| values.all(|value| value == first))
    }
}
