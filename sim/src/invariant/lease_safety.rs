//! A leader answers reads only while a majority of the voters has promised no other node its vote.
//!
//! Else another leader may have been elected before the read began, and have acknowledged appends that the read lacks. A voter has
//! promised nothing once it has voted in a later term, or has heard no leader for so long that it would.

use std::collections::BTreeMap;

use super::{Violation, ensure};

/// The votes that members have given.
#[derive(Default)]
pub struct LeaseSafety {
    /// By group, member and term: when the vote was first seen.
    votes: BTreeMap<(u32, u64, u64), u64>,
    /// By group and member: when its last promise ends.
    promises: BTreeMap<(u32, u64), u64>,
}

/// A leader that was confirmed for reads.
#[derive(Clone, Copy, Debug)]
pub struct Confirmed<'a> {
    /// The group.
    pub group: u32,
    /// The leader.
    pub leader: u64,
    /// Its term.
    pub term: u64,
    /// When the first of the reads had asked.
    pub asked_ns: u64,
    /// The voters, as the leader knows them.
    pub voters: &'a [u64],
    /// Members whose last promise ended before the reads asked.
    pub unbound: &'a [u64],
}

impl LeaseSafety {
    /// Takes the term of the last vote that a member has on its disk.
    pub fn vote(&mut self, group: u32, member: u64, term: u64, at_ns: u64) {
        self.votes.entry((group, member, term)).or_insert(at_ns);
    }

    /// Takes the times until which a member has now promised to withhold its vote, and until which it would.
    ///
    /// # Errors
    /// When it would vote before an earlier promise ends.
    pub(crate) fn promise(&mut self, group: u32, member: u64, promised_ns: u64, kept_ns: u64) -> Result<(), Violation> {
        let end_ns = self.promises.entry((group, member)).or_default();
        *end_ns = promised_ns.max(*end_ns);
        let ms = end_ns.saturating_sub(kept_ns) / 1_000_000;
        let because = format_args!("group {group}: n{member} is free to vote {ms} ms before its promise ends");
        ensure(ms == 0, "lease-safety", because)
    }

    /// Takes a leader that was confirmed.
    ///
    /// # Errors
    /// When no majority was bound to it as the reads asked.
    pub fn confirmed(&self, confirmed: &Confirmed<'_>) -> Result<(), Violation> {
        let (group, leader, term, voters) = (confirmed.group, confirmed.leader, confirmed.term, confirmed.voters);
        let has_left = |voter: &u64| {
            let mut later = self.votes.range((group, *voter, term + 1)..=(group, *voter, u64::MAX));
            confirmed.unbound.contains(voter) || later.any(|(_, at_ns)| *at_ns < confirmed.asked_ns)
        };
        let left: Vec<u64> = voters.iter().copied().filter(has_left).collect();
        let because = format_args!(
            "group {group}: n{leader} served reads as the leader of term {term} without a valid lease: the voters {left:?} had voted in a later term, or were free to"
        );
        ensure((voters.len() - left.len()) * 2 > voters.len(), "lease-safety", because)
    }

    /// All nodes were lost, and new ones take their ids.
    pub fn all_lost(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_majority_of_promises_is_caught() {
        let mut votes = LeaseSafety::default();
        let confirmed = |asked_ns, unbound| Confirmed {
            group: 0,
            leader: 1,
            term: 5,
            asked_ns,
            voters: &[1, 2, 3],
            unbound,
        };
        votes.vote(0, 2, 6, 100);
        votes.vote(1, 3, 6, 100);
        assert_eq!(votes.confirmed(&confirmed(200, &[])), Ok(()));
        assert!(votes.confirmed(&confirmed(200, &[3])).is_err());
        votes.vote(0, 3, 6, 150);
        assert_eq!(votes.confirmed(&confirmed(150, &[])), Ok(()), "asked before");
        assert!(votes.confirmed(&confirmed(151, &[])).is_err());
    }
}
