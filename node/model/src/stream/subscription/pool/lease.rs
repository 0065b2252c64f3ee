//! Issuing and claiming wakes, and their leases.
//!
//! A pull-wake subscription has at most one *offer*: a wake that is announced, but not claimed. It is the subscription's `wake`.
//! A claim turns it into a [`Lease`], and the next offer follows while links are ready and the concurrency permits. The wake of a
//! webhook is a lease from the start.

use std::collections::BTreeMap;

use super::blame::Ending;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::subscription::key::Key;
use crate::stream::subscription::transaction::{Attempt, refuse};
use crate::stream::subscription::{
    ANNOUNCE_AGAIN_MS, Ack, BACKOFF_MS_MAX, BATCH_MAX, BadAck, BadRequest, Cause, Close, DELAY_MS_MAX, Holder, Lease,
    Link, Observation, Phase, RowSource, SnapshotEntry, StreamFailure, Subscription, SubscriptionOutcome,
    SubscriptionRefusal, SubscriptionRow, Transaction, Wake, WakeClaims, WakeId, WakeStep,
};

impl Subscription {
    /// Whether a wake can begin at this time.
    pub(in crate::stream::subscription) fn has_ready_work(&self, now_ms: u64) -> bool {
        let pool = self
            .pool
            .as_ref()
            .filter(|_| self.phase == Phase::Active && !self.is_paused());
        pool.is_some_and(|pool| pool.possible_wakes() > 0 && pool.paused_until_ms <= now_ms)
    }

