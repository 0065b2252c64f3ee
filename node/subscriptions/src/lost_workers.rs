//! Decides once for all wakes of a lost worker whether they end as interrupted.
//!
//! Their leases expire one after another. If the first were excused and the last were not, the state machine would take
//! the last for the only wake of its worker, and count the loss against its stream.

use std::{collections::BTreeMap, time::Duration};

use net::rt::{Instant, Mutex};
use node_model::stream::subscription::{Lease, Subscription, SubscriptionId};

use super::{Subscriptions, error::SubscriptionError};

/// A leader that finds an expired lease so late was not running in time, and excuses its wake. In milliseconds.
pub(super) const EXPIRY_LATE_MS: u64 = 1000;

#[derive(Clone, Copy)]
struct Verdict {
    is_excused: bool,
    /// A lease that outlasts this time has been renewed, so its worker was not lost.
    valid_until: Instant,
}

/// The verdicts on wakes, by subscription and generation. A new leader needs none: it excuses all wakes that it inherits.
#[derive(Default)]
pub(super) struct LostWorkers(Mutex<BTreeMap<(SubscriptionId, u64), Verdict>>);

impl Subscriptions {
    /// Whether the loss of the worker of an expired lease is excused, as
    /// [`View::excuses_loss`](node_model::stream::subscription::View::excuses_loss) defines it.
    pub(super) fn judge_lost_worker(&self, row: &Subscription, lease: &Lease) -> Result<bool, SubscriptionError> {
        // Without `max_attempts`, suspects do not wait for each other.
        if lease.worker().is_none() || row.limits().max_attempts.is_none() {
            return Ok(false);
        }
        let now = Instant::now();
        let mut verdicts = self.lost_workers.0.acquire();
        let known = verdicts.get(&(row.id.clone(), lease.generation));
        if let Some(verdict) = known.filter(|verdict| now <= verdict.valid_until) {
            return Ok(verdict.is_excused);
        }
        let judged = self.read_home(&row.id, |rows, row| {
            let mut wakes = rows.leases(&row)?;
            wakes.retain(|other| other.worker() == lease.worker());
            Ok(Some((rows.excuses_loss(&row, &wakes)?, wakes)))
        })?;
        let (is_excused, wakes) = judged.unwrap_or_default();
        let valid_until = now + Duration::from_millis(row.config.lease_ttl_ms + EXPIRY_LATE_MS);
        verdicts.retain(|_, verdict| now <= verdict.valid_until);
        for wake in wakes {
            let verdict = Verdict {
                is_excused,
                valid_until,
            };
            verdicts.insert((wake.id, wake.generation), verdict);
        }
        Ok(is_excused)
    }
}
