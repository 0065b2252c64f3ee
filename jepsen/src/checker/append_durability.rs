//! Acknowledged appends are durable, and stored exactly once.
//!
//! Every read to the tail that began after the acknowledgement must return the record. An append of unknown outcome may be stored or not.
//! Streams that are deleted or have a retention policy are covered by other properties.

use rustc_hash::FxHashMap;

use super::sessions::sessions;
use crate::history::{Event, History, StreamHistory};
use crate::record::Tag;
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("append-durability", check);

fn check(history: &History) -> Verdict {
    let is_covered = |stream: &&StreamHistory<'_>| stream.lives_once && stream.policy.is_none();
    let mut verdict = Verdict::Holds;
    for part in history.by_stream().iter().filter(is_covered) {
        let stream = part.stream;
        let mut acknowledged: Vec<(Tag, &Event)> = part
            .calls()
            .filter(|event| event.stored())
            .filter_map(|event| Some((event.tag()?, event)))
            .collect();
        acknowledged.sort_by_key(|(_, event)| event.returned_order());
        let mut newest_read = 0;
        for session in sessions(part) {
            let mut places: FxHashMap<Tag, usize> = FxHashMap::default();
            for (place, (tag, event)) in session.tags.iter().enumerate() {
                if let Some(before) = places.insert(*tag, place) {
                    let because = format!("{stream}: record {tag} is stored twice, at positions {before} and {place}");
                    return PROPERTY.violated(because, writers(history, *tag, event.id));
                }
            }
            let Some((last, count)) = session.reached_tail.filter(|_| !session.local) else {
                continue;
            };
            for (tag, append) in &acknowledged {
                if append.returned_order() > last.invoked.order {
                    break;
                }
                if places.get(tag).is_none_or(|place| *place >= count) {
                    let because =
                        format!("{stream}: acknowledged append {append} ({tag}) is missing from the later read {last}");
                    return PROPERTY.violated(because, [append.id, last.id]);
                }
            }
            newest_read = newest_read.max(last.invoked.order);
        }
        if let Some((tag, append)) = acknowledged.last()
            && newest_read < append.returned_order()
        {
            let because = format!("{stream}: no read reached the tail after {tag} was acknowledged");
            // Another stream may still show a violation.
            verdict = Verdict::unknown(because);
        }
    }
    verdict
}

fn writers(history: &History, tag: Tag, read: u32) -> Vec<u32> {
    let writers = history.events.iter().filter(|event| event.tag() == Some(tag));
    writers.map(|event| event.id).chain([read]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::new_log;

    #[test]
    fn an_append_is_stored_once_and_one_of_unknown_outcome_at_most_once() {
        new_log().stored(1).stored(2).reads(&[1, 2]).satisfies(check);
        new_log().stored(1).unknown(2).reads(&[1, 2]).satisfies(check);
        new_log().stored(1).unknown(2).reads(&[1]).satisfies(check);
        new_log().unknown(1).reads(&[1, 1]).violates(check);
    }

    #[test]
    fn an_append_that_is_lost_or_missing_for_a_while_is_found() {
        new_log().stored(1).stored(2).reads(&[1]).violates_by(check, &[2, 3]);
        new_log().stored(1).reads(&[]).reads(&[1]).violates(check);
    }

    #[test]
    fn without_a_later_read_the_check_is_undecided() {
        let history = new_log().stored(1).reads(&[1]).stored(2).history();
        assert!(matches!(check(&history), Verdict::Unknown { .. }));
    }
}
