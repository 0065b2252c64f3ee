//! Leaks of subscriptions, on any node.

use super::Cluster;
use crate::invariant::no_subscription_leaks;

impl Cluster {
    /// State of subscriptions on running nodes that is still to be cleaned up.
    #[must_use]
    pub fn leaked_subscription_state(&self) -> Option<String> {
        self.members().find_map(|machine| {
            let left = match machine.node()?.groups().subscription_rows() {
                Ok(rows) => no_subscription_leaks(&rows)?,
                Err(error) => format!("cannot read the subscriptions: {error}"),
            };
            Some(format!("n{}: {left}", machine.id))
        })
    }
}
