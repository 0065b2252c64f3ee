//! Election Safety: at most one leader can be elected in a given term (Raft, figure 3.2).

use std::collections::BTreeMap;

use super::{Invariant, Observation, Violation, ensure};

/// The leader of each group and term.
#[derive(Default)]
pub struct OneLeaderPerTerm {
    leaders: BTreeMap<(u32, u64), u64>,
}

impl Invariant for OneLeaderPerTerm {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        if !seen.leads {
            return Ok(());
        }
        let Observation { group, term, node, .. } = *seen;
        let first = *self.leaders.entry((group, term)).or_insert(node);
        let because = format_args!("group {group} has two leaders in term {term}: n{first} and n{node}");
        ensure(first == node, "one-leader-per-term", because)
    }

    fn all_lost(&mut self) {
        // Leaders that left nothing in a backup are forgotten.
        self.leaders.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::tests::first_violation;

    fn leads(node: u64, term: u64) -> Observation {
        Observation {
            node,
            term,
            leads: true,
            ..Observation::default()
        }
    }

    #[test]
    fn two_leaders_of_a_group_in_one_term_are_caught_even_long_apart() {
        let check = first_violation::<OneLeaderPerTerm>;
        assert_eq!(check(&[leads(1, 1), leads(1, 1), leads(2, 2), leads(1, 3)]), None);
        assert_eq!(check(&[leads(1, 1), leads(2, 2), leads(2, 1)]), Some(2));
        let mut of_other_group = leads(2, 1);
        of_other_group.group = 1;
        assert_eq!(check(&[leads(1, 1), of_other_group]), None);
    }
}
