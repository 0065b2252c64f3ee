//! Issues and expires wakes, on the leader of a subscription's group.
//!
//! A wake is committed before it is delivered, and its delivery is recorded afterwards. A new leader appends an
//! unrecorded wake event again. A webhook carries a lease, so only the node that has issued it sends it, once; any
//! other waits for the end of that lease.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt;
use net::rt::{self, Instant, Mutex, Quantum};
use node_model::stream::subscription::{
    Action, BATCH_MAX, ControlAction, Delivery, Lease, Link, PoolAction, Subscription, SubscriptionId,
    SubscriptionOutcome, WakeId, WakeStep, WakeView,
};
use node_policy::webhook::Slot;
use node_raftstore::replication::{GroupView, SubscriptionView};

use super::{
    Subscriptions,
    disruptions::Disruptions,
    error::SubscriptionError,
    lost_workers::EXPIRY_LATE_MS,
    queries::{Granted, Undelivered},
    router::{Freshness, failure},
};

/// How often a waiting task checks whether its subscription or its lease has changed.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The pause after a step that changed nothing, so that a stale replica or a clock that went back causes no busy loop.
const IDLE_PAUSE: Duration = Duration::from_millis(20);

/// The shortest interval between two wake events of a subscription. Each costs three log entries and reaches all idle
/// workers, while busy ones claim without it.
const EVENT_INTERVAL: Duration = Duration::from_millis(10);

/// How long the groups of a failed wake have to show that they are available.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The most wakes that one command issues.
const ISSUED_MAX: Quantum = Quantum::new(1..=64);

/// Delivery slots on their way from the task that issues wakes to the tasks that deliver them, by generation. A wake is issued only
/// once it has a slot, so that the wait does not use up its lease.
#[derive(Clone, Default)]
pub(super) struct Reserved(Arc<Mutex<BTreeMap<SubscriptionId, BTreeMap<u64, Slot>>>>);

impl Reserved {
    pub(super) fn subscriptions(&self) -> Vec<SubscriptionId> {
        self.0.acquire().keys().cloned().collect()
    }

    pub(super) fn take(&self, id: &SubscriptionId, generation: u64) -> Option<Slot> {
        self.0.acquire().get_mut(id)?.remove(&generation)
    }

    pub(super) fn release(&self, id: &SubscriptionId) {
        let unused = self.0.acquire().remove(id);
        drop(unused);
    }
}

impl Subscriptions {
    /// The leader's task for a subscription with a due [`WakeStep`].
    pub(super) async fn advance(
        self: Arc<Self>,
        id: SubscriptionId,
        reserved: Reserved,
    ) -> Result<(), SubscriptionError> {
        let has_advanced = match self.due(&id)? {
            None => false,
            // One of an earlier release is upgraded first, by another task.
            Some((row, _)) if row.pool.is_none() => false,
            Some((_, WakeStep::Expire)) => Box::pin(self.expire(&id, Action::Expire { jitter: self.jitter() })).await?,
            Some((row, _)) if !row.config.is_webhook() => {
                let has_woken = Box::pin(self.wake(&row)).await?;
                rt::sleep(EVENT_INTERVAL).await;
                has_woken
            }
            // Many subscriptions may wait here, so the rest is boxed.
            Some((row, _)) => match self
                .wait_for_slot(&row, |now| Ok(has_leases(now) == has_leases(&row)))
                .await?
            {
                Some(slot) => Box::pin(self.issue_webhooks(&row, slot, &reserved)).await?,
                None => false,
            },
        };
        pause_unless(has_advanced).await;
        Ok(())
    }

