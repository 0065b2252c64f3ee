//! Creating and deleting a subscription, and the registrations of its watches.
//!
//! A request stores a registration for each watch that it needs, with its own log index as the version. The leader
//! installs the watch and reports back. If a watch is rejected, all that the same request has asked for is undone.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::config::{Config, Delivery};
use super::id::SubscriptionId;
use super::key::Key;
use super::limits::{
    BATCH_MAX, CONCURRENCY_MAX, DESCRIPTION_BYTES_MAX, LEASE_TTL_MS, Limit, SUBSCRIPTIONS_MAX, URL_BYTES_MAX,
    WORKER_BYTES_MAX,
};
use super::op::Settlement;
use super::operands::CreateSubscription;
use super::outcome::{BadRequest, SubscriptionOutcome, SubscriptionRefusal, WatchResult};
use super::pool_row::{Backfill, Control, Origin, Pool, PoolLimits};
use super::row::{Phase, Registration, RegistrationState, Subscription, SubscriptionRow, Target};
use super::transaction::{Attempt, Transaction, refuse};
use super::triggers::Triggers;
use super::view::RowSource;
use crate::stream::name::StreamName;
use crate::stream::versioned;

impl CreateSubscription {
    /// Checks the request. The state machine does so again.
    ///
    /// # Errors
    /// When it subscribes to nothing or to its own wake stream, or a field is out of bounds.
    pub fn check(&self) -> Result<(), BadRequest> {
        if self.config.pattern.is_none() && self.streams.is_empty() {
            return Err(BadRequest::NoStreams);
        }
        self.config.check()?;
        if self.base_url.len() > URL_BYTES_MAX {
            return Err(BadRequest::Url);
        }
        self.config.check_streams(&self.streams)
    }

    /// Whether it asks for what a subscription was created with, or for what an operator has changed that to.
    fn confirms(&self, found: &Subscription, limits: PoolLimits) -> bool {
        let present = (found.config.clone(), found.limits());
        let original = found
            .pool
            .as_ref()
            .and_then(|pool| pool.original.as_ref())
            .unwrap_or(&present);
        let as_created = Config {
            pattern: self.config.pattern.clone(),
            ..original.0.clone()
        };
        [original, &present].contains(&&(self.config.clone(), limits)) && self.hash(&as_created) == found.config_hash
    }

    /// The hash of the normalized request, with this configuration. It is stored, so its input is a format.
    fn hash(&self, config: &Config) -> [u8; 32] {
        let streams: BTreeSet<&StreamName> = self.streams.iter().collect();
        Sha256::digest(versioned::encode(1, &(config, streams))).into()
    }
}

impl PoolLimits {
    /// # Errors
    /// If a limit is out of bounds.
    pub fn check(&self) -> Result<(), BadRequest> {
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(BadRequest::Concurrency);
        }
        if self
            .max_streams
            .is_some_and(|streams| !(1..=BATCH_MAX as u32).contains(&streams))
        {
            return Err(BadRequest::MaxStreams);
        }
        match self.max_attempts {
            Some(0) => Err(BadRequest::MaxAttempts),
            _ => Ok(()),
        }
    }
}

impl Config {
    /// Checks the bounds of its fields.
    pub(super) fn check(&self) -> Result<(), BadRequest> {
        if !LEASE_TTL_MS.contains(&self.lease_ttl_ms) {
            return Err(BadRequest::LeaseTtl);
        }
        if matches!(&self.delivery, Delivery::Webhook { url } if url.len() > URL_BYTES_MAX) {
            return Err(BadRequest::Url);
        }
        match self.description.as_ref().map_or(0, String::len) > DESCRIPTION_BYTES_MAX {
            true => Err(BadRequest::Description),
            false => Ok(()),
        }
    }

    /// Checks a claim by a worker of this name.
    pub(super) fn check_claim(&self, worker: &str) -> Result<(), BadRequest> {
        match worker.len() {
            _ if self.is_webhook() => Err(BadRequest::NotPullWake),
            1..=WORKER_BYTES_MAX => Ok(()),
            _ => Err(BadRequest::Worker),
        }
    }

