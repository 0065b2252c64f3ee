//! Garbage that no reader retains is scheduled for collection.
//!
//! The check for leftovers at the end of a run misses garbage that was overlooked, because any later deletion or expiry in the group
//! collects it, too. An idle server would keep it forever.

use super::{Violation, ensure};

/// Checks a replica.
///
/// # Errors
/// If it has garbage that only a later deletion would collect.
pub fn garbage_collection_liveness(node: u32, group: u32, has_unscheduled_garbage: bool) -> Result<(), Violation> {
    let because = format_args!(
        "group {group}: n{node} has deleted data that no reader retains, but no garbage collection is scheduled"
    );
    ensure(!has_unscheduled_garbage, "garbage-collection-liveness", because)
}
