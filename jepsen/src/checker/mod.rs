//! Checkers: one property per file. Each is a function from a history to a [`Verdict`].
//!
//! | property | description |
//! |---|---|
//! | [`linearizability`](crate::linear) | some order of the requests, consistent with real time, explains every response |
//! | [`log_order`] | the same for appends and reads only, in linear time |
//! | [`append_durability`] | acknowledged appends are durable, and stored exactly once |
//! | [`read_integrity`] | reads return only data that was sent earlier and not rejected |
//! | [`offset_monotonicity`] | an offset always identifies the same content, and offsets increase |
//! | [`producer_idempotence`] | a producer's appends are stored once and in sequence; stale epochs are fenced |
//! | [`close_finality`] | a closed stream never reopens or grows |
//! | [`snapshot_consistency`] | a snapshot represents the records before its offset, and never regresses |
//! | [`consistent_prefix_reads`] | a local read returns a possibly stale prefix |
//! | [`delete_finality`] | records of a deleted stream never reappear |
//! | [`ttl_expiry`] | a stream with a TTL expires after that period of inactivity, and not earlier |
//! | [`absolute_expiry`] | a stream with an expiry time expires at that time |
//! | [`retention_enforced`] | records are deleted neither earlier nor later than the retention policy specifies |
//! | [`bucket_linearizability`] | a bucket and its streams are linearizable; only an empty bucket is deleted |
//! | [`listing_consistency`] | a listing includes every stream that existed throughout the request, and none that did not exist |
//! | [`fork_isolation`] | a fork contains its source's data as of the fork, followed by its own appends |
//! | [`fork_prefix_integrity`] | the part of fork isolation that also holds after data loss; checked only then |
//! | [`api_conformance`] | every response matches the single-client model of the documented API |
//! | [`live_read_delivery`] | live reads deliver new records and closes within a time limit |
//! | [`live_read_freshness`] | live reads keep up with their node; checked only if all faults are between nodes |
//! | [`availability_without_faults`] | no request fails before the first fault; the caller supplies that time |
//! | [`availability_during_faults`] | a request to a healthy quorum succeeds in time; the caller says which requests these are |
//! | [`pipelined_append_acceptance`] | an append is not rejected for overtaking its predecessor; the caller knows the leaders |
//! | [`no_needless_rejection`] | a rejection that no model judges has a reason; for servers without limits or access rules in the way |
//! | [`availability_after_recovery`] | no request fails in the recovery phase |
//! | [`minimum_activity`] | the run had writes, reads and faults |
//!
//! Reports write the names with hyphens. [`following`] maps the guarantees for live readers to
//! these properties.

pub mod absolute_expiry;
pub mod api_conformance;
pub mod append_durability;
pub mod availability_after_recovery;
pub mod availability_during_faults;
pub mod availability_without_faults;
#[cfg(test)]
mod bucket_history_builder;
pub mod bucket_linearizability;
pub mod close_finality;
mod concurrent_deletion;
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
pub mod no_needless_rejection;
pub mod offset_monotonicity;
pub mod pipelined_append_acceptance;
pub mod producer_idempotence;
pub mod read_integrity;
pub mod retention_enforced;
pub mod sessions;
pub mod snapshot_consistency;
pub mod ttl_expiry;

use crate::context::Context;
use crate::history::History;
use crate::linear;
use crate::verdict::{CheckResult, Property, Verdict};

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

/// A property by its name.
#[must_use]
pub fn property(name: &str) -> Option<Property> {
    PROPERTIES.into_iter().find(|property| property.name == name)
}

/// [`check`](crate::verdict::check) with a context, which narrows exemptions and counts them.
#[must_use]
pub fn check_in(properties: &[Property], history: &History, context: &Context) -> Vec<CheckResult> {
    let result = |property: &Property| CheckResult {
        property: property.name.into(),
        verdict: match contextual(property) {
            Some(checker) => checker(history, context),
            None => (property.judge)(history),
        },
    };
    properties.iter().map(result).collect()
}

type ContextualChecker = fn(&History, &Context) -> Verdict;

/// The checker of a property that uses a [`Context`].
fn contextual(property: &Property) -> Option<ContextualChecker> {
    const CHECKERS: [(Property, ContextualChecker); 6] = [
        (api_conformance::PROPERTY, api_conformance::check_in),
        (
            availability_after_recovery::PROPERTY,
            availability_after_recovery::check_in,
        ),
        (consistent_prefix_reads::PROPERTY, consistent_prefix_reads::check_in),
        (live_read_delivery::PROPERTY, live_read_delivery::check_in),
        (read_integrity::PROPERTY, read_integrity::check_in),
        (ttl_expiry::PROPERTY, ttl_expiry::check_in),
    ];
    let found = CHECKERS.into_iter().find(|(known, _)| known.name == property.name);
    found.map(|(_, checker)| checker)
}
