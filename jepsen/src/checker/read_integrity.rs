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

deprecated_names!(property);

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
                PROPERTY.broken(format!("{}: read {event} {what}", part.stream), operations)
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
    use crate::checker::history_builder::{HistoryBuilder, append, seen};
    use crate::history::{Answer, Ending, Refusal};

    fn broken(run: &HistoryBuilder) -> bool {
        matches!(check(&run.history()), Verdict::Broken { .. })
    }

    #[test]
    fn records_that_were_sent_may_be_read() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).unknown(2).reads(&[1, 2]).reads_locally(&[1]);
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn an_append_may_be_read_before_it_is_answered() {
        let mut run = HistoryBuilder::new();
        run.create();
        let append = run.begin_append(1);
        run.reads(&[1])
            .end(append, crate::checker::history_builder::stored_at(1));
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn a_record_that_was_never_sent_is_found() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).reads(&[1, 9]);
        assert!(broken(&run));
    }

    #[test]
    fn a_record_that_is_read_before_it_was_sent_is_found() {
        let mut run = HistoryBuilder::new();
        run.create().reads(&[1]).stored(1);
        assert!(broken(&run));
    }

    #[test]
    fn a_refused_record_is_found_unless_another_attempt_was_not_refused() {
        let no_leader = || Refusal::Unavailable {
            code: "no_leader".into(),
        };
        let mut run = HistoryBuilder::new();
        run.create().refused(append(1), no_leader()).reads_locally(&[1]);
        assert!(broken(&run));
        let mut run = HistoryBuilder::new();
        run.create().unknown(1).refused(append(1), no_leader()).reads(&[1]);
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn damaged_and_incomplete_records_are_found() {
        for (garbage, inside_a_record) in [(Some("flipped".to_owned()), false), (None, true)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1);
            let read = run.begin_read();
            let mut seen = seen(&[1]);
            (seen.garbage, seen.inside_a_record) = (garbage, inside_a_record);
            run.end(read, Ending::Done(Answer::Read(seen)));
            assert!(broken(&run));
        }
    }
}
