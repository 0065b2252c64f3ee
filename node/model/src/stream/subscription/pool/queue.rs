//! The queues of a subscription's pending links. They follow from the links, and change with them.

use super::transfer::SUSPENSION;
use crate::stream::subscription::catalog::Direction;
use crate::stream::subscription::key::Key;
use crate::stream::subscription::{
    BATCH_MAX, Link, PARKED, Pool, Progress, Queue, RowSource, Subscription, SubscriptionRow, Transaction,
};

impl Link {
    /// Its rank in a queue, if it is in it.
    #[must_use]
    pub fn rank(&self, queue: Queue) -> Option<u64> {
        match queue {
            Queue::Ready => self.queued,
            Queue::Deferred => self.progress.as_ref()?.retry_ms,
            Queue::Backlog => Some(self.progress.as_ref()?.since_ms),
        }
    }

    fn place(&self, queue: Queue, rank: u64) -> SubscriptionRow {
        let (id, stream) = (self.id.clone(), self.stream.clone());
        match queue {
            Queue::Ready => SubscriptionRow::Pending {
                id,
                index: rank,
                stream,
            },
            Queue::Deferred | Queue::Backlog => SubscriptionRow::Place {
                id,
                queue,
                rank,
                stream,
            },
        }
    }
}

impl Pool {
    pub(in crate::stream::subscription) fn count(&mut self, link: &Link, direction: Direction) {
        if let Some(progress) = &link.progress {
            direction.count(&mut self.failing_links, u64::from(progress.attempts > 0));
            direction.count(&mut self.parked_links, u64::from(progress.is_parked()));
        }
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// The history of a pending link. One from before the upgrade has none yet.
    pub(super) fn progress_of(&self, pool: &Pool, link: &Link) -> Progress {
        let untracked = || Progress::new(pool.since_ms, (link.tail, self.now_ms));
        link.progress.clone().unwrap_or_else(untracked)
    }

    /// Brings the history of a changed link up to date. Returns whether the link is ready.
    pub(in crate::stream::subscription) fn track(
        &self,
        pool: &Pool,
        old: Option<&Link>,
        new: &mut Link,
    ) -> Result<bool, S::Error> {
        if !new.is_pending() {
            new.progress = None;
            return Ok(false);
        }
        let latest = (new.tail, self.now_ms);
        let mut progress = match old.filter(|old| old.is_pending() && old.since_index == new.since_index) {
            None => Progress::new(self.now_ms, latest),
            Some(old) => match self.progress_of(pool, new) {
                progress if old.acked == new.acked => progress,
                Progress {
                    mark: (tail, at_ms), ..
                } if new.acked >= tail => Progress::new(at_ms, latest),
                Progress { since_ms, mark, .. } => Progress::new(since_ms, mark),
            },
        };
        if new.is_suspended() {
            (progress.retry_ms, progress.last_error) = (Some(PARKED), Some(SUSPENSION.to_owned()));
        }
        let is_deferred = progress.retry_ms.is_some();
        new.progress = Some(progress);
        let may_be_held = new.queued.is_none() && pool.leases > 0 && !pool.is_exclusive;
        let is_held = may_be_held && self.view().holder(&new.id, &new.stream)?.is_some();
        Ok(!is_deferred && !is_held)
    }

    /// Moves a changed link to its places in the queues.
    pub(in crate::stream::subscription) fn reorder(
        &mut self,
        mut pool: Option<&mut Pool>,
        old: Option<&Link>,
        new: Option<&Link>,
    ) {
        let Some(link) = new.or(old) else { return };
        for queue in Queue::ALL {
            let [from, to] = [old, new].map(|link| link.and_then(|link| link.rank(queue)));
            if from == to {
                continue;
            }
            if let Some(rank) = from {
                self.remove(Key::place(&link.id, queue, rank, &link.stream));
            }
            if let Some(rank) = to {
                self.put(link.place(queue, rank));
            }
            if let Some(pool) = &mut pool {
                let state = &mut pool.queues[queue as usize];
                state.len = state.len + u64::from(to.is_some()) - u64::from(from.is_some());
                // A head that has left stays as a lower bound until `find_heads`.
                let entered = to.map(|rank| (rank, link.stream.clone()));
                state.head = state.head.take().into_iter().chain(entered).min();
            }
        }
    }

    /// Replaces the heads that this entry has removed from their queues.
    pub(super) fn find_heads(&self, subscription: &mut Subscription) -> Result<(), S::Error> {
        for queue in Queue::ALL {
            let head = subscription
                .pool
                .as_ref()
                .and_then(|pool| pool.queue(queue).head.as_ref());
            if head.is_some_and(|(rank, stream)| self.has_removed(&Key::place(&subscription.id, queue, *rank, stream)))
            {
                let head = self.view().places(subscription, queue, None, 1)?.pop();
                subscription.upgraded().queues[queue as usize].head = head;
            }
        }
        Ok(())
    }

    /// Changes the history of a pending link, which goes to the end of the queue if it is ready then.
    pub(super) fn reschedule(
        &mut self,
        subscription: &mut Subscription,
        old: &Link,
        change: impl FnOnce(&mut Progress),
    ) -> Result<(), S::Error> {
        let mut progress = self.progress_of(subscription.upgraded(), old);
        change(&mut progress);
        let link = Link {
            queued: None,
            progress: Some(progress),
            ..old.clone()
        };
        self.replace_link(subscription, Some(old), Some(link))
    }

    /// Makes a page of the deferred links ready that are due by this time. Parked ones never are.
    pub(super) fn requeue(&mut self, subscription: &mut Subscription, until_ms: u64) -> Result<(), S::Error> {
        let mut after = None;
        for _ in 0..BATCH_MAX {
            let next = self
                .view()
                .places(subscription, Queue::Deferred, after.as_ref(), 1)?
                .pop();
            let Some((retry_ms, stream)) = next.filter(|(retry_ms, _)| *retry_ms <= until_ms && *retry_ms != PARKED)
            else {
                break;
            };
            if let Some(link) = self.view().link(&subscription.id, &stream)? {
                let postponed_ms = self.isolate(subscription, &link)?;
                self.reschedule(subscription, &link, |progress| progress.retry_ms = postponed_ms)?;
            }
            after = Some((retry_ms, stream));
        }
        Ok(())
    }
}