    /// The leader's task for a lease that is to be delivered, or has expired.
    pub(super) async fn attend(
        self: Arc<Self>,
        id: SubscriptionId,
        generation: u64,
        slot: Option<Slot>,
        disruptions: Arc<Disruptions>,
    ) -> Result<(), SubscriptionError> {
        let has_advanced = match self.lease(&id, generation)? {
            Some((row, lease)) if lease.wake.is_expired(self.now_ms(&id)) => {
                drop(slot);
                let is_late = lease.wake.is_expired(self.now_ms(&id).saturating_sub(EXPIRY_LATE_MS));
                let is_interrupted = is_late
                    || !lease.wake.is_delivered
                    || self.excuses_lost_worker(&row, &lease)?
                    || Box::pin(self.is_disrupted(&row, &lease, &disruptions)).await;
                Box::pin(self.lapse(&lease, is_interrupted)).await?
            }
            Some((row, lease)) if !lease.wake.is_delivered && self.unsent.contains(lease.wake.id) => {
                Box::pin(self.deliver_lease(&row, &lease, slot, &disruptions)).await?
            }
            Some((row, lease)) if !lease.wake.is_delivered => {
                drop(slot);
                Box::pin(self.outwait(&row, &lease)).await?
            }
            _ => false,
        };
        pause_unless(has_advanced).await;
        Ok(())
    }

    /// Whether the worker of an expired lease may have been [lost in a deployment](node_model::stream::subscription::View::excuses_loss).
    fn excuses_lost_worker(&self, row: &Subscription, lease: &Lease) -> Result<bool, SubscriptionError> {
        // Without `max_attempts`, suspects do not wait for each other.
        if lease.worker().is_none() || row.limits().max_attempts.is_none() {
            return Ok(false);
        }
        let wakes: Vec<Lease> = self.home(&row.id).subscription_catalog(|catalog| {
            let siblings = catalog.leases(&row.id).filter(|other| other.worker() == lease.worker());
            siblings.cloned().collect()
        });
        self.lost_workers.is_excused(row, &wakes, || {
            let is_excused = self.read_home(&row.id, |rows, row| rows.excuses_loss(&row, &wakes).map(Some))?;
            Ok(is_excused.unwrap_or(false))
        })
    }

    /// Waits for the end of a lease whose webhook may have been sent, and whose response this node will not get.
    async fn outwait(&self, row: &Subscription, lease: &Lease) -> Result<bool, SubscriptionError> {
        match self.expiry(&row.id, lease.claims(row.incarnation)).await? {
            None => Ok(true),
            Some(expired) => self.lapse(&expired, true).await,
        }
    }

    /// Ends a lease that has expired, unless it has been renewed since.
    pub(super) async fn lapse(&self, lease: &Lease, is_interrupted: bool) -> Result<bool, SubscriptionError> {
        let (generation, timer_index) = (lease.generation, lease.timer_index);
        let is_unanswered = !is_interrupted && !lease.wake.is_delivered;
        let action = match is_unanswered {
            true => ControlAction::TimeOut {
                generation,
                timer_index,
            },
            false => ControlAction::Lapse {
                generation,
                timer_index,
                is_interrupted,
            },
        };
        self.expire(&lease.id, Action::Control(action)).await
    }

    /// Whether the cluster may have kept the consumer of a wake from reading or acknowledging its streams.
    pub(super) async fn is_disrupted(&self, row: &Subscription, lease: &Lease, disruptions: &Disruptions) -> bool {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let granted = Granted(lease.claims(row.incarnation));
        let Ok(Some((_, wake))) = self.router.read_subscription(&row.id, granted, deadline).await else {
            return true;
        };
        let streams: Vec<_> = wake
            .streams
            .iter()
            .filter(|entry| entry.is_pending())
            .map(|entry| &entry.stream)
            .collect();
        let found = self.router.streams(&streams, Freshness::Linearizable, deadline).await;
        found.iter().any(Result::is_err) || disruptions.overlap(lease)
    }

    /// The leader's task for a subscription with deferred links that are due.
    pub(super) async fn requeue(self: Arc<Self>, id: SubscriptionId) -> Result<(), SubscriptionError> {
        let requeue = PoolAction::Requeue {
            until_ms: self.now_ms(&id),
        };
        self.router.act_in_pool(&id, requeue, self.step_deadline()).await?;
        // Links that become due meanwhile share the next command.
        rt::sleep(IDLE_PAUSE).await;
        Ok(())
    }

    /// The leader's task for a subscription that an earlier release has stored.
    pub(super) async fn upgrade(self: Arc<Self>, id: SubscriptionId) -> Result<(), SubscriptionError> {
        let upgrade = match self.row(&id)? {
            Some(row) if row.pool.is_none() => Action::Pool(PoolAction::Upgrade {
                is_direct: self.is_direct(&row.base_url),
            }),
            Some(_) => Action::Control(ControlAction::Upgrade),
            None => return Ok(()),
        };
        self.router.act(&id, upgrade, self.step_deadline()).await.map(drop)
    }

