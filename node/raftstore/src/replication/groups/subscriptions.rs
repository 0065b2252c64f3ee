//! All rows of subscriptions on a node, and the search for those that nothing refers to or that are counted wrongly.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::Groups;
use crate::replication::read::view::GroupView;
use crate::stream::subscription::{SubscriptionCatalog, SubscriptionId, SubscriptionRow};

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
    pub(in crate::replication) fn subscription_leftover(&self) -> io::Result<Option<String>> {
        self.subscriptions(|rows, catalog| {
            let rows = rows.rows(None, usize::MAX)?;
            Ok(wrong_total(&rows, catalog).or_else(|| wrong_links(&rows)))
        })
    }
}

/// Compares the counters in memory with the rows.
fn wrong_total(rows: &[SubscriptionRow], catalog: &SubscriptionCatalog) -> Option<String> {
    let count = |is_counted: fn(&SubscriptionRow) -> bool| rows.iter().filter(|row| is_counted(row)).count() as u64;
    let found = [
        count(|row| matches!(row, SubscriptionRow::Subscription(_))),
        count(|row| matches!(row, SubscriptionRow::Watch(_))),
        count(|row| matches!(row, SubscriptionRow::Change(_))),
    ];
    let counted = [catalog.subscriptions(), catalog.watches(), catalog.outbox_rows()];
    (found != counted)
        .then(|| format!("subscriptions, watches and outbox entries are {found:?}, but the counters are {counted:?}"))
}

/// Compares the counters and the queue of each subscription with its links.
fn wrong_links(rows: &[SubscriptionRow]) -> Option<String> {
    // Links, pending links and pending bytes.
    let mut counted: BTreeMap<&SubscriptionId, [u64; 3]> = BTreeMap::new();
    let mut found = counted.clone();
    let mut queue = BTreeSet::new();
    let mut queued = BTreeSet::new();
    for row in rows {
        let id = match row {
            SubscriptionRow::Subscription(row) => {
                counted.insert(&row.id, [row.links, row.pending_links, row.pending_bytes]);
                &row.id
            }
            SubscriptionRow::Link(link) => {
                let [links, pending_links, pending_bytes] = found.entry(&link.id).or_default();
                *links += 1;
                *pending_links += u64::from(link.is_pending());
                *pending_bytes += link.tail.0.saturating_sub(link.acked.0);
                queued.extend(link.queued.map(|index| (&link.id, index, &link.stream)));
                &link.id
            }
            SubscriptionRow::Pending { id, index, stream } => {
                queue.insert((id, *index, stream));
                id
            }
            SubscriptionRow::Registration(registration) => &registration.id,
            SubscriptionRow::Snapshot { id, .. } => id,
            SubscriptionRow::Watch(_) | SubscriptionRow::Change(_) => continue,
        };
        found.entry(id).or_default();
    }
    if let Some((id, _, stream)) = queue.symmetric_difference(&queued).next() {
        return Some(format!(
            "the queue of subscription `{id}` disagrees with its link to `{stream}`"
        ));
    }
    found.into_iter().find_map(|(id, found)| match counted.get(id) {
        None => Some(format!("rows of nonexistent subscription `{id}`")),
        Some(counted) => (*counted != found).then(|| {
            format!(
                "links, pending links and pending bytes of subscription `{id}` are {found:?}, but the counters are {counted:?}"
            )
        }),
    })
}
