//! Links the existing streams of a pattern, for a subscription that starts with existing data.

use net::rt::Instant;
use node_model::stream::subscription::{Action, Backfill, ControlAction, Observation, SnapshotEntry, SubscriptionId};

use super::{Subscriptions, error::SubscriptionError};

impl Subscriptions {
    /// Links the remaining streams. `deadline` gives that of each page. The position is replicated, so a request and
    /// the leader may both do this.
    pub(super) async fn backfill(
        &self,
        id: &SubscriptionId,
        deadline: impl Fn() -> Instant,
    ) -> Result<(), SubscriptionError> {
        loop {
            let row = self.router.subscription(id, deadline()).await?;
            let Some(from) = row.backfill().cloned() else {
                return Ok(());
            };
            let (entries, end) = self.matching_page(&row, from.after.as_ref(), deadline()).await?;
            let observation = |entry: SnapshotEntry| Observation {
                is_closed: entry.is_closed(),
                stream: entry.stream,
                incarnation: entry.incarnation,
                tail: Some(entry.tail),
                // Existing data is pending, so only inherited data precedes the cursor.
                inherited: row.triggers().skips_inherited.then_some(entry.acked),
            };
            let page = ControlAction::Backfill {
                incarnation: row.incarnation,
                from,
                observed: entries
                    .into_iter()
                    .filter(SnapshotEntry::is_pending)
                    .map(observation)
                    .collect(),
                next: end.map(|last| Backfill { after: Some(last) }),
            };
            self.router.act(id, Action::Control(page), deadline()).await?;
        }
    }
}
