//! A generation has one holder and ends once. After its end, or the deletion of its subscription, no ack is accepted or moves a cursor.

use std::collections::BTreeMap;

use super::links::{Cause, links};
use super::maxima::Maxima;
use super::subjects::by_subject;
use crate::subscriptions::history::{Event, History, Op};
use crate::subscriptions::names::is_pool;

pub(super) fn check(history: &History) -> Result<(), String> {
    for era in history.eras() {
        for (id, events) in by_subject(era) {
            check_subscription(&events).map_err(|violation| format!("{id}: {violation}"))?;
        }
    }
    for link in links(history) {
        if let Some(overrun) = link.first_overrun()
            && let Cause::FencedAck(ack) = overrun.cause
        {
            return Err(format!("{link}: {overrun}, except in the fenced {ack}"));
        }
    }
    Ok(())
}

fn check_subscription(events: &[&Event]) -> Result<(), String> {
    let fences = events
        .iter()
        .filter_map(|&event| Some((event.returned, lowest_valid_generation(event)?, event)));
    let fences = Maxima::new(fences);
    let mut holders = BTreeMap::new();
    let mut endings = BTreeMap::new();
    for &event in events.iter().filter(|event| event.is_done()) {
        let Some(generation) = event.generation() else { continue };
        if let Op::Claim { worker } = &event.op {
            let (holder, other) = *holders.entry(generation).or_insert((worker, event));
            if holder != worker {
                return Err(format!("{other} of {holder} and {event} of {worker} both succeeded"));
            }
        }
        if event.ended_generation().is_some()
            && let Some(other) = endings.insert(generation, event)
        {
            return Err(format!("{other} and {event} both ended the wake"));
        }
        if matches!(event.op, Op::Ack { .. })
            && let Some((lowest, fence)) = fences.before(event.invoked.order)
            && generation < lowest
        {
            return Err(format!("{event} was accepted after {fence}"));
        }
    }
    let accepted = events
        .iter()
        .filter(|event| matches!(event.op, Op::Ack { .. }) && event.is_done());
    for event in accepted {
        let ending = event.generation().and_then(|generation| endings.get(&generation));
        if let Some(ending) = ending.filter(|ending| ending.returned < event.invoked.order) {
            return Err(format!("{event} was accepted after {ending}"));
        }
    }
    Ok(())
}

/// The lowest generation that can be in flight after the event. The workload never reuses the id of a deleted subscription.
fn lowest_valid_generation(event: &Event) -> Option<u64> {
    if event.op == Op::Unsubscribe && event.is_done() {
        return Some(u64::MAX);
    }
    // In a pool, earlier wakes stay in flight.
    if is_pool(&event.subject) {
        return None;
    }
    let after_end = event.ended_generation().map(|generation| generation + 1);
    after_end.or(event.wake().map(|wake| wake.generation))
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{claimed, fenced};
    use super::check;
    use crate::subscriptions::history::{Op, Outcome};

    #[test]
    fn a_fenced_ack_has_no_effect() {
        let mut run = claimed();
        run.claim("b", 2, 0..16).ack(1, 0..16, fenced()).inspect(0);
        run.acked(2, 0..16).inspect(16).satisfies(check);
        claimed().ack(1, 0..16, fenced()).inspect(16).violates(check);
    }

    #[test]
    fn an_ack_that_overlaps_the_next_claim_is_valid() {
        let mut run = claimed();
        run.acked(1, 0..16).claim("b", 2, 16..32).overlap().satisfies(check);
    }

    #[test]
    fn two_holders_and_two_concurrent_endings_are_found() {
        claimed().claim("b", 1, 0..16).violates(check);
        claimed().acked(1, 0..16).acked(1, 0..16).overlap().violates(check);
    }

    #[test]
    fn an_ack_after_the_next_wake_or_the_deletion_is_found() {
        claimed().claim("b", 2, 0..16).acked(1, 0..16).violates(check);
        let mut run = claimed();
        run.call(Op::Unsubscribe, Outcome::Accepted);
        run.acked(1, 0..16).violates(check);
    }
}
