//! A cursor passes only records that a worker acknowledged, or that were listed in a wake to which the receiver responded `done`.
//!
//! Offsets don't identify the records of a recreated stream, so those are compared at the end of the run.

use super::links::{Cause, links};
use super::wake_delivery::final_records;
use crate::subscriptions::history::{History, Op};

pub(super) fn check(history: &History) -> Result<(), String> {
    let mut events = history.events.iter();
    if let Some(event) = events.find(|event| event.op == Op::InvalidAck && event.is_done()) {
        return Err(format!("{}: {event} was accepted", event.subject));
    }
    for link in links(history) {
        if let Some(overrun) = link.first_overrun()
            && matches!(overrun.cause, Cause::ExcessiveAck)
        {
            return Err(format!("{link}: {overrun}"));
        }
    }
    // Without final reads, `no-wake-is-lost` is violated.
    let records = final_records(history).unwrap_or_default();
    match records.iter().find(|record| record.is_passed && !record.is_processed) {
        Some(record) => Err(format!("{record}: the cursor has passed it, but no worker has read it")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{claimed, subscribed};
    use super::check;
    use crate::subscriptions::history::{Op, Outcome};

    #[test]
    fn a_done_response_covers_only_the_snapshot() {
        for (cursor, is_valid) in [(0, true), (16, true), (32, false)] {
            let mut run = subscribed();
            run.append(1).deliver(1, 0..16).append(2).respond_done(1, 0..16);
            run.inspect(cursor).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn an_ack_with_an_unknown_outcome_may_take_effect_later() {
        let mut run = subscribed();
        run.append(1).append(2).acked(1, 0..16).ack(2, 16..32, Outcome::Unknown);
        run.inspect(16).inspect(32).satisfies(check);
    }

    #[test]
    fn a_later_ack_does_not_justify_a_cursor() {
        let mut run = subscribed();
        run.append(1).append(2).acked(1, 0..16);
        run.inspect(32).acked(2, 16..32).violates(check);
    }

    #[test]
    fn an_ack_that_is_applied_to_the_next_incarnation_is_found() {
        let mut run = claimed();
        run.delete_stream().append(2).acked(1, 0..16);
        run.read_all(&[2]).inspect(16).violates(check);
    }

    #[test]
    fn an_accepted_invalid_ack_is_found() {
        subscribed().call(Op::InvalidAck, Outcome::Accepted).violates(check);
    }
}
