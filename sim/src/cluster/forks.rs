//! Leaks of forks, on any node.

use node::replication::GroupView;

use super::Cluster;
use super::replicas::NO_HOLDER;
use crate::invariant::no_fork_leaks;

impl Cluster {
    /// State that failed forks have left on running nodes, and that is still to be cleaned up.
    #[must_use]
    pub fn leaked_fork_state(&self) -> Option<String> {
        self.0.machines.iter().find_map(|machine| {
            let Some(holders) = self.holders_for(&machine.node()?) else {
                return Some(NO_HOLDER.into());
            };
            let views: Vec<GroupView> = holders
                .iter()
                .map(|(group, holder)| holder.groups().view(*group))
                .collect();
            let left = match GroupView::cross_group_state_of(&views) {
                Ok(cross_group_state) => no_fork_leaks(&cross_group_state)?,
                Err(error) => format!("cannot read the fork state: {error}"),
            };
            Some(format!("n{}: {left}", machine.id))
        })
    }
}
