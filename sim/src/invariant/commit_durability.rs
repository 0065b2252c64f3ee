//! Durability: what is committed is on the synced disks of a majority of the voters. What nodes say doesn't count: the
//! caller reads what a power loss at this moment would leave on each disk.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use super::Violation;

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
    if holding > disks.len() / 2 {
        return Ok(());
    }
    Violation::of(
        "commit-durability",
        format!(
            "group {group}: entry {index} of term {term} is committed, but durable on only {holding} of {} voters",
            disks.len()
        ),
    )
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
    fn two_of_three_are_enough() {
        let disks = [
            disk(&[(1, 1), (2, 1)], 0),
            disk(&[(1, 1), (2, 1)], 0),
            disk(&[(1, 1)], 0),
        ];
        assert_eq!(commit_durability(0, 2, 1, &disks), Ok(()));
    }

    #[test]
    fn one_of_three_is_not() {
        let disks = [disk(&[(1, 1), (2, 1)], 0), disk(&[(1, 1)], 0), disk(&[(1, 1)], 0)];
        assert!(commit_durability(0, 2, 1, &disks).is_err());
    }

    #[test]
    fn another_entry_at_the_same_index_does_not_count() {
        let disks = [disk(&[(2, 1)], 0), disk(&[(2, 2)], 0), disk(&[(2, 3)], 0)];
        assert!(commit_durability(0, 2, 1, &disks).is_err());
    }

    #[test]
    fn what_was_purged_was_covered_by_a_snapshot() {
        let disks = [disk(&[], 5), disk(&[(2, 1)], 0), disk(&[], 0)];
        assert_eq!(commit_durability(0, 2, 1, &disks), Ok(()));
    }

    #[test]
    fn half_of_four_is_not_a_majority() {
        let disks = [disk(&[(1, 1)], 0), disk(&[(1, 1)], 0), disk(&[], 0), disk(&[], 0)];
        assert!(commit_durability(0, 1, 1, &disks).is_err());
    }
}