    /// Checks the explicit streams of a request.
    pub(super) fn check_streams(&self, streams: &[StreamName]) -> Result<(), BadRequest> {
        if streams.len() > BATCH_MAX {
            return Err(BadRequest::TooManyStreams);
        }
        match self.wake_stream().is_some_and(|own| streams.contains(own)) {
            true => Err(BadRequest::OwnWakeStream),
            false => Ok(()),
        }
    }
}

impl<S: RowSource> Transaction<'_, S> {
    pub(super) fn create(
        &mut self,
        id: &SubscriptionId,
        create: &CreateSubscription,
        pool: Option<(PoolLimits, &Origin)>,
        triggers: Option<Triggers>,
        found: Option<&Subscription>,
    ) -> Attempt<S> {
        let limits = pool.map(|(limits, _)| limits).unwrap_or_default();
        if let Err(bad) = create.check().and(limits.check()) {
            return refuse(SubscriptionRefusal::Invalid(bad));
        }
        if let Some(found) = found {
            let incarnation = found.incarnation;
            return match found.phase {
                Phase::Deleting => refuse(SubscriptionRefusal::Deleting),
                _ if !create.confirms(found, limits) || found.triggers() != triggers.unwrap_or_default() => {
                    refuse(SubscriptionRefusal::AlreadyExists)
                }
                _ if found.secret == create.secret => Ok(SubscriptionOutcome::Created { incarnation }),
                _ => Ok(SubscriptionOutcome::Exists { incarnation }),
            };
        }
        if self.catalog.subscriptions() >= SUBSCRIPTIONS_MAX {
            return refuse(SubscriptionRefusal::Limit(Limit::Subscriptions));
        }
        let incarnation = self.index;
        let mut subscription = Subscription {
            id: id.clone(),
            incarnation,
            config: create.config.clone(),
            config_hash: create.hash(&create.config),
            base_url: create.base_url.clone(),
            secret: create.secret,
            created_ms: self.now_ms,
            phase: Phase::Installing,
            exceeded: None,
            generation: 0,
            wake: None,
            attempts: 0,
            next_attempt_ms: 0,
            timer_index: incarnation,
            last_error: None,
            links: 0,
            explicit_links: 0,
            pending_links: 0,
            pending_bytes: 0,
            unsettled: 0,
            queue_head: incarnation,
            purged: None,
            pool: pool.map(|(limits, origin)| Box::new(Pool::new(limits, origin.clone(), self.now_ms))),
            control: triggers.map(|triggers| {
                Box::new(Control {
                    triggers,
                    backfill: (triggers.existing_data && create.config.pattern.is_some()).then(Backfill::default),
                    ..Control::default()
                })
            }),
        };
        if pool.is_some() {
            subscription.config.pattern = subscription.config.pattern.map(|pattern| pattern.with_default_bucket());
        }
        if let Some(pattern) = subscription.config.pattern.clone() {
            self.register(&mut subscription, Target::Pattern(pattern))?;
        }
        self.link(&mut subscription, &create.streams)?;
        self.save(subscription)?;
        Ok(SubscriptionOutcome::Created { incarnation })
    }

    pub(super) fn delete(&mut self, subscription: &mut Subscription) -> Result<(), S::Error> {
        subscription.phase = Phase::Deleting;
        self.cancel_leases(subscription)?;
        subscription.reset_backoff();
        self.discard_wake(subscription);
        for registration in self.view().registrations(&subscription.id)? {
            self.advance(subscription, registration, Some(RegistrationState::Removing));
        }
        Ok(())
    }

    pub(super) fn purge(&mut self, found: Option<Subscription>) -> Result<SubscriptionOutcome, S::Error> {
        let Some(mut subscription) = found.filter(|found| found.phase == Phase::Deleting) else {
            return Ok(SubscriptionOutcome::Purged { is_finished: true });
        };
        let links = self
            .view()
            .links(&subscription.id, subscription.purged.as_ref(), BATCH_MAX)?;
        let is_finished = links.len() < BATCH_MAX && subscription.unsettled == 0;
        for link in links {
            self.replace_link(&mut subscription, Some(&link), None)?;
            subscription.purged = Some(link.stream);
        }
        match is_finished {
            true => self.remove(Key::subscription(&subscription.id)),
            false => self.save(subscription)?,
        }
        Ok(SubscriptionOutcome::Purged { is_finished })
    }

    pub(super) fn settle(
        &mut self,
        subscription: &mut Subscription,
        incarnation: u64,
        settlements: &[Settlement],
    ) -> Attempt<S> {
        if subscription.incarnation != incarnation {
            return refuse(SubscriptionRefusal::NotFound);
        }
        for settlement in settlements {
            self.settle_one(subscription, settlement)?;
        }
        if subscription.phase == Phase::Installing && subscription.unsettled == 0 {
            subscription.phase = Phase::Active;
        }
        // Only now: a rejection undoes the settlements before it.
        let mut wanted = Vec::with_capacity(settlements.len());
        for settlement in settlements {
            let registration = self.settled_registration(subscription, settlement)?;
            wanted.push(registration.is_some_and(|found| found.state == RegistrationState::Installed));
        }
        Ok(SubscriptionOutcome::Settled { wanted })
    }

    fn settle_one(&mut self, subscription: &mut Subscription, settlement: &Settlement) -> Result<(), S::Error> {
        let Some(registration) = self.settled_registration(subscription, settlement)? else {
            return Ok(());
        };
        match (registration.state, settlement.result) {
            (RegistrationState::Installing, WatchResult::Installed { start, .. }) => {
                if let Target::Stream(stream) = &registration.target {
                    self.start_link(subscription, stream, start)?;
                }
                self.advance(subscription, registration, Some(RegistrationState::Installed));
            }
            (RegistrationState::Installing, WatchResult::Rejected(limit)) => {
                self.roll_back(subscription, registration.version, limit)?;
            }
            (RegistrationState::Removing, WatchResult::Removed) => self.advance(subscription, registration, None),
            _ => {}
        }
        Ok(())
    }

    /// The registration that a settlement is for, unless another version has replaced it.
    fn settled_registration(
        &self,
        subscription: &Subscription,
        settlement: &Settlement,
    ) -> Result<Option<Registration>, S::Error> {
        let found = self.view().registration(&subscription.id, &settlement.target)?;
        Ok(found.filter(|found| found.version == settlement.version))
    }

    /// Undoes the request at the log index `version`.
    fn roll_back(&mut self, subscription: &mut Subscription, version: u64, limit: Limit) -> Result<(), S::Error> {
        if version == subscription.incarnation {
            subscription.exceeded = Some(limit);
            return self.delete(subscription);
        }
        for registration in self.view().registrations(&subscription.id)? {
            if let Target::Stream(stream) = &registration.target
                && registration.version == version
            {
                self.unlink(subscription, stream)?;
            }
        }
        Ok(())
    }

    /// Asks for a watch, with this entry as its version. That supersedes the removal of an earlier version.
    pub(super) fn register(&mut self, subscription: &mut Subscription, target: Target) -> Result<(), S::Error> {
        if let Some(earlier) = self.view().registration(&subscription.id, &target)? {
            self.advance(subscription, earlier, None);
        }
        subscription.unsettled += 1;
        self.put(SubscriptionRow::Registration(Registration {
            id: subscription.id.clone(),
            target,
            version: self.index,
            state: RegistrationState::Installing,
        }));
        Ok(())
    }

    /// Gives a registration another state, or deletes it.
    pub(super) fn advance(
        &mut self,
        subscription: &mut Subscription,
        registration: Registration,
        state: Option<RegistrationState>,
    ) {
        let was_installed = registration.state == RegistrationState::Installed;
        subscription.unsettled -= u32::from(!was_installed);
        self.remove(Key::registration(&registration.id, was_installed, &registration.target));
        if let Some(state) = state {
            subscription.unsettled += u32::from(state != RegistrationState::Installed);
            self.put(SubscriptionRow::Registration(Registration { state, ..registration }));
        }
    }
}
