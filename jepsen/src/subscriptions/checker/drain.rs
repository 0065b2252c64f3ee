//! A subscription whose consumer works hands out all data that it knows of, also while one of its streams fails.
//!
//! After the run is stopped, consumers still limit the size of a wake, lose one claim each, and fail on the poison stream, which they
//! delay beyond the end of the run.

use std::collections::BTreeSet;

use super::wake_delivery::final_records;
use crate::subscriptions::history::{History, Outcome};
use crate::subscriptions::names::is_poison;

pub(super) fn check(history: &History) -> Result<(), String> {
    first_stall(history, |_, _| true).map_or(Ok(()), |record| {
        Err(format!("{record}: it is pending, but no worker gets it"))
    })
}

pub(super) fn check_isolation(history: &History) -> Result<(), String> {
    let has_poison = |id: &str, pending: &BTreeSet<String>| pending.iter().any(|stream| is_poison(id, stream));
    first_stall(history, has_poison).map_or(Ok(()), |record| {
        Err(format!("{record}: it is pending beside a failing stream"))
    })
}

/// A record that is still pending at the end, in a stream that the last status of its subscription lists.
fn first_stall(history: &History, is_selected: fn(&str, &BTreeSet<String>) -> bool) -> Option<String> {
    // Without final reads, `no-wake-is-lost` is violated.
    let records = final_records(history).unwrap_or_default();
    let stalled = records.iter().filter(|record| !record.is_passed).find(|record| {
        let mut latest = history
            .events
            .iter()
            .rev()
            .filter(|event| event.subject == record.subscription);
        let pending = latest.find_map(|event| match &event.outcome {
            Outcome::Backlog { pending, .. } => Some(pending),
            _ => None,
        });
        pending.is_some_and(|pending| {
            pending.contains(&record.append.subject) && is_selected(record.subscription, pending)
        })
    });
    stalled.map(ToString::to_string)
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{STREAM, pool};
    use super::*;
    use crate::subscriptions::history::Op;
    use crate::subscriptions::names::POISON;

    #[test]
    fn a_known_backlog_must_drain_whatever_another_stream_does() {
        for (pending, cursor, [drains, is_isolated]) in [
            (&[STREAM, POISON][..], 16, [true, true]),
            (&[STREAM, POISON], 0, [false, false]),
            (&[STREAM], 0, [false, true]),
            (&[POISON], 0, [true, true]),
        ] {
            let pending = pending.iter().map(|stream| (*stream).to_owned()).collect();
            let (mut run, parked) = (pool(), BTreeSet::new());
            run.append(1).call(Op::Status, Outcome::Backlog { pending, parked });
            run.read_all(&[1]).inspect(cursor).satisfies_if(check, drains);
            run.satisfies_if(check_isolation, is_isolated);
        }
    }
}
