//! Requests that create and delete subscriptions and their explicit links.
//!
//! Each commits its action in the subscription's group, and then installs or removes the watches itself. If it fails or
//! crashes in between, the leader of that group takes over.

use std::time::Duration;

use net::rt::{self, Instant};
use node_dataplane::expect_outcome;
use node_model::stream::{
    StreamName,
    subscription::{
        Action, Config, ControlAction, CreateSubscription, Delivery, Limit, Origin, Owner, Phase, PoolLimits,
        Registration, RegistrationState, Secret, SubscriptionId, SubscriptionOutcome, SubscriptionRefusal, Target,
        Triggers,
    },
};
use node_policy::access::SubscriptionQuota;

use super::{Subscriptions, error::SubscriptionError, queries::Registrations};

/// How long a request waits for a cleanup that does not change its response, but frees capacity for the next request.
const CLEANUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause between attempts to create a subscription whose predecessor is still being deleted.
const DELETING_PAUSE: Duration = Duration::from_millis(25);

/// What a client asks to create.
pub struct NewSubscription {
    pub config: Config,
    pub limits: PoolLimits,
    pub triggers: Triggers,
    /// Whether the client has not said where forks start.
    pub has_default_fork_start: bool,
    pub starts_paused: bool,
    /// The explicit streams.
    pub streams: Vec<StreamName>,
    /// The beginning of its callback URL.
    pub base_url: String,
    pub owner: Option<Owner>,
}

