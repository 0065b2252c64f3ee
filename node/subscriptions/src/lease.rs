//! Requests of workers: claim a wake, acknowledge its streams, and release it.
//!
//! A request that a linearizable read already shows to be futile is rejected without a log entry. The state machine makes
//! the same checks again, and only those are binding.

use std::time::Duration;

use net::rt::{self, Instant};
use node_dataplane::expect_outcome;
use node_model::stream::{
    StreamName,
    subscription::{
        Ack, Action, BadRequest, Claimant, Confirmation, ControlAction, PoolAction, StreamFailure, Subscription,
        SubscriptionId, SubscriptionOutcome, SubscriptionRefusal, WORKER_BYTES_MAX, WakeClaims, WakeId, WakeView,
    },
};

use super::{
    AttemptInfo, Found, StreamInfo, Subscriptions,
    error::SubscriptionError,
    queries::{ClaimProgress, Claimable, Granted, InFlight, Prospect},
    router::Freshness,
};

/// How often a claim checks whether the leader has ended an expired lease.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A wake that a worker has claimed.
pub struct Claimed {
    /// The subscription, as of just before the claim.
    row: Subscription,
    pub wake: WakeView,
    pub streams: Vec<StreamInfo>,
    pub attempts: AttemptInfo,
}

impl Claimed {
    /// Makes the wake token valid only as long as this credential is.
    pub fn bind(&mut self, claimant: Claimant) {
        self.wake.token = claimant.bind(&self.wake.token, &self.row.secret);
    }
}

/// A worker whose wake token is verified. Its wake may have ended.
pub struct Bearer {
    /// The subscription, as of the verification.
    pub row: Subscription,
    /// The credential with which it claimed the wake, under access rules.
    pub claimant: Option<Claimant>,
    claims: WakeClaims,
    is_in_flight: bool,
}

impl Bearer {
    /// # Errors
    /// `Fenced`, unless a request names the wake of the token, and that has not ended.
    pub fn check(&self, (wake_id, generation): (&str, u64)) -> Result<(), SubscriptionError> {
        let is_named = self.claims.generation == generation && self.claims.wake_id.to_string() == wake_id;
        match is_named && self.is_in_flight {
            true => Ok(()),
            false => Err(SubscriptionRefusal::Fenced.into()),
        }
    }
}

impl Subscriptions {
    /// Gives a worker the lease of a pull-wake subscription. A repeated `claim_id` renews and returns the same wake.
    ///
    /// # Errors
    /// See [`SubscriptionError`]. `NoPendingWork` takes account of every append that was acknowledged before the call.
    pub async fn claim(
        &self,
        id: &SubscriptionId,
        worker: String,
        claim_id: Option<&str>,
        deadline: Instant,
    ) -> Result<Claimed, SubscriptionError> {
        if worker.is_empty() || worker.len() > WORKER_BYTES_MAX {
            return Err(BadRequest::Worker.into());
        }
        let claim = claim_id.map(|claim_id| WakeId::of_claim(&worker, claim_id));
        loop {
            match Box::pin(self.claim_now(id, &worker, claim, deadline)).await {
                Err(SubscriptionError::Refused(SubscriptionRefusal::Expiring))
                    if Instant::now() + EXPIRY_POLL_INTERVAL < deadline =>
                {
                    rt::sleep(EXPIRY_POLL_INTERVAL).await
                }
                result => return result,
            }
        }
    }

    async fn claim_now(
        &self,
        id: &SubscriptionId,
        worker: &str,
        claim: Option<WakeId>,
        deadline: Instant,
    ) -> Result<Claimed, SubscriptionError> {
        let (mut row, mut prospect) = self.prospect(id, claim, deadline).await?;
        let mut wake = self.try_claim(id, worker, claim, &prospect, deadline).await?;
        if wake.is_none() {
            self.flush_outboxes(&row, deadline).await?;
            (row, prospect) = self.prospect(id, claim, deadline).await?;
            wake = self.try_claim(id, worker, claim, &prospect, deadline).await?;
        }
        if let Some(wake) = wake {
            let streams = StreamInfo::of(&wake.streams, self.router.identify(&wake.streams).await);
            let attempts = self.attempt_info(&row, &wake);
            return Ok(Claimed {
                row,
                wake,
                streams,
                attempts,
            });
        }
        if !matches!(&prospect, Prospect::Candidates(links) if links.is_empty()) {
            row = self.router.subscription(id, deadline).await?;
        }
        let is_paused = row.is_paused();
        Err(match row.pool.filter(|_| row.pending_links > 0) {
            Some(pool) => SubscriptionError::NoReadyWork {
                pending: row.pending_links,
                parked: pool.parked_links,
                is_paused,
            },
            None => SubscriptionError::NoPendingWork,
        })
    }

    async fn prospect(
        &self,
        id: &SubscriptionId,
        claim: Option<WakeId>,
        deadline: Instant,
    ) -> Result<(Subscription, Prospect), SubscriptionError> {
        if let Some(claim) = claim {
            return Ok(self
                .router
                .read_subscription(id, ClaimProgress(claim), deadline)
                .await??);
        }
        let (row, links) = self.router.read_subscription(id, Claimable, deadline).await??;
        Ok((row, Prospect::Candidates(links)))
    }

