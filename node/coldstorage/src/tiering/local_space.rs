//! Free space for a cold store in the data directory, which shares its disk with the journal and the index.

use std::time::Duration;

use net::rt;
use node_dataplane::service::Service;
use node_policy::config::{Cold, ColdBackend};
use storage::disk::Space;

/// Below so much free space, in percent of the disk, garbage in a local store is collected early.
const LOW_FREE_PERCENT: u128 = 30;

/// `cold.sweep_every` and `cold.grace` at most, while the disk is low. Only a single node has a local store: there is no lagging replica and
/// no backup, and a reader retains the objects of a deleted stream.
const HURRIED: Duration = Duration::from_secs(4);

/// While the disk is low, the pause between two listings is at least so many times as long as a listing.
const LISTING_PAUSE_FACTOR: u32 = 20;

/// When garbage objects are looked for and deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GarbageTiming {
    pub(super) sweep_every: Duration,
    pub(super) grace: Duration,
}

impl GarbageTiming {
    /// The timing for a disk with this space, if the last listing took `listing`.
    pub(super) fn new(cold: &Cold, space: Option<Space>, listing: Duration) -> Self {
        let is_low = |space: Space| u128::from(space.free) * 100 < u128::from(space.total) * LOW_FREE_PERCENT;
        let limit = if cold.backend == ColdBackend::Local && space.is_some_and(is_low) {
            HURRIED
        } else {
            Duration::MAX
        };
        Self {
            sweep_every: cold.sweep_every.min(limit.max(listing * LISTING_PAUSE_FACTOR)),
            grace: cold.grace.min(limit),
        }
    }
}

/// Whether another object may be made of bytes in the journal. In a local store they take their space twice until their segments are freed,
/// and that needs the rest of the reserve.
pub(super) async fn has_space_to_tier(service: &Service) -> bool {
    if service.config.cold.backend != ColdBackend::Local {
        return true;
    }
    let journal = service.groups.journal().clone();
    let measuring = rt::offload(async move {
        // If it cannot be read, the last value counts.
        drop(journal.refresh_space().await);
        !journal.is_out_of_space()
    });
    measuring.await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_store_on_a_low_disk_collects_its_garbage_early() {
        let table = [
            // Backend, percent free, milliseconds of a listing; seconds between sweeps, and of grace.
            (ColdBackend::Local, 29, 1, (4, 4)),
            (ColdBackend::Local, 29, 1000, (20, 4)),
            (ColdBackend::Local, 30, 1, (600, 3600)),
            (ColdBackend::S3, 0, 1, (600, 3600)),
        ];
        for (backend, free, listing_ms, expected) in table {
            let cold = Cold {
                backend,
                ..Cold::default()
            };
            let timing = GarbageTiming::new(
                &cold,
                Some(Space { free, total: 100 }),
                Duration::from_millis(listing_ms),
            );
            assert_eq!((timing.sweep_every.as_secs(), timing.grace.as_secs()), expected);
        }
    }
}
