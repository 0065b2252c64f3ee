//! A read returns only records that were sent before it ended, to this stream, and not rejected.
//!
//! This holds on every node, for local reads, too. Records are atomic, so no read that reached the tail ends inside one.

use rustc_hash::FxHashMap;

use crate::context::Context;
use crate::exemption::Exemption;
use crate::history::{Event, History, StreamHistory};
use crate::record::Tag;
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("read-integrity", check);

/// The attempts at one record.
struct Attempts<'a> {
    first: &'a Event,
    all_refused: bool,
}

fn check(history: &History) -> Verdict {
    check_in(history, &Context::default())
}

pub(super) fn check_in(history: &History, context: &Context) -> Verdict {
    let mut written: FxHashMap<Tag, Attempts<'_>> = FxHashMap::default();
    for event in &history.events {
        let Some(tag) = event.tag() else { continue };
        let attempts = written.entry(tag).or_insert(Attempts {
            first: event,
            all_refused: true,
        });
        attempts.all_refused &= event.is_refused();
    }
    for part in history.by_stream() {
        for (event, read, seen) in part.reads() {
            let broken = |what: String, operations: &[u32]| {
                PROPERTY.violated(format!("{}: read {event} {what}", part.stream), operations)
            };
            let is_damaged = seen.garbage.is_some() || (seen.up_to_date && seen.inside_a_record);
            if is_damaged && !part.lives_once && !read.begins() && may_span_incarnations(&part, event) {
                context.exempt(Exemption::StaleOffset);
            } else {
                if let Some(garbage) = &seen.garbage {
                    return broken(format!("returned bytes that were never sent: {garbage}"), &[event.id]);
                }
                if seen.up_to_date && seen.inside_a_record {
                    return broken("reached the tail inside a record".into(), &[event.id]);
                }
            }
            for tag in &seen.tags {
                let attempts = written
                    .get(tag)
                    .filter(|attempts| &*attempts.first.stream == part.stream);
                let Some(Attempts { first, all_refused }) = attempts else {
                    return broken(
                        format!("returned {tag}, which was never sent to this stream"),
                        &[event.id],
                    );
                };
                if first.invoked.order > event.returned_order() {
                    return broken(format!("returned {tag} before it was sent"), &[first.id, event.id]);
                }
                if *all_refused {
                    return broken(
                        format!("returned {tag}, whose append was rejected"),
                        &[first.id, event.id],
                    );
                }
            }
        }
    }
    Verdict::Holds
}

/// Whether the stream may have been recreated since the session of a read began. It then continues inside a record.
fn may_span_incarnations(part: &StreamHistory<'_>, event: &Event) -> bool {
    let session = event.seen().map(|(read, _)| read.session);
    let mut reads = part
        .reads()
        .filter(|(other, read, _)| other.client == event.client && Some(read.session) == session);
    // A local read may have begun in an incarnation that had ended before.
    let Some((first, ..)) = reads.next().filter(|(_, read, _)| read.begins() && !read.local) else {
        return true;
    };
    let mut creates = part
        .calls()
        .filter(|other| other.create().is_some() && (other.stored() || other.uncertain()));
    creates.any(|create| !event.precedes(create) && create.settled_order() > first.invoked.order)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{append, new_log, returned_with, stored_at, unavailable};

    #[test]
    fn records_that_were_sent_may_be_read_even_before_the_answer() {
        let mut run = new_log();
        run.stored(1).unknown(2).reads(&[1, 2]);
        run.reads_locally(&[1]).satisfies(check);
        let mut run = new_log();
        let append = run.begin_append(1);
        run.reads(&[1]).end(append, stored_at(1)).satisfies(check);
    }

    #[test]
    fn a_record_that_was_sent_later_or_never_is_found() {
        new_log().reads(&[1]).stored(1).violates(check);
        new_log().stored(1).reads(&[1, 9]).violates(check);
    }

    #[test]
    fn a_refused_record_is_found_unless_another_attempt_was_not_refused() {
        let mut run = new_log();
        run.appends(append(1), unavailable("no_leader"));
        run.reads_locally(&[1]).violates(check);
        let mut run = new_log();
        run.unknown(1).appends(append(1), unavailable("no_leader"));
        run.reads(&[1]).satisfies(check);
    }

    #[test]
    fn damaged_and_incomplete_records_are_found() {
        let damaged = returned_with(&[1], |it| it.garbage = Some("flipped".into()));
        for ending in [damaged, returned_with(&[1], |it| it.inside_a_record = true)] {
            new_log().stored(1).read_ends(ending).violates(check);
        }
    }
}
