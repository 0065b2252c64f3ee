//! What log format 10 adds to a subscription: its options, pausing, and the commands that say why a wake ends.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::blame::EndReason;
use super::ending::Ending;
use super::op::StreamFailure;
use super::provisional::Confirmation;
use super::row::{Origin, PoolLimits};
use super::transfer::{LinkStep, Transfers};
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;
use crate::stream::subscription::extension::End;
use crate::stream::subscription::transaction::{Attempt, refuse};
use crate::stream::subscription::{
    Ack, CreateSubscription, Observation, Phase, RowSource, Subscription, SubscriptionOutcome, SubscriptionRefusal,
    Transaction, Triggers, WakeClaims,
};

/// The progress of linking the streams that matched a pattern before its watches were installed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// The last name that was examined.
    pub after: Option<StreamName>,
}

/// The state of a subscription that is upgraded to log format 10.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredControl", into = "StoredControl")]
pub struct Control {
    /// As requested at its creation.
    pub triggers: Triggers,
    /// `Some` until the existing streams are linked.
    pub backfill: Option<Backfill>,
    /// Whether an operator has stopped new wakes.
    pub is_paused: bool,
    /// Why the last wake ended.
    pub last_ending: Option<EndReason>,
    /// Log index of the last response or acknowledgement of any consumer.
    pub answered_index: u64,
    /// Log index at which a wake last ended without a report from its consumer.
    pub lost_index: u64,
    /// The suspect that was made ready last. The others wait while it is tried.
    pub isolated: Option<StreamName>,
    /// The generations of the wakes whose last renewal was denied.
    pub denied: BTreeSet<u64>,
    /// `None` until a transfer changes it, which needs log format 12.
    pub transfers: Option<Transfers>,
}

/// The encoding of [`Control`], which extends `isolated`.
#[derive(Serialize, Deserialize)]
struct StoredControl {
    triggers: Triggers,
    backfill: Option<Backfill>,
    is_paused: bool,
    last_ending: Option<EndReason>,
    answered_index: u64,
    lost_index: u64,
    isolated: End<StreamName, Transfers, ()>,
    denied: BTreeSet<u64>,
}

impl From<Control> for StoredControl {
    fn from(control: Control) -> Self {
        Self {
            triggers: control.triggers,
            backfill: control.backfill,
            is_paused: control.is_paused,
            last_ending: control.last_ending,
            answered_index: control.answered_index,
            lost_index: control.lost_index,
            isolated: End::new(control.isolated, control.transfers, ()),
            denied: control.denied,
        }
    }
}

impl From<StoredControl> for Control {
    fn from(stored: StoredControl) -> Self {
        let (isolated, transfers, ()) = stored.isolated.into_fields();
        Self {
            triggers: stored.triggers,
            backfill: stored.backfill,
            is_paused: stored.is_paused,
            last_ending: stored.last_ending,
            answered_index: stored.answered_index,
            lost_index: stored.lost_index,
            isolated,
            denied: stored.denied,
            transfers,
        }
    }
}

/// An action that needs log format 10. Each first upgrades a subscription of an earlier format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlAction {
    /// `PUT`. Outcome: `Created` or `Exists`.
    Create {
        /// The fields of the protocol.
        create: CreateSubscription,
        /// The limits of its wakes.
        limits: PoolLimits,
        /// Where the request comes from.
        origin: Origin,
        /// What else causes wakes.
        triggers: Triggers,
    },
    /// Only the upgrade. Outcome: `Done`.
    Upgrade,
    /// `POST …/pause` or `…/resume`. Outcome: `Done`.
    Pause {
        /// The incarnation for which the permissions were checked.
        incarnation: u64,
        /// False to resume.
        is_paused: bool,
    },
    /// Link a page of existing streams. Outcome: `Done`, also if the page is obsolete.
    Backfill {
        /// The incarnation whose pattern they match.
        incarnation: u64,
        /// Where the page begins.
        from: Backfill,
        /// Its streams that have pending work.
        observed: Vec<Observation>,
        /// Where the next page begins; `None` after the last one.
        next: Option<Backfill>,
    },
    /// `POST …/release`. Unlike `done`, it acknowledges no close. Outcome: `Acked`.
    Release {
        /// The verified claims of the token.
        claims: WakeClaims,
        /// The streams that have failed.
        failures: Vec<StreamFailure>,
    },
    /// The access token of a worker was rejected. Outcome: `Done`.
    Deny {
        /// The verified claims of its wake token.
        claims: WakeClaims,
        /// Whether the wake ends. Otherwise the worker may present another access token while its lease lasts.
        is_final: bool,
    },
    /// The leader has waited out a lease. Outcome: `Expired`; or `Done` if it was renewed or has ended.
    Lapse {
        /// The generation of its wake.
        generation: u64,
        /// The [`Lease::timer_index`](super::Lease::timer_index) that the leader has waited for.
        timer_index: u64,
        /// Whether a failover or an outage of the cluster may be the cause.
        is_interrupted: bool,
    },
    /// Since log format 11: `Lapse` for a webhook that got no response although the cluster was available.
    TimeOut {
        /// The generation of its wake.
        generation: u64,
        /// As for `Lapse`.
        timer_index: u64,
    },
    /// Since log format 12: `POST …/positions`. Outcome: `Done`.
    Transfer {
        /// The incarnation for which the permissions were checked.
        incarnation: u64,
        /// The round that the sender read, and the least offset of fences.
        wanted: Transfers,
        /// What to do with the link of each stream.
        steps: Vec<(StreamName, LinkStep)>,
    },
    /// Since log format 12: `Create` with its fields, for a subscription that begins paused.
    CreatePaused(CreateSubscription, PoolLimits, Origin, Triggers),
    /// Since log format 12: `POST …/callback` with a provisional result. Outcome: `Acked`.
    Prepare {
        /// The verified claims of the token.
        claims: WakeClaims,
        /// The progress in the failed streams.
        acks: Vec<Ack>,
        /// The streams that are not finished.
        failures: Vec<StreamFailure>,
        /// When the result takes effect.
        confirmation: Confirmation,
    },
}

