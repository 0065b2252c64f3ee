//! What the test harness knows about a run beyond its history, and the exemptions that the checkers applied.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::exemption::Exemption;

/// The context of [`check_in`](crate::verdict::check_in). The default knows nothing about the run, which widens some exemptions.
///
/// All times are in nanoseconds of the run.
#[derive(Debug, Default)]
pub struct Context {
    exemptions: RefCell<BTreeMap<Exemption, u64>>,
}

impl Context {
    /// How often each exemption has applied.
    #[must_use]
    pub fn exemptions(&self) -> BTreeMap<Exemption, u64> {
        self.exemptions.borrow().clone()
    }

    pub(crate) fn exempt(&self, exemption: Exemption) {
        *self.exemptions.borrow_mut().entry(exemption).or_default() += 1;
    }
}
