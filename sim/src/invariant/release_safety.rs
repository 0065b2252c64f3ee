//! A replica is released only when its group no longer counts on it, and votes again only once it has been refilled. A released replica
//! keeps its last log id, so nothing else shows that a quorum has lost a copy.

use super::{Violation, ensure};

/// Checks a replica against the voters as of the highest applied entry.
///
/// # Errors
/// If it is released, and one of them.
pub fn release_safety(group: u32, member: u64, is_released: bool, voters: &[u64]) -> Result<(), Violation> {
    let because = format_args!("group {group}: n{member} is one of the voters {voters:?}, but its replica is released");
    ensure(!is_released || !voters.contains(&member), "release-safety", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_voter_is_caught() {
        assert_eq!(release_safety(0, 4, true, &[1, 2, 3]), Ok(()));
        assert_eq!(release_safety(0, 3, false, &[1, 2, 3]), Ok(()));
        assert!(release_safety(0, 3, true, &[1, 2, 3]).is_err());
    }
}