    /// This node's replica of a subscription's group, which it leads.
    fn home(&self, id: &SubscriptionId) -> GroupView {
        self.leaders.groups.view(self.router.home_of(id))
    }

    /// Reads a subscription and more of its rows from that replica.
    pub(super) fn read_home<T>(
        &self,
        id: &SubscriptionId,
        read: impl FnOnce(&SubscriptionView<'_>, Subscription) -> std::io::Result<Option<T>>,
    ) -> Result<Option<T>, SubscriptionError> {
        let found = self
            .home(id)
            .subscriptions(|rows, _| rows.subscription(id)?.map_or(Ok(None), |row| read(rows, row)));
        Ok(found.map_err(failure)?)
    }

    pub(super) fn row(&self, id: &SubscriptionId) -> Result<Option<Subscription>, SubscriptionError> {
        self.read_home(id, |_, row| Ok(Some(row)))
    }

    pub(super) fn lease(
        &self,
        id: &SubscriptionId,
        generation: u64,
    ) -> Result<Option<(Subscription, Lease)>, SubscriptionError> {
        self.read_home(id, |rows, row| {
            Ok(rows.lease(&row, generation)?.map(|lease| (row, lease)))
        })
    }

    fn due(&self, id: &SubscriptionId) -> Result<Option<(Subscription, WakeStep)>, SubscriptionError> {
        let now_ms = self.now_ms(id);
        let row = self.row(id)?;
        Ok(row.and_then(|row| row.wake_step(now_ms).map(|step| (row, step))))
    }

    /// [`Subscriptions::due`], unless the subscription was recreated or given another receiver since `earlier` was
    /// read.
    fn still_due(&self, earlier: &Subscription) -> Result<Option<(Subscription, WakeStep)>, SubscriptionError> {
        Ok(self
            .due(&earlier.id)?
            .filter(|(row, _)| has_same_receiver(row, earlier)))
    }

    pub(super) fn jitter(&self) -> u16 {
        u16::from_be_bytes(self.entropy.bytes())
    }

    async fn expire(&self, id: &SubscriptionId, expire: Action) -> Result<bool, SubscriptionError> {
        let has_expired = self.router.act(id, expire, self.step_deadline()).await? == SubscriptionOutcome::Expired;
        if has_expired {
            self.counters.count_expired_lease();
        }
        Ok(has_expired)
    }

    /// Waits until a webhook may be sent. `None` if the subscription has changed meanwhile, or `is_wanted` no longer holds for it.
    async fn wait_for_slot(
        &self,
        row: &Subscription,
        is_wanted: impl Fn(&Subscription) -> Result<bool, SubscriptionError>,
    ) -> Result<Option<Slot>, SubscriptionError> {
        let mut slot = pin!(self.sender.slot(url_of(row), has_leases(row)));
        loop {
            if let Ok(slot) = rt::timeout(CHECK_EVERY, &mut slot).await {
                return Ok(Some(slot));
            }
            match self.row(&row.id)? {
                Some(now) if has_same_receiver(&now, row) && is_wanted(&now)? => {}
                _ => return Ok(None),
            }
        }
    }

    /// Issues the event of a pull-wake subscription unless one is in flight, and appends it. Returns whether there was
    /// a wake.
    async fn wake(&self, earlier: &Subscription) -> Result<bool, SubscriptionError> {
        let Some((row, step)) = self.still_due(earlier)? else {
            return Ok(false);
        };
        let wake = match step {
            WakeStep::Issue => self.issue(&row).await?,
            // A new leader's replica may not show yet that it was delivered.
            WakeStep::Deliver => {
                self.router
                    .read_subscription(&row.id, Undelivered, self.step_deadline())
                    .await?
            }
            WakeStep::Expire => None,
        };
        // The wake of a recreated subscription must not go to the receiver of its predecessor.
        let Some(wake) = wake.filter(|wake| wake.claims.incarnation == row.incarnation) else {
            return Ok(false);
        };
        self.deliver_event(&row, &wake).await.map(|()| true)
    }

    async fn issue(&self, row: &Subscription) -> Result<Option<WakeView>, SubscriptionError> {
        let issue = Action::Issue {
            after_generation: row.generation,
            wake_id: WakeId(self.entropy.bytes()),
            // The snapshot of a pull-wake is taken by its claim.
            observed: Vec::new(),
        };
        match self.router.act(&row.id, issue, self.step_deadline()).await {
            Ok(SubscriptionOutcome::Wake(wake)) => Ok(Some(*wake)),
            // A claim or a deletion came first.
            Ok(_) | Err(SubscriptionError::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Issues as many wakes as are due and get a slot at once. Returns whether there was one.
    async fn issue_webhooks(
        &self,
        earlier: &Subscription,
        first: Slot,
        reserved: &Reserved,
    ) -> Result<bool, SubscriptionError> {
        let Some((row, WakeStep::Issue)) = self.still_due(earlier)? else {
            return Ok(false);
        };
        let possible = row.pool.as_ref().map_or(1, |pool| pool.possible_wakes() as usize);
        let further =
            (1..possible.min(ISSUED_MAX.get())).map_while(|_| self.sender.slot(url_of(&row), true).now_or_never());
        let slots: BTreeMap<u64, Slot> = (row.generation + 1..).zip([first].into_iter().chain(further)).collect();
        let wake_ids: Vec<WakeId> = slots.keys().map(|_| WakeId(self.entropy.bytes())).collect();
        let observed = self.router.observe(&self.upcoming(&row.id, wake_ids.len())?).await;
        reserved.0.acquire().entry(row.id.clone()).or_default().extend(slots);
        self.unsent.add(&wake_ids);
        let issue = PoolAction::Issue {
            after_generation: row.generation,
            wake_ids,
            observed,
        };
        match self.router.act_in_pool(&row.id, issue, self.step_deadline()).await {
            Ok(outcome) => Ok(outcome == SubscriptionOutcome::Done),
            Err(SubscriptionError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The links that so many wakes would list now.
    fn upcoming(&self, id: &SubscriptionId, wakes: usize) -> Result<Vec<Link>, SubscriptionError> {
        let links = self.read_home(id, |rows, row| match (wakes, &row.pool) {
            (2.., Some(pool)) => rows
                .pending(&row, BATCH_MAX.min(wakes * pool.next_wake_size()))
                .map(Some),
            _ => rows.candidates(&row).map(Some),
        })?;
        Ok(links.unwrap_or_default())
    }

    /// Delivers a webhook. It has no slot yet if an earlier task failed before sending it.
    async fn deliver_lease(
        &self,
        row: &Subscription,
        lease: &Lease,
        mut slot: Option<Slot>,
        disruptions: &Disruptions,
    ) -> Result<bool, SubscriptionError> {
        if slot.is_none() {
            let is_running = |_: &Subscription| {
                let found = self.lease(&row.id, lease.generation)?;
                Ok(found.is_some_and(|(_, lease)| !lease.wake.is_expired(self.now_ms(&row.id))))
            };
            slot = self.wait_for_slot(row, is_running).await?;
        }
        let Some(_slot) = slot else { return Ok(false) };
        // A deposed leader's replica may not show that the wake has ended.
        let granted = Granted(lease.claims(row.incarnation));
        match self
            .router
            .read_subscription(&row.id, granted, self.step_deadline())
            .await?
        {
            Some((lease, wake)) if self.unsent.take(lease.wake.id) => self
                .deliver_webhook(row, &wake, &lease, disruptions)
                .await
                .map(|()| true),
            _ => Ok(false),
        }
    }
}

async fn pause_unless(has_advanced: bool) {
    if !has_advanced {
        rt::sleep(IDLE_PAUSE).await;
    }
}

fn has_leases(row: &Subscription) -> bool {
    row.pool.as_ref().is_some_and(|pool| pool.leases > 0)
}

fn has_same_receiver(row: &Subscription, earlier: &Subscription) -> bool {
    row.incarnation == earlier.incarnation && row.config.delivery == earlier.config.delivery
}

/// Empty for a pull-wake subscription.
pub(super) fn url_of(row: &Subscription) -> &str {
    match &row.config.delivery {
        Delivery::Webhook { url } => url,
        Delivery::PullWake { .. } => "",
    }
}
