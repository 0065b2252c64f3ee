//! Leaks of subscriptions, on any node.

use std::io;

use node::Node;
use node::ids::GroupId;

use super::Cluster;
use super::replicas::NO_HOLDER;
use crate::invariant::no_subscription_leaks;

impl Cluster {
    /// State of subscriptions on running nodes that is still to be cleaned up.
    #[must_use]
    pub fn leaked_subscription_state(&self) -> Option<String> {
        self.members().find_map(|machine| {
            let Some(holders) = self.holders_for(&machine.node()?) else {
                return Some(NO_HOLDER.into());
            };
            let rows_of =
                |(group, holder): &(GroupId, Node)| Ok(holder.groups().subscription_rows()?.swap_remove(group.index()));
            let left = match holders.iter().map(rows_of).collect::<io::Result<Vec<_>>>() {
                Ok(rows) => no_subscription_leaks(&rows)?,
                Err(error) => format!("cannot read the subscriptions: {error}"),
            };
            Some(format!("n{}: {left}", machine.id))
        })
    }
}
