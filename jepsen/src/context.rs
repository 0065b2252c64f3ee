//! What the test harness knows about a run beyond its history, and the exemptions that the checkers applied.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::exemption::Exemption;

/// The context of [`check_in`](crate::verdict::check_in). The default knows nothing about the run, which widens some exemptions.
///
/// All times are in nanoseconds of the run.
#[derive(Debug, Default)]
pub struct Context {
    leader_changes_ns: Option<Vec<u64>>,
    exemptions: RefCell<BTreeMap<Exemption, u64>>,
}

/// How long before or after a request a leader change can affect it: nodes learn of a new leader late, and an election takes time.
const LEADER_CHANGE_NS: u64 = 1_000_000_000;

impl Context {
    /// Adds the times at which any group got a new leader.
    #[must_use]
    pub fn with_leader_changes(self, times_ns: impl IntoIterator<Item = u64>) -> Self {
        Self {
            leader_changes_ns: Some(times_ns.into_iter().collect()),
            ..self
        }
    }

    /// The number of leader changes that can affect a request in this period; `None` if they are unknown.
    pub(crate) fn leader_changes(&self, from_ns: u64, to_ns: u64) -> Option<u64> {
        let period = from_ns.saturating_sub(LEADER_CHANGE_NS)..=to_ns.saturating_add(LEADER_CHANGE_NS);
        let changes = self.leader_changes_ns.as_ref()?.iter();
        Some(changes.filter(|at_ns| period.contains(at_ns)).count() as u64)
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
