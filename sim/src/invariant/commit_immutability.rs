//! Committed entries are final: an index, once committed, has the same term on every node for ever. That is Log
//! Matching and Leader Completeness (Raft, figure 3.2) as seen from outside: two logs that agree in index and term at a
//! committed entry agree in everything before it.

use std::collections::BTreeMap;

use super::{Invariant, Observation, Violation, ensure};

/// The term with which each index was first seen committed, and on which node.
#[derive(Default)]
pub struct CommitImmutability {
    terms: BTreeMap<(u32, u64), (u64, u64)>,
}

impl Invariant for CommitImmutability {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let Observation { group, node, .. } = *seen;
        for (index, term) in [seen.committed, seen.applied].into_iter().flatten() {
            let (first, by) = *self.terms.entry((group, index)).or_insert((term, node));
            let because = format_args!(
                "group {group}: index {index} was committed with term {first} on n{by} and with term {term} on n{node}"
            );
            ensure(first == term, "commit-immutability", because)?;
        }
        Ok(())
    }

    fn comes_back(&mut self, group: u32, index: u64) {
        self.terms.retain(|(of, at), _| *of != group || *at <= index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::tests::first_violation;

    fn committed(node: u64, index: u64, term: u64) -> Observation {
        Observation {
            node,
            committed: Some((index, term)),
            ..Observation::default()
        }
    }

    #[test]
    fn an_index_that_was_committed_or_applied_keeps_its_term() {
        let (check, first) = (first_violation::<CommitImmutability>, committed(1, 5, 2));
        let one_after_the_other = [first, committed(2, 5, 2), committed(3, 4, 2), committed(1, 6, 3)];
        assert_eq!(check(&one_after_the_other), None);
        assert_eq!(check(&[first, committed(2, 5, 3)]), Some(1));
        let mut applied = committed(2, 5, 1);
        applied.applied = applied.committed.take();
        assert_eq!(check(&[first, applied]), Some(1));
    }
}
