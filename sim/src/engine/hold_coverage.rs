//! Coverage of holds: the lock sites that runs reached and were held at, and the events that ended the holds.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// What the holds of one or more runs covered; see [`Options::hold_max`](super::Options::hold_max).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldCoverage {
    /// Each lock site that a task reached while it held no other lock, and how often a task was held there.
    pub sites: BTreeMap<String, u64>,
    /// Each event, and how many holds it ended.
    pub events: BTreeMap<String, u64>,
}

impl HoldCoverage {
    /// Whether no run had holds.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sites.is_empty()
    }

    /// Adds the coverage of other runs.
    pub fn add(&mut self, other: &Self) {
        for (all, more) in [(&mut self.sites, &other.sites), (&mut self.events, &other.events)] {
            for (name, times) in more {
                *all.entry(name.clone()).or_default() += times;
            }
        }
    }
}

impl fmt::Display for HoldCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holds: u64 = self.sites.values().sum();
        let held = self.sites.values().filter(|holds| **holds > 0).count();
        write!(
            f,
            "{holds} at {held} of {} lock sites reached; ended by",
            self.sites.len()
        )?;
        for (event, times) in &self.events {
            write!(f, " {times} × {event},")?;
        }
        f.write_str(" the others by the time limit")
    }
}
