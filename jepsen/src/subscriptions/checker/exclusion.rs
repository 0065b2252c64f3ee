//! No stream has two valid leases, and a subscription has no more than its concurrency.
//!
//! A lease is certainly valid from the first time that its wake is seen until its last accepted acknowledgement is sent.

use std::collections::{BTreeMap, BTreeSet};

use super::maxima::{Entry, Maxima};
use super::subjects::by_subject;
use crate::subscriptions::history::{Event, History, Op, Wake};
use crate::subscriptions::names::{CONCURRENCY_MAX, is_pool};

pub(super) fn check(history: &History) -> Result<(), String> {
    for era in history.eras() {
        for (id, events) in by_subject(era) {
            let concurrency = if is_pool(id) { CONCURRENCY_MAX } else { 1 };
            check_subscription(&events, concurrency as usize).map_err(|violation| format!("{id}: {violation}"))?;
        }
    }
    Ok(())
}

fn check_subscription(events: &[&Event], concurrency: usize) -> Result<(), String> {
    // By generation.
    let mut first_seen: BTreeMap<u64, &Event> = BTreeMap::new();
    let mut last_acked: BTreeMap<u64, &Event> = BTreeMap::new();
    let mut listings: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
    for &event in events {
        if let Some(wake) = event.wake() {
            first_seen.entry(wake.generation).or_insert(event);
            for stream in wake.pending() {
                listings
                    .entry(stream)
                    .or_default()
                    .push((event.returned, wake.generation, event));
            }
        } else if let Op::Ack { generation, .. } = event.op
            && event.is_done()
        {
            last_acked.insert(generation, event);
        }
    }
    let listings: BTreeMap<_, _> = listings
        .into_iter()
        .map(|(stream, wakes)| (stream, Maxima::new(wakes)))
        .collect();
    let mut leases = Vec::new();
    for (generation, ack) in last_acked {
        let Some(&seen) = first_seen.get(&generation) else {
            continue;
        };
        for stream in seen.wake().into_iter().flat_map(Wake::pending) {
            if let Some((later, other)) = listings[stream.as_str()].before(ack.invoked.order)
                && later > generation
            {
                return Err(format!(
                    "{ack} was accepted after {other} had listed its stream {stream}"
                ));
            }
        }
        leases.push((seen.returned, ack.invoked.order, seen));
    }
    leases.sort_by_key(|(from, ..)| *from);
    let mut ends = BTreeSet::new();
    for (from, to, seen) in leases {
        ends.insert(to);
        ends = ends.split_off(&from);
        if ends.len() > concurrency {
            return Err(format!("{} leases were valid after {seen}", ends.len()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::pool;
    use super::check;

    #[test]
    fn a_stream_passes_to_another_wake_only_after_the_last_accepted_ack() {
        let mut run = pool();
        run.claim("a", 1, 0..16).acked(1, 0..16);
        run.claim("b", 2, 16..32).overlap().satisfies(check);
        let mut run = pool();
        run.claim("a", 1, 0..16).claim("b", 2, 0..16);
        run.acked(1, 0..16).violates(check);
    }

    #[test]
    fn the_concurrency_bounds_the_valid_leases() {
        for (wakes, is_valid) in [(3, true), (4, false)] {
            let mut run = pool();
            for generation in 1..=wakes {
                run.claim("a", generation, 0..16).with_stream(&generation.to_string());
            }
            for generation in 1..=wakes {
                run.acked(generation, 0..16);
            }
            run.satisfies_if(check, is_valid);
        }
    }
}
