//! The bounds of subscriptions. The state machine enforces them, so all replicas must agree on them.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The longest id, in bytes.
pub const ID_BYTES_MAX: usize = 256;

/// The longest pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// The most segments `**` in a pattern.
pub const GLOBSTARS_MAX: usize = 4;

/// The most patterns in a cluster. Every group watches all of them.
pub const PATTERNS_MAX: usize = 1024;

/// The most subscriptions in a group.
pub const SUBSCRIPTIONS_MAX: u64 = 100_000;

/// The most explicit links of a subscription.
pub const EXPLICIT_LINKS_MAX: u32 = 10_000;

/// The most explicit links to a stream.
pub const LINKS_PER_STREAM_MAX: usize = 64;

/// The most streams or acknowledgements in a request, and the most links in the snapshot of a wake.
pub const BATCH_MAX: usize = 1000;

/// The most wakes of a subscription in flight.
pub const CONCURRENCY_MAX: u32 = 1024;

/// The most streams in all wakes of a subscription. One log entry may end all of them.
pub const HELD_MAX: u32 = 16_384;

/// The largest snapshot of a wake, in bytes of its JSON form.
pub const SNAPSHOT_BYTES_MAX: usize = 256 << 10;

/// The longest webhook URL or base URL, in bytes.
pub const URL_BYTES_MAX: usize = 2048;

/// The longest description, in bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 1024;

/// The longest name of a worker, in bytes.
pub const WORKER_BYTES_MAX: usize = 256;

/// The longest error of a delivery that is stored, in bytes. Longer ones are truncated.
pub const ERROR_BYTES_MAX: usize = 256;

/// The valid values of `lease_ttl_ms`.
pub const LEASE_TTL_MS: RangeInclusive<u64> = 1000..=600_000;

/// The default of `lease_ttl_ms`.
pub const LEASE_TTL_MS_DEFAULT: u64 = 30_000;

/// The delay after the first failed delivery, in milliseconds. It doubles with each further one.
pub const BACKOFF_MS_MIN: u64 = 1000;

/// The longest delay after a failed delivery, before jitter, in milliseconds.
pub const BACKOFF_MS_MAX: u64 = 60_000;

/// The longest delay that a worker or a receiver may ask for, in milliseconds: one day.
pub const DELAY_MS_MAX: u64 = 86_400_000;

/// The delay before an unclaimed wake is first announced again, in milliseconds, unless the lease is shorter.
pub const ANNOUNCE_AGAIN_MS: u64 = 4000;

/// How long a watch may stay unconfirmed before it is checked in its subscription's group, in milliseconds.
pub const UNCONFIRMED_WATCH_MS: u64 = 10_000;

/// A limit that is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Limit {
    /// [`SUBSCRIPTIONS_MAX`].
    #[error("a Raft group holds at most {SUBSCRIPTIONS_MAX} subscriptions; delete unused ones")]
    Subscriptions,
    /// [`PATTERNS_MAX`].
    #[error("at most {PATTERNS_MAX} subscriptions may have a pattern; delete unused ones, or link streams explicitly")]
    Patterns,
    /// [`EXPLICIT_LINKS_MAX`].
    #[error("a subscription may have at most {EXPLICIT_LINKS_MAX} explicit streams; use a pattern")]
    ExplicitLinks,
    /// [`LINKS_PER_STREAM_MAX`].
    #[error("at most {LINKS_PER_STREAM_MAX} subscriptions may link a stream explicitly")]
    LinksPerStream,
}
