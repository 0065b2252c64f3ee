//! Races on purpose: the nodes and the moments at which requests and procedures are most likely to meet one.

use std::sync::Arc;

use node::ids::GroupId;
use rand::seq::SliceRandom;

use super::Cluster;

/// Receives the id of a node to aim at.
pub(super) type Listener = Arc<dyn Fn(u32) + Send + Sync>;

impl Cluster {
    /// From now on the operator begins some procedures in awkward states. `listener` is called right after each change of a group's
    /// leader or voters and each installation of a Raft snapshot, with the id of a node to aim at. It must not refer to the cluster.
    pub fn aim(&self, listener: impl Fn(u32) + Send + Sync + 'static) {
        self.state().aim = Some(Arc::new(listener));
    }

    /// The id of a running node that has no replica of a group, or else one that lags the most.
    #[must_use]
    pub fn least_informed(&self, group: u32) -> Option<u32> {
        let mut nodes: Vec<_> = self.running().collect();
        nodes.shuffle(&mut *self.rng());
        let group = GroupId(group);
        let known = nodes.iter().map(|(id, node)| {
            let groups = node.groups();
            let applied = groups.is_local(group).then(|| groups.applied(group).map(|it| it.index));
            (*id, applied)
        });
        known.min_by_key(|(_, applied)| *applied).map(|(id, _)| id)
    }

    /// A group has changed; `at`: on this node only.
    pub(crate) fn announce_change(&self, group: u32, at: Option<u32>) {
        let listener = self.state().aim.clone();
        if let Some(listener) = listener
            && let Some(id) = at.or_else(|| self.least_informed(group))
        {
            listener(id);
        }
    }
}
