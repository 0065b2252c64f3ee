//! Drains outboxes: notifies subscriptions of changed streams, and then clears the entries.
//!
//! An entry is cleared only after its notification is committed, so a new leader finds whatever is left to do.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt::{self, Instant, Quantum};
use node_dataplane::service::WriteError;
use node_model::ids::GroupId;
use node_model::stream::{
    StreamName,
    subscription::{BATCH_MAX, Notification, Subscription, SubscriptionOp, SubscriptionRef},
};

use super::{
    Subscriptions,
    error::SubscriptionError,
    jobs::Jobs,
    queries::{Outbox, WatchedGroups},
    router::{by_group, failure},
};

/// The pause after a pass over the outbox. It bounds the log entries that a busy stream causes.
const PASS_PAUSE: Duration = Duration::from_millis(50);

/// How long a pass waits for the groups that it has notified before it reads the next page.
const PAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// A subscription with more explicit links than this is assumed to have watches in every group.
const LINKS_EXAMINED_MAX: Quantum = Quantum::new(1..=256);

/// The position after a page of an outbox; `None` if it is the last one.
fn next_page(page: &[Notification]) -> Option<(SubscriptionRef, StreamName)> {
    let last = page.last().filter(|_| page.len() == BATCH_MAX)?;
    Some((last.subscription.clone(), last.observed.stream.clone()))
}

impl Subscriptions {
    /// The leader's task for a group whose outbox is not empty.
    pub(super) async fn drain(self: Arc<Self>, group: GroupId) -> Result<(), SubscriptionError> {
        let view = self.leaders.groups.view(group);
        let mut deliveries = Jobs::new();
        while view.subscription_catalog(|catalog| catalog.outbox_rows()) > 0 {
            let oldest_ms = self.pass(group, &mut deliveries).await?;
            self.counters.set_outbox_since(group, oldest_ms);
            rt::sleep(PASS_PAUSE).await;
        }
        self.counters.set_outbox_since(group, None);
        Ok(())
    }

    /// Sends each entry of the outbox, unless an earlier batch to its subscription's group is still in flight: an
    /// unavailable group must not delay the others. Returns the time of the oldest entry.
    async fn pass(
        self: &Arc<Self>,
        group: GroupId,
        deliveries: &mut Jobs<GroupId>,
    ) -> Result<Option<u64>, SubscriptionError> {
        let view = self.leaders.groups.view(group);
        let mut after: Option<(SubscriptionRef, StreamName)> = None;
        let mut oldest_ms = None;
        loop {
            deliveries.reap();
            let from = after.as_ref().map(|(subscription, stream)| (subscription, stream));
            let page = view.subscriptions(|rows, _| rows.outbox(None, from, BATCH_MAX));
            let page = page.map_err(failure)?;
            after = next_page(&page);
            oldest_ms = page.iter().map(|entry| entry.since_ms).chain(oldest_ms).min();

            let mut started = Vec::new();
            for (home, batch) in by_group(page, |entry| self.router.home_of(&entry.subscription.id)) {
                if !deliveries.is_running(&home) {
                    deliveries.start(home, "subscriptions: notify", self.clone().notify(group, home, batch));
                    started.push(home);
                }
            }
            if after.is_none() {
                return Ok(oldest_ms);
            }
            let deadline = Instant::now() + PAGE_TIMEOUT;
            while started.iter().any(|home| deliveries.is_running(home)) {
                if rt::timeout_at(deadline, deliveries.finished()).await.is_err() {
                    break;
                }
            }
            rt::yield_now().await;
        }
    }

    /// Commits entries of the outbox of `group` in `home`, the group of their subscriptions, and then clears them.
    async fn notify(
        self: Arc<Self>,
        group: GroupId,
        home: GroupId,
        batch: Vec<Notification>,
    ) -> Result<(), SubscriptionError> {
        let receipts = SubscriptionOp::Notified(batch.iter().map(Notification::receipt).collect());
        let notifications = SubscriptionOp::Notify(batch);
        self.router.propose(home, notifications, self.step_deadline()).await?;
        self.router.propose(group, receipts, self.step_deadline()).await?;
        Ok(())
    }

    /// Notifies a subscription of every append that was acknowledged before this call. The leaders clear the entries.
    pub(super) async fn flush_outboxes(&self, row: &Subscription, deadline: Instant) -> Result<(), SubscriptionError> {
        let subscription = row.reference();
        let mut flushes = Vec::new();
        for group in self.watched_groups(row, deadline).await? {
            flushes.push(self.flush_outbox(group, &subscription, deadline));
        }
        let flushed: Result<(), SubscriptionError> = join_all(flushes).await.into_iter().collect();
        flushed.map_err(|error| match error {
            // Whatever became of the notifications, the request itself has done nothing.
            SubscriptionError::Write(WriteError::Unknown { because }) => WriteError::NoLeader { because }.into(),
            error => error,
        })
    }

    async fn flush_outbox(
        &self,
        group: GroupId,
        subscription: &SubscriptionRef,
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        let home = self.router.home_of(&subscription.id);
        let mut after: Option<(SubscriptionRef, StreamName)> = None;
        loop {
            let subscription = subscription.clone();
            let page = self
                .router
                .read(group, Outbox { subscription, after }, deadline)
                .await?;
            after = next_page(&page);
            if !page.is_empty() {
                self.router
                    .propose(home, SubscriptionOp::Notify(page), deadline)
                    .await?;
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// The groups in which a subscription may have watches.
    async fn watched_groups(
        &self,
        row: &Subscription,
        deadline: Instant,
    ) -> Result<BTreeSet<GroupId>, SubscriptionError> {
        if row.config.pattern.is_some() || u64::from(row.explicit_links + row.unsettled) > LINKS_EXAMINED_MAX.get_u64()
        {
            return Ok(self.router.groups().collect());
        }
        let home = self.router.home_of(&row.id);
        let query = WatchedGroups {
            id: row.id.clone(),
            groups: self.leaders.groups.count(),
        };
        Ok(self.router.read(home, query, deadline).await?)
    }
}
