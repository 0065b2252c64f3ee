//! A generation has exactly one `wake_id`, and generations increase, also across a rollback that the subscription survives.
//!
//! A wake that is delivered before its commit shows as a second `wake_id` after a failover.

use std::collections::BTreeMap;

use super::maxima::Maxima;
use super::subjects::by_subject;
use super::wake_delivery::may_be_recreated;
use crate::subscriptions::history::{Event, History};

pub(super) fn check(history: &History) -> Result<(), String> {
    let all = by_subject(&history.events);
    let mut highest: BTreeMap<&str, (u64, &Event)> = BTreeMap::new();
    for era in history.eras() {
        for (id, events) in by_subject(era) {
            let wakes = events.iter().filter_map(|&event| Some((event.wake()?, event)));
            let seen = Maxima::new(
                wakes
                    .clone()
                    .map(|(wake, event)| (event.returned, wake.generation, event)),
            );
            let before_rollback = highest.get(id).filter(|_| !may_be_recreated(history, &all[id]));
            let mut by_generation = BTreeMap::new();
            let mut by_wake_id = BTreeMap::new();
            for (wake, event) in wakes {
                let (first, other) = *by_generation.entry(wake.generation).or_insert((wake, event));
                if first.wake_id != wake.wake_id {
                    return Err(format!("{id}: {other} and {event} have different wake ids"));
                }
                let (first, other) = *by_wake_id.entry(&wake.wake_id).or_insert((wake, event));
                if first.generation != wake.generation {
                    return Err(format!("{id}: {other} and {event} have the same wake id"));
                }
                if let Some((generation, other)) = seen.before(event.not_before())
                    && generation > wake.generation
                {
                    return Err(format!("{id}: {event} follows {other}"));
                }
                if let Some((generation, other)) = before_rollback
                    && *generation >= wake.generation
                    && event.not_before() > 0
                {
                    return Err(format!("{id}: {event} follows {other} and a rollback"));
                }
            }
            highest.extend(seen.before(u64::MAX).map(|last| (id, last)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::subscribed;
    use super::check;
    use crate::subscriptions::history::Outcome;

    #[test]
    fn repeated_and_late_deliveries_are_valid() {
        let mut run = subscribed();
        run.deliver(1, 0..16).deliver(1, 0..16);
        run.deliver(2, 0..16).deliver(1, 0..16).satisfies(check);
    }

    #[test]
    fn a_generation_has_one_wake_id_and_a_wake_id_one_generation() {
        for (generation, wake_id) in [(1, "other"), (2, "first")] {
            let mut run = subscribed();
            run.deliver(1, 0..16).with_wake_id("first");
            run.deliver(generation, 0..16).with_wake_id(wake_id).violates(check);
        }
    }

    #[test]
    fn a_claim_of_an_earlier_generation_is_found() {
        subscribed().claim("a", 2, 0..16).claim("b", 1, 0..16).violates(check);
    }

    #[test]
    fn generations_restart_after_a_rollback_only_if_the_subscription_was_lost() {
        for (outcome, generation, is_valid) in [
            (Outcome::Accepted, 1 << 32, true),
            (Outcome::Accepted, 5, false),
            (Outcome::Created, 1, true),
        ] {
            let mut run = subscribed();
            run.claim("a", 5, 0..16).roll_back().subscribe(outcome);
            run.claim("a", generation, 0..16).satisfies_if(check, is_valid);
        }
    }
}
