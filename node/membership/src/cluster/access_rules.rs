//! Whether a node has lost its access rules, as after a restart without the variables or the file that set them.
//!
//! This only causes a warning, so it is an optional field of `starts`, which every start writes anyway. Earlier
//! versions ignore that field, whereas their erasure would report a further file as unknown.

use node_policy::config::Access;

use super::ClusterMembership;

impl ClusterMembership {
    /// Records the access control of this start, which [`ClusterMembership::persist`] then stores.
    pub async fn record_access_rules(&self, access: &Access) {
        let mut starts = self.0.starts.lock().await;
        // The warning outlasts further starts, because nobody may have seen the first one.
        let is_lost = starts.had_access_rules && !access.has_rules() && access.required != Some(false);
        starts.had_access_rules = is_lost || access.has_rules();
        self.observed().has_lost_access_rules = is_lost;
    }

    /// Whether an earlier start had access rules, this one has none, and no operator has confirmed that.
    #[must_use]
    pub fn has_lost_access_rules(&self) -> bool {
        self.observed().has_lost_access_rules
    }
}
