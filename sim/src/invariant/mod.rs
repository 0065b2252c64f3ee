//! Invariants of the replicas, one per file. A node is observed whenever its state has changed. Figures and lemmas are those of the
//! Raft dissertation.
//!
//! | invariant | meaning |
//! |---|---|
//! | [`one_leader_per_term`] | Election Safety (fig. 3.2) |
//! | [`commit_immutability`] | Log Matching and Leader Completeness (fig. 3.2): an index is committed with only one term |
//! | [`log_term_monotonicity`] | terms never decrease along a log, and the log contains the commit index (lemma A.2) |
//! | [`state_machine_safety`] | State Machine Safety (fig. 3.2): equal applied indexes have equal digests |
//! | [`raft_state_monotonicity`] | term and vote never regress; nor do the commit and applied indexes between restarts |
//! | [`mod@commit_durability`] | committed entries are on the synced disks of a majority of each voter set |
//! | [`mod@flush_durability`] | what a node considers flushed survives every crash |
//! | [`lease_safety`] | a leader serves reads only while a majority has promised to vote for no other node |
//! | [`group_time_accuracy`] | one wrong clock does not advance the time of a group |
//! | [`one_log_per_replica_id`] | a member always has the same data directory |
//! | [`mod@match_index_accuracy`] | an entry that a leader considers replicated to a member is in that member's log |
//! | [`mod@catch_up_before_promotion`] | a new replica has caught up before it votes |
//! | [`mod@release_safety`] | no voter has released its replica |
//! | [`mod@role_safety`] | an edge node has no replica, and a learner no vote |
//! | [`mod@placement_is_reached`] | replicas are where the roster, the zones and the balance require, at the end of a run |
//! | [`mod@chunk_readability`] | every replica can read every byte that its index references |
//! | [`chunk_consistency`] | however chunks are joined, they do not overlap, are counted correctly, and agree between replicas |
//! | [`at_most_one_cluster`] | at most one cluster is bootstrapped |
//! | [`mod@quarantine_safety`] | a directory is quarantined only while a quorum has its data |
//! | [`index_repair`] | a corrupt index is reported, and quarantined after one restart |
//! | [`damage_reporting`] | known damage of cold data is in the status, with its stream |
//! | [`readiness_accuracy`] | no request that some node could serve is lost to readiness |
//! | [`mod@fair_share`] | a tenant within its share of a budget is served |
//! | [`mod@garbage_collection_liveness`] | garbage is collected without a later deletion |
//! | [`stall_reporting`] | a duty that makes no progress is reported within its period |
//! | [`compaction_thresholds`] | sparse journal segments are freed, and dense ones are not copied |
//! | [`erasure_completeness`] | no disk or object contains deleted data after an erasure |
//! | [`mod@no_fork_leaks`] | failed forks leave no state behind, at the end of a run |
//! | [`mod@no_subscription_leaks`] | no watch, change or link outlives its subscription, at the end of a run |
//! | [`mod@object_reference_integrity`] | every object is referenced, and every referenced object exists, at the end of a run |
//! | [`point_in_time_restore`] | a restore to a time in the restorable period equals the state at that time |
//! | [`unowned_object`] | an ownership claim precedes the first object |
//! | [`object_grace_period`] | unreferenced objects are kept for the grace period |

pub mod at_most_one_cluster;
pub mod catch_up_before_promotion;
pub mod chunk_consistency;
pub mod chunk_readability;
pub mod commit_durability;
pub mod commit_immutability;
pub mod compaction_thresholds;
pub mod damage_reporting;
pub mod erasure_completeness;
pub mod fair_share;
pub mod flush_durability;
pub mod garbage_collection_liveness;
pub mod group_time_accuracy;
pub mod index_repair;
pub mod lease_safety;
pub mod log_term_monotonicity;
pub mod match_index_accuracy;
pub mod no_fork_leaks;
pub mod no_subscription_leaks;
pub mod object_grace_period;
pub mod object_reference_integrity;
pub mod one_leader_per_term;
pub mod one_log_per_replica_id;
pub mod placement_is_reached;
pub mod point_in_time_restore;
pub mod quarantine_safety;
pub mod raft_state_monotonicity;
pub mod readiness_accuracy;
pub mod release_safety;
pub mod role_safety;
pub mod stall_reporting;
pub mod state_machine_safety;

use std::collections::BTreeMap;
use std::fmt;

pub use at_most_one_cluster::AtMostOneCluster;
pub use catch_up_before_promotion::catch_up_before_promotion;
pub use chunk_readability::{chunk_readability, objects_are_reachable};
pub use commit_durability::{Durable, commit_durability};
pub use fair_share::fair_share;
pub use flush_durability::flush_durability;
pub use garbage_collection_liveness::garbage_collection_liveness;
pub use lease_safety::{Confirmed, LeaseSafety};
pub use match_index_accuracy::match_index_accuracy;
pub use no_fork_leaks::no_fork_leaks;
pub use no_subscription_leaks::no_subscription_leaks;
pub use object_grace_period::{ObjectGracePeriod, OfGroup, Referring};
pub use object_reference_integrity::{incomplete_backup, object_reference_integrity, unowned_object};
pub use one_log_per_replica_id::OneLogPerReplicaId;
pub use placement_is_reached::placement_is_reached;
pub use quarantine_safety::quarantine_safety;
pub use release_safety::release_safety;
pub use role_safety::role_safety;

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
    /// The name of the invariant.
    pub invariant: &'static str,
    /// What was observed.
    pub because: String,
}

impl Violation {
    /// A violation of the invariant or property with this name.
    #[must_use]
    pub fn new(invariant: &'static str, because: String) -> Self {
        Self { invariant, because }
    }
}

/// Fails with a violation of the invariant or property with this name, unless it `holds`.
pub(crate) fn ensure(holds: bool, name: &'static str, because: fmt::Arguments<'_>) -> Result<(), Violation> {
    if holds { Ok(()) } else { violated(name, because) }
}

pub(crate) fn violated<T>(name: &'static str, because: fmt::Arguments<'_>) -> Result<T, Violation> {
    Err(Violation::new(name, because.to_string()))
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
                Box::<commit_immutability::CommitImmutability>::default(),
                Box::<log_term_monotonicity::LogTermMonotonicity>::default(),
                Box::<state_machine_safety::StateMachineSafety>::default(),
                Box::<raft_state_monotonicity::RaftStateMonotonicity>::default(),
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
        self.watched.iter_mut().try_for_each(|it| it.observe(seen))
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

    /// The position of the first observation that violates an invariant.
    pub(super) fn first_violation<I: Invariant + Default>(observations: &[Observation]) -> Option<usize> {
        let mut invariant = I::default();
        observations.iter().position(|seen| invariant.observe(seen).is_err())
    }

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
