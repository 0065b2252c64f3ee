//! All rows of subscriptions on a node, and the search for those that nothing refers to or that are counted wrongly.

use std::io;

use node_model::stream::subscription::{SubscriptionCatalog, SubscriptionRow, inconsistency};

use super::Groups;
use crate::replication::read::view::GroupView;

impl Groups {
    /// All rows of subscriptions, watches and outboxes on this node, for each group in order. For leak checks.
    ///
    /// # Errors
    /// If the index fails.
    pub fn subscription_rows(&self) -> io::Result<Vec<Vec<SubscriptionRow>>> {
        let rows_of = |group| self.view(group).subscriptions(|rows, _| rows.rows(None, usize::MAX));
        self.ids().map(rows_of).collect()
    }
}

impl GroupView {
    /// The first inconsistency among this group's rows of subscriptions.
    pub fn subscription_leftover(&self) -> io::Result<Option<String>> {
        self.subscriptions(|rows, catalog| {
            let rows = rows.rows(None, usize::MAX)?;
            Ok(wrong_total(&rows, catalog).or_else(|| inconsistency(&rows)))
        })
    }
}

/// Compares the counters in memory with the rows.
fn wrong_total(rows: &[SubscriptionRow], catalog: &SubscriptionCatalog) -> Option<String> {
    let count = |is_counted: fn(&SubscriptionRow) -> bool| rows.iter().filter(|row| is_counted(row)).count() as u64;
    let found = [
        count(|row| matches!(row, SubscriptionRow::Subscription(_))),
        count(|row| matches!(row, SubscriptionRow::Watch(_))),
        count(|row| matches!(row, SubscriptionRow::Change(_) | SubscriptionRow::Closure(_))),
    ];
    let counted = [catalog.subscriptions(), catalog.watches(), catalog.outbox_rows()];
    (found != counted)
        .then(|| format!("subscriptions, watches and outbox entries are {found:?}, but the counters are {counted:?}"))
}
