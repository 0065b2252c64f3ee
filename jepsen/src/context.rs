//! What the test harness knows about a run beyond its history, and the exemptions that the checkers applied.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::exemption::Exemption;
use crate::history::Event;

/// The context of [`check_in`](crate::checker::check_in). The default knows nothing about the run, which widens some exemptions.
///
/// All times are in nanoseconds of the run.
#[derive(Debug, Default)]
pub struct Context {
    first_fault_ns: Option<u64>,
    leader_changes_ns: Option<Vec<u64>>,
    /// By the id of a read.
    reads: BTreeMap<u32, ReadConditions>,
    exemptions: RefCell<BTreeMap<Exemption, u64>>,
}

/// What the faults have left intact for a read. By default nothing is known.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadConditions {
    /// The node that served it from its own replica, and a number that changes when that node restarts.
    pub process: Option<(u32, usize)>,
    /// Whether no fault can have delayed data between that replica and the client.
    pub reaches_replica: bool,
    /// The same between the leader and the client.
    pub reaches_leader: bool,
}

/// How long before or after a request a leader change can affect it: nodes learn of a new leader late, and an election takes time.
const LEADER_CHANGE_NS: u64 = 1_000_000_000;

impl Context {
    /// Adds the time of the first fault.
    #[must_use]
    pub fn with_first_fault(self, at_ns: u64) -> Self {
        Self {
            first_fault_ns: Some(at_ns),
            ..self
        }
    }

    /// Adds the times at which any group got a new leader.
    #[must_use]
    pub fn with_leader_changes(self, times_ns: impl IntoIterator<Item = u64>) -> Self {
        Self {
            leader_changes_ns: Some(times_ns.into_iter().collect()),
            ..self
        }
    }

    /// Adds the conditions of reads, by their ids in [`History::events`](crate::history::History::events). Without
    /// them, some guarantees of reads are checked only in the recovery phase.
    #[must_use]
    pub fn with_reads(self, reads: impl IntoIterator<Item = (u32, ReadConditions)>) -> Self {
        Self {
            reads: reads.into_iter().collect(),
            ..self
        }
    }

    pub(crate) fn conditions_of(&self, read: &Event) -> ReadConditions {
        self.reads.get(&read.id).copied().unwrap_or_default()
    }

    /// The number of leader changes that can affect a request in this period; `None` if they are unknown.
    pub(crate) fn leader_changes(&self, from_ns: u64, to_ns: u64) -> Option<u64> {
        let period = from_ns.saturating_sub(LEADER_CHANGE_NS)..=to_ns.saturating_add(LEADER_CHANGE_NS);
        let changes = self.leader_changes_ns.as_ref()?.iter();
        Some(changes.filter(|at_ns| period.contains(at_ns)).count() as u64)
    }

    /// Whether a period certainly had no fault, and no known leader change. `recovery_ns` is the start of the recovery phase.
    pub(crate) fn is_stable(&self, from_ns: u64, to_ns: u64, recovery_ns: Option<u64>) -> bool {
        let is_before_faults = self.first_fault_ns.is_some_and(|first_ns| to_ns < first_ns);
        let is_after_faults = recovery_ns.is_some_and(|recovery_ns| recovery_ns < from_ns);
        (is_before_faults || is_after_faults) && self.leader_changes(from_ns, to_ns).unwrap_or(0) == 0
    }

    /// How often each exemption has applied.
    #[must_use]
    pub fn exemptions(&self) -> BTreeMap<Exemption, u64> {
        self.exemptions.borrow().clone()
    }

    pub(crate) fn exempt(&self, exemption: Exemption) {
        *self.exemptions.borrow_mut().entry(exemption).or_default() += 1;
    }
}
