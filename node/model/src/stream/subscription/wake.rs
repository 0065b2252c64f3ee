//! Wakes: issuing and claiming them, their leases, acknowledgements, and the backoff after failed deliveries.
//!
//! A subscription has at most one wake in flight. A cursor moves only by a command that names this wake, and is applied
//! before its lease expires.

use super::key::Key;
use super::limits::{BACKOFF_MS_MAX, BACKOFF_MS_MIN, BATCH_MAX, ERROR_BYTES_MAX, WORKER_BYTES_MAX};
use super::op::{Ack, Observation};
use super::outcome::{BadAck, BadRequest, SubscriptionOutcome, SubscriptionRefusal};
use super::row::{Holder, Link, Phase, Subscription, SubscriptionRow, Wake, WakeStep};
use super::token::{WakeClaims, WakeId};
use super::transaction::{Attempt, Transaction, refuse};
use super::view::RowSource;

/// The delay after so many failed deliveries in a row, in milliseconds. `jitter` spreads it by 20 % either way.
pub(super) fn backoff_ms(attempts: u32, jitter: u16) -> u64 {
    let factor = 2_u64.saturating_pow(attempts.saturating_sub(1));
    let delay = BACKOFF_MS_MIN.saturating_mul(factor).min(BACKOFF_MS_MAX);
    let spread = delay / 5;
    delay - spread + 2 * spread * u64::from(jitter) / u64::from(u16::MAX)
}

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
    pub(super) fn issue(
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
        self.begin_wake(subscription, wake_id);
        if subscription.config.is_webhook() {
            self.begin_lease(subscription)?;
        }
        self.wake_outcome(subscription)
    }

    pub(super) fn claim(
        &mut self,
        subscription: &mut Subscription,
        worker: &str,
        wake_id: WakeId,
        observed: &[Observation],
    ) -> Attempt<S> {
        if subscription.config.is_webhook() {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::NotPullWake));
        }
        if !(1..=WORKER_BYTES_MAX).contains(&worker.len()) {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::Worker));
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
            self.begin_wake(subscription, wake_id);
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

    pub(super) fn ack(
        &mut self,
        subscription: &mut Subscription,
        claims: &WakeClaims,
        acks: &[Ack],
        done: bool,
    ) -> Attempt<S> {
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

    fn move_cursor(&mut self, subscription: &mut Subscription, ack: &Ack, snapshot_index: u64) -> Attempt<S, ()> {
        let invalid = |reason| {
            let stream = ack.stream.clone();
            refuse(SubscriptionRefusal::InvalidOffset { stream, reason })
        };
        let Some(old) = self.view().link(&subscription.id, &ack.stream)? else {
            return match subscription.config.matches(&ack.stream) {
                true => Ok(()),
                false => invalid(BadAck::NotSubscribed),
            };
        };
        // A link that is newer than the snapshot may be of another incarnation than the one that the worker has read.
        if !old.has_cursor() || old.since_index > snapshot_index {
            return Ok(());
        }
        let observed = Observation::of(&old, ack.current);
        if (observed.incarnation, observed.tail.is_none()) != (old.incarnation, old.is_missing) {
            return Ok(self.observe(subscription, &observed)?);
        }
        let tail = old.tail.max(observed.tail.unwrap_or_default());
        if ack.offset < old.acked {
            return invalid(BadAck::Regression);
        }
        if ack.offset > tail {
            return invalid(BadAck::BeyondTail);
        }
        let link = Link {
            acked: ack.offset,
            tail,
            ..old.clone()
        };
        self.replace_link(subscription, Some(&old), Some(link));
        Ok(())
    }

    pub(super) fn release(&mut self, subscription: &mut Subscription, claims: &WakeClaims) -> Attempt<S> {
        if subscription.config.is_webhook() {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::NotPullWake));
        }
        self.check_lease(subscription, claims)?;
        self.end_wake(subscription)?;
        Ok(subscription.acked())
    }

    pub(super) fn delivered(&mut self, subscription: &mut Subscription, claims: &WakeClaims, done: bool) -> Attempt<S> {
        let wake = self.current_wake(subscription, claims)?;
        wake.is_delivered = true;
        let snapshot_index = wake.snapshot_index;
        subscription.reset_backoff();
        if done && subscription.config.is_webhook() {
            self.ack_snapshot(subscription, snapshot_index)?;
            self.end_wake(subscription)?;
        }
        Ok(subscription.acked())
    }

    /// Moves the cursors to the tails that the webhook was given. What was appended since stays pending.
    fn ack_snapshot(&mut self, subscription: &mut Subscription, snapshot_index: u64) -> Result<(), S::Error> {
        for entry in self.view().snapshot(&subscription.id)?.unwrap_or_default() {
            let found = self.view().link(&subscription.id, &entry.stream)?;
            if let Some(old) = found.filter(|link| link.since_index <= snapshot_index) {
                let acked = old.acked.max(entry.tail);
                self.replace_link(subscription, Some(&old), Some(Link { acked, ..old.clone() }));
            }
        }
        Ok(())
    }

    pub(super) fn failed(
        &mut self,
        subscription: &mut Subscription,
        claims: &WakeClaims,
        error: &str,
        jitter: u16,
    ) -> Attempt<S> {
        // Another leader's attempt may have succeeded.
        if !self.current_wake(subscription, claims)?.is_delivered {
            self.back_off(subscription, error, jitter);
            if subscription.config.is_webhook() {
                self.end_wake(subscription)?;
            }
        }
        Ok(SubscriptionOutcome::Done)
    }

    pub(super) fn expire(
        &mut self,
        subscription: &mut Subscription,
        jitter: u16,
    ) -> Result<SubscriptionOutcome, S::Error> {
        let Some(wake) = subscription.wake.as_ref().filter(|wake| wake.is_expired(self.now_ms)) else {
            return Ok(SubscriptionOutcome::Done);
        };
        if !wake.is_delivered {
            self.back_off(subscription, "the lease expired before the webhook responded", jitter);
        }
        self.end_wake(subscription)?;
        Ok(SubscriptionOutcome::Expired)
    }

    pub(super) fn elapse(&self, subscription: &mut Subscription, timer_index: u64) {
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

    fn wake_outcome(&self, subscription: &Subscription) -> Attempt<S> {
        Ok(match self.view().wake(subscription)? {
            Some(wake) => SubscriptionOutcome::Wake(Box::new(wake)),
            None => SubscriptionOutcome::NoPendingWork,
        })
    }

    fn begin_wake(&self, subscription: &mut Subscription, id: WakeId) {
        subscription.generation += 1;
        subscription.wake = Some(Wake {
            id,
            issued_ms: self.now_ms,
            is_delivered: false,
            holder: None,
            lease_deadline_ms: None,
            snapshot_index: 0,
        });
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

    fn back_off(&self, subscription: &mut Subscription, error: &str, jitter: u16) {
        subscription.attempts = subscription.attempts.saturating_add(1);
        subscription.next_attempt_ms = self.now_ms.saturating_add(backoff_ms(subscription.attempts, jitter));
        subscription.timer_index = self.index;
        let end = (0..=ERROR_BYTES_MAX).rfind(|end| error.is_char_boundary(*end));
        subscription.last_error = Some(error[..end.unwrap_or_default()].to_owned());
    }

    /// Ends the wake. Its links that are still pending go to the end of the queue, so that they cannot starve others.
    fn end_wake(&mut self, subscription: &mut Subscription) -> Result<(), S::Error> {
        for entry in self.view().snapshot(&subscription.id)?.unwrap_or_default() {
            if let Some(old) = self.view().link(&subscription.id, &entry.stream)? {
                let link = Link {
                    queued: None,
                    ..old.clone()
                };
                self.replace_link(subscription, Some(&old), Some(link));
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
