//! Log terms: terms never fall along a log, and the log reaches what is committed (Raft dissertation, lemma A.2). If
//! old entries reappear behind newer ones after a restart, a node takes its log for older than it is, and votes for
//! candidates that lack its entries.

use super::{Invariant, Observation, Violation, ensure, violated};

const NAME: &str = "log-term-monotonicity";

/// Checks each observation by itself.
#[derive(Default)]
pub struct LogTermMonotonicity;

impl Invariant for LogTermMonotonicity {
    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let replica = format_args!("group {} on n{}", seen.group, seen.node);
        if let Some((index, before, after)) = seen.term_regression {
            let because =
                format_args!("{replica}: entry {index} has term {after} and follows an entry of term {before}");
            return violated(NAME, because);
        }
        let (Some((last, last_term)), Some((committed, term))) = (seen.last_log, seen.committed) else {
            return Ok(());
        };
        let because = format_args!(
            "{replica}: the log ends at entry {last} of term {last_term}, but entry {committed} of term {term} is committed"
        );
        ensure(last >= committed && last_term >= term, NAME, because)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_contains_the_committed_entry_and_its_terms_never_fall() {
        // The last entry, the committed one, and a regression within the log.
        for (last_log, committed, term_regression, holds) in [
            (None, None, None, true),
            (Some((5, 2)), Some((5, 2)), None, true),
            (Some((9, 3)), Some((5, 2)), None, true),
            (Some((9, 1)), Some((5, 2)), None, false),
            (Some((4, 2)), Some((5, 2)), None, false),
            (None, None, Some((7, 3, 2)), false),
        ] {
            let seen = Observation {
                last_log,
                committed,
                term_regression,
                ..Observation::default()
            };
            assert_eq!(LogTermMonotonicity.observe(&seen).is_ok(), holds, "{seen:?}");
        }
    }
}
