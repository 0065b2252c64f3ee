//! Requests of workers: claim a wake, acknowledge its streams, and release it.
//!
//! A request that a linearizable read already shows to be futile is rejected without a log entry. The state machine makes
//! the same checks again, and only those are binding.

use net::rt::Instant;

use super::{Subscriptions, error::SubscriptionError, queries::Claimable};
use crate::expect_outcome;
use crate::stream::{
    Offset, StreamName,
    subscription::{
        Ack, Action, BadRequest, Link, Subscription, SubscriptionId, SubscriptionOutcome, SubscriptionRefusal,
        WORKER_BYTES_MAX, WakeClaims, WakeId, WakeView,
    },
};

/// A worker whose wake token is verified. Its wake may have ended.
pub struct Bearer {
    /// The subscription, as of the verification.
    pub row: Subscription,
    claims: WakeClaims,
}

impl Bearer {
    /// The claims of the token, if the request names the same wake and that has not ended.
    fn claims(&self, wake_id: &str, generation: u64) -> Result<WakeClaims, SubscriptionRefusal> {
        let claims = self.claims;
        let is_named = claims.generation == generation && claims.wake_id.to_string() == wake_id;
        if is_named && self.row.claims() == Some(claims) {
            Ok(claims)
        } else {
            Err(SubscriptionRefusal::Fenced)
        }
    }
}

impl Subscriptions {
    /// Gives a worker the lease of a pull-wake subscription.
    ///
    /// # Errors
    /// See [`SubscriptionError`]. `NoPendingWork` takes account of every append that was acknowledged before the call.
    pub async fn claim(
        &self,
        id: &SubscriptionId,
        worker: String,
        deadline: Instant,
    ) -> Result<WakeView, SubscriptionError> {
        if worker.is_empty() || worker.len() > WORKER_BYTES_MAX {
            return Err(BadRequest::Worker.into());
        }
        self.require_upgrade().await?;
        let (row, candidates) = self.claimable(id, deadline).await?;
        if let Some(wake) = self.try_claim(id, &worker, &candidates, deadline).await? {
            return Ok(wake);
        }
        self.flush_outboxes(&row, deadline).await?;
        let (_, candidates) = self.claimable(id, deadline).await?;
        let wake = self.try_claim(id, &worker, &candidates, deadline).await?;
        wake.ok_or(SubscriptionError::NoPendingWork)
    }

    async fn claimable(
        &self,
        id: &SubscriptionId,
        deadline: Instant,
    ) -> Result<(Subscription, Vec<Link>), SubscriptionError> {
        Ok(self.router.read_subscription(id, Claimable, deadline).await??)
    }

    /// Proposes a claim, unless there are no candidates. `None`: no link is pending.
    async fn try_claim(
        &self,
        id: &SubscriptionId,
        worker: &str,
        candidates: &[Link],
        deadline: Instant,
    ) -> Result<Option<WakeView>, SubscriptionError> {
        if candidates.is_empty() {
            return Ok(None);
        }
        let observed = self.router.observe(candidates).await;
        let claim = Action::Claim {
            worker: worker.to_owned(),
            wake_id: WakeId(self.entropy.bytes()),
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
        self.require_upgrade().await?;
        let row = self.router.subscription(id, deadline).await?;
        let claims = WakeClaims::verify(token, &row.secret).ok_or(SubscriptionError::TokenInvalid)?;
        Ok(Bearer { row, claims })
    }

    /// Moves cursors, and ends the wake if `done`, or else extends its lease. Returns whether another wake follows.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn ack(
        &self,
        bearer: &Bearer,
        (wake_id, generation): (&str, u64),
        offsets: Vec<(StreamName, Offset)>,
        done: bool,
        deadline: Instant,
    ) -> Result<bool, SubscriptionError> {
        let claims = bearer.claims(wake_id, generation)?;
        let tails = self.router.tails(&offsets, |(stream, _)| stream, deadline).await;
        let mut acks = Vec::with_capacity(offsets.len());
        for ((stream, offset), current) in offsets.into_iter().zip(tails) {
            acks.push(Ack {
                stream,
                offset,
                current: current?,
            });
        }
        let ack = Action::Ack { claims, acks, done };
        let acked = self.router.act(&bearer.row.id, ack, deadline).await?;
        Ok(expect_outcome!(acked, SubscriptionOutcome::Acked { next_wake } => next_wake)?)
    }

    /// Ends a wake without moving a cursor.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn release(
        &self,
        bearer: &Bearer,
        (wake_id, generation): (&str, u64),
        deadline: Instant,
    ) -> Result<(), SubscriptionError> {
        let claims = bearer.claims(wake_id, generation)?;
        let releasing = self.router.act(&bearer.row.id, Action::Release { claims }, deadline);
        releasing.await.map(drop)
    }
}
