//! Stalls: long suspensions where a task takes a lock again, which is where it may rely on what it saw the first time.
//!
//! In each run only some of these places stall. All else goes on at full speed, so much can happen in the gap.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{Rng, RngExt};

use super::nanos;

/// The share of places that stall in a run.
const SLOW_PLACES: f64 = 0.25;

/// After a stall, its place is passed for so many times as long, or a busy one would bring its node to a halt.
const REST_FACTOR: u64 = 4;

/// Stalls are drawn from so many halvings of the longest.
const HALVINGS: u32 = 5;

/// Later repetitions in one poll, as in a loop, are the same place.
const REPETITIONS_MAX: usize = 6;

/// The name of a task, the type in the lock, and how often the task has taken such a lock in this poll.
type Place = (&'static str, &'static str, usize);

/// The places of a run: from when each stalls again, in nanoseconds; `None` if it never does.
#[derive(Default)]
pub(super) struct Stalls(BTreeMap<Place, Option<u64>>);

/// The types in the locks that a task has taken in its present poll, and how often.
#[derive(Default)]
pub(super) struct TakenLocks(Vec<(&'static str, usize)>);

impl TakenLocks {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds one, and returns the place if it is a repetition.
    pub(super) fn add(&mut self, task: &'static str, lock: &'static str) -> Option<Place> {
        let Some((_, times)) = self.0.iter_mut().find(|(taken, _)| *taken == lock) else {
            self.0.push((lock, 1));
            return None;
        };
        *times += 1;
        Some((task, lock, REPETITIONS_MAX.min(*times)))
    }
}

impl Stalls {
    /// Until when a task stalls at this place, if it does.
    pub(super) fn until(&mut self, place: Place, now_ns: u64, longest: Duration, rng: &mut impl Rng) -> Option<u64> {
        let next = self
            .0
            .entry(place)
            .or_insert_with(|| rng.random_bool(SLOW_PLACES).then_some(0));
        let next = next.as_mut().filter(|next| **next <= now_ns && rng.random_bool(0.5))?;
        let stall = nanos(longest) >> rng.random_range(0..HALVINGS);
        *next = now_ns + stall * REST_FACTOR;
        Some(now_ns + stall)
    }
}