    /// Restarts the lease of a repeated claim, because its worker times it from this attempt. `None`: it has ended.
    async fn reclaim(
        &self,
        id: &SubscriptionId,
        wake: &WakeView,
        deadline: Instant,
    ) -> Result<Option<WakeView>, SubscriptionError> {
        let renewal = Action::Ack {
            claims: wake.claims,
            acks: Vec::new(),
            done: false,
        };
        match self.router.act(id, renewal, deadline).await {
            Err(SubscriptionError::Refused(SubscriptionRefusal::Fenced)) => Ok(None),
            renewed => renewed.map(|_| Some(wake.clone())),
        }
    }

    /// Proposes a claim, unless there are no candidates. `None`: no link is ready.
    async fn try_claim(
        &self,
        id: &SubscriptionId,
        worker: &str,
        claim: Option<WakeId>,
        prospect: &Prospect,
        deadline: Instant,
    ) -> Result<Option<WakeView>, SubscriptionError> {
        let candidates = match prospect {
            Prospect::Granted(wake) => return self.reclaim(id, wake, deadline).await,
            Prospect::Candidates(links) if links.is_empty() => return Ok(None),
            Prospect::Candidates(links) => links,
        };
        let observed = self.router.observe(candidates).await;
        let claim = Action::Claim {
            worker: worker.to_owned(),
            wake_id: claim.unwrap_or_else(|| WakeId(self.entropy.bytes())),
            observed,
        };
        Ok(expect_outcome!(
            self.router.act(id, claim, deadline).await?,
            SubscriptionOutcome::Wake(wake) => Some(*wake),
            SubscriptionOutcome::NoPendingWork => None,
        )?)
    }

    /// Verifies a wake token.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn authenticate(
        &self,
        id: &SubscriptionId,
        token: &str,
        deadline: Instant,
    ) -> Result<Bearer, SubscriptionError> {
        let row = self.router.subscription(id, deadline).await?;
        let (claims, claimant) = Claimant::verify(token, &row.secret).ok_or(SubscriptionError::TokenInvalid)?;
        let in_flight = self
            .router
            .read_detail(id, InFlight(claims), Freshness::Monotonic, deadline);
        let is_in_flight = in_flight.await?;
        Ok(Bearer {
            row,
            claimant,
            claims,
            is_in_flight,
        })
    }

    /// The present state of streams, in their order.
    ///
    /// # Errors
    /// If one of their groups is unavailable.
    pub async fn streams(
        &self,
        streams: &[&StreamName],
        deadline: Instant,
    ) -> Result<Vec<Option<Found>>, SubscriptionError> {
        let found = self.router.streams(streams, Freshness::Linearizable, deadline).await;
        Ok(found.into_iter().collect::<Result<_, _>>()?)
    }

    /// Whether a worker's wake lists another incarnation of a stream than this one, as far as can be told.
    pub async fn lists_other_incarnation(
        &self,
        bearer: &Bearer,
        stream: &StreamName,
        incarnation: u64,
        deadline: Instant,
    ) -> bool {
        let granted = self
            .router
            .read_detail(&bearer.row.id, Granted(bearer.claims), Freshness::Monotonic, deadline);
        let mut entries = granted
            .await
            .ok()
            .flatten()
            .into_iter()
            .flat_map(|(_, wake)| wake.streams);
        entries.any(|entry| entry.stream == *stream && entry.incarnation != incarnation)
    }

    /// Moves cursors. With `failures` the wake ends, and otherwise its lease is extended. Returns whether another wake follows.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn ack(
        &self,
        bearer: &Bearer,
        acks: Vec<Ack>,
        failures: Option<Vec<StreamFailure>>,
        is_release: bool,
        deadline: Instant,
    ) -> Result<bool, SubscriptionError> {
        let claims = bearer.claims;
        let action = match failures {
            Some(failures) if is_release && bearer.row.triggers().closes => {
                Action::Control(ControlAction::Release { claims, failures })
            }
            Some(failures) if !failures.is_empty() => Action::Pool(PoolAction::Finish { claims, acks, failures }),
            failures => Action::Ack {
                claims,
                acks,
                done: failures.is_some(),
            },
        };
        let acked = self.router.act(&bearer.row.id, action, deadline).await?;
        Ok(expect_outcome!(acked, SubscriptionOutcome::Acked { next_wake } => next_wake)?)
    }

    /// Stores the provisional result of a webhook, and extends its lease. Returns whether another wake follows.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn prepare(
        &self,
        bearer: &Bearer,
        acks: Vec<Ack>,
        failures: Vec<StreamFailure>,
        confirmation: Confirmation,
        deadline: Instant,
    ) -> Result<bool, SubscriptionError> {
        let action = Action::Control(ControlAction::Prepare {
            claims: bearer.claims,
            acks,
            failures,
            confirmation,
        });
        let acked = self.router.act(&bearer.row.id, action, deadline).await?;
        Ok(expect_outcome!(acked, SubscriptionOutcome::Acked { next_wake } => next_wake)?)
    }

    /// Records that the credential of a worker was rejected, which ends its wake if it `is_final`. If that fails, the
    /// lease expires.
    pub async fn deny(&self, bearer: &Bearer, is_final: bool, deadline: Instant) {
        let (row, claims) = (&bearer.row, bearer.claims);
        if !bearer.is_in_flight {
            return;
        }
        let deny = Action::Control(ControlAction::Deny { claims, is_final });
        if let Err(error) = self.router.act(&row.id, deny, deadline).await {
            tracing::debug!(subscription = %row.id, %error, "failed to record the denial of a worker");
        }
    }
}
