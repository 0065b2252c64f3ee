//! A fixed list of faults, such as those of a recorded failure.

use std::collections::VecDeque;
use std::time::Duration;

use rand::Rng;
use sim::fault::Fault;

use super::{Injection, Nemesis};

/// Injects each fault at its time.
#[derive(Clone, Debug)]
pub struct Schedule {
    faults: VecDeque<(Duration, Fault)>,
    now: Duration,
    is_awaited: bool,
}

impl Schedule {
    /// Times since the fault phase began, in their order.
    #[must_use]
    pub fn new(faults: impl IntoIterator<Item = (Duration, Fault)>) -> Self {
        Self {
            faults: faults.into_iter().collect(),
            now: Duration::ZERO,
            is_awaited: false,
        }
    }

    /// The same, where the fault phase lasts until its procedures are complete. A replay has its recorded length instead.
    #[must_use]
    pub fn awaited(mut self) -> Self {
        self.is_awaited = true;
        self
    }
}

impl Nemesis for Schedule {
    fn next(&mut self, _: &mut dyn Rng) -> Option<Injection> {
        let (at, fault) = self.faults.pop_front()?;
        let after = at.saturating_sub(self.now);
        self.now = self.now.max(at);
        Some(Injection { after, fault })
    }

    /// That would move all later faults, and a replay must keep their times.
    fn may_defer(&self) -> bool {
        false
    }

    fn is_finite(&self) -> bool {
        self.is_awaited
    }

    fn describe(&self) -> String {
        format!("{} at fixed times", crate::count_of(self.faults.len() as u64, "fault"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_become_waits() {
        let at = |ms| (Duration::from_millis(ms), Fault::Heal);
        let injections = crate::nemesis::first(4, Box::new(Schedule::new([at(10), at(25), at(25)])));
        let waits = Vec::from_iter(injections.iter().map(|injection| injection.after.as_millis()));
        assert_eq!(waits, [10, 15, 0]);
    }
}
