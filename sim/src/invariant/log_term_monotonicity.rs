//! Log terms: terms never fall along a log, and the log reaches what is committed (Raft dissertation, lemma A.2). If
//! old entries reappear behind newer ones after a restart, a node takes its log for older than it is, and votes for
//! candidates that lack its entries.

use super::{Invariant, Observation, Violation};

/// Checks each observation by itself.
#[derive(Default)]
pub struct LogTermMonotonicity;

impl Invariant for LogTermMonotonicity {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let broken = |because: String| {
            Violation::of(
                "log-term-monotonicity",
                format!("group {} on n{}: {because}", seen.group, seen.node),
            )
        };
        if let Some((index, before, after)) = seen.term_regression {
            return broken(format!(
                "entry {index} has term {after} and follows an entry of term {before}"
            ));
        }
        let (Some((last, last_term)), Some((committed, term))) = (seen.last_log, seen.committed) else {
            return Ok(());
        };
        if last < committed || last_term < term {
            return broken(format!(
                "the log ends at entry {last} of term {last_term}, but entry {committed} of term {term} is committed"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(last: (u64, u64), committed: (u64, u64)) -> Observation {
        Observation {
            last_log: Some(last),
            committed: Some(committed),
            ..Observation::default()
        }
    }

    #[test]
    fn a_log_that_continues_after_the_committed_entry_is_valid() {
        let mut invariant = LogTermMonotonicity;
        assert_eq!(invariant.observe(&Observation::default()), Ok(()));
        assert_eq!(invariant.observe(&log((5, 2), (5, 2))), Ok(()));
        assert_eq!(invariant.observe(&log((9, 3), (5, 2))), Ok(()));
    }

    #[test]
    fn a_tail_of_an_older_term_than_the_committed_is_caught() {
        assert!(LogTermMonotonicity.observe(&log((9, 1), (5, 2))).is_err());
    }

    #[test]
    fn a_log_that_lacks_the_committed_is_caught() {
        assert!(LogTermMonotonicity.observe(&log((4, 2), (5, 2))).is_err());
    }

    #[test]
    fn a_term_that_falls_within_the_log_is_caught() {
        let seen = Observation {
            term_regression: Some((7, 3, 2)),
            ..Observation::default()
        };
        assert!(LogTermMonotonicity.observe(&seen).is_err());
    }
}
