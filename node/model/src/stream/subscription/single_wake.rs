//! The wakes of a subscription that is not upgraded to a [pool](super::pool) yet: log formats 7 and 8.
//!
//! Such a subscription has at most one wake in flight. Stored logs and backups are replayed, so these
//! transitions must not change.

use super::key::Key;
use super::limits::BATCH_MAX;
use super::op::Action;
use super::operands::{Ack, Observation};
use super::outcome::{BadRequest, SubscriptionOutcome, SubscriptionRefusal};
use super::row::{Holder, Link, Phase, Subscription, SubscriptionRow, Wake, WakeStep};
use super::token::{WakeClaims, WakeId};
use super::transaction::{Attempt, Transaction, refuse};
use super::view::RowSource;

impl Subscription {
    pub(super) fn reset_backoff(&mut self) {
        self.attempts = 0;
        self.next_attempt_ms = 0;
        self.last_error = None;
    }

    /// The outcome of a worker's command.
    fn acked(&self) -> SubscriptionOutcome {
        let next_wake = self.wake.is_none() && self.pending_links > 0;
        SubscriptionOutcome::Acked { next_wake }
    }
}

impl<S: RowSource> Transaction<'_, S> {
    pub(super) fn act_on_single_wake(&mut self, subscription: &mut Subscription, action: &Action) -> Attempt<S> {
        match action {
            Action::Issue {
                after_generation,
                wake_id,
                observed,
            } => return self.issue(subscription, *after_generation, *wake_id, observed),
            Action::Claim {
                worker,
                wake_id,
                observed,
            } => return self.claim(subscription, worker, *wake_id, observed),
            Action::Ack { claims, acks, done } => return self.ack(subscription, claims, acks, *done),
            Action::Release { claims } => return self.release(subscription, claims),
            Action::Delivered { claims, done } => return self.delivered(subscription, claims, *done),
            Action::Failed { claims, error, jitter } => return self.failed(subscription, claims, error, *jitter),
            Action::Expire { jitter } => return Ok(self.expire(subscription, *jitter)?),
            Action::Elapse { timer_index } => self.elapse(subscription, *timer_index),
            // The caller applies the others.
            _ => {}
        }
        Ok(SubscriptionOutcome::Done)
    }

    fn issue(
        &mut self,
        subscription: &mut Subscription,
        after_generation: u64,
        wake_id: WakeId,
        observed: &[Observation],
    ) -> Attempt<S> {
        let is_retry = |wake: &Wake| wake.id == wake_id && !wake.is_expired(self.now_ms);
        if subscription.wake.as_ref().is_some_and(is_retry) {
            return self.wake_outcome(subscription);
        }
        if subscription.generation != after_generation {
            return refuse(SubscriptionRefusal::Fenced);
        }
        observed.iter().try_for_each(|one| self.observe(subscription, one))?;
        if subscription.wake_step(self.now_ms) != Some(WakeStep::Issue) {
            return Ok(SubscriptionOutcome::NoPendingWork);
        }
        subscription.wake = Some(self.new_wake(subscription, wake_id));
        if subscription.config.is_webhook() {
            self.begin_lease(subscription)?;
        }
        self.wake_outcome(subscription)
    }

    fn claim(
        &mut self,
        subscription: &mut Subscription,
        worker: &str,
        wake_id: WakeId,
        observed: &[Observation],
    ) -> Attempt<S> {
        if let Err(bad) = subscription.config.check_claim(worker) {
            return refuse(SubscriptionRefusal::Invalid(bad));
        }
        if subscription
            .wake
            .as_ref()
            .is_some_and(|wake| wake.is_expired(self.now_ms))
        {
            self.end_wake(subscription)?;
        }
        if let Some(holder) = subscription.wake.as_ref().and_then(|wake| wake.holder.as_ref()) {
            if holder.claim == wake_id {
                return self.wake_outcome(subscription);
            }
            return refuse(SubscriptionRefusal::AlreadyClaimed {
                holder: holder.worker.clone(),
                generation: subscription.generation,
            });
        }
        observed.iter().try_for_each(|one| self.observe(subscription, one))?;
        if subscription.phase != Phase::Active || subscription.pending_links == 0 {
            return Ok(SubscriptionOutcome::NoPendingWork);
        }
        if subscription.wake.is_none() {
            subscription.wake = Some(self.new_wake(subscription, wake_id));
        }
        if let Some(wake) = &mut subscription.wake {
            wake.is_delivered = true;
            wake.holder = Some(Holder {
                worker: worker.to_owned(),
                claim: wake_id,
            });
        }
        self.begin_lease(subscription)?;
        self.wake_outcome(subscription)
    }

    fn ack(&mut self, subscription: &mut Subscription, claims: &WakeClaims, acks: &[Ack], done: bool) -> Attempt<S> {
        let snapshot_index = self.check_lease(subscription, claims)?;
        if acks.len() > BATCH_MAX {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::TooManyStreams));
        }
        for ack in acks {
            self.move_cursor(subscription, ack, snapshot_index)?;
        }
        if done {
            // The webhook has received the wake, although its response may be yet to come.
            if subscription.config.is_webhook() {
                subscription.reset_backoff();
            }
            self.end_wake(subscription)?;
        } else {
            self.extend_lease(subscription);
        }
        Ok(subscription.acked())
    }

    fn release(&mut self, subscription: &mut Subscription, claims: &WakeClaims) -> Attempt<S> {
        if subscription.config.is_webhook() {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::NotPullWake));
        }
        self.check_lease(subscription, claims)?;
        self.end_wake(subscription)?;
        Ok(subscription.acked())
    }

    fn delivered(&mut self, subscription: &mut Subscription, claims: &WakeClaims, done: bool) -> Attempt<S> {
        let wake = self.current_wake(subscription, claims)?;
        wake.is_delivered = true;
        let snapshot_index = wake.snapshot_index;
        subscription.reset_backoff();
        if done && subscription.config.is_webhook() {
            let entries = self.view().snapshot(&subscription.id)?.unwrap_or_default();
            self.ack_entries(subscription, entries, snapshot_index)?;
            self.end_wake(subscription)?;
        }
        Ok(subscription.acked())
    }

    fn failed(&mut self, subscription: &mut Subscription, claims: &WakeClaims, error: &str, jitter: u16) -> Attempt<S> {
        // Another leader's attempt may have succeeded.
        if !self.current_wake(subscription, claims)?.is_delivered {
            self.back_off(subscription, error, jitter);
            if subscription.config.is_webhook() {
                self.end_wake(subscription)?;
            }
        }
        Ok(SubscriptionOutcome::Done)
    }

    fn expire(&mut self, subscription: &mut Subscription, jitter: u16) -> Result<SubscriptionOutcome, S::Error> {
        let Some(wake) = subscription.wake.as_ref().filter(|wake| wake.is_expired(self.now_ms)) else {
            return Ok(SubscriptionOutcome::Done);
        };
        if !wake.is_delivered {
            self.back_off(subscription, "the lease expired before the webhook responded", jitter);
        }
        self.end_wake(subscription)?;
        Ok(SubscriptionOutcome::Expired)
    }

    fn elapse(&self, subscription: &mut Subscription, timer_index: u64) {
        if subscription.timer_index != timer_index {
            return;
        }
        let deadline_ms = subscription
            .wake
            .as_mut()
            .and_then(|wake| wake.lease_deadline_ms.as_mut());
        let due_ms = deadline_ms.unwrap_or(&mut subscription.next_attempt_ms);
        *due_ms = self.now_ms.min(*due_ms);
    }

    /// The wake that a command names, if it is in flight and its lease has not expired.
    fn current_wake<'s>(&self, subscription: &'s mut Subscription, claims: &WakeClaims) -> Attempt<S, &'s mut Wake> {
        let is_current = subscription.claims().as_ref() == Some(claims);
        match &mut subscription.wake {
            Some(wake) if is_current && !wake.is_expired(self.now_ms) => Ok(wake),
            _ => refuse(SubscriptionRefusal::Fenced),
        }
    }

    /// Fences a worker that does not hold the lease. Returns [`Wake::snapshot_index`].
    fn check_lease(&self, subscription: &mut Subscription, claims: &WakeClaims) -> Attempt<S, u64> {
        let wake = self.current_wake(subscription, claims)?;
        match wake.lease_deadline_ms {
            Some(_) => Ok(wake.snapshot_index),
            None => refuse(SubscriptionRefusal::Fenced),
        }
    }

    pub(super) fn wake_outcome(&self, subscription: &Subscription) -> Attempt<S> {
        Ok(match self.view().wake(subscription)? {
            Some(wake) => SubscriptionOutcome::Wake(Box::new(wake)),
            None => SubscriptionOutcome::NoPendingWork,
        })
    }

    /// The wake of the next generation.
    pub(super) fn new_wake(&self, subscription: &mut Subscription, id: WakeId) -> Wake {
        subscription.generation += 1;
        Wake {
            id,
            issued_ms: self.now_ms,
            is_delivered: false,
            holder: None,
            lease_deadline_ms: None,
            snapshot_index: 0,
        }
    }

    /// Takes the snapshot of the wake, and starts its lease.
    fn begin_lease(&mut self, subscription: &mut Subscription) -> Result<(), S::Error> {
        let links = self.view().candidates(subscription)?;
        if let Some(head) = links.first().and_then(|link| link.queued) {
            subscription.queue_head = head;
        }
        self.put(SubscriptionRow::Snapshot {
            id: subscription.id.clone(),
            entries: links.into_iter().map(Into::into).collect(),
        });
        if let Some(wake) = &mut subscription.wake {
            wake.snapshot_index = self.index;
        }
        self.extend_lease(subscription);
        Ok(())
    }

    fn extend_lease(&self, subscription: &mut Subscription) {
        if let Some(wake) = &mut subscription.wake {
            wake.lease_deadline_ms = Some(self.now_ms.saturating_add(subscription.config.lease_ttl_ms));
            subscription.timer_index = self.index;
        }
    }

    /// Ends the wake. Its links that are still pending go to the end of the queue, so that they cannot starve others.
    fn end_wake(&mut self, subscription: &mut Subscription) -> Result<(), S::Error> {
        for entry in self.view().snapshot(&subscription.id)?.unwrap_or_default() {
            if let Some(old) = self.view().link(&subscription.id, &entry.stream)? {
                let link = Link {
                    queued: None,
                    ..old.clone()
                };
                self.replace_link(subscription, Some(&old), Some(link))?;
            }
        }
        self.discard_wake(subscription);
        Ok(())
    }

    /// Forgets the wake and its snapshot.
    pub(super) fn discard_wake(&mut self, subscription: &mut Subscription) {
        if subscription.wake.take().is_some() {
            self.remove(Key::snapshot(&subscription.id));
        }
    }
}
