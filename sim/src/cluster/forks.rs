//! Leaks of forks, on any node.

use super::Cluster;
use crate::invariant::no_fork_leaks;

impl Cluster {
    /// State that failed forks have left on running nodes, and that is still to be cleaned up.
    #[must_use]
    pub fn leaked_fork_state(&self) -> Option<String> {
        self.0.machines.iter().find_map(|machine| {
            let node = machine.node()?;
            let left = match node.groups().cross_group_state() {
                Ok(cross_group_state) => no_fork_leaks(&cross_group_state)?,
                Err(error) => format!("cannot read the fork state: {error}"),
            };
            Some(format!("n{}: {left}", machine.id))
        })
    }
}