impl Subscriptions {
    /// Creates a subscription, or confirms one with the same configuration. Returns whether it was created. Every append
    /// that is acknowledged afterwards causes a wake.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn create(
        &self,
        id: &SubscriptionId,
        new: NewSubscription,
        quota: Option<&SubscriptionQuota>,
        deadline: Instant,
    ) -> Result<bool, SubscriptionError> {
        let NewSubscription {
            config,
            limits,
            mut triggers,
            has_default_fork_start,
            starts_paused,
            streams,
            base_url,
            owner,
        } = new;
        let create = CreateSubscription {
            config,
            streams,
            base_url,
            secret: Secret(self.entropy.bytes()),
        };
        create.check()?;
        limits.check()?;
        if let Delivery::Webhook { url } = &create.config.delivery {
            self.sender.check_url(url)?;
        }
        triggers.skips_inherited |= has_default_fork_start;
        if create.config.is_webhook() {
            // The first key is created now, when a failure has no effect yet.
            self.keys.kid(deadline).await?;
        }
        let turn = self.admit_subscription(quota, id, &create.streams, deadline).await?;
        let origin = Origin {
            is_direct: self.is_direct(&create.base_url),
            owner,
        };
        let (incarnation, is_new) = loop {
            let (create, origin) = (create.clone(), origin.clone());
            let action = Action::Control(match starts_paused {
                true => ControlAction::CreatePaused(create, limits, origin, triggers),
                false => ControlAction::Create {
                    create,
                    limits,
                    origin,
                    triggers,
                },
            });
            match self.router.act_once(id, action, deadline).await {
                Ok(outcome) => {
                    break expect_outcome!(
                        outcome,
                        SubscriptionOutcome::Created { incarnation } => (incarnation, true),
                        SubscriptionOutcome::Exists { incarnation } => (incarnation, false),
                    )?;
                }
                // One that exists keeps its `fork_start`, so that its creation can be repeated. Reading that first
                // would cost every creation two round trips.
                Err(SubscriptionError::Refused(SubscriptionRefusal::AlreadyExists))
                    if has_default_fork_start && triggers.skips_inherited =>
                {
                    triggers.skips_inherited = false;
                }
                Err(SubscriptionError::Refused(SubscriptionRefusal::Deleting))
                    if Instant::now() + CLEANUP_TIMEOUT + DELETING_PAUSE < deadline =>
                {
                    triggers.skips_inherited |= has_default_fork_start;
                    self.clean_up(id, deadline).await;
                    rt::sleep(DELETING_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        };
        drop(turn);
        let activated = self.activate(id, incarnation, deadline).await;
        self.conclude(id, activated, deadline).await?;
        Ok(is_new)
    }

    /// Installs the first watches of a subscription. Returns the limit for which it was rolled back, if it was.
    async fn activate(
        &self,
        id: &SubscriptionId,
        incarnation: u64,
        deadline: Instant,
    ) -> Result<Option<Limit>, SubscriptionError> {
        loop {
            let unsettled = self.unsettled(id, None, deadline).await?;
            let Some((row, registrations)) = unsettled.filter(|(row, _)| row.incarnation == incarnation) else {
                return Err(undone());
            };
            match row.phase {
                Phase::Active => return Ok(None),
                Phase::Deleting => return row.exceeded.map(Some).ok_or_else(undone),
                Phase::Installing => {
                    if let Some(limit) = self.settle(&row, &registrations, deadline).await? {
                        return Ok(Some(limit));
                    }
                }
            }
        }
    }

    /// Deletes a subscription, if it exists, and so fences its workers.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn delete(&self, id: &SubscriptionId, deadline: Instant) -> Result<(), SubscriptionError> {
        self.router.act_once(id, Action::Delete, deadline).await?;
        self.clean_up(id, deadline).await;
        Ok(())
    }

    /// Links streams explicitly. Every append to them that is acknowledged afterwards causes a wake.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn link(
        &self,
        id: &SubscriptionId,
        streams: Vec<StreamName>,
        quota: Option<&SubscriptionQuota>,
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        let mut targets: Vec<Target> = streams.iter().cloned().map(Target::Stream).collect();
        targets.sort();
        targets.dedup();
        let turn = self.admit_links(quota, id, &targets, deadline).await?;
        let outcome = self.router.act_once(id, Action::Link { streams }, deadline).await?;
        drop(turn);
        let incarnation = expect_outcome!(outcome, SubscriptionOutcome::Linked { incarnation } => incarnation)?;
        let installed = self.install(id, incarnation, &targets, deadline).await;
        self.conclude(id, installed, deadline).await
    }

    /// Installs the watches of new links. Returns the limit for which they were rolled back, if they were.
    async fn install(
        &self,
        id: &SubscriptionId,
        incarnation: u64,
        targets: &[Target],
        deadline: Instant,
    ) -> Result<Option<Limit>, SubscriptionError> {
        loop {
            let query = Registrations(targets.to_vec());
            let (row, registrations) = self.router.read_subscription(id, query, deadline).await?;
            if row.incarnation != incarnation {
                return Err(undone());
            }
            let mut installing = Vec::new();
            for registration in registrations {
                match registration.as_ref().map(|registration| registration.state) {
                    Some(RegistrationState::Installed) => {}
                    Some(RegistrationState::Installing) => installing.extend(registration),
                    Some(RegistrationState::Removing) | None => return Err(undone()),
                }
            }
            if installing.is_empty() {
                return Ok(None);
            }
            if let Some(limit) = self.settle(&row, &installing, deadline).await? {
                return Ok(Some(limit));
            }
        }
    }

    /// Removes an explicit link, if it exists.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn unlink(
        &self,
        id: &SubscriptionId,
        stream: StreamName,
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        self.router.act_once(id, Action::Unlink { stream }, deadline).await?;
        self.clean_up(id, deadline).await;
        Ok(())
    }

    /// The result of a request whose action is committed, from that of installing its watches.
    async fn conclude(
        &self,
        id: &SubscriptionId,
        installed: Result<Option<Limit>, SubscriptionError>,
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        match installed {
            Ok(None) => Ok(()),
            Ok(Some(limit)) => {
                self.clean_up(id, deadline).await;
                Err(SubscriptionRefusal::Limit(limit).into())
            }
            Err(error) => Err(SubscriptionError::unknown(format_args!(
                "not all streams are watched yet; repeat the request ({error})"
            ))),
        }
    }

    /// Removes obsolete watches and links while a client waits: only briefly, because the leader does it, too.
    async fn clean_up(&self, id: &SubscriptionId, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + CLEANUP_TIMEOUT);
        let is_obsolete = |registration: &Registration| registration.state == RegistrationState::Removing;
        if let Err(error) = self.settle_all(id, is_obsolete, || deadline).await {
            tracing::debug!(subscription = %id, %error, "failed to remove watches; will retry");
        }
    }
}

fn undone() -> SubscriptionError {
    SubscriptionError::unknown("a concurrent request or a limit has undone the change")
}
