//! A producer's append that overtakes its predecessor waits for it, and is not rejected with a sequence gap.
//!
//! The protocol lets a server reject such an append at once, so this property is not among [`PROPERTIES`](super::PROPERTIES).

use std::collections::BTreeMap;

use crate::history::{Ending, Event, History, Refusal};
use crate::verdict::Verdict;

/// The name of the property.
pub const NAME: &str = "pipelined-append-acceptance";

/// How long an append certainly waits for its predecessor, in nanoseconds: 2 s, or half of a shorter request deadline.
const WAIT_MIN_NS: u64 = 1_000_000_000;

/// A stream, a producer id, an epoch and a sequence number.
type Key<'a> = (&'a str, &'a str, u64, u64);

/// The requests for each append of each producer, in the order of their beginnings.
pub(super) struct Attempts<'a>(BTreeMap<Key<'a>, Vec<&'a Event>>);

impl<'a> Attempts<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut attempts: BTreeMap<Key<'a>, Vec<&Event>> = BTreeMap::new();
        for event in &history.events {
            if let Some(producer) = event.producer() {
                let key = (&*event.stream, &*producer.id, producer.epoch, producer.seq);
                attempts.entry(key).or_default().push(event);
            }
        }
        Self(attempts)
    }

    /// The requests for the predecessor of an append.
    fn of_predecessor(&self, event: &'a Event) -> Option<&[&'a Event]> {
        let producer = event.producer()?;
        let seq = producer.seq.checked_sub(1)?;
        let attempts = self.0.get(&(&*event.stream, &*producer.id, producer.epoch, seq));
        attempts.map(Vec::as_slice)
    }

    /// For how long after its beginning a request may have had to wait for its predecessor, in nanoseconds. `None` if the predecessor was
    /// not sent, or its attempt at that time failed.
    pub(super) fn wait_ns(&self, event: &'a Event) -> Option<u64> {
        if event.producer().is_none_or(|producer| producer.seq == 0) {
            return Some(0);
        }
        let mut attempts = self.of_predecessor(event)?.iter();
        let attempt = attempts.find(|attempt| attempt.is_done() || !attempt.precedes(event))?;
        let acknowledged = attempt.returned.filter(|_| attempt.is_done())?;
        Some(acknowledged.ns.saturating_sub(event.invoked.ns))
    }
}

/// Checks the appends during which the leader did not change, and whose predecessor was sent only once: a leader that has proposed an
/// earlier attempt does not wait for another.
#[must_use]
pub fn check(history: &History, has_stable_leader: impl Fn(&Event) -> bool) -> Verdict {
    let attempts = Attempts::of(history);
    for event in &history.events {
        if let Ending::Refused(refusal @ (Refusal::Gap { .. } | Refusal::MustStartAtZero)) = &event.ending
            && let Some(producer) = event.producer()
            && let Some(wait_ns) = attempts.wait_ns(event).filter(|wait_ns| *wait_ns < WAIT_MIN_NS)
            && attempts.of_predecessor(event).is_some_and(|sent| sent.len() == 1)
            && has_stable_leader(event)
            && history.stream(&event.stream).lives_once
        {
            let (stream, wait_ms) = (&event.stream, wait_ns / 1_000_000);
            let because = format!(
                "{stream}: {producer} was rejected, although its predecessor was acknowledged within {wait_ms} ms: {refusal}"
            );
            return Verdict::violated(NAME, because, [event.id]);
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, producing};

    /// Sequence number 1 is rejected, and then the predecessor is sent.
    fn rejected(predecessor: impl FnOnce(&mut HistoryBuilder) -> &mut HistoryBuilder) -> History {
        let mut run = HistoryBuilder::new();
        run.create().refused(producing(2, 1, 1), Refusal::MustStartAtZero);
        predecessor(&mut run).history()
    }

    #[test]
    fn a_rejection_is_found_if_the_predecessor_arrived_in_time() {
        let history = rejected(|run| run.pass(20).stores(producing(1, 1, 0)));
        let verdict = check(&history, |_| true);
        assert!(matches!(verdict, Verdict::Violated { operations, .. } if operations == [1]));
        assert_eq!(check(&history, |_| false), Verdict::Holds);
    }

    #[test]
    fn a_rejection_is_valid_if_the_predecessor_is_missing_late_or_failed() {
        let first = || producing(1, 1, 0);
        for history in [
            rejected(|run| run),
            rejected(|run| run.pass(2000).stores(first())),
            rejected(|run| run.refused(first(), Refusal::NotSent).stores(first())),
        ] {
            assert_eq!(check(&history, |_| true), Verdict::Holds);
        }
    }
}
