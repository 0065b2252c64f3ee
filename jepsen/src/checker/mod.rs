//! Checkers: one property, one file. Each is a function from a history to a [`Verdict`](crate::verdict::Verdict).
//!
//! | property | meaning |
//! |---|---|
//! | [`linear`](crate::linear) | some order of the calls, consistent with real time, explains every answer |
//! | [`log_in_order`] | the same for appends and reads alone, without a search |
//! | [`acknowledged_appends_stay`] | acknowledged appends are stored exactly once, and stay |
//! | [`nothing_read_that_nobody_wrote`] | reads return only bytes that were sent before, and not refused |
//! | [`offsets_grow`] | an offset always stands for the same content, and grows with it |
//! | [`producer_stores_once`] | an append of an idempotent producer is stored once, in order, and not at all if it is fenced |
//! | [`closed_stays_closed`] | a closed stream stays closed |
//! | [`snapshots_stand_for_what_came_before`] | a snapshot has the records before its offset, and isn't replaced by an older one |
//! | [`local_reads_are_prefixes`] | a local read returns a prefix, which may be old |
//! | [`deleted_stays_deleted`] | records of a deleted stream don't come back |
//! | [`lives_while_used`] | a stream with a TTL exists while it is used, and expires soon after |
//! | [`ends_at_its_moment`] | a stream with an expiry time expires at that time |
//! | [`forgets_as_agreed`] | records are deleted as the retention policy says, neither too early nor too late |
//! | [`buckets_linearizable`] | a bucket and its streams are linearizable: it is deleted only while it is empty |
//! | [`listings_are_true`] | a page lists the streams that existed throughout, and none that didn't exist |
//! | [`forks_part_ways`] | a fork has the content of its source at that time, and then its own |
//! | [`forks_begin_as_they_were`] | the part of it that holds even if a source lost data; checked only then |
//! | [`answers_as_documented`] | a stream's only user gets the documented answer to every request, whatever options meet |
//! | [`waiting_readers_are_told`] | live reads return new records, and the end of the stream, in time |
//! | [`readers_keep_up`] | live reads return what their node has, also during faults between nodes; checked only then |
//! | [`every_client_answered`] | in the recovery phase every call is answered |
//! | [`something_happened`] | the run had writes, reads and faults |
//!
//! [`following`] lists which of them cover the guarantees for followers.

pub mod acknowledged_appends_stay;
pub mod answers_as_documented;
#[cfg(test)]
pub(crate) mod bucket_history_builder;
pub mod buckets_linearizable;
pub mod closed_stays_closed;
pub mod deleted_stays_deleted;
pub mod ends_at_its_moment;
pub mod every_client_answered;
pub mod following;
pub mod forgets_as_agreed;
pub mod forks_begin_as_they_were;
pub mod forks_part_ways;
pub mod healthy_servers_answer;
#[cfg(test)]
pub(crate) mod history_builder;
pub mod listings_are_true;
pub mod lives_while_used;
pub mod local_reads_are_prefixes;
pub mod log_in_order;
pub mod nothing_read_that_nobody_wrote;
pub mod offsets_grow;
pub mod producer_stores_once;
pub mod readers_keep_up;
pub mod sessions;
pub mod snapshots_stand_for_what_came_before;
pub mod something_happened;
pub mod waiting_readers_are_told;

use crate::linear;
use crate::verdict::Property;

deprecated_names!(checker);

/// All properties that every run must have: first those that show what is wrong, then those about delays and coverage.
pub const PROPERTIES: [Property; 20] = [
    nothing_read_that_nobody_wrote::PROPERTY,
    acknowledged_appends_stay::PROPERTY,
    offsets_grow::PROPERTY,
    producer_stores_once::PROPERTY,
    closed_stays_closed::PROPERTY,
    deleted_stays_deleted::PROPERTY,
    snapshots_stand_for_what_came_before::PROPERTY,
    local_reads_are_prefixes::PROPERTY,
    lives_while_used::PROPERTY,
    ends_at_its_moment::PROPERTY,
    forgets_as_agreed::PROPERTY,
    log_in_order::PROPERTY,
    linear::PROPERTY,
    buckets_linearizable::PROPERTY,
    listings_are_true::PROPERTY,
    answers_as_documented::PROPERTY,
    forks_part_ways::PROPERTY,
    waiting_readers_are_told::PROPERTY,
    every_client_answered::PROPERTY,
    something_happened::PROPERTY,
];

/// A property by its name.
#[must_use]
pub fn property(name: &str) -> Option<Property> {
    PROPERTIES.into_iter().find(|property| property.name == name)
}
