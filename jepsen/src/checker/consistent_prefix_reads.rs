//! A local read (`consistency=local`) returns a prefix of the stream, which may be stale.
//!
//! A later local read may return less than an earlier one if it asks another node, or the same one after a crash. What
//! one process returns from its replica only grows, whatever fails elsewhere. In the recovery phase no node crashes.

use std::collections::BTreeMap;

use super::sessions::{Session, sessions};
use crate::context::Context;
use crate::history::{Event, History, node_name};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("consistent-prefix-reads", check);

fn check(history: &History) -> Verdict {
    check_in(history, &Context::default())
}

pub(super) fn check_in(history: &History, context: &Context) -> Verdict {
    let node_in_recovery = |event: &Event| (event.invoked.order > history.calm_from?).then_some(event.node);
    let streams = history.by_stream();
    let verdicts = streams.iter().filter(|part| part.lives_once).flat_map(|part| {
        let sessions = sessions(part);
        [
            are_prefixes(part.stream, &sessions),
            never_shrink(part.stream, &sessions, node_in_recovery),
            never_shrink(part.stream, &sessions, |event| context.conditions_of(event).process),
        ]
    });
    Verdict::first_failure(verdicts)
}

/// Local reads return prefixes of the longest read.
fn are_prefixes(stream: &str, sessions: &[Session<'_>]) -> Verdict {
    let (local, whole): (Vec<_>, Vec<_>) = sessions.iter().partition(|session| session.local);
    let whole = whole.into_iter().max_by_key(|session| session.tags.len());
    for local in local.into_iter().filter(|session| !session.tags.is_empty()) {
        let Some(whole) = whole else {
            return Verdict::unknown(format!(
                "{stream}: no linearizable read is available to compare local reads with"
            ));
        };
        for (place, ((seen, event), (tag, other))) in local.tags.iter().zip(&whole.tags).enumerate() {
            if seen != tag {
                let node = node_name(event.node);
                let because = format!(
                    "{stream}: local read {event} on {node} returned {seen} at position {place}, expected {tag}"
                );
                return PROPERTY.violated(because, [event.id, other.id]);
            }
        }
        if let Some((extra, event)) = local.tags.get(whole.tags.len())
            && whole.reached_tail.is_some_and(|(last, _)| event.precedes(last))
        {
            let node = node_name(event.node);
            let because = format!(
                "{stream}: local read {event} on {node} returned {extra}, which is missing from a later read to the tail"
            );
            return PROPERTY.violated(because, [event.id]);
        }
    }
    Verdict::Holds
}

/// What one process returns of a stream never shrinks.
fn never_shrink<P: Ord>(stream: &str, sessions: &[Session<'_>], process_of: impl Fn(&Event) -> Option<P>) -> Verdict {
    // For each process the reads to the tail, with the number of records that the session had then.
    let mut reads: BTreeMap<P, Vec<(&Event, usize)>> = BTreeMap::new();
    let local = sessions.iter().filter(|session| session.local);
    for (event, records) in local.filter_map(|session| session.reached_tail) {
        if let Some(process) = process_of(event) {
            reads.entry(process).or_default().push((event, records));
        }
    }
    for begun in reads.values_mut() {
        let mut ended = begun.clone();
        begun.sort_by_key(|(event, _)| event.invoked.order);
        ended.sort_by_key(|(event, _)| event.returned_order());
        let mut ended = ended.into_iter().peekable();
        let mut most: Option<(&Event, usize)> = None;
        for &(event, records) in &*begun {
            while let Some(before) = ended.next_if(|(before, _)| before.precedes(event)) {
                most = most.filter(|(_, most)| *most >= before.1).or(Some(before));
            }
            if let Some((before, more)) = most.filter(|(_, more)| *more > records) {
                let node = node_name(event.node);
                let because = format!(
                    "{stream}: local reads on {node} regressed from {more} records (read {before}) to {records} (read {event})"
                );
                return PROPERTY.violated(because, [before.id, event.id]);
            }
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, new_log, returned};
    use crate::context::ReadConditions;

    fn two_records() -> HistoryBuilder {
        let mut run = new_log();
        run.stored(1).stored(2);
        run
    }

    #[test]
    fn an_old_prefix_is_valid() {
        let mut run = two_records();
        run.reads_locally(&[]).reads_locally(&[1]).reads_locally(&[]);
        run.reads(&[1, 2]).satisfies(check);
    }

    #[test]
    fn a_read_that_is_no_prefix_is_found() {
        for seen in [&[2][..], &[2, 1], &[1, 3]] {
            let mut run = two_records();
            run.unknown(3).reads_locally(seen).reads(&[1, 2, 3]).violates(check);
        }
        // An uncommitted record vanishes.
        let mut run = new_log();
        run.stored(1).unknown(2).reads_locally(&[1, 2]);
        run.reads(&[1]).violates(check);
    }

    #[test]
    fn a_node_may_return_less_in_the_fault_phase_only() {
        for (run, is_valid) in [(&mut two_records(), true), (two_records().begin_recovery(), false)] {
            run.reads_locally(&[1]).reads_locally(&[1, 2]).reads_locally(&[1]);
            run.reads(&[1, 2]).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn during_faults_a_node_may_return_less_only_after_a_restart() {
        let mut run = two_records();
        let first = run.begin_local_read();
        let second = run.end(first, returned(&[1, 2])).begin_local_read();
        run.end(second, returned(&[1])).reads(&[1, 2]);
        let after = |restarts| ReadConditions {
            process: Some((1, restarts)),
            ..ReadConditions::default()
        };
        for restarts in [0, 1] {
            let context = Context::default().with_reads([(first, after(0)), (second, after(restarts))]);
            run.satisfies_if(|history| check_in(history, &context), restarts > 0);
        }
    }

    #[test]
    fn of_two_concurrent_local_reads_either_may_return_more() {
        let mut run = two_records();
        let (one, other) = (run.begin_recovery().begin_local_read(), run.begin_local_read());
        run.end(one, returned(&[1, 2])).end(other, returned(&[1]));
        run.reads(&[1, 2]).satisfies(check);
    }
}
