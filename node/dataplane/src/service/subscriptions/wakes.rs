//! Issues, delivers and expires wakes, on the leader of a subscription's group.
//!
//! A wake is committed before it is delivered, and its delivery is recorded afterwards. So a new leader delivers it again,
//! with the same id and generation.

use std::{pin::pin, sync::Arc, time::Duration};

use net::rt::{self, Instant};

use super::{Subscriptions, error::SubscriptionError, payload, queries::Undelivered, router::failure};
use crate::{
    replication::GroupView,
    stream::{
        Command, Op, Outcome, Refusal, StreamName,
        subscription::{
            Action, Delivery, Link, Subscription, SubscriptionId, SubscriptionOutcome, WakeClaims, WakeId, WakeStep,
            WakeView,
        },
    },
    webhook::{Reply, Slot, WebhookUrl},
};

/// How often a task that waits for the end of a lease checks whether a worker has extended or ended it.
const LEASE_CHECK_EVERY: Duration = Duration::from_secs(1);

/// How often a subscription that waits for a delivery slot is checked for deletion.
const SLOT_CHECK_EVERY: Duration = Duration::from_secs(5);

/// The pause after a step that changed nothing, so that a stale replica or a clock that went back causes no busy loop.
const IDLE_PAUSE: Duration = Duration::from_millis(20);

/// The result of a delivery: whether the receiver has finished the work, or an error for operators.
type Delivered = Result<bool, String>;

impl Subscriptions {
    /// The leader's task for a subscription with a due [`WakeStep`].
    pub(super) async fn advance(self: Arc<Self>, id: SubscriptionId) -> Result<(), SubscriptionError> {
        let has_advanced = match self.due(&id)? {
            None => false,
            Some((_, WakeStep::Expire)) => Box::pin(self.expire(&id)).await?,
            Some((row, _)) => {
                // Many subscriptions may wait here, so the rest is boxed.
                let _slot = self.wait_for_slot(&row).await?;
                Box::pin(self.wake(&id, row.incarnation)).await?
            }
        };
        if !has_advanced {
            rt::sleep(IDLE_PAUSE).await;
        }
        Ok(())
    }

    /// The leader's task for a lease or backoff while the group's time stands still, because an earlier leader's clock was
    /// ahead: times it on the monotonic clock.
    pub(super) async fn time_out(self: Arc<Self>, id: SubscriptionId) -> Result<(), SubscriptionError> {
        let timer = |row: Subscription| Some((row.timer_index, row.due_ms()?));
        let Some((timer_index, due_ms)) = self.row(&id)?.and_then(timer) else {
            return Ok(());
        };
        let end = Instant::now() + Duration::from_millis(due_ms.saturating_sub(self.now_ms(&id)));
        while Instant::now() < end {
            rt::sleep_until(end.min(Instant::now() + LEASE_CHECK_EVERY)).await;
            if self.row(&id)?.and_then(timer) != Some((timer_index, due_ms)) {
                return Ok(());
            }
        }
        let elapse = Action::Elapse { timer_index };
        self.router.act(&id, elapse, self.step_deadline()).await.map(drop)
    }

    /// This node's replica of a subscription's group, which it leads.
    fn home(&self, id: &SubscriptionId) -> GroupView {
        self.leaders.groups.view(self.router.home_of(id))
    }

    fn now_ms(&self, id: &SubscriptionId) -> u64 {
        self.leaders.groups.now_ms(self.router.home_of(id))
    }

    fn row(&self, id: &SubscriptionId) -> Result<Option<Subscription>, SubscriptionError> {
        let row = self.home(id).subscriptions(|rows, _| rows.subscription(id));
        Ok(row.map_err(failure)?)
    }

    fn due(&self, id: &SubscriptionId) -> Result<Option<(Subscription, WakeStep)>, SubscriptionError> {
        let now_ms = self.now_ms(id);
        let row = self.row(id)?;
        Ok(row.and_then(|row| row.wake_step(now_ms).map(|step| (row, step))))
    }

    fn jitter(&self) -> u16 {
        u16::from_be_bytes(self.entropy.bytes())
    }

    async fn expire(&self, id: &SubscriptionId) -> Result<bool, SubscriptionError> {
        let expire = Action::Expire { jitter: self.jitter() };
        let has_expired = self.router.act(id, expire, self.step_deadline()).await? == SubscriptionOutcome::Expired;
        if has_expired {
            self.counters.count_expired_lease();
        }
        Ok(has_expired)
    }

    /// Waits until a webhook may be sent, so that the wait does not use up its lease. `None` if no request will be sent.
    async fn wait_for_slot(&self, row: &Subscription) -> Result<Option<Slot>, SubscriptionError> {
        let Delivery::Webhook { url } = &row.config.delivery else {
            return Ok(None);
        };
        let Ok(url) = url.parse::<WebhookUrl>() else {
            return Ok(None);
        };
        let mut slot = pin!(self.sender.slot(&url));
        loop {
            if let Ok(slot) = rt::timeout(SLOT_CHECK_EVERY, &mut slot).await {
                return Ok(Some(slot));
            }
            if self.row(&row.id)?.is_none_or(|now| now.incarnation != row.incarnation) {
                return Ok(None);
            }
        }
    }

