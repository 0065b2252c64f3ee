//! Leftovers of requests that crashed or gave up: the leader of a group finishes them once they have been there for a while.
//!
//! This node alone measures their age, from when it first saw them: a wrong clock or a new leader can do no more than delay it.

use std::{collections::BTreeMap, time::Duration};

use net::rt::Instant;

/// Since when items have been seen, round after round.
pub struct Leftovers<K> {
    before: BTreeMap<K, Instant>,
    seen: BTreeMap<K, Instant>,
}

impl<K> Default for Leftovers<K> {
    fn default() -> Self {
        Self {
            before: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }
}

impl<K: Ord> Leftovers<K> {
    /// Begins a round. Items that were not seen in the last one are forgotten.
    pub fn next_round(&mut self) {
        self.before = std::mem::take(&mut self.seen);
    }

    /// How long an item has been seen, this round included.
    pub fn age(&mut self, item: K) -> Duration {
        let since = self.before.get(&item).copied().unwrap_or_else(Instant::now);
        self.seen.entry(item).or_insert(since).elapsed()
    }
}

#[cfg(test)]
mod tests {
    use net::rt;

    use super::*;

    #[test]
    fn an_item_ages_as_long_as_every_round_sees_it() {
        net_testkit::run(async {
            let mut leftovers = Leftovers::default();
            for item in [1, 2] {
                assert!(leftovers.age(item) < Duration::from_millis(5), "it is new");
            }
            rt::sleep(Duration::from_millis(20)).await;
            leftovers.next_round();
            assert!(leftovers.age(1) >= Duration::from_millis(20));
            leftovers.next_round();
            assert!(leftovers.age(1) >= Duration::from_millis(20));
            assert!(leftovers.age(2) < Duration::from_millis(5), "it was gone for a round");
        });
    }
}