impl Subscription {
    /// What causes its wakes besides new appends.
    #[must_use]
    pub fn triggers(&self) -> Triggers {
        self.control
            .as_ref()
            .map(|control| control.triggers)
            .unwrap_or_default()
    }

    /// Whether an operator has paused it.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.control.as_ref().is_some_and(|control| control.is_paused)
    }

    /// The next page of existing streams to link. The watches are installed first, so that no append is missed.
    #[must_use]
    pub fn backfill(&self) -> Option<&Backfill> {
        self.control
            .as_ref()?
            .backfill
            .as_ref()
            .filter(|_| self.phase == Phase::Active)
    }

    /// Where a new link starts whose watch has reported this offset.
    pub(in crate::stream::subscription) fn start_offset(&self, reported: Offset) -> Offset {
        match self.triggers() {
            // Only the stream's group knows the fork offset, so the watch has applied the triggers.
            triggers if triggers.skips_inherited => reported,
            triggers => triggers.link_start(reported, Offset(0)),
        }
    }
}

impl<S: RowSource> Transaction<'_, S> {
    pub(super) fn apply_control_action(
        &mut self,
        subscription: &mut Subscription,
        action: &ControlAction,
    ) -> Attempt<S> {
        match action {
            // The caller applies these.
            ControlAction::Create { .. } | ControlAction::CreatePaused(..) | ControlAction::Upgrade => {}
            ControlAction::Pause { incarnation, .. }
            | ControlAction::Backfill { incarnation, .. }
            | ControlAction::Transfer { incarnation, .. }
                if *incarnation != subscription.incarnation =>
            {
                return refuse(SubscriptionRefusal::NotFound);
            }
            ControlAction::Transfer { wanted, steps, .. } => self.transfer(subscription, *wanted, steps)?,
            ControlAction::Pause { is_paused, .. } => {
                subscription.control.get_or_insert_default().is_paused = *is_paused
            }
            ControlAction::Backfill {
                from, observed, next, ..
            } => {
                if subscription.backfill() == Some(from) {
                    for one in observed {
                        let old = self.view().link(&subscription.id, &one.stream)?;
                        self.update_link(subscription, old.as_ref(), one, one.inherited.unwrap_or_default())?;
                    }
                    subscription.control.get_or_insert_default().backfill.clone_from(next);
                }
            }
            ControlAction::Release { claims, failures } => {
                let lease = self.valid_lease(subscription, claims)?;
                return self.finish(subscription, &lease, failures);
            }
            ControlAction::Prepare {
                claims,
                acks,
                failures,
                confirmation,
            } => return self.prepare(subscription, claims, acks, failures, *confirmation),
            ControlAction::Deny { claims, is_final } => match self.view().lease_of(subscription, claims)? {
                Some(lease) if *is_final => self.end_lease(subscription, &lease, Ending::Revoked)?,
                Some(lease) => subscription
                    .control
                    .get_or_insert_default()
                    .denied
                    .extend([lease.generation]),
                None => {}
            },
            ControlAction::Lapse {
                generation,
                timer_index,
                ..
            }
            | ControlAction::TimeOut {
                generation,
                timer_index,
            } => {
                let found = self.view().lease(subscription, *generation)?;
                if let Some(lease) = found.filter(|lease| lease.timer_index == *timer_index) {
                    let ending = match (&subscription.control, action) {
                        (Some(control), _) if control.denied.contains(generation) => Ending::Revoked,
                        (
                            _,
                            ControlAction::Lapse {
                                is_interrupted: true, ..
                            },
                        ) => Ending::Interrupted,
                        (_, ControlAction::TimeOut { .. }) => Ending::TimedOut,
                        _ => Ending::Expired,
                    };
                    self.end_lease(subscription, &lease, ending)?;
                    return Ok(SubscriptionOutcome::Expired);
                }
            }
        }
        Ok(SubscriptionOutcome::Done)
    }
}
