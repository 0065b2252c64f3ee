//! Invariants between replicas, which must hold at every moment, one a file. A node is observed whenever its state has
//! changed. The properties of Raft are those of the dissertation, figure 3.2.
//!
//! | property | source | file |
//! |---|---|---|
//! | Election Safety: at most one leader in a term | fig. 3.2 | [`one_leader_per_term`] |
//! | Log Matching and Leader Completeness, seen at the commit: an index is committed with one term only | fig. 3.2 | [`committed_never_changes`] |
//! | terms grow along a log, which reaches what is committed | lemma A.2 | [`log_terms_grow`] |
//! | State Machine Safety: the same applied index, the same digest | fig. 3.2 | [`same_applied_same_digest`] |
//! | term, vote and, within one life of a process, commit and applied index never go back | ch. 3.8 | [`nothing_goes_back`] |
//! | refused and crashed forks leave nothing behind, at the end | `docs/concepts.md` | [`forks_leak_nothing`]
//! |
//! | every object in the cold store is referred to, and every reference has its object, at the end |
//! `docs/internals/testing.md` | [`cold_keeps_what_is_referred_to`] |
//! | an ownership claim is there before the first object | `docs/backup.md` | [`unowned_object`] |
//! | unreferenced objects stay in the cold store for the grace period | `docs/internals/testing.md` |
//! [`cold_stays_for_the_grace`] |
//! | committed entries are on the synced disks of a majority of each set of voters | `docs/internals/testing.md` |
//! [`committed_is_on_a_majority`] |
//! | what a node counts as flushed survives every crash | the log below it is purged | [`flushed_is_durable`] |
//! | a leader answers reads only while a majority has promised it no other vote | `docs/concepts.md` | [`leases_are_promised`] |
//! | a member has one data directory for ever | Raft assumes it | [`one_log_per_replica_id`] |
//! | what a leader counts as stored by a member is in that member's log | Raft assumes it | [`only_members_count`] |
//! | a member that replaces another has caught up before it votes | `docs/clusters.md` | [`enough_copies`] |
//! | every replica can read every byte that it refers to | `docs/clusters.md` | [`chunks_are_readable`] |
//! | at most one cluster is bootstrapped | `docs/internals/membership.md` | [`at_most_one_cluster`] |
//! | a directory is quarantined only while a quorum has its data | `docs/internals/membership.md` | [`intact_copies_are_kept`] |

pub mod at_most_one_cluster;
pub mod chunks_are_readable;
pub mod cold_keeps_what_is_referred_to;
pub mod cold_stays_for_the_grace;
pub mod committed_is_on_a_majority;
pub mod committed_never_changes;
pub mod enough_copies;
pub mod flushed_is_durable;
pub mod forks_leak_nothing;
pub mod intact_copies_are_kept;
pub mod leases_are_promised;
pub mod log_terms_grow;
pub mod nothing_goes_back;
pub mod one_leader_per_term;
pub mod one_log_per_replica_id;
pub mod only_members_count;
pub mod same_applied_same_digest;

use std::collections::BTreeMap;

pub use at_most_one_cluster::AtMostOneCluster;
pub use chunks_are_readable::{chunks_are_readable, objects_are_reachable};
pub use cold_keeps_what_is_referred_to::{cold_keeps_what_is_referred_to, incomplete_backup, unowned_object};
pub use cold_stays_for_the_grace::{ColdStaysForTheGrace, OfGroup, Referring};
pub use committed_is_on_a_majority::{Durable, committed_is_on_a_majority};
pub use enough_copies::enough_copies;
pub use flushed_is_durable::flushed_is_durable;
pub use forks_leak_nothing::forks_leak_nothing;
pub use intact_copies_are_kept::intact_copies_are_kept;
pub use leases_are_promised::{Confirmed, LeasesArePromised};
pub use one_log_per_replica_id::OneLogPerReplicaId;
pub use only_members_count::only_members_count;

/// A vote on a synced disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Ballot {
    /// In which term.
    pub term: u64,
    /// The candidate, or the leader of the term once it is known.
    pub voted_for: u64,
    /// Whether a quorum elected that one. A node that voted for a loser then records the winner.
    pub elected: bool,
}