    /// Issues a wake unless one is in flight, delivers it, and records the result. Returns whether there was a wake.
    async fn wake(&self, id: &SubscriptionId, incarnation: u64) -> Result<bool, SubscriptionError> {
        let Some((row, step)) = self.due(id)?.filter(|(row, _)| row.incarnation == incarnation) else {
            return Ok(false);
        };
        let wake = match step {
            WakeStep::Issue => self.issue(&row).await?,
            WakeStep::Deliver => self.undelivered(id).await?,
            WakeStep::Expire => None,
        };
        // The wake of a recreated subscription must not go to the receiver of its predecessor.
        let Some(wake) = wake.filter(|wake| wake.claims.incarnation == incarnation) else {
            return Ok(false);
        };
        let delivered = match &row.config.delivery {
            Delivery::Webhook { url } => self.send_webhook(&row, url, &wake).await?,
            Delivery::PullWake { wake_stream } => Some(self.append_event(id, wake_stream, &wake).await),
        };
        if let Some(delivered) = delivered {
            self.record(&row, wake.claims, delivered).await?;
        }
        Ok(true)
    }

    async fn issue(&self, row: &Subscription) -> Result<Option<WakeView>, SubscriptionError> {
        // The snapshot of a pull-wake is taken by its claim.
        let candidates: Vec<Link> = if row.config.is_webhook() {
            let candidates = self.home(&row.id).subscriptions(|rows, _| rows.candidates(row));
            candidates.map_err(failure)?
        } else {
            Vec::new()
        };
        let observed = self.router.observe(&candidates).await;
        let issue = Action::Issue {
            after_generation: row.generation,
            wake_id: WakeId(self.entropy.bytes()),
            observed,
        };
        match self.router.act(&row.id, issue, self.step_deadline()).await {
            Ok(SubscriptionOutcome::Wake(wake)) => Ok(Some(*wake)),
            // A claim or a deletion came first.
            Ok(_) | Err(SubscriptionError::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The wake in flight, if it is to be delivered. A new leader's replica may not show yet that it was.
    async fn undelivered(&self, id: &SubscriptionId) -> Result<Option<WakeView>, SubscriptionError> {
        self.router
            .read_subscription(id, Undelivered, self.step_deadline())
            .await
    }

    /// Sends a webhook, and waits for the response as long as the lease lasts. `None`: the wake has ended meanwhile.
    async fn send_webhook(
        &self,
        row: &Subscription,
        url: &str,
        wake: &WakeView,
    ) -> Result<Option<Delivered>, SubscriptionError> {
        let mut request = pin!(self.post(row, url, wake));
        let lease = Duration::from_millis(wake.lease_ttl_ms);
        let mut timer_index = None;
        // Also by the monotonic clock: the group's time stands still while it is ahead of this node's.
        let mut give_up = Instant::now() + lease;
        loop {
            let Some(current) = self.row(&row.id)?.filter(|now| now.claims() == Some(wake.claims)) else {
                return Ok(None);
            };
            if timer_index.replace(current.timer_index) != Some(current.timer_index) {
                let deadline_ms = current.wake.and_then(|wake| wake.lease_deadline_ms);
                let left_ms = deadline_ms.unwrap_or(0).saturating_sub(self.now_ms(&row.id));
                give_up = Instant::now() + Duration::from_millis(left_ms).min(lease);
            }
            if Instant::now() >= give_up {
                return Ok(Some(Err("no response before the lease expired".into())));
            }
            let check_at = give_up.min(Instant::now() + LEASE_CHECK_EVERY);
            if let Ok(delivered) = rt::timeout_at(check_at, &mut request).await {
                return Ok(Some(delivered));
            }
        }
    }

    async fn post(&self, row: &Subscription, url: &str, wake: &WakeView) -> Delivered {
        let url = url.parse::<WebhookUrl>().map_err(|error| error.to_string())?;
        let public_url = self.leaders.config.subscriptions.base_url();
        let body = payload::webhook(&row.id, public_url.unwrap_or(&row.base_url), wake);
        let signature = self.keys.sign(&body, self.step_deadline()).await;
        let signature = signature.map_err(|error| error.to_string())?;
        match self.sender.post(&url, &signature, body).await {
            Ok(reply) => Ok(matches!(reply, Reply::Done)),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Appends a wake event. A duplicate is harmless, because the claim decides who works.
    async fn append_event(&self, id: &SubscriptionId, wake_stream: &StreamName, wake: &WakeView) -> Delivered {
        let event = payload::wake_event(id, wake, self.now_ms(id));
        let command = Command::new(wake_stream.clone(), Op::WakeEvent, event);
        let group = self.router.group_of(wake_stream);
        match self.router.repeat(group, command, self.step_deadline()).await.0 {
            Ok(Outcome::Appended { .. }) => Ok(false),
            Ok(Outcome::Refused(Refusal::NotFound)) => Err("the wake stream does not exist".into()),
            Ok(Outcome::Refused(Refusal::Closed { .. })) => Err("the wake stream is closed".into()),
            Ok(Outcome::Refused(Refusal::ContentType { .. })) => Err("the wake stream is not a JSON stream".into()),
            Ok(_) => Err("the wake stream is deleted, or does not accept appends".into()),
            Err(error) => Err(format!("failed to append to the wake stream: {error}")),
        }
    }

    async fn record(
        &self,
        row: &Subscription,
        claims: WakeClaims,
        delivered: Delivered,
    ) -> Result<(), SubscriptionError> {
        self.counters.count_delivery(&row.config.delivery, delivered.is_ok());
        let action = match delivered {
            Ok(done) => Action::Delivered { claims, done },
            Err(error) => {
                tracing::debug!(subscription = %row.id, error, "failed to deliver a wake; will retry");
                let jitter = self.jitter();
                Action::Failed { claims, error, jitter }
            }
        };
        match self.router.act(&row.id, action, self.step_deadline()).await {
            // A refusal means that the wake has ended meanwhile.
            Ok(_) | Err(SubscriptionError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
