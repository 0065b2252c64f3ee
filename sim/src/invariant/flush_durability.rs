//! What a node counts as flushed is in the part of its index that every crash keeps.
//!
//! The log below it is purged. A power loss would show the mistake only between that purge and the next flush.

use super::{Violation, ensure};

/// Checks the last entry that a replica counts as flushed against the last one that its durable rows have applied.
///
/// # Errors
/// When it counts more.
pub fn flush_durability(node: u32, group: u32, counted: Option<u64>, durable: Option<u64>) -> Result<(), Violation> {
    let because = format_args!(
        "group {group}: n{node} reports the index as flushed up to {counted:?}, but it is durable only up to {durable:?}"
    );
    ensure(counted <= durable, "flush-durability", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_count_less_than_is_durable_and_not_more() {
        assert_eq!(flush_durability(1, 0, None, None), Ok(()));
        assert_eq!(flush_durability(1, 0, Some(4), Some(5)), Ok(()));
        assert!(flush_durability(1, 0, Some(6), Some(5)).is_err());
        assert!(flush_durability(1, 0, Some(0), None).is_err());
    }
}
