//! Monotonic state: the saved term never goes back, and a saved vote never changes within its term (Raft, 3.8); within
//! one incarnation, term, commit and applied index never go back. Unsaved terms, commit and applied index may be lower
//! after a restart.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Debug};

use super::{Invariant, Observation, Violation, ensure};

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
        let check = |holds, what: Arguments<'_>| {
            let because = format_args!("group {} on n{}: {what}", seen.group, seen.node);
            ensure(holds, "raft-state-monotonicity", because)
        };
        let grows = |what, from: &dyn Debug, to: &dyn Debug, holds| {
            check(holds, format_args!("the {what} decreased from {from:?} to {to:?}"))
        };
        if let Some(before) = before.saved {
            let (term, from) = (before.term, before.voted_for);
            let Some(saved) = seen.saved else {
                return check(false, format_args!("the persisted vote of term {term} was lost"));
            };
            grows("persisted term", &term, &saved.term, term <= saved.term)?;
            // A vote for a loser may be replaced by the name of the winner, but not by another vote.
            let (learned, to) = (saved.elected && !before.elected, saved.voted_for);
            let because = format_args!("in term {term} the vote changed from n{from} to n{to}");
            check(saved.term > term || to == from || learned, because)?;
        }
        if seen.incarnation == before.incarnation {
            grows("term", &before.term, &seen.term, before.term <= seen.term)?;
            for (what, from, to) in [
                ("commit index", before.committed, seen.committed),
                ("applied index", before.applied, seen.applied),
            ] {
                grows(what, &from, &to, from <= to)?;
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
    use super::*;
    use crate::invariant::{Ballot, tests::first_violation};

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

    fn holds(observations: &[Observation]) -> bool {
        first_violation::<RaftStateMonotonicity>(observations).is_none()
    }

    #[test]
    fn terms_and_commits_rise_within_an_incarnation() {
        assert!(holds(&[at(1, 1, 2, 1), at(1, 1, 2, 2), at(1, 2, 1, 2)]));
        assert!(!holds(&[at(1, 5, 1, 4), at(1, 5, 1, 3)]));
    }

    #[test]
    fn a_restart_may_forget_only_what_was_never_saved() {
        let (mut ahead, mut without_vote) = (at(1, 1, 1, 1), at(2, 5, 1, 1));
        (ahead.term, without_vote.saved) = (2, None);
        assert!(holds(&[at(1, 1, 1, 9), at(2, 1, 1, 3)]), "the commit index");
        assert!(holds(&[ahead, at(2, 1, 1, 1)]), "an unsaved term");
        assert!(!holds(&[ahead, at(1, 1, 1, 1)]), "but not within an incarnation");
        assert!(!holds(&[at(1, 5, 1, 1), at(2, 4, 1, 1)]), "a saved term");
        assert!(!holds(&[at(1, 5, 1, 1), without_vote]));
        assert!(!holds(&[at(1, 5, 1, 1), at(2, 5, 2, 1)]), "a second vote");
    }

    #[test]
    fn a_vote_for_a_loser_may_become_the_winner_but_not_the_reverse() {
        let elected = |voted_for| {
            let mut seen = at(1, 5, voted_for, 1);
            seen.saved = seen.saved.map(|saved| Ballot { elected: true, ..saved });
            seen
        };
        assert!(holds(&[at(1, 5, 1, 1), elected(2), elected(2)]));
        assert!(!holds(&[elected(2), elected(1)]));
        assert!(!holds(&[elected(2), at(1, 5, 1, 1)]));
    }
}
