//! The wakes of a subscription since log format 9: several may be in flight, and each stream backs off alone.
//!
//! A pending link is *ready*, *held* by a wake, or *deferred* after a failure. A wake takes its streams from the queue of ready
//! links, and each returns to it or is deferred when the wake ends.
//!
//! The rows and commands are defined in [`pool_row`](super::pool_row) and [`pool_op`](super::pool_op).
//!
//! | file | contents |
//! |---|---|
//! | `queue` | the queues of links |
//! | `lease` | issuing and claiming wakes; their leases |
//! | `ending` | the end of a wake: the size of the next one, backoff and parking |
//! | `control`, `blame` | since log format 10: its commands; which failures count towards parking |
//! | `operator` | the upgrade of a subscription, and changes by operators |
//! | `transfer` | since log format 12: the cursors of copied streams |
//! | `provisional` | since log format 12: the result of a webhook that awaits its response |

mod blame;
mod control;
mod ending;
mod lease;
mod operator;
mod provisional;
mod queue;
mod transfer;

use super::op::Action;
use super::outcome::{SubscriptionOutcome, SubscriptionRefusal};
use super::pool_op::{Cause, PoolAction};
use super::pool_row::Pool;
use super::row::Subscription;
use super::transaction::{Attempt, Transaction, refuse};
use super::view::RowSource;

impl Subscription {
    /// The pool of a subscription that has been upgraded.
    fn upgraded(&mut self) -> &mut Pool {
        self.pool.as_mut().expect("only an upgraded subscription gets here")
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// Applies an action on the wakes of an upgraded subscription.
    pub(super) fn act_in_pool(&mut self, subscription: &mut Subscription, action: &Action) -> Attempt<S> {
        match action {
            Action::Issue {
                after_generation,
                wake_id,
                ..
            } => self.offer(subscription, *after_generation, *wake_id),
            Action::Claim {
                worker,
                wake_id,
                observed,
            } => self.grant(subscription, worker, *wake_id, observed),
            Action::Ack { claims, acks, done } => self.report(subscription, claims, acks, done.then_some(&[])),
            Action::Release { claims } => self.report(subscription, claims, &[], Some(&[])),
            Action::Delivered { claims, done } if subscription.config.is_webhook() => {
                self.responded(subscription, claims, done.then_some(&[]))
            }
            Action::Delivered { claims, .. } => Ok(self.announced(subscription, claims)),
            Action::Failed { claims, error, .. } if subscription.config.is_webhook() => {
                self.rejected(subscription, claims, error, Cause::Handler)
            }
            Action::Failed { claims, error, jitter } => {
                if subscription.claims() == Some(*claims) {
                    self.back_off(subscription, error, *jitter);
                }
                Ok(SubscriptionOutcome::Done)
            }
            Action::Elapse { timer_index } => {
                if subscription.timer_index == *timer_index {
                    subscription.next_attempt_ms = subscription.next_attempt_ms.min(self.now_ms);
                    let pool = subscription.upgraded();
                    pool.paused_until_ms = pool.paused_until_ms.min(self.now_ms);
                }
                Ok(SubscriptionOutcome::Done)
            }
            Action::Pool(action) => self.apply_pool_action(subscription, action),
            Action::Control(action) => self.apply_control_action(subscription, action),
            // `Expire`, if it was proposed before the upgrade. The lease has a timer of its own now.
            _ => Ok(SubscriptionOutcome::Done),
        }
    }

    fn apply_pool_action(&mut self, subscription: &mut Subscription, action: &PoolAction) -> Attempt<S> {
        match action {
            // The caller applies these.
            PoolAction::Create { .. } | PoolAction::Upgrade { .. } => {}
            PoolAction::Issue {
                after_generation,
                wake_ids,
                observed,
            } => {
                return self.issue_webhooks(subscription, *after_generation, wake_ids, observed);
            }
            PoolAction::Finish { claims, acks, failures } => {
                return self.report(subscription, claims, acks, Some(failures));
            }
            PoolAction::Responded { claims, failures } => return self.responded(subscription, claims, Some(failures)),
            PoolAction::Rejected { claims, error, cause } => return self.rejected(subscription, claims, error, *cause),
            PoolAction::Expire { generation } => return Ok(self.expire_lease(subscription, *generation)?),
            PoolAction::Elapse {
                generation,
                timer_index,
            } => self.elapse_lease(subscription, *generation, *timer_index)?,
            PoolAction::Requeue { until_ms } => self.requeue(subscription, *until_ms)?,
            PoolAction::Operate { incarnation, .. } if *incarnation != subscription.incarnation => {
                return refuse(SubscriptionRefusal::NotFound);
            }
            PoolAction::Operate { operation, .. } => return self.operate(subscription, operation),
        }
        Ok(SubscriptionOutcome::Done)
    }
}
