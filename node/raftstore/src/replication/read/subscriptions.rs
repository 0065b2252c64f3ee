//! Rows of subscriptions, watches and the outbox, and the wait for their changes.

use std::io;

use node_model::stream::subscription::{SubscriptionCatalog, View};

use super::view::GroupView;
use crate::replication::state_machine::subscriptions::SubscriptionSource;

/// Typed reads of the rows of subscriptions in one group.
pub type SubscriptionView<'a> = View<'a, SubscriptionSource<'a>>;

impl GroupView {
    /// Reads rows of subscriptions, all as of one applied entry. `read` runs under the group's lock: it must be short, and must not call
    /// other methods of this group.
    ///
    /// # Errors
    /// Those of `read`: if the index fails.
    pub fn subscriptions<T>(
        &self,
        read: impl FnOnce(&SubscriptionView<'_>, &SubscriptionCatalog) -> io::Result<T>,
    ) -> io::Result<T> {
        let state = self.machine.state();
        let source = SubscriptionSource::new(self.machine.rows(&state), Some(state.backlog()));
        read(&View::new(&source), state.subscriptions())
    }

    /// As [`GroupView::subscriptions`], for what is in memory.
    pub fn subscription_catalog<T>(&self, read: impl FnOnce(&SubscriptionCatalog) -> T) -> T {
        read(self.machine.state().subscriptions())
    }

    /// A counter that grows whenever rows of subscriptions change here. Doesn't wait for a lock.
    #[must_use]
    pub fn subscription_writes(&self) -> u64 {
        self.machine.subscription_writes.count()
    }

    /// Waits until [`GroupView::subscription_writes`] has passed `seen`. A caller that read the counter before the rows misses no change.
    pub async fn wait_for_subscription_writes(&self, seen: u64) {
        self.machine.subscription_writes.wait(seen).await;
    }
}
