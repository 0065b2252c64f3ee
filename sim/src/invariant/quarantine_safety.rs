//! If an intact copy of a committed record exists, the cluster never discards it. A node that quarantines its directory discards all its
//! records, most of which are intact. So a quorum of every group must still have its data: only a quorum is certain to hold every
//! committed record, and only a quorum can rebuild the node.

use std::collections::BTreeSet;

use super::{Violation, ensure};

/// Checks a node that quarantines its directory. `holders` are the other members whose directories can be started.
///
/// # Errors
/// If they are no quorum of the voters of this group.
pub fn quarantine_safety(node: u32, group: u32, voters: &[u64], holders: &BTreeSet<u64>) -> Result<(), Violation> {
    let holding = voters.iter().filter(|voter| holders.contains(voter)).count();
    let count = voters.len();
    let because = format_args!(
        "n{node} quarantined its directory, although only {holding} of the {count} voters of group {group} have their data"
    );
    ensure(holding > count / 2, "quarantine-safety", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarantine_needs_a_quorum_of_other_voters() {
        let check = |voters: &[u64], holders: &[u64]| {
            quarantine_safety(1, 0, voters, &holders.iter().copied().collect()).is_ok()
        };
        assert!(check(&[1, 2, 3], &[2, 3]));
        assert!(!check(&[1, 2, 3], &[3]));
        assert!(!check(&[1, 2, 3], &[3, 4]), "a learner does not count");
        assert!(!check(&[1, 2], &[2]));
    }
}
