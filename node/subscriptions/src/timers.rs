//! Leases and backoffs while the time of their group stands still, because an earlier leader's clock was ahead. The leader then
//! times them on its monotonic clock.

use std::{sync::Arc, time::Duration};

use net::rt::{self, Instant};
use node_model::stream::subscription::{Action, BACKOFF_MS_MAX, PoolAction, SubscriptionId, Timer};

use super::{Subscriptions, error::SubscriptionError, wakes::CHECK_EVERY};

impl Subscriptions {
    /// The leader's task for such a timer.
    pub(super) async fn time_out(self: Arc<Self>, id: SubscriptionId, timer: Timer) -> Result<(), SubscriptionError> {
        let Some(running @ (timer_index, due_ms)) = self.timer(&id, timer)? else {
            return Ok(());
        };
        let end =
            Instant::now() + Duration::from_millis(due_ms.saturating_sub(self.now_ms(&id)).min(timer.longest_ms()));
        while Instant::now() < end {
            rt::sleep_until(end.min(Instant::now() + CHECK_EVERY)).await;
            if self.timer(&id, timer)? != Some(running) {
                return Ok(());
            }
        }
        let elapse = match timer {
            Timer::Wake => Action::Elapse { timer_index },
            Timer::Lease(generation) => Action::Pool(PoolAction::Elapse {
                generation,
                timer_index,
            }),
            // All streams in an ordinary backoff: otherwise new, short delays would always precede the long ones.
            Timer::Retry => Action::Pool(PoolAction::Requeue {
                until_ms: due_ms.max(self.now_ms(&id) + 2 * BACKOFF_MS_MAX),
            }),
        };
        self.router.act(&id, elapse, self.step_deadline()).await.map(drop)
    }

    /// The log index of the entry that set a timer, where that is recorded, and its time.
    fn timer(&self, id: &SubscriptionId, timer: Timer) -> Result<Option<(u64, u64)>, SubscriptionError> {
        Ok(match timer {
            Timer::Wake => self.row(id)?.and_then(|row| Some((row.timer_index, row.due_ms()?))),
            Timer::Lease(generation) => self
                .lease(id, generation)?
                .map(|(_, lease)| (lease.timer_index, lease.due_ms())),
            Timer::Retry => self.row(id)?.and_then(|row| Some((0, row.pool?.retry_ms()?))),
        })
    }
}
