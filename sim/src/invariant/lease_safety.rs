//! A leader answers reads only while a majority of the voters has promised no other node its vote.
//!
//! Else another leader may have been elected before the read began, and have acknowledged appends that the read lacks. A voter has
//! promised nothing once it has voted in a later term, or has heard no leader for so long that it would.

use std::collections::BTreeMap;

use super::Violation;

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
        match end_ns.saturating_sub(kept_ns) / 1_000_000 {
            0 => Ok(()),
            ms => Violation::of(
                "lease-safety",
                format!("group {group}: n{member} is free to vote {ms} ms before its promise ends"),
            ),
        }
    }

    /// Takes a leader that was confirmed.
    ///
    /// # Errors
    /// When no majority was bound to it as the reads asked.
    pub fn confirmed(&self, confirmed: &Confirmed<'_>) -> Result<(), Violation> {
        let Confirmed {
            group,
            leader,
            term,
            asked_ns,
            voters,
            unbound,
        } = *confirmed;
        let has_left = |voter: &&u64| {
            let mut later = self
                .votes
                .range((group, **voter, term + 1)..=(group, **voter, u64::MAX));
            unbound.contains(voter) || later.any(|(_, at_ns)| *at_ns < asked_ns)
        };
        let left: Vec<u64> = voters.iter().filter(has_left).copied().collect();
        if (voters.len() - left.len()) * 2 > voters.len() {
            return Ok(());
        }
        Violation::of(
            "lease-safety",
            format!(
                "group {group}: n{leader} served reads as the leader of term {term} without a valid lease: the voters {left:?} had voted in a later term, or were free to"
            ),
        )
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
        let confirmed = |asked_ns| Confirmed {
            group: 0,
            leader: 1,
            term: 5,
            asked_ns,
            voters: &[1, 2, 3],
            unbound: &[],
        };
        votes.vote(0, 2, 6, 100);
        votes.vote(1, 3, 6, 100);
        assert_eq!(votes.confirmed(&confirmed(200)), Ok(()));
        let unbound = &[3];
        assert!(
            votes
                .confirmed(&Confirmed {
                    unbound,
                    ..confirmed(200)
                })
                .is_err()
        );
        votes.vote(0, 3, 6, 150);
        assert_eq!(votes.confirmed(&confirmed(150)), Ok(()), "the reads had asked before");
        assert!(votes.confirmed(&confirmed(151)).is_err());
    }
}
