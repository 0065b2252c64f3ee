//! State Machine Safety: replicas that have applied the same index have applied the same (Raft, figure 3.2).

use std::collections::BTreeMap;

use super::{Invariant, Observation, Violation};

/// The digest first seen at each applied index, and on which node.
#[derive(Default)]
pub struct StateMachineSafety {
    digests: BTreeMap<(u32, u64), (u64, u64)>,
}

impl StateMachineSafety {
    /// Equal digests prove nothing unless entries change them. One repetition is allowed: a restore advances the index without an entry.
    fn check_digest_changes(&self, group: u32, index: u64, digest: u64) -> Result<(), Violation> {
        let earlier = self.digests.range((group, 0)..(group, index)).rev().take(2);
        if earlier.filter(|(_, (seen, _))| *seen == digest).count() < 2 {
            return Ok(());
        }
        Violation::of(
            "state-machine-safety",
            format!("group {group}: the digest is {digest:016x} at applied index {index} and at two earlier indexes"),
        )
    }
}

impl Invariant for StateMachineSafety {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let Some((index, _)) = seen.applied else { return Ok(()) };
        let (digest, by) = *self
            .digests
            .entry((seen.group, index))
            .or_insert((seen.digest, seen.node));
        if digest == seen.digest {
            return self.check_digest_changes(seen.group, index, digest);
        }
        Violation::of(
            "state-machine-safety",
            format!(
                "group {} at applied index {index}: n{by} has digest {digest:016x}, n{} has {:016x}",
                seen.group, seen.node, seen.digest
            ),
        )
    }

    fn comes_back(&mut self, group: u32, index: u64) {
        self.digests.retain(|(of, at), _| *of != group || *at <= index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(node: u64, index: u64, digest: u64) -> Observation {
        Observation {
            node,
            applied: Some((index, 1)),
            digest,
            ..Observation::default()
        }
    }

    #[test]
    fn replicas_may_lag_but_agree_where_they_meet() {
        let mut invariant = StateMachineSafety::default();
        for seen in [
            applied(1, 5, 50),
            applied(2, 4, 40),
            applied(2, 5, 50),
            applied(1, 6, 60),
        ] {
            assert_eq!(invariant.observe(&seen), Ok(()));
        }
    }

    #[test]
    fn a_replica_that_went_another_way_is_caught() {
        let mut invariant = StateMachineSafety::default();
        assert_eq!(invariant.observe(&applied(1, 5, 50)), Ok(()));
        assert!(invariant.observe(&applied(3, 5, 51)).is_err());
    }

    #[test]
    fn a_constant_digest_is_a_violation() {
        let mut invariant = StateMachineSafety::default();
        for seen in [applied(1, 4, 7), applied(2, 4, 7), applied(1, 5, 7)] {
            assert_eq!(invariant.observe(&seen), Ok(()));
        }
        assert!(invariant.observe(&applied(1, 6, 7)).is_err());
    }

    #[test]
    fn a_restarted_node_that_replays_must_come_to_the_same_digest() {
        let mut invariant = StateMachineSafety::default();
        assert_eq!(invariant.observe(&applied(1, 5, 50)), Ok(()));
        assert!(
            invariant
                .observe(&Observation {
                    incarnation: 2,
                    ..applied(1, 5, 55)
                })
                .is_err()
        );
    }
}
