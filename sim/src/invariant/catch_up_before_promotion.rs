//! Number of copies: a member that takes the place of a lost one votes only once it has all that was committed before the loss. Otherwise
//! a change of members leaves fewer copies than there were.

use super::{Violation, ensure};

/// Checks a new voter of a group, whose log ends with entry `log_end`.
///
/// # Errors
/// When it lacks an entry that was committed before the place became free.
pub fn catch_up_before_promotion(
    group: u32,
    member: u64,
    log_end: u64,
    committed_before: u64,
) -> Result<(), Violation> {
    let because = format_args!(
        "group {group}: n{member} is a voter with a log that ends at index {log_end}, but index {committed_before} was committed before it joined"
    );
    ensure(log_end >= committed_before, "catch-up-before-promotion", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_voter_without_an_old_entry_is_caught() {
        assert_eq!(catch_up_before_promotion(0, 4, 7, 7), Ok(()));
        assert!(catch_up_before_promotion(0, 4, 6, 7).is_err());
    }
}
