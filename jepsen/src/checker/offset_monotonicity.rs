//! An offset always identifies the same content, and offsets increase with every append.
//!
//! Offsets are opaque and compared as text. Every read of a stream shows the same record at the same position, on every node, at any time,
//! also local reads. Where offsets are bytes they must add up.

use std::collections::BTreeMap;

use super::sessions::sessions;
use crate::client::BEGINNING;
use crate::history::{Event, History, StreamHistory};
use crate::record::{Content, Tag};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("offset-monotonicity", check);

fn check(history: &History) -> Verdict {
    let checks = [
        bytes_add_up,
        same_record_at_the_same_place,
        same_content_before_the_same_record,
        tokens_follow_contents,
        acknowledged_offsets_grow,
    ];
    Verdict::first_failure(checks.iter().map(|check| check(history)))
}

fn bytes_add_up(history: &History) -> Verdict {
    if !history.offsets_are_bytes {
        return Verdict::Holds;
    }
    for part in history.by_stream() {
        for (event, read, seen) in part.reads() {
            let from = match &*read.from {
                // With a retention policy the beginning may be anywhere.
                BEGINNING if part.policy.is_some() => continue,
                BEGINNING => Some(0),
                from => from.parse::<u64>().ok(),
            };
            if from.is_none() || seen.next.parse().ok() != from.map(|from| from + seen.bytes) {
                let (stream, from, next, bytes) = (part.stream, &read.from, &seen.next, seen.bytes);
                let because = format!(
                    "{stream}: read {event} returned {bytes} bytes from offset {from}, but the next offset {next}"
                );
                return PROPERTY.violated(because, [event.id]);
            }
        }
    }
    Verdict::Holds
}

fn same_record_at_the_same_place(history: &History) -> Verdict {
    for part in history.by_stream().iter().filter(|part| part.lives_once) {
        let mut places: Vec<(Tag, &Event)> = Vec::new();
        for session in sessions(part) {
            for (place, (tag, event)) in session.tags.iter().enumerate() {
                if place == places.len() {
                    places.push((*tag, event));
                }
                let (known, first) = places[place];
                if known != *tag {
                    let stream = part.stream;
                    let because =
                        format!("{stream}: position {place} holds {known} in read {first}, but {tag} in read {event}");
                    return PROPERTY.violated(because, [first.id, event.id]);
                }
            }
        }
    }
    Verdict::Holds
}

/// If a stream was deleted and created again, reads don't show which of the two they saw. But a record that was sent once is stored in one
/// of them, behind one content.
fn same_content_before_the_same_record(history: &History) -> Verdict {
    let parts = history.by_stream();
    for part in parts.iter().filter(|part| !part.lives_once && part.policy.is_none()) {
        let mut sent: BTreeMap<Tag, u32> = BTreeMap::new();
        for tag in part.calls().filter_map(Event::tag) {
            *sent.entry(tag).or_default() += 1;
        }
        let mut before: BTreeMap<Tag, (Content, &Event)> = BTreeMap::new();
        for session in sessions(part) {
            let mut content = Content::default();
            for (tag, event) in &session.tags {
                let (known, first) = *before.entry(*tag).or_insert((content, *event));
                if known != content && sent.get(tag) == Some(&1) {
                    let (stream, count) = (part.stream, known.count);
                    let because = format!(
                        "{stream}: the {count} records before {tag} in read {first} differ from those in read {event}"
                    );
                    return PROPERTY.violated(because, [first.id, event.id]);
                }
                content = content.then(*tag);
            }
        }
    }
    Verdict::Holds
}

