//! Every append that was acknowledged after its link was confirmed, and still exists, is acknowledged by a worker by the end of the run.
//! No claim is rejected with `NO_PENDING_WORK` while such an append is pending.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::links::{links, removes_link, requests_link};
use super::maxima::Maxima;
use super::subjects::by_subject;
use crate::subscriptions::history::{Event, History, Op, Outcome, RECORD_LEN};
use crate::subscriptions::names::is_poison;

/// A record that exists at the end of the run, and that a subscription must hand to a worker.
pub(super) struct FinalRecord<'a> {
    pub(super) subscription: &'a str,
    pub(super) append: &'a Event,
    /// Whether the final cursor is after it.
    pub(super) is_passed: bool,
    /// Whether a worker has read it, and has sent an ack that may have been applied.
    pub(super) is_processed: bool,
}

pub(super) fn check(history: &History) -> Result<(), String> {
    for link in links(history) {
        let appends = link.subscribed_appends();
        let appends = Maxima::new(appends.map(|(end, append)| (append.returned, end, append)));
        let acks = link.possible_acks();
        for claim in &link.idle_claims {
            if let Some((end, append)) = appends.before(claim.invoked.order)
                && acks.before(claim.returned).is_none_or(|(offset, _)| offset < end)
            {
                return Err(format!(
                    "{link}: {claim} found no pending work, but no worker had acknowledged {append}"
                ));
            }
        }
    }
    check_final_state(history)
}

pub(super) fn check_final_state(history: &History) -> Result<(), String> {
    let records = final_records(history)?;
    match records.iter().find(|record| !record.is_passed || !record.is_processed) {
        Some(record) if record.is_processed => Err(format!("{record}: it is still pending at the end of the run")),
        Some(record) => Err(format!("{record}: no worker acknowledged it")),
        None => Ok(()),
    }
}

/// The records of all links that are confirmed in the last era, and never removed.
///
/// # Errors
/// If the streams or the cursors could not be read at the end.
pub(super) fn final_records(history: &History) -> Result<Vec<FinalRecord<'_>>, String> {
    let last_era = history.eras().pop().unwrap_or_default();
    let appends = history.events.iter().filter_map(|event| match event.op {
        Op::Append { record } if event.is_done() => Some((record, event)),
        _ => None,
    });
    let appends: BTreeMap<u64, &Event> = appends.collect();
    let all = by_subject(&history.events);
    let mut final_records = Vec::new();
    for (subscription, recent) in by_subject(last_era.iter().copied()) {
        let ever = &all[subscription];
        if !recent.iter().any(|event| is_subscribe(event) && event.is_done())
            || ever.iter().any(|event| event.op == Op::Unsubscribe)
        {
            continue;
        }
        let contents = last_era.iter().rev().find_map(|event| match &event.outcome {
            Outcome::Contents(contents) => Some(contents),
            _ => None,
        });
        let contents = contents.ok_or("the streams could not be read at the end of the run")?;
        let cursors = recent.iter().rev().find_map(|event| match &event.outcome {
            Outcome::Cursors(cursors) => Some(cursors),
            _ => None,
        });
        let cursors = cursors.ok_or_else(|| format!("{subscription} could not be read at the end of the run"))?;
        let acks = ever.iter().filter(|event| event.may_take_effect());
        let acks = acks.flat_map(|event| event.acks());
        let processed: BTreeSet<u64> = acks.flat_map(|ack| ack.records.iter().copied()).collect();
        // A rollback may undo an added link, but not a link of the subscription's configuration.
        let has_survived = !may_be_recreated(history, ever);
        let surviving = ever.iter().filter(|event| has_survived && is_subscribe(event));
        let requests: Vec<&Event> = surviving
            .chain(&recent)
            .copied()
            .filter(|event| event.is_done())
            .collect();
        for (stream, records) in contents {
            let confirmations = requests.iter().filter(|event| requests_link(event, stream));
            let confirmed = confirmations.map(|event| event.returned).min().unwrap_or(u64::MAX);
            if is_poison(subscription, stream) || ever.iter().any(|event| removes_link(event, stream)) {
                continue;
            }
            for (count, record) in (1_u64..).zip(records) {
                if let Some(&append) = appends.get(record).filter(|append| append.invoked.order > confirmed) {
                    final_records.push(FinalRecord {
                        subscription,
                        append,
                        is_passed: cursors.get(stream).is_some_and(|cursor| *cursor >= count * RECORD_LEN),
                        is_processed: processed.contains(record),
                    });
                }
            }
        }
    }
    Ok(final_records)
}

/// Whether the subscription with these events may have been created after a rollback began.
pub(super) fn may_be_recreated(history: &History, events: &[&Event]) -> bool {
    let first_rollback = history.rollbacks.first().map_or(u64::MAX, |rollback| rollback.start);
    let mut later = events.iter().filter(|event| event.returned > first_rollback);
    later.any(|event| is_subscribe(event) && matches!(event.outcome, Outcome::Created | Outcome::Unknown))
}

fn is_subscribe(event: &Event) -> bool {
    matches!(event.op, Op::Subscribe { .. })
}

impl fmt::Display for FinalRecord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {}", self.subscription, self.append.subject, self.append)
    }
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, fenced, subscribed};
    use super::check;
    use crate::subscriptions::history::{Op, Outcome};

    #[test]
    fn a_complete_run_has_all_properties() {
        let mut run = HistoryBuilder::default();
        run.append(1).subscribe(Outcome::Created).find_no_work().append(2);
        run.claim("a", 1, 16..32).acked(1, 16..32);
        run.find_no_work().read_all(&[1, 2]).inspect(32);
        for result in super::super::check(&run.history) {
            assert!(result.verdict.passes(), "{result:?}");
        }
    }

    #[test]
    fn a_record_needs_an_ack_that_was_applied() {
        for (outcome, cursor, is_valid) in [
            (Outcome::Unknown, 16, true),
            (Outcome::Unknown, 0, false),
            (fenced(), 16, false),
        ] {
            let mut run = subscribed();
            run.append(1).ack(1, 0..16, outcome);
            run.read_all(&[1]).inspect(cursor).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_claim_that_misses_an_acknowledged_append_is_found() {
        let mut run = subscribed();
        run.append(1).find_no_work().acked(1, 0..16);
        run.read_all(&[1]).inspect(16).violates(check);
    }

    #[test]
    fn deleted_streams_and_subscriptions_need_no_wake() {
        let mut run = subscribed();
        run.append(1).delete_stream().read_all(&[]).inspect(0).satisfies(check);
        let mut run = subscribed();
        run.append(1).call(Op::Unsubscribe, Outcome::Accepted);
        run.read_all(&[1]).satisfies(check);
    }

    #[test]
    fn a_restored_append_keeps_its_wake_unless_the_subscription_was_lost() {
        for (outcome, is_valid) in [(Outcome::Accepted, false), (Outcome::Created, true)] {
            let mut run = subscribed();
            run.append(1).roll_back().subscribe(outcome);
            run.read_all(&[1]).inspect(16).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn missing_final_reads_are_no_pass() {
        subscribed().append(1).inspect(0).violates(check);
        subscribed().append(1).read_all(&[1]).violates(check);
    }
}
