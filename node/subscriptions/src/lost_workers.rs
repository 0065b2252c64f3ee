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

/// The verdicts on wakes, by subscription, incarnation and generation. A new leader needs none: it excuses all wakes that
/// it inherits.
#[derive(Default)]
pub(super) struct LostWorkers(Mutex<BTreeMap<(SubscriptionId, u64, u64), Verdict>>);

impl LostWorkers {
    /// Whether the loss of the worker with these wakes is excused. Calls `judge` unless that is decided already.
    pub(super) fn is_excused(
        &self,
        row: &Subscription,
        wakes: &[Lease],
        judge: impl FnOnce() -> Result<bool, SubscriptionError>,
    ) -> Result<bool, SubscriptionError> {
        let now = Instant::now();
        let key = |wake: &Lease| (row.id.clone(), row.incarnation, wake.generation);
        let mut verdicts = self.0.acquire();
        // A worker that has restarted under its name has newer wakes, which no verdict covers.
        let known = wakes.iter().try_fold(false, |_, wake| {
            let verdict = verdicts.get(&key(wake))?;
            (now <= verdict.valid_until).then_some(verdict.is_excused)
        });
        if let Some(is_excused) = known {
            return Ok(is_excused);
        }
        let verdict = Verdict {
            is_excused: judge()?,
            valid_until: now + Duration::from_millis(row.config.lease_ttl_ms + EXPIRY_LATE_MS),
        };
        verdicts.retain(|_, verdict| now <= verdict.valid_until);
        verdicts.extend(wakes.iter().map(|wake| (key(wake), verdict)));
        Ok(verdict.is_excused)
    }
}
