//! An append of an idempotent producer is stored once, in order, and not at all after a newer epoch.
//!
//! Appends are identified by id, epoch and sequence number, not by their records: two producers with one id may send different records
//! with the same number, and then one of them is told that it was stored before.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::sessions::sessions;
use crate::history::{Event, History, Producer, StreamHistory};
use crate::record::Tag;
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("producer-idempotence", check);

fn check(history: &History) -> Verdict {
    let streams = history.by_stream();
    let verdicts = streams.iter().filter(|part| part.lives_once).flat_map(|part| {
        let appends: Vec<(&Producer, &Event)> = part
            .calls()
            .filter_map(|event| Some((event.producer()?, event)))
            .collect();
        [answers(part.stream, &appends), contents(part, &appends)]
    });
    Verdict::first_failure(verdicts)
}

/// What answers show: an append that was stored twice, or after it was fenced.
fn answers(stream: &str, claims: &[(&Producer, &Event)]) -> Verdict {
    let mut stored: BTreeMap<&Producer, &Event> = BTreeMap::new();
    for (claim, event) in claims.iter().filter(|(_, event)| event.stored()) {
        if let Some(first) = stored.insert(claim, event) {
            let because = format!("{stream}: {claim} was accepted twice as a new append");
            return PROPERTY.violated(because, [first.id, event.id]);
        }
    }
    for (Producer { id, epoch, .. }, event) in &stored {
        let is_newer = |other: &Producer| other.id == *id && other.epoch > *epoch;
        let newer = stored.iter().find(|(other, by)| is_newer(other) && by.precedes(event));
        if let Some((_, newer)) = newer {
            let because =
                format!("{stream}: producer {id} was not fenced: epoch {epoch} was accepted after a newer one");
            return PROPERTY.violated(because, [newer.id, event.id]);
        }
    }
    Verdict::Holds
}

/// What the stored records show.
fn contents(part: &StreamHistory<'_>, claims: &[(&Producer, &Event)]) -> Verdict {
    let stream = part.stream;
    let by_tag: FxHashMap<Tag, (&Producer, &Event)> = claims
        .iter()
        .filter_map(|(claim, event)| Some((event.tag()?, (*claim, *event))))
        .collect();
    for session in sessions(part) {
        let mut last: BTreeMap<&str, &Producer> = BTreeMap::new();
        let mut found: BTreeMap<&Producer, usize> = BTreeMap::new();
        for (place, (tag, read)) in session.tags.iter().enumerate() {
            let Some((claim, event)) = by_tag.get(tag) else {
                continue;
            };
            found.entry(claim).or_insert(place);
            let follows = match last.insert(&claim.id, claim) {
                Some(last) if claim.epoch == last.epoch => claim.seq == last.seq + 1,
                Some(last) => claim.epoch > last.epoch && claim.seq == 0,
                None => claim.seq == 0,
            };
            if !follows {
                let because = format!("{stream}: read {read} returned {claim} out of sequence");
                return PROPERTY.violated(because, [event.id, read.id]);
            }
        }
        let Some((read, count)) = session.reached_tail.filter(|_| !session.local) else {
            continue;
        };
        for (claim, event) in claims {
            let is_duplicate = event.ending.is_repeat() || event.ending.is_ambiguous_duplicate();
            let must_be_there = is_duplicate && event.tag().is_some() && event.precedes(read);
            if must_be_there && found.get(claim).is_none_or(|place| *place >= count) {
                let because =
                    format!("{stream}: {claim} was acknowledged as a duplicate, but is missing from read {read}");
                return PROPERTY.violated(because, [event.id, read.id]);
            }
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, new_log, producing, repeat};
    use crate::history::Refusal;

    /// The first append is stored, but has no answer.
    fn unanswered() -> HistoryBuilder {
        let mut run = new_log();
        run.unknown_but_stored(producing(1, 0, 0));
        run
    }

    #[test]
    fn a_repeat_is_valid_only_if_its_record_is_stored() {
        let mut run = unanswered();
        run.appends(producing(1, 0, 0), repeat(0));
        run.produced(2, 0, 1).reads(&[1, 2]).satisfies(check);
        let mut run = unanswered();
        run.appends(producing(1, 0, 0), repeat(0)).reads(&[]).violates(check);
    }

    #[test]
    fn a_retry_that_is_acknowledged_as_new_or_stored_again_is_found() {
        new_log().produced(1, 0, 0).produced(1, 0, 0).violates(check);
        unanswered().produced(1, 0, 0).reads(&[1, 1]).violates(check);
    }

    #[test]
    fn a_new_epoch_fences_the_old() {
        let mut run = new_log();
        run.produced(1, 0, 0).produced(2, 1, 0);
        run.refused(producing(3, 0, 1), Refusal::Fenced { epoch: 1 });
        run.reads(&[1, 2]).satisfies(check).produced(3, 0, 1).violates(check);
    }

    #[test]
    fn a_gap_between_stored_appends_is_found() {
        let mut run = new_log();
        run.unknown(1).produced(2, 0, 0).produced(3, 0, 2);
        run.reads(&[2, 3]).violates(check);
    }
}
