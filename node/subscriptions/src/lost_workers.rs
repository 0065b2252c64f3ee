//! Decides once for all wakes of a lost worker whether they end as interrupted.
//!
//! Their leases expire one after another. If the first were excused and the last were not, the state machine would take
//! the last for the only wake of its worker, and count the loss against its stream.

use std::{collections::BTreeMap, time::Duration};

use net::rt::{Instant, Mutex};
use node_model::stream::subscription::{Lease, Subscription, SubscriptionId};

use super::error::SubscriptionError;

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

impl LostWorkers {
    /// Whether the loss of the worker of an expired lease is excused. Unless that is decided already, `judge` decides it, and
    /// returns the wakes of that worker.
    pub(super) fn is_excused(
        &self,
        row: &Subscription,
        lease: &Lease,
        judge: impl FnOnce() -> Result<(bool, Vec<Lease>), SubscriptionError>,
    ) -> Result<bool, SubscriptionError> {
        let now = Instant::now();
        let mut verdicts = self.0.acquire();
        let known = verdicts.get(&(row.id.clone(), lease.generation));
        if let Some(verdict) = known.filter(|verdict| now <= verdict.valid_until) {
            return Ok(verdict.is_excused);
        }
        let (is_excused, wakes) = judge()?;
        let verdict = Verdict {
            is_excused,
            valid_until: now + Duration::from_millis(row.config.lease_ttl_ms + EXPIRY_LATE_MS),
        };
        verdicts.retain(|_, verdict| now <= verdict.valid_until);
        verdicts.extend(wakes.into_iter().map(|wake| ((wake.id, wake.generation), verdict)));
        Ok(is_excused)
    }
}