/// The state of one replica at one time, as its node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Observation {
    /// Simulated time.
    pub at_ns: u64,
    /// Which node.
    pub node: u64,
    /// Which life of its process: counts starts.
    pub incarnation: u64,
    /// Which group.
    pub group: u32,
    /// The current term, which may be ahead of the saved one.
    pub term: u64,
    /// The vote on its synced disk.
    pub saved: Option<Ballot>,
    /// Whether it considers itself the leader of that term.
    pub leads: bool,
    /// The last entry of its log: index and term.
    pub last_log: Option<(u64, u64)>,
    /// The first entry near the end of the log with a lower term than the entry before it: index, the term before, its
    /// own term.
    pub term_regression: Option<(u64, u64, u64)>,
    /// The last entry known to be committed: index and term.
    pub committed: Option<(u64, u64)>,
    /// The last entry applied: index and term.
    pub applied: Option<(u64, u64)>,
    /// A chained digest of all entries and their results up to `applied`.
    pub digest: u64,
}

/// An invariant does not hold.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {because}")]
pub struct Violation {
    /// The property, as its file is called.
    pub invariant: &'static str,
    /// What was observed.
    pub because: String,
}

impl Violation {
    fn of<T>(invariant: &'static str, because: String) -> Result<T, Self> {
        Err(Self { invariant, because })
    }
}

/// A property of a sequence of observations.
pub trait Invariant: Send {
    /// Takes an observation.
    ///
    /// # Errors
    /// The first observation that violates it.
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation>;

    /// All nodes were lost; the observations that follow are of new ones.
    fn all_lost(&mut self) {}

    /// A group was restored up to this entry; later ones are gone.
    fn comes_back(&mut self, _group: u32, _index: u64) {}
}

/// All properties that are checked on observations.
pub struct Invariants {
    watched: Vec<Box<dyn Invariant>>,
    /// The last observation of each replica: an equal one needs no check.
    last: BTreeMap<(u64, u32), Observation>,
    observations: u64,
}

impl Default for Invariants {
    fn default() -> Self {
        Self {
            watched: vec![
                Box::<one_leader_per_term::OneLeaderPerTerm>::default(),
                Box::<committed_never_changes::CommittedNeverChanges>::default(),
                Box::<log_terms_grow::LogTermsGrow>::default(),
                Box::<same_applied_same_digest::SameAppliedSameDigest>::default(),
                Box::<nothing_goes_back::NothingGoesBack>::default(),
            ],
            last: BTreeMap::new(),
            observations: 0,
        }
    }
}

impl Invariants {
    /// Checks one observation against every property.
    ///
    /// # Errors
    /// The first violated property.
    pub fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        self.observations += 1;
        let last = self.last.entry((seen.node, seen.group)).or_default();
        let again = Observation {
            at_ns: seen.at_ns,
            ..*last
        };
        if again == *seen {
            return Ok(());
        }
        *last = *seen;
        self.watched
            .iter_mut()
            .try_for_each(|invariant| invariant.observe(seen))
    }

    /// All nodes were lost; the observations that follow are of new ones.
    pub fn all_lost(&mut self) {
        self.last.clear();
        for invariant in &mut self.watched {
            invariant.all_lost();
        }
    }

    /// A group was restored up to this entry.
    pub fn comes_back(&mut self, group: u32, index: u64) {
        self.last.clear();
        for invariant in &mut self.watched {
            invariant.comes_back(group, index);
        }
    }

    /// How many observations there were; without any, nothing was checked.
    #[must_use]
    pub fn observations(&self) -> u64 {
        self.observations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_the_loss_of_all_nodes_equal_observations_are_checked_again() {
        let leads = |node| Observation {
            node,
            incarnation: 1,
            term: 5,
            leads: true,
            ..Observation::default()
        };
        let mut invariants = Invariants::default();
        for at_ns in 0..3 {
            assert_eq!(invariants.observe(&Observation { at_ns, ..leads(1) }), Ok(()));
        }
        invariants.all_lost();
        assert_eq!(invariants.observe(&leads(1)), Ok(()));
        assert!(invariants.observe(&leads(2)).is_err());
        assert_eq!(invariants.observations(), 5);
    }
}
