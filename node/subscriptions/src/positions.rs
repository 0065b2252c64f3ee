//! The cursors of a subscription as a transfer reads and writes them.

use std::collections::BTreeSet;

use net::rt::Instant;
use node_model::stream::{
    IncarnationToken, StreamName, group_of,
    subscription::{
        Action, BATCH_MAX, Close, ControlAction, LinkStep, PageCursor, SnapshotEntry, Subscription, Transfers,
    },
};

use super::{
    Subscriptions,
    error::SubscriptionError,
    inspect::Description,
    queries::{Changes, Links},
    router::by_group,
};

/// What a transfer needs to know about a cursor, besides its offset.
pub struct CursorDetails {
    /// The incarnation that the cursor belongs to.
    pub incarnation: IncarnationToken,
    /// Whether the stream is closed, and that causes no further wake.
    pub is_close_acked: bool,
}

impl Subscriptions {
    /// The details of each stream of a page that begins after `after`.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn cursor_details(
        &self,
        page: &Description,
        after: Option<PageCursor>,
        deadline: Instant,
    ) -> Result<Vec<CursorDetails>, SubscriptionError> {
        let names: Vec<&StreamName> = page.streams.iter().map(|entry| &entry.stream).collect();
        let found = self.streams(&names, deadline).await?;
        let (mut tokens, mut closed) = (Vec::new(), BTreeSet::new());
        for (entry, found) in page.streams.iter().zip(found) {
            let Some(found) = found.filter(|found| found.row.incarnation == entry.incarnation) else {
                tokens.push(IncarnationToken::of_deleted(&entry.stream, entry.incarnation));
                continue;
            };
            tokens.push(found.token);
            if page.row.triggers().closes && found.row.closed.is_some() {
                closed.insert(entry.stream.clone());
            }
        }
        let after = after.and_then(|cursor| cursor.open(&page.row.secret));
        let acked = self.acked_closes(&page.row, closed, after, deadline).await?;
        let details = |(entry, incarnation): (&SnapshotEntry, IncarnationToken)| CursorDetails {
            incarnation,
            is_close_acked: acked.contains(&entry.stream),
        };
        Ok(page.streams.iter().zip(tokens).map(details).collect())
    }

    /// Those of these closed streams whose close causes no further wake. A close moves from the stream to the outbox,
    /// and then to the link. They are read in that order, so that a pending one is seen somewhere.
    async fn acked_closes(
        &self,
        row: &Subscription,
        closed: BTreeSet<StreamName>,
        mut after: Option<StreamName>,
        deadline: Instant,
    ) -> Result<BTreeSet<StreamName>, SubscriptionError> {
        let mut acked = BTreeSet::new();
        // A backfill has yet to report the closes from before the subscription.
        if row.control.as_ref().is_none_or(|control| control.backfill.is_none()) {
            acked.clone_from(&closed);
        }
        let groups = self.leaders.groups.count();
        let candidates = by_group(acked.clone(), |stream| group_of(stream, groups));
        for (group, streams) in candidates {
            let subscription = row.reference();
            let unreported = self.router.read(group, Changes { subscription, streams }, deadline);
            for (stream, _) in unreported.await? {
                acked.remove(&stream);
            }
        }
        while after.as_ref() < closed.last() {
            let (_, links) = self
                .router
                .read_subscription(&row.id, Links { after }, deadline)
                .await?;
            for link in links.iter().filter(|link| closed.contains(&link.stream)) {
                match link.close {
                    Some(Close::Acknowledged) => acked.insert(link.stream.clone()),
                    Some(Close::Pending) => acked.remove(&link.stream),
                    None => continue,
                };
            }
            let Some(last) = links.get(BATCH_MAX) else { break };
            after = Some(last.stream.clone());
        }
        Ok(acked)
    }

    /// The most significant part of a subscription's fences.
    pub fn fence_epoch(&self, row: &Subscription) -> u32 {
        row.fence_epoch(self.leaders.groups.restores())
    }

    /// Applies the steps of a transfer in a [round](Transfers::round), and raises the fences to at least this epoch.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn transfer(
        &self,
        row: &Subscription,
        round: u64,
        fence_epoch: u32,
        steps: Vec<(StreamName, LinkStep)>,
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        let raise = fence_epoch.saturating_sub(self.fence_epoch(row));
        if steps.is_empty() && raise == 0 {
            return Ok(());
        }
        if steps.iter().any(|(_, step)| *step != LinkStep::Suspend) {
            // The links must know what was copied, and where the data began that is new to them.
            self.flush_outboxes(row, deadline).await?;
        }
        let fence_offset = row.transfers().fence_offset.saturating_add(raise);
        let action = Action::Control(ControlAction::Transfer {
            incarnation: row.incarnation,
            wanted: Transfers { round, fence_offset },
            steps,
        });
        self.router.act_once(&row.id, action, deadline).await.map(drop)
    }
}
