//! Checkers: one property, one file. Each is a function from a history to a [`Verdict`](crate::verdict::Verdict).
//!
//! | property | meaning |
//! |---|---|
//! | [`linear`](crate::linear) | some order of the calls, consistent with real time, explains every answer |
//! | [`log_order`] | the same for appends and reads alone, without a search |
//! | [`append_durability`] | acknowledged appends are stored exactly once, and stay |
//! | [`read_integrity`] | reads return only bytes that were sent before, and not refused |
//! | [`offset_monotonicity`] | an offset always stands for the same content, and grows with it |
//! | [`producer_idempotence`] | an append of an idempotent producer is stored once, in order, and not at all if it is fenced |
//! | [`close_finality`] | a closed stream stays closed |
//! | [`snapshot_consistency`] | a snapshot has the records before its offset, and isn't replaced by an older one |
//! | [`consistent_prefix_reads`] | a local read returns a prefix, which may be old |
//! | [`delete_finality`] | records of a deleted stream don't come back |
//! | [`ttl_expiry`] | a stream with a TTL exists while it is used, and expires soon after |
//! | [`absolute_expiry`] | a stream with an expiry time expires at that time |
//! | [`retention_enforced`] | records are deleted as the retention policy says, neither too early nor too late |
//! | [`bucket_linearizability`] | a bucket and its streams are linearizable: it is deleted only while it is empty |
//! | [`listing_consistency`] | a page lists the streams that existed throughout, and none that didn't exist |
//! | [`fork_isolation`] | a fork has the content of its source at that time, and then its own |
//! | [`fork_prefix_integrity`] | the part of it that holds even if a source lost data; checked only then |
//! | [`api_conformance`] | a stream's only user gets the documented answer to every request, whatever options meet |
//! | [`live_read_delivery`] | live reads return new records, and the end of the stream, in time |
//! | [`live_read_freshness`] | live reads return what their node has, also during faults between nodes; checked only then |
//! | [`availability_after_recovery`] | in the recovery phase every call is answered |
//! | [`minimum_activity`] | the run had writes, reads and faults |
//!
//! [`following`] lists which of them cover the guarantees for followers.

pub mod absolute_expiry;
pub mod api_conformance;
pub mod append_durability;
pub mod availability_after_recovery;
pub mod availability_without_faults;
#[cfg(test)]
pub(crate) mod bucket_history_builder;
pub mod bucket_linearizability;
pub mod close_finality;
pub mod consistent_prefix_reads;
pub mod delete_finality;
pub mod following;
pub mod fork_isolation;
pub mod fork_prefix_integrity;
#[cfg(test)]
pub(crate) mod history_builder;
pub mod listing_consistency;
pub mod live_read_delivery;
pub mod live_read_freshness;
pub mod log_order;
pub mod minimum_activity;
pub mod offset_monotonicity;
pub mod producer_idempotence;
pub mod read_integrity;
pub mod retention_enforced;
pub mod sessions;
pub mod snapshot_consistency;
pub mod ttl_expiry;

use crate::linear;
use crate::names::PROPERTY_NAMES;
use crate::verdict::Property;

deprecated_names!(checker);

/// All properties that every run must have: first those that show what is wrong, then those about delays and coverage.
pub const PROPERTIES: [Property; 20] = [
    read_integrity::PROPERTY,
    append_durability::PROPERTY,
    offset_monotonicity::PROPERTY,
    producer_idempotence::PROPERTY,
    close_finality::PROPERTY,
    delete_finality::PROPERTY,
    snapshot_consistency::PROPERTY,
    consistent_prefix_reads::PROPERTY,
    ttl_expiry::PROPERTY,
    absolute_expiry::PROPERTY,
    retention_enforced::PROPERTY,
    log_order::PROPERTY,
    linear::PROPERTY,
    bucket_linearizability::PROPERTY,
    listing_consistency::PROPERTY,
    api_conformance::PROPERTY,
    fork_isolation::PROPERTY,
    live_read_delivery::PROPERTY,
    availability_after_recovery::PROPERTY,
    minimum_activity::PROPERTY,
];

/// A property by its current or original name.
#[must_use]
pub fn property(name: &str) -> Option<Property> {
    PROPERTIES
        .into_iter()
        .find(|property| PROPERTY_NAMES.same(property.name, name))
}
