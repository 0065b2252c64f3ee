//! Delivers a committed wake, as a webhook or as an event in a wake stream, and records the result.

use std::time::Duration;

use net::rt::{self, Either, Instant};
use node_dataplane::service::quotas::{Admission, NoRoom};
use node_model::stream::{
    Command, Op, Outcome, Refusal, StreamName,
    subscription::{Action, Cause, Delivery, Lease, PoolAction, Subscription, SubscriptionId, WakeClaims, WakeView},
};
use node_policy::webhook::{Reply, WebhookUrl};

use super::{
    Subscriptions,
    disruptions::Disruptions,
    error::SubscriptionError,
    payload,
    response::{Completion, reported_failures},
    undelivered::Undelivered,
    wakes::{CHECK_EVERY, url_of},
};

/// `None` if the receiver will call back.
type Finished = Option<Completion>;

impl Subscriptions {
    /// Appends the event of a pull-wake subscription.
    pub(super) async fn deliver_event(&self, row: &Subscription, wake: &WakeView) -> Result<(), SubscriptionError> {
        let Delivery::PullWake { wake_stream } = &row.config.delivery else {
            return Err(SubscriptionError::unexpected());
        };
        let (claims, appended) = (wake.claims, self.append_event(row, wake_stream, wake).await);
        let action = match self.counted(row, appended) {
            Ok(()) => Action::Delivered { claims, done: false },
            Err(Undelivered { error, .. }) => Action::Failed {
                claims,
                error,
                jitter: self.jitter(),
            },
        };
        self.record(row, action).await
    }

    /// The caller holds a slot for it.
    pub(super) async fn deliver_webhook(
        &self,
        row: &Subscription,
        wake: &WakeView,
        lease: &Lease,
        disruptions: &Disruptions,
    ) -> Result<(), SubscriptionError> {
        let claims = wake.claims;
        let is_disrupted = || Box::pin(self.is_disrupted(row, lease, disruptions));
        let posted = match rt::race(
            Box::pin(self.post(row, url_of(row), wake)),
            self.expiry(&row.id, claims),
        )
        .await
        {
            Either::Left(posted) => posted,
            Either::Right(expired) => {
                let Some(expired) = expired? else { return Ok(()) };
                self.counters.count_delivery(&row.config.delivery, false);
                return self.lapse(&expired, is_disrupted().await).await.map(drop);
            }
        };
        let action = match self.counted(row, posted) {
            Ok(Some(Completion {
                acks: Some(acks),
                failures,
            })) => Action::Pool(PoolAction::Finish { claims, acks, failures }),
            Ok(Some(Completion { failures, .. })) if !failures.is_empty() => {
                Action::Pool(PoolAction::Responded { claims, failures })
            }
            Ok(finished) => Action::Delivered {
                claims,
                done: finished.is_some(),
            },
            Err(Undelivered { error, cause }) => {
                let cause = match cause {
                    Cause::Handler | Cause::Gateway if is_disrupted().await => Cause::Cluster,
                    cause => cause,
                };
                Action::Pool(PoolAction::Rejected { claims, error, cause })
            }
        };
        self.record(row, action).await
    }

    fn counted<T>(&self, row: &Subscription, delivered: Result<T, Undelivered>) -> Result<T, Undelivered> {
        self.counters.count_delivery(&row.config.delivery, delivered.is_ok());
        if let Err(Undelivered { error, .. }) = &delivered {
            tracing::debug!(subscription = %row.id, error, "failed to deliver a wake; will retry");
        }
        delivered
    }