fn tokens_follow_contents(history: &History) -> Verdict {
    // By number of records: a greater number has a greater offset, the same number the same.
    let parts = history.by_stream();
    let mut tokens: BTreeMap<(&str, u64), (&str, &Event)> = BTreeMap::new();
    let lasting = parts.iter().filter(|part| part.lives_once);
    for (event, _, seen) in lasting.flat_map(StreamHistory::reads) {
        let Some(Content { count, .. }) = seen.after.filter(|_| !seen.inside_a_record) else {
            continue;
        };
        let (token, first) = *tokens.entry((&event.stream, count)).or_insert((&seen.next, event));
        if token != seen.next {
            let (stream, next) = (&event.stream, &seen.next);
            let because = format!(
                "{stream}: the offset after {count} records is {token} in read {first}, but {next} in read {event}"
            );
            return PROPERTY.violated(because, [first.id, event.id]);
        }
    }
    let pairs = tokens.iter().zip(tokens.iter().skip(1));
    for (((stream, fewer), (low, one)), ((other_stream, more), (high, other))) in pairs {
        if stream == other_stream && low >= high {
            let because =
                format!("{stream}: offsets do not increase: {low} after {fewer} records, {high} after {more}");
            return PROPERTY.violated(because, [one.id, other.id]);
        }
    }
    Verdict::Holds
}

fn acknowledged_offsets_grow(history: &History) -> Verdict {
    for part in history.by_stream().iter().filter(|part| part.lives_once) {
        let stream = part.stream;
        // Records that a call certainly stored, by the offset behind them.
        let has_record = |event: &&Event| event.append().is_some_and(|append| append.tag.is_some());
        let appends = part.calls().filter(|event| event.stored()).filter(has_record);
        let mut stored: Vec<(&str, &Event)> = appends
            .filter_map(|event| Some((event.next_offset()?, event)))
            .collect();
        stored.sort_by_key(|(offset, event)| (*offset, event.invoked.order));
        let mut latest_begun: Option<(&str, &Event)> = None;
        for (offset, event) in stored {
            if let Some((before, other)) = latest_begun
                && (before == offset || event.precedes(other))
            {
                let wrong = if before == offset {
                    "the same offset"
                } else {
                    "offsets that contradict real-time order"
                };
                let because = format!("{stream}: appends {other} and {event} returned {wrong}: {before} and {offset}");
                return PROPERTY.violated(because, [other.id, event.id]);
            }
            if latest_begun.is_none_or(|(_, other)| other.invoked.order < event.invoked.order) {
                latest_begun = Some((offset, event));
            }
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{append, new_log, returned_with, stored_at};

    #[test]
    fn growing_offsets_are_valid() {
        let mut run = new_log();
        run.stored(1).reads(&[1]).stored(2).reads(&[1, 2]);
        run.reads_locally(&[1]).satisfies(check);
    }

    #[test]
    fn overlapping_appends_may_be_stored_in_either_order() {
        let mut run = new_log();
        let (one, two) = (run.begin_append(1), run.begin_append(2));
        run.end(one, stored_at(2)).end(two, stored_at(1));
        run.reads(&[2, 1]).satisfies(check);
    }

    #[test]
    fn a_record_that_changes_is_found_even_by_a_local_read() {
        let mut run = new_log();
        run.unknown(1).unknown(2).reads(&[1]);
        run.reads_locally(&[2]).violates(check);
    }

    #[test]
    fn an_order_that_changes_is_found_in_a_deleted_stream_too() {
        for (second, is_valid) in [([1, 2], true), ([2, 1], false), ([1, 3], false), ([1, 1], false)] {
            let mut run = new_log();
            run.stored_up_to(3).reads(&[1, 2, 3]).reads_locally(&second);
            run.delete().create().stored(4).reads(&[4]);
            run.satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_later_append_at_the_same_or_a_smaller_offset_is_found() {
        for first in [1, 2] {
            let mut run = new_log();
            run.appends(append(1), stored_at(first));
            run.appends(append(2), stored_at(1)).violates(check);
        }
    }

    #[test]
    fn bytes_that_do_not_add_up_are_found() {
        let longer = returned_with(&[1], |it| it.bytes += 1);
        new_log().stored(1).read_ends(longer).violates(check);
    }
}
