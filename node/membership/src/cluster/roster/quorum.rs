//! Quorum arithmetic. A group has one set of voters, or two in a joint configuration, and needs a majority of each.

use std::collections::BTreeSet;

use node_model::ids::MemberId;

/// How many more of the `available` members may fail before the quorum is lost. `None`: they are no quorum.
pub fn tolerated_failures(voters: &[BTreeSet<MemberId>], available: &BTreeSet<MemberId>) -> Option<usize> {
    let spare = |set: &BTreeSet<MemberId>| set.intersection(available).count().checked_sub(set.len() / 2 + 1);
    voters.iter().map(spare).min().flatten()
}

/// Whether these members are a quorum.
pub fn has_quorum(voters: &[BTreeSet<MemberId>], members: &BTreeSet<MemberId>) -> bool {
    tolerated_failures(voters, members).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_set_of_voters_needs_a_majority() {
        let set = |members: &[u64]| members.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        let table = [
            (vec![], set(&[1]), None),
            (vec![set(&[1])], set(&[1]), Some(0)),
            (vec![set(&[1, 2])], set(&[1, 2]), Some(0)),
            (vec![set(&[1, 2])], set(&[1]), None),
            (vec![set(&[1, 2, 3])], set(&[1, 2, 3, 4, 5]), Some(1)),
            (vec![set(&[1, 2, 3])], set(&[1, 4, 5]), None),
            (vec![set(&[1, 2, 3, 4])], set(&[1, 2, 3, 4]), Some(1)),
            (vec![set(&[1, 2, 3, 4, 5])], set(&[1, 2, 3, 4, 5]), Some(2)),
            (vec![set(&[1, 2, 3]), set(&[1, 2, 13])], set(&[1, 2, 13]), Some(0)),
            (vec![set(&[1, 2, 3]), set(&[1, 2, 13])], set(&[1, 13]), None),
        ];
        for (voters, available, expected) in table {
            assert_eq!(
                tolerated_failures(&voters, &available),
                expected,
                "{voters:?} {available:?}"
            );
        }
    }
}
