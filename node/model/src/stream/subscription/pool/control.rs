//! The transitions that log format 10 adds: options, pausing, and the commands that say why a wake ends.

use super::blame::Ending;
use crate::stream::offset::Offset;
use crate::stream::subscription::transaction::{Attempt, refuse};
use crate::stream::subscription::{
    Backfill, ControlAction, Phase, RowSource, Subscription, SubscriptionOutcome, SubscriptionRefusal, Transaction,
    Triggers,
};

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