    async fn record(&self, row: &Subscription, action: Action) -> Result<(), SubscriptionError> {
        match self.router.act(&row.id, action, self.step_deadline()).await {
            // A refusal means that the wake has ended meanwhile.
            Ok(_) | Err(SubscriptionError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Waits until the lease of a wake expires, and returns it. `None`: the wake has ended before.
    pub(super) async fn expiry(
        &self,
        id: &SubscriptionId,
        claims: WakeClaims,
    ) -> Result<Option<Lease>, SubscriptionError> {
        let mut timer_index = None;
        // Also by the monotonic clock: the group's time stands still while it is ahead of this node's.
        let mut give_up = Instant::now();
        loop {
            let found = self.lease(id, claims.generation)?;
            let Some((_, lease)) = found.filter(|(now, lease)| lease.claims(now.incarnation) == claims) else {
                return Ok(None);
            };
            if timer_index.replace(lease.timer_index) != Some(lease.timer_index) {
                let left_ms = lease
                    .wake
                    .lease_deadline_ms
                    .unwrap_or(0)
                    .saturating_sub(self.now_ms(id));
                give_up = Instant::now() + Duration::from_millis(left_ms);
            }
            if Instant::now() >= give_up {
                return Ok(Some(lease));
            }
            rt::sleep_until(give_up.min(Instant::now() + CHECK_EVERY)).await;
        }
    }

    pub(super) async fn post(&self, row: &Subscription, url: &str, wake: &WakeView) -> Result<Finished, Undelivered> {
        let url = url.parse::<WebhookUrl>().map_err(Undelivered::unsent)?;
        let tokens = self.router.identify(&wake.streams).await;
        let (base_url, attempts) = (self.base_url(row), self.attempt_info(row, wake));
        let body = payload::webhook(&row.id, &base_url, wake, tokens.clone(), attempts);
        let signature = self.keys.sign(&body, self.step_deadline()).await;
        let signature = signature.map_err(Undelivered::unsent)?;
        match self.sender.post(&url, &signature, body, wake.claims.generation).await {
            Ok(Reply::Accepted) => Ok(None),
            Ok(Reply::Done) => Ok(Some(Completion::default())),
            Ok(Reply::DoneExcept { failed, acks }) => {
                let failures = reported_failures(wake, failed)?;
                let acks = Box::pin(self.reported_acks(row, wake, &tokens, &failures, acks)).await?;
                Ok(Some(Completion { acks, failures }))
            }
            Err(error) => Err(Undelivered::of_request(&error, self.leaders.groups.wall_clock_ms())),
        }
    }

    /// Appends a wake event. A duplicate is harmless, because the claim decides who works.
    async fn append_event(
        &self,
        row: &Subscription,
        wake_stream: &StreamName,
        wake: &WakeView,
    ) -> Result<(), Undelivered> {
        let event = payload::wake_event(&row.id, wake, self.now_ms(&row.id));
        let command = Command::new(wake_stream.clone(), Op::WakeEvent, event);
        let owner = row.pool.as_ref().and_then(|pool| pool.origin.owner.as_ref());
        let quotas = self.access.wake_quotas(owner, wake_stream);
        let outcome = match Box::pin(self.quotas.admit(&quotas, &command, self.step_deadline())).await {
            Ok(Admission::Execute(_room)) => {
                let group = self.router.group_of(wake_stream);
                self.router.repeat(group, command, self.step_deadline()).await.0
            }
            Ok(Admission::Fail(refusal)) => Ok(Outcome::Refused(refusal)),
            Err(NoRoom::Full(_)) => return Err(Undelivered::unsent("the storage quota of the wake stream is full")),
            Err(_) => {
                return Err(Undelivered::unsent(
                    "the storage quota of the wake stream cannot be checked",
                ));
            }
        };
        Err(Undelivered::unsent(match outcome {
            Ok(Outcome::Appended { .. }) => return Ok(()),
            Ok(Outcome::Refused(Refusal::NotFound)) => "the wake stream does not exist".to_owned(),
            Ok(Outcome::Refused(Refusal::Closed { .. })) => "the wake stream is closed".to_owned(),
            Ok(Outcome::Refused(Refusal::ContentType { .. })) => "the wake stream is not a JSON stream".to_owned(),
            Ok(_) => "the wake stream is deleted, or does not accept appends".to_owned(),
            Err(error) => format!("failed to append to the wake stream: {error}"),
        }))
    }
}
