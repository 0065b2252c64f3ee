//! Acknowledgements: what a leader counts as stored by a member is in the log of that member. An answer of another replica, such as one
//! that took over its address, must not count.

use super::{Violation, ensure};

/// Checks an entry, by index and term, that the leader of a group counts as stored by a member. `found` is the term of the entry at this
/// index in the log of that member.
///
/// # Errors
/// When that is another entry, or none.
pub fn match_index_accuracy(group: u32, member: u64, entry: (u64, u64), found: Option<u64>) -> Result<(), Violation> {
    let (index, term) = entry;
    let because = format_args!(
        "group {group}: the leader considers entry {index} of term {term} replicated to n{member}, whose log has term {found:?} at that index"
    );
    ensure(found == Some(term), "match-index-accuracy", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_the_member_lacks_is_caught() {
        assert_eq!(match_index_accuracy(0, 2, (5, 1), Some(1)), Ok(()));
        assert!(match_index_accuracy(0, 2, (5, 1), Some(2)).is_err());
        assert!(match_index_accuracy(0, 2, (5, 1), None).is_err());
    }
}
