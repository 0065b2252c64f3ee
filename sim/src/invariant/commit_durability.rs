//! Durability: what is committed is on the synced disks of a majority of the voters. What nodes say doesn't count: the
//! caller reads what a power loss at this moment would leave on each disk.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use super::{Violation, ensure};

/// What the synced part of one disk has of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Durable {
    /// The term of every entry there, by index.
    pub entries: BTreeMap<u64, u64>,
    /// Entries up to here were purged, or are covered by an installed snapshot.
    pub covered_to: u64,
}

impl Durable {
    /// A disk that has every entry.
    #[must_use]
    pub fn everything() -> Self {
        Self {
            covered_to: u64::MAX,
            ..Self::default()
        }
    }

    fn holds(&self, index: u64, term: u64) -> bool {
        index <= self.covered_to || self.entries.get(&index) == Some(&term)
    }
}

/// Checks one committed entry of one group on the disks of one set of voters.
///
/// # Errors
/// When fewer than a majority of `disks` have it.
pub fn commit_durability<D: Borrow<Durable>>(group: u32, index: u64, term: u64, disks: &[D]) -> Result<(), Violation> {
    let holding = disks.iter().filter(|disk| (*disk).borrow().holds(index, term)).count();
    let voters = disks.len();
    let because = format_args!(
        "group {group}: entry {index} of term {term} is committed, but durable on only {holding} of {voters} voters"
    );
    ensure(holding > voters / 2, "commit-durability", because)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(entries: &[(u64, u64)], covered_to: u64) -> Durable {
        Durable {
            entries: entries.iter().copied().collect(),
            covered_to,
        }
    }

    #[test]
    fn a_majority_must_have_the_entry_or_a_snapshot_that_covers_it() {
        let (has, lacks) = (&disk(&[(1, 1), (2, 1)], 0), &disk(&[(1, 1)], 0));
        let (other_term, purged, empty) = (&disk(&[(2, 2)], 0), &disk(&[], 5), &disk(&[], 0));
        let is_durable = |disks: &[&Durable]| commit_durability(0, 2, 1, disks).is_ok();
        assert!(is_durable(&[has, has, lacks]));
        assert!(!is_durable(&[has, lacks, lacks]));
        assert!(!is_durable(&[has, other_term, other_term]));
        assert!(is_durable(&[purged, has, empty]));
        assert!(!is_durable(&[has, has, empty, empty]), "half is no majority");
    }
}
