//! The subscriptions, streams and limits of the workload, which its clients and its checkers both know.

pub(super) const PULL_POOL: &str = "pull-pool";

pub(super) const WEBHOOK_POOL: &str = "webhook-pool";

/// The highest concurrency of a pool.
pub(super) const CONCURRENCY_MAX: u64 = 3;

/// The stream that no consumer of a pool acknowledges. Only the operator moves its cursor.
pub(super) const POISON: &str = "feeds/poison/0";

pub(super) fn is_pool(id: &str) -> bool {
    [PULL_POOL, WEBHOOK_POOL].contains(&id)
}

/// Whether the consumers of a subscription fail on a stream.
pub(super) fn is_poison(id: &str, stream: &str) -> bool {
    is_pool(id) && stream == POISON
}

/// The lease of every subscription. It is short, so that stalled workers often lose it.
pub(super) const LEASE_MS: u64 = 1500;

pub(super) const STABLE_STREAMS: u64 = 3;

/// The prefix of the streams that are deleted and created again.
pub(super) const RECREATED: &str = "feeds/recreated/";

/// A stream that is written throughout the run.
pub(super) fn stable(number: u64) -> String {
    format!("feeds/stable/{number}")
}

/// It outlasts most failovers.
pub(super) const JOB_LEASE_MS: u64 = 3000;

pub(super) const JOB_STREAMS: [&str; 4] = ["batches/0", "batches/1", "batches/2", "batches/3"];

/// Recorded instead of `NO_PENDING_WORK` if the response says that streams are pending, but not ready.
pub(super) const NO_READY_WORK: &str = "NO_READY_WORK";

/// Whether an error code says that the stream does not exist.
pub(super) fn is_missing(code: &str) -> bool {
    code.ends_with("not_found")
}