    /// Removes the offer. The backoff after an event that could not be appended continues.
    fn take_offer(&mut self) -> Option<Wake> {
        self.upgraded().announcements = 0;
        if self.attempts == 0 {
            self.next_attempt_ms = 0;
        }
        self.wake.take()
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// Restores the invariants of an upgraded subscription before it is written.
    pub(in crate::stream::subscription) fn tidy_pool(&self, subscription: &mut Subscription) -> Result<(), S::Error> {
        self.find_heads(subscription)?;
        if subscription.pending_links == 0 {
            subscription.forget_failures();
        }
        // A worker that finds no work consumes the wake event. The next work needs a new one.
        if !subscription.has_ready_work(self.now_ms) {
            subscription.take_offer();
        }
        if !subscription.is_failing() {
            subscription.last_error = None;
        }
        Ok(())
    }

    pub(super) fn offer(
        &mut self,
        subscription: &mut Subscription,
        after_generation: u64,
        wake_id: WakeId,
    ) -> Attempt<S> {
        if subscription.wake.as_ref().is_none_or(|wake| wake.id != wake_id) {
            if subscription.generation != after_generation || subscription.config.is_webhook() {
                return refuse(SubscriptionRefusal::Fenced);
            }
            if subscription.wake_step(self.now_ms) == Some(WakeStep::Issue) {
                subscription.upgraded().announcements = 0;
                subscription.wake = Some(self.new_wake(subscription, wake_id));
            } else {
                return Ok(SubscriptionOutcome::NoPendingWork);
            }
        }
        self.wake_outcome(subscription)
    }

    /// A wake event is appended. Unless the offer is claimed, it is announced again after a delay that doubles.
    pub(super) fn announced(&self, subscription: &mut Subscription, claims: &WakeClaims) -> SubscriptionOutcome {
        subscription.attempts = 0;
        if subscription.claims() == Some(*claims) && subscription.next_attempt_ms <= self.now_ms {
            let first_ms = subscription.config.lease_ttl_ms.min(ANNOUNCE_AGAIN_MS);
            let pool = subscription.upgraded();
            let delay_ms = first_ms.saturating_mul(2_u64.saturating_pow(pool.announcements));
            pool.announcements = pool.announcements.saturating_add(1);
            subscription.next_attempt_ms = self.now_ms.saturating_add(delay_ms.min(BACKOFF_MS_MAX));
            subscription.timer_index = self.index;
        }
        SubscriptionOutcome::Acked { next_wake: false }
    }

    pub(super) fn grant(
        &mut self,
        subscription: &mut Subscription,
        worker: &str,
        claim: WakeId,
        observed: &[Observation],
    ) -> Attempt<S> {
        if let Err(bad) = subscription.config.check_claim(worker) {
            return refuse(SubscriptionRefusal::Invalid(bad));
        }
        let mut expired = Vec::new();
        for lease in self.catalog.leases(&subscription.id) {
            if lease.wake.is_expired(self.now_ms) {
                expired.push(lease.clone());
            } else if lease.is_of_claim(claim) {
                return self.lease_outcome(subscription, lease);
            }
        }
        if subscription.control.is_none() {
            for lease in &expired {
                self.end_lease(subscription, lease, Ending::Expired)?;
            }
        } else if !expired.is_empty() && !subscription.has_ready_work(self.now_ms) {
            return refuse(SubscriptionRefusal::Expiring);
        }
        if subscription.upgraded().vacancies() == 0 {
            let mut leases = self.catalog.leases(&subscription.id);
            if let Some(oldest) = leases.find(|lease| !lease.wake.is_expired(self.now_ms)) {
                return refuse(SubscriptionRefusal::claimed_by(oldest));
            }
        }
        observed.iter().try_for_each(|one| self.observe(subscription, one))?;
        if !subscription.has_ready_work(self.now_ms) {
            return Ok(SubscriptionOutcome::NoPendingWork);
        }
        let offer = subscription.take_offer();
        let wake = Wake {
            is_delivered: true,
            holder: Some(Holder {
                worker: worker.to_owned(),
                claim,
            }),
            ..offer.unwrap_or_else(|| self.new_wake(subscription, claim))
        };
        let lease = self.open_lease(subscription, wake)?;
        self.lease_outcome(subscription, &lease)
    }

    pub(super) fn issue_webhooks(
        &mut self,
        subscription: &mut Subscription,
        after_generation: u64,
        wake_ids: &[WakeId],
        observed: &[Observation],
    ) -> Attempt<S> {
        if subscription.generation != after_generation || !subscription.config.is_webhook() {
            return refuse(SubscriptionRefusal::Fenced);
        }
        observed.iter().try_for_each(|one| self.observe(subscription, one))?;
        let mut outcome = SubscriptionOutcome::NoPendingWork;
        for id in wake_ids {
            if subscription.has_ready_work(self.now_ms) {
                let wake = self.new_wake(subscription, *id);
                self.open_lease(subscription, wake)?;
                outcome = SubscriptionOutcome::Done;
            }
        }
        Ok(outcome)
    }

    /// Takes the snapshot of the subscription's latest wake, and starts its lease.
    fn open_lease(&mut self, subscription: &mut Subscription, wake: Wake) -> Result<Lease, S::Error> {
        let links = self.view().candidates(subscription)?;
        let mut lease = Lease {
            id: subscription.id.clone(),
            generation: subscription.generation,
            wake: Wake {
                issued_ms: self.now_ms,
                snapshot_index: self.index,
                ..wake
            },
            is_exclusive: subscription.upgraded().limits.concurrency == 1,
            has_progress: false,
            timer_index: self.index,
            streams: links.len() as u32,
            first: links.first().map(|link| link.stream.clone()),
            provisional: None,
        };
        self.renew(subscription, &mut lease);
        let entries = links.iter().map(|link| subscription.entry(link)).collect();
        self.store_lease(subscription, &lease, entries);
        for link in links.iter().filter(|_| !lease.is_exclusive) {
            self.put(SubscriptionRow::Hold {
                id: link.id.clone(),
                stream: link.stream.clone(),
                generation: lease.generation,
            });
            self.replace_link(
                subscription,
                Some(link),
                Some(Link {
                    queued: None,
                    ..link.clone()
                }),
            )?;
        }
        Ok(lease)
    }

    pub(super) fn store_lease(&mut self, subscription: &mut Subscription, lease: &Lease, entries: Vec<SnapshotEntry>) {
        let pool = subscription.upgraded();
        pool.leases += 1;
        pool.is_exclusive = lease.is_exclusive;
        self.put(SubscriptionRow::Lease(Box::new(lease.clone())));
        self.put(SubscriptionRow::Listing {
            id: lease.id.clone(),
            generation: lease.generation,
            entries,
        });
    }

    /// Deletes a lease, and frees its streams. Returns them; the caller has to reschedule their links.
    pub(super) fn remove_lease(
        &mut self,
        subscription: &mut Subscription,
        lease: &Lease,
    ) -> Result<Vec<SnapshotEntry>, S::Error> {
        let entries = self.view().listing(&lease.id, lease.generation)?;
        for entry in entries.iter().filter(|_| !lease.is_exclusive) {
            self.remove(Key::hold(&lease.id, &entry.stream));
        }
        self.remove(Key::listing(&lease.id, lease.generation));
        self.remove(Key::lease(&lease.id, lease.generation));
        let pool = subscription.upgraded();
        pool.leases -= 1;
        pool.is_exclusive = false;
        Ok(entries)
    }

    /// Ends all leases of a subscription, without blaming their streams.
    pub(in crate::stream::subscription) fn cancel_leases(
        &mut self,
        subscription: &mut Subscription,
    ) -> Result<(), S::Error> {
        if subscription.pool.is_some() {
            for lease in self.view().leases(subscription)? {
                self.end_lease(subscription, &lease, Ending::Cancelled)?;
            }
        }
        Ok(())
    }

    pub(super) fn renew(&self, subscription: &Subscription, lease: &mut Lease) {
        lease.wake.lease_deadline_ms = Some(self.now_ms.saturating_add(subscription.config.lease_ttl_ms));
        lease.timer_index = self.index;
    }

    /// A worker moves cursors. With `failures` its wake ends, and otherwise its lease is extended.
    pub(super) fn report(
        &mut self,
        subscription: &mut Subscription,
        claims: &WakeClaims,
        acks: &[Ack],
        failures: Option<&[StreamFailure]>,
    ) -> Attempt<S> {
        let mut lease = self.valid_lease(subscription, claims)?;
        self.record_answer(subscription, &lease);
        if acks.len() > BATCH_MAX {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::TooManyStreams));
        }
        for ack in acks {
            if !lease.is_exclusive && self.view().holder(&lease.id, &ack.stream)? != Some(lease.generation) {
                let (stream, reason) = (ack.stream.clone(), BadAck::NotInWake);
                return refuse(SubscriptionRefusal::InvalidOffset { stream, reason });
            }
            lease.has_progress |= self.move_cursor(subscription, ack, lease.wake.snapshot_index)?;
        }
        let Some(failures) = failures else {
            if lease.has_progress {
                subscription.forget_failed_wakes();
            }
            self.renew(subscription, &mut lease);
            self.put(SubscriptionRow::Lease(Box::new(lease)));
            return Ok(SubscriptionOutcome::Acked { next_wake: false });
        };
        lease.has_progress |= self.ack_closes(subscription, &lease, failures)?;
        self.finish(subscription, &lease, failures)
    }

    /// A webhook responded with 2xx: with `done` and these failures, or else to call back later.
    pub(super) fn responded(
        &mut self,
        subscription: &mut Subscription,
        claims: &WakeClaims,
        failures: Option<&[StreamFailure]>,
    ) -> Attempt<S> {
        let mut lease = self.valid_lease(subscription, claims)?;
        self.record_answer(subscription, &lease);
        if let Some(result) = lease.provisional.take_if(|result| result.is_confirmed_by(failures)) {
            return self.complete(subscription, lease, &result.failures, &result.progress);
        }
        let Some(failures) = failures else {
            subscription.attempts = 0;
            lease.wake.is_delivered = true;
            self.put(SubscriptionRow::Lease(Box::new(lease)));
            return Ok(SubscriptionOutcome::Acked { next_wake: false });
        };
        self.complete(subscription, lease, failures, &BTreeMap::new())
    }

    /// Ends the wake of a webhook. A failed stream is acknowledged up to its `progress`, and any other as listed.
    pub(super) fn complete(
        &mut self,
        subscription: &mut Subscription,
        mut lease: Lease,
        failures: &[StreamFailure],
        progress: &BTreeMap<StreamName, Offset>,
    ) -> Attempt<S> {
        let processed = |entry: SnapshotEntry| match StreamFailure::of(failures, &entry.stream) {
            Some(_) => progress.get(&entry.stream).map(|&tail| SnapshotEntry { tail, ..entry }),
            None => Some(entry),
        };
        let listed = self.view().listing(&lease.id, lease.generation)?;
        let entries = listed.into_iter().filter_map(processed).collect();
        lease.has_progress |= self.ack_entries(subscription, entries, lease.wake.snapshot_index)?;
        lease.has_progress |= self.ack_closes(subscription, &lease, failures)?;
        self.finish(subscription, &lease, failures)
    }

    /// Acknowledges the closes that a wake lists, of the streams that it has finished. Returns whether there was one.
    fn ack_closes(
        &mut self,
        subscription: &mut Subscription,
        lease: &Lease,
        failures: &[StreamFailure],
    ) -> Result<bool, S::Error> {
        if !subscription.triggers().closes {
            return Ok(false);
        }
        let mut has_acked = false;
        for entry in self.view().listing(&lease.id, lease.generation)? {
            if entry.is_closed()
                && StreamFailure::of(failures, &entry.stream).is_none()
                && let Some(old) = self.view().link(&lease.id, &entry.stream)?
                && old.since_index <= lease.wake.snapshot_index
                && old.acked == old.tail
            {
                let close = Some(Close::Acknowledged);
                self.replace_link(subscription, Some(&old), Some(Link { close, ..old.clone() }))?;
                has_acked = true;
            }
        }
        Ok(has_acked)
    }

    /// Rejects failures that exceed a limit, or name a stream outside the wake.
    pub(super) fn check_failures(&self, lease: &Lease, failures: &[StreamFailure]) -> Attempt<S, ()> {
        if failures.len() > BATCH_MAX {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::TooManyStreams));
        }
        if failures.iter().any(|failure| failure.delay_ms > Some(DELAY_MS_MAX)) {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::Delay));
        }
        if !failures.is_empty() {
            let entries = self.view().listing(&lease.id, lease.generation)?;
            let mut named = failures.iter().filter_map(|failure| failure.stream.as_ref());
            if let Some(stream) = named.find(|stream| entries.iter().all(|entry| entry.stream != **stream)) {
                let (stream, reason) = (stream.clone(), BadAck::NotInWake);
                return refuse(SubscriptionRefusal::InvalidOffset { stream, reason });
            }
        }
        Ok(())
    }

    pub(super) fn finish(
        &mut self,
        subscription: &mut Subscription,
        lease: &Lease,
        failures: &[StreamFailure],
    ) -> Attempt<S> {
        self.check_failures(lease, failures)?;
        // The webhook has received the wake, although its response may be yet to come.
        if subscription.config.is_webhook() {
            subscription.attempts = 0;
        }
        self.end_lease(subscription, lease, Ending::Reported(failures))?;
        let unparked = subscription.pending_links - subscription.upgraded().parked_links;
        let pool = subscription.upgraded();
        let next_wake = if pool.leases == 0 {
            unparked > 0
        } else {
            pool.possible_wakes() > 0
        };
        Ok(SubscriptionOutcome::Acked {
            next_wake: next_wake && !subscription.is_paused(),
        })
    }

    pub(super) fn rejected(
        &mut self,
        subscription: &mut Subscription,
        claims: &WakeClaims,
        error: &str,
        cause: Cause,
    ) -> Attempt<S> {
        // Also if it has just expired: this error says more.
        let Some(lease) = self.view().lease_of(subscription, claims)? else {
            return refuse(SubscriptionRefusal::Fenced);
        };
        // Another leader's attempt may have succeeded.
        if !lease.wake.is_delivered {
            self.end_lease(subscription, &lease, Ending::Rejected(error, cause))?;
        }
        Ok(SubscriptionOutcome::Done)
    }

    pub(super) fn expire_lease(
        &mut self,
        subscription: &mut Subscription,
        generation: u64,
    ) -> Result<SubscriptionOutcome, S::Error> {
        let found = self.view().lease(subscription, generation)?;
        let Some(lease) = found.filter(|lease| lease.wake.is_expired(self.now_ms)) else {
            return Ok(SubscriptionOutcome::Done);
        };
        self.end_lease(subscription, &lease, Ending::Expired)?;
        Ok(SubscriptionOutcome::Expired)
    }

    pub(super) fn elapse_lease(
        &mut self,
        subscription: &Subscription,
        generation: u64,
        timer_index: u64,
    ) -> Result<(), S::Error> {
        let found = self.view().lease(subscription, generation)?;
        if let Some(mut lease) = found.filter(|lease| lease.timer_index == timer_index) {
            lease.wake.lease_deadline_ms = lease.wake.lease_deadline_ms.min(Some(self.now_ms));
            self.put(SubscriptionRow::Lease(Box::new(lease)));
        }
        Ok(())
    }

    /// Fences a command whose wake has ended, or whose lease has expired.
    pub(super) fn valid_lease(&self, subscription: &Subscription, claims: &WakeClaims) -> Attempt<S, Lease> {
        match self.view().lease_of(subscription, claims)? {
            Some(lease) if !lease.wake.is_expired(self.now_ms) => Ok(lease),
            _ => refuse(SubscriptionRefusal::Fenced),
        }
    }

    fn lease_outcome(&self, subscription: &Subscription, lease: &Lease) -> Attempt<S> {
        let wake = self.view().granted(subscription, lease)?;
        Ok(SubscriptionOutcome::Wake(Box::new(wake)))
    }
}
