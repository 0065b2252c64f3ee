//! Links the existing streams of a pattern, for a subscription that starts with existing data.

use std::time::Duration;

use net::rt::{self, Instant};
use node_model::stream::subscription::{Action, Backfill, ControlAction, Observation, SnapshotEntry, SubscriptionId};

use super::{Subscriptions, error::SubscriptionError};

/// How long a request links existing streams before it leaves the rest to the leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Subscriptions {
    /// Links existing streams for a request, so that its client can usually claim them at once. This may take until the
    /// deadline, so no step that the response needs may follow it.
    pub async fn link_existing(&self, id: &SubscriptionId, deadline: Instant) {
        let linking = Box::pin(self.backfill(id, || deadline));
        if !matches!(rt::timeout(REQUEST_TIMEOUT, linking).await, Ok(Ok(()))) {
            tracing::debug!(subscription = %id, "existing streams will be linked in the background");
        }
    }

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
