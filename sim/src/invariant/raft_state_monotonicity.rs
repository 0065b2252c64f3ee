//! Monotonic state: the saved term never goes back, and a saved vote never changes within its term (Raft, 3.8); within
//! one incarnation, term, commit and applied index never go back. Unsaved terms, commit and applied index may be lower
//! after a restart.

use std::collections::BTreeMap;

use super::{Invariant, Observation, Violation};

/// The last observation of each replica.
#[derive(Default)]
pub struct RaftStateMonotonicity {
    last: BTreeMap<(u32, u64), Observation>,
}

impl Invariant for RaftStateMonotonicity {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let Some(before) = self.last.insert((seen.group, seen.node), *seen) else {
            return Ok(());
        };
        let broken = |because: String| {
            Violation::of(
                "raft-state-monotonicity",
                format!("group {} on n{}: {because}", seen.group, seen.node),
            )
        };
        if let Some(before) = before.saved {
            let Some(saved) = seen.saved else {
                return broken(format!("the persisted vote of term {} was lost", before.term));
            };
            if saved.term < before.term {
                return broken(format!(
                    "the persisted term decreased from {} to {}",
                    before.term, saved.term
                ));
            }
            // A vote for a loser may be replaced by the name of the winner, but not by another vote.
            let learned = saved.elected && !before.elected;
            if saved.term == before.term && saved.voted_for != before.voted_for && !learned {
                return broken(format!(
                    "in term {} the vote changed from n{} to n{}",
                    saved.term, before.voted_for, saved.voted_for
                ));
            }
        }
        if seen.incarnation == before.incarnation {
            if seen.term < before.term {
                return broken(format!("the term decreased from {} to {}", before.term, seen.term));
            }
            if seen.committed < before.committed {
                return broken(format!(
                    "the commit index decreased from {:?} to {:?}",
                    before.committed, seen.committed
                ));
            }
            if seen.applied < before.applied {
                return broken(format!(
                    "the applied index decreased from {:?} to {:?}",
                    before.applied, seen.applied
                ));
            }
        }
        Ok(())
    }

    fn all_lost(&mut self) {
        self.last.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::super::Ballot;
    use super::*;

    fn at(incarnation: u64, term: u64, voted_for: u64, committed: u64) -> Observation {
        let saved = Ballot {
            term,
            voted_for,
            elected: false,
        };
        Observation {
            node: 1,
            incarnation,
            term,
            saved: Some(saved),
            committed: Some((committed, term)),
            ..Observation::default()
        }
    }

    fn check(observations: &[Observation]) -> Result<(), Violation> {
        let mut invariant = RaftStateMonotonicity::default();
        observations.iter().try_for_each(|seen| invariant.observe(seen))
    }

    #[test]
    fn terms_rise_and_votes_are_cast_once() {
        assert_eq!(check(&[at(1, 1, 2, 1), at(1, 1, 2, 2), at(1, 2, 1, 2)]), Ok(()));
    }

    #[test]
    fn a_restart_may_forget_how_far_was_committed() {
        assert_eq!(check(&[at(1, 1, 1, 9), at(2, 1, 1, 3)]), Ok(()));
    }

    #[test]
    fn a_restart_may_forget_a_term_that_was_never_saved() {
        let ahead = Observation {
            term: 2,
            ..at(1, 1, 1, 1)
        };
        assert_eq!(check(&[ahead, at(2, 1, 1, 1)]), Ok(()));
        assert!(
            check(&[ahead, at(1, 1, 1, 1)]).is_err(),
            "but not within an incarnation"
        );
    }

    #[test]
    fn a_restart_that_forgets_its_term_is_caught() {
        assert!(check(&[at(1, 5, 1, 1), at(2, 4, 1, 1)]).is_err());
        let nothing = Observation {
            saved: None,
            ..at(2, 5, 1, 1)
        };
        assert!(check(&[at(1, 5, 1, 1), nothing]).is_err());
    }

    #[test]
    fn a_restart_that_votes_again_in_the_same_term_is_caught() {
        assert!(check(&[at(1, 5, 1, 1), at(2, 5, 2, 1)]).is_err());
    }

    #[test]
    fn a_vote_for_a_loser_may_become_the_winner_but_not_the_reverse() {
        let elected = |voted_for| {
            let mut seen = at(1, 5, voted_for, 1);
            seen.saved = seen.saved.map(|saved| Ballot { elected: true, ..saved });
            seen
        };
        assert_eq!(check(&[at(1, 5, 1, 1), elected(2), elected(2)]), Ok(()));
        assert!(check(&[elected(2), elected(1)]).is_err());
        assert!(check(&[elected(2), at(1, 5, 1, 1)]).is_err());
    }

    #[test]
    fn a_commit_that_goes_back_within_an_incarnation_is_caught() {
        assert!(check(&[at(1, 5, 1, 4), at(1, 5, 1, 3)]).is_err());
    }
}
