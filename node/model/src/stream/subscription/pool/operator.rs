//! The upgrade of a subscription, and the changes that operators make to one.

use super::blame::Ending;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::subscription::transaction::{Attempt, refuse};
use crate::stream::subscription::{
    BATCH_MAX, BadAck, BadRequest, Changes, Close, Config, Delivery, Link, Operation, Origin, Pool, PoolLimits, Queue,
    QueueState, RowSource, StreamTail, Subscription, SubscriptionOutcome, SubscriptionRefusal, Transaction,
};

impl Changes {
    /// The configuration and the limits with these changes.
    fn apply(&self, config: &Config, limits: PoolLimits) -> Result<(Config, PoolLimits), BadRequest> {
        let delivery = match &self.url {
            None => config.delivery.clone(),
            Some(url) if config.is_webhook() => Delivery::Webhook { url: url.clone() },
            Some(_) => return Err(BadRequest::NotWebhook),
        };
        let config = Config {
            delivery,
            pattern: config.pattern.clone(),
            lease_ttl_ms: self.lease_ttl_ms.unwrap_or(config.lease_ttl_ms),
            description: self.description.as_ref().unwrap_or(&config.description).clone(),
        };
        let limits = PoolLimits {
            concurrency: self.concurrency.unwrap_or(limits.concurrency),
            max_streams: self.max_streams.unwrap_or(limits.max_streams),
            max_attempts: self.max_attempts.unwrap_or(limits.max_attempts),
        };
        config.check()?;
        limits.check()?;
        Ok((config, limits))
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// Gives a subscription of log format 7 a pool. It keeps its cursors, its wake in flight and its backoff. Its links get their
    /// history when they next change.
    pub(in crate::stream::subscription) fn upgrade(
        &mut self,
        subscription: &mut Subscription,
        is_direct: bool,
    ) -> Result<(), S::Error> {
        let lease = self.view().lease(subscription, subscription.generation)?;
        let entries = self.view().snapshot(&subscription.id)?.unwrap_or_default();
        let first = self.view().pending(subscription, 1)?.pop();
        let mut pool = Pool::new(PoolLimits::default(), Origin { is_direct, owner: None }, self.now_ms);
        pool.queues[Queue::Ready as usize] = QueueState {
            len: subscription.pending_links,
            head: first.and_then(|link| Some((link.queued?, link.stream))),
        };
        if subscription.config.is_webhook() {
            pool.paused_until_ms = std::mem::take(&mut subscription.next_attempt_ms);
        }
        subscription.pool = Some(Box::new(pool));
        if let Some(lease) = lease {
            self.discard_wake(subscription);
            self.store_lease(subscription, &lease, entries);
        }
        Ok(())
    }

    pub(super) fn operate(&mut self, subscription: &mut Subscription, operation: &Operation) -> Attempt<S> {
        match operation {
            Operation::Change(changes) => self.change(subscription, changes)?,
            Operation::Seek {
                stream,
                offset,
                current,
            } => self.seek(subscription, stream, *offset, *current)?,
            Operation::Retry(streams) => return self.retry(subscription, streams),
            Operation::EndWake(generation) => match self.view().lease(subscription, *generation)? {
                Some(lease) => self.end_lease(subscription, &lease, Ending::Cancelled)?,
                None => return refuse(SubscriptionRefusal::Fenced),
            },
        }
        Ok(SubscriptionOutcome::Done)
    }

    fn change(&mut self, subscription: &mut Subscription, changes: &Changes) -> Attempt<S, ()> {
        let before = (subscription.config.clone(), subscription.upgraded().limits);
        let (config, limits) = match changes.apply(&before.0, before.1) {
            Ok(changed) => changed,
            Err(bad) => return refuse(SubscriptionRefusal::Invalid(bad)),
        };
        // The failures of the former receiver say nothing about the new one.
        if config.delivery != before.0.delivery {
            subscription.resume();
            self.requeue(subscription, u64::MAX)?;
        }
        subscription.config = config;
        let pool = subscription.upgraded();
        pool.limits = limits;
        pool.original.get_or_insert(before);
        Ok(())
    }

    /// The link counts as new afterwards, so a wake in flight cannot acknowledge it.
    fn seek(
        &mut self,
        subscription: &mut Subscription,
        stream: &StreamName,
        offset: Offset,
        current: StreamTail,
    ) -> Attempt<S, ()> {
        let invalid = |reason| {
            let stream = stream.clone();
            refuse(SubscriptionRefusal::InvalidOffset { stream, reason })
        };
        let old = self.view().link(&subscription.id, stream)?;
        if old.is_none() && !subscription.config.matches(stream) {
            return invalid(BadAck::NotSubscribed);
        }
        if offset > current.tail {
            return invalid(BadAck::BeyondTail);
        }
        let link = old
            .clone()
            .unwrap_or_else(|| Link::new(subscription, stream, self.index));
        let link = link.updated(current.incarnation, offset, Some(current.tail), self.index);
        if link.incarnation != current.incarnation || link.is_missing {
            return invalid(BadAck::Deleted);
        }
        let link = Link {
            acked: offset,
            since_index: self.index,
            close: link.close.map(|_| {
                if offset < link.tail {
                    Close::Pending
                } else {
                    Close::Acknowledged
                }
            }),
            ..link
        };
        Ok(self.replace_link(subscription, old.as_ref(), Some(link))?)
    }

    fn retry(&mut self, subscription: &mut Subscription, streams: &[StreamName]) -> Attempt<S> {
        if streams.len() > BATCH_MAX {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::TooManyStreams));
        }
        subscription.resume();
        let mut retried = 0;
        for stream in streams {
            let found = self.view().link(&subscription.id, stream)?;
            if let Some(link) =
                found.filter(|link| link.progress.as_ref().is_some_and(|progress| progress.attempts > 0))
            {
                self.reschedule(subscription, &link, |progress| {
                    progress.attempts = 0;
                    progress.failures = None;
                    progress.last_error = None;
                    progress.retry_ms = None;
                })?;
                retried += 1;
            }
        }
        Ok(SubscriptionOutcome::Retried { streams: retried })
    }
}
