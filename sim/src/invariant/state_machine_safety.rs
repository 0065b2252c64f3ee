//! State Machine Safety: replicas that have applied the same index have applied the same (Raft, figure 3.2).

use std::collections::BTreeMap;

use super::{Invariant, Observation, Violation, ensure};

const NAME: &str = "state-machine-safety";

/// The digest first seen at each applied index, and on which node.
#[derive(Default)]
pub struct StateMachineSafety {
    digests: BTreeMap<(u32, u64), (u64, u64)>,
}

impl Invariant for StateMachineSafety {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let Some((index, _)) = seen.applied else { return Ok(()) };
        let (group, node, digest) = (seen.group, seen.node, seen.digest);
        let (first, by) = *self.digests.entry((group, index)).or_insert((digest, node));
        let because = format_args!(
            "group {group} at applied index {index}: n{by} has digest {first:016x}, n{node} has {digest:016x}"
        );
        ensure(first == digest, NAME, because)?;
        // Equal digests prove nothing unless entries change them. One repetition is allowed: a restore advances the
        // index without an entry.
        let earlier = self.digests.range((group, 0)..(group, index)).rev().take(2);
        let repetitions = earlier.filter(|(_, (seen, _))| *seen == digest).count();
        let because = format_args!(
            "group {group}: the digest is {digest:016x} at applied index {index} and at two earlier indexes"
        );
        ensure(repetitions < 2, NAME, because)
    }

    fn comes_back(&mut self, group: u32, index: u64) {
        self.digests.retain(|(of, at), _| *of != group || *at <= index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::tests::first_violation;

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
        let (check, first) = (first_violation::<StateMachineSafety>, applied(1, 5, 50));
        let lagging = [first, applied(2, 4, 40), applied(2, 5, 50), applied(1, 6, 60)];
        assert_eq!(check(&lagging), None);
        assert_eq!(check(&[first, applied(3, 5, 51)]), Some(1));
        let mut replayed = applied(1, 5, 55);
        replayed.incarnation = 2;
        assert_eq!(check(&[first, replayed]), Some(1));
    }

    #[test]
    fn a_constant_digest_is_a_violation() {
        let constant = [applied(1, 4, 7), applied(2, 4, 7), applied(1, 5, 7), applied(1, 6, 7)];
        assert_eq!(first_violation::<StateMachineSafety>(&constant), Some(3));
    }
}
