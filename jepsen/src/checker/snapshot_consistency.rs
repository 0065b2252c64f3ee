//! A snapshot represents the records before its offset, and is never replaced by an older one.
//!
//! A bootstrap is recorded as a read from the beginning, so other properties ensure that snapshot and records together are the whole
//! stream. Here: a snapshot that is returned was published at this offset with this content; it is not older than one that was published or
//! returned before; and bytes are deleted only if a snapshot replaces them.
//!
//! The newest snapshot is a register that only grows. Such a register is linearizable if no call returns less than what was published or
//! returned before it began, nor a value whose publication had not begun. So no search is needed, and the model of a stream has no
//! snapshots.

use crate::history::{Answer, Ending, Event, History, Op, Refusal, Snapshot};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("snapshot-consistency", check);

deprecated_names!(property);

fn check(history: &History) -> Verdict {
    for part in history.by_stream() {
        let stream = part.stream;
        let published: Vec<(&Snapshot, &Event)> = part.calls().filter_map(publishing).collect();
        let known: Vec<(&str, &Event)> = part.calls().filter_map(known).collect();
        for event in part.calls() {
            let broken = |what: String| PROPERTY.broken(format!("{stream}: request {event} {what}"), [event.id]);
            let ended = event.returned_order();
            if let Ending::Done(Answer::Newest { garbage, .. }) = &event.ending
                && let Some(garbage) = garbage
            {
                return broken(format!("returned a malformed snapshot: {garbage}"));
            }
            let found = found(event);
            if let Some(Some(snapshot)) = found {
                let mut before = published.iter().filter(|(_, by)| by.invoked.order < ended);
                if !before.any(|(published, _)| *published == snapshot) {
                    let offset = &snapshot.offset;
                    return broken(format!(
                        "returned a snapshot at {offset} that was not published at that offset"
                    ));
                }
            }
            if let Some(found) = found.filter(|_| part.lives_once && !event.is_local_read()) {
                let before = known.iter().filter(|(_, by)| by.precedes(event));
                let found = found.map(|snapshot| snapshot.offset.as_str());
                if let Some((newest, by)) = before.max_by_key(|(offset, _)| *offset)
                    && found.is_none_or(|found| found < *newest)
                {
                    let found = found.unwrap_or("none");
                    let is_publication = publishing(by).is_some();
                    let how = if is_publication { "published" } else { "returned" };
                    let because = format!(
                        "{stream}: request {by} {how} a snapshot at {newest}, but the later request {event} returned {found}"
                    );
                    return PROPERTY.broken(because, [by.id, event.id]);
                }
            }
            let is_replaced = |below: Option<&String>| {
                let mut before = published.iter().filter(|(_, by)| by.invoked.order < ended);
                before.any(|(publish, _)| below.is_none_or(|below| publish.offset >= *below))
            };
            if let (Op::Trim { offset }, Ending::Done(Answer::Trimmed { earliest })) = (&event.op, &event.ending) {
                if !is_replaced(Some(offset)) {
                    return broken(format!("trimmed the data before {offset}, which no snapshot covers"));
                }
                if earliest < offset {
                    return broken(format!(
                        "trimmed the data before {offset}, but the earliest offset is {earliest}"
                    ));
                }
            }
            if let Ending::Refused(Refusal::Gone { earliest }) = &event.ending
                && part.policy.is_none()
                && !is_replaced(earliest.as_ref())
            {
                let earliest = earliest.as_deref().unwrap_or("an unknown offset");
                return broken(format!(
                    "found the data before {earliest} trimmed, although no snapshot covers it"
                ));
            }
        }
    }
    Verdict::Holds
}

/// An attempt to publish that may have succeeded.
fn publishing(event: &Event) -> Option<(&Snapshot, &Event)> {
    match &event.op {
        Op::Publish(publish) if !event.is_refused() => Some((publish, event)),
        _ => None,
    }
}

/// The offset of a snapshot that certainly existed when a call ended.
fn known(event: &Event) -> Option<(&str, &Event)> {
    let offset = match (&event.op, &event.ending) {
        (Op::Publish(publish), Ending::Done(Answer::Published)) => &publish.offset,
        (Op::Read(read), _) if read.local => return None,
        _ => &found(event)??.offset,
    };
    Some((offset, event))
}

/// The newest snapshot that a call returned; `Some(None)` if it returned that there is none.
fn found(event: &Event) -> Option<Option<&Snapshot>> {
    match (&event.op, &event.ending) {
        (Op::Read(read), Ending::Done(Answer::Read(seen))) if read.bootstrap => Some(seen.snapshot.as_ref()),
        (_, Ending::Done(Answer::Newest { snapshot, .. })) => Some(snapshot.as_ref()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, offset, seen, tag};
    use crate::history::{Read, Seen};
    use crate::record::Content;
    use crate::snapshots::content;

    fn records(numbers: &[u32]) -> Content {
        let tags: Vec<_> = numbers.iter().map(|number| tag(*number)).collect();
        content(&tags)
    }

    fn publish(numbers: &[u32]) -> Op {
        Op::Publish(Snapshot {
            offset: offset(numbers.len() as u64),
            content: records(numbers),
        })
    }

    fn snapshot(numbers: &[u32]) -> Snapshot {
        Snapshot {
            offset: offset(numbers.len() as u64),
            content: records(numbers),
        }
    }

    fn bootstrap(local: bool) -> Op {
        bootstrap_in(1, local)
    }

    fn bootstrap_in(session: u32, local: bool) -> Op {
        Op::Read(Read {
            from: crate::client::BEGINNING.into(),
            local,
            session,
            before: Some(Content::default()),
            bootstrap: true,
            live: None,
        })
    }

    /// A bootstrap that returned these records, the first of them in a snapshot.
    fn bootstrapped(numbers: &[u32], from: Option<Snapshot>) -> Ending {
        Ending::Done(Answer::Read(Seen {
            snapshot: from,
            ..seen(numbers)
        }))
    }

    fn published() -> Ending {
        Ending::Done(Answer::Published)
    }

    fn deleted(count: u64) -> Ending {
        Ending::Refused(Refusal::Gone {
            earliest: Some(offset(count)),
        })
    }

    /// Records 1, 2 and 3, and a snapshot behind the second.
    fn snapped() -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.create()
            .stored(1)
            .stored(2)
            .call(publish(&[1, 2]), published())
            .stored(3);
        run
    }

    fn broken(run: &HistoryBuilder) -> bool {
        matches!(check(&run.history()), Verdict::Broken { .. })
    }

    #[test]
    fn a_published_snapshot_is_returned() {
        let mut run = snapped();
        let newest = Answer::Newest {
            snapshot: Some(snapshot(&[1, 2])),
            garbage: None,
        };
        run.call(bootstrap(false), bootstrapped(&[1, 2, 3], Some(snapshot(&[1, 2]))))
            .call(Op::Newest, Ending::Done(newest))
            .call(bootstrap_in(2, true), bootstrapped(&[1], None))
            .call(bootstrap_in(3, false), deleted(2));
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn a_publication_of_unknown_outcome_may_be_returned_or_not() {
        for found in [None, Some(snapshot(&[1]))] {
            let mut run = HistoryBuilder::new();
            run.create()
                .stored(1)
                .call(publish(&[1]), Ending::Unknown("deadline".into()));
            run.call(bootstrap(false), bootstrapped(&[1], found));
            assert_eq!(check(&run.history()), Verdict::Holds);
        }
    }

    #[test]
    fn a_snapshot_that_was_never_published_is_found() {
        for wrong in [
            snapshot(&[1]),
            snapshot(&[2, 1]),
            Snapshot {
                content: records(&[1]),
                ..snapshot(&[1, 2])
            },
        ] {
            let mut run = snapped();
            run.call(bootstrap(false), bootstrapped(&[1, 2, 3], Some(wrong)));
            assert!(broken(&run));
        }
    }

    #[test]
    fn a_refused_snapshot_is_found() {
        let mut run = HistoryBuilder::new();
        run.create()
            .stored(1)
            .call(publish(&[1]), Ending::Refused(Refusal::IfMatch));
        run.call(bootstrap(false), bootstrapped(&[1], Some(snapshot(&[1]))));
        assert!(broken(&run));
    }

    #[test]
    fn a_lost_snapshot_is_found() {
        let mut run = snapped();
        run.call(bootstrap(false), bootstrapped(&[1, 2, 3], None));
        assert!(broken(&run));
        let mut run = snapped();
        run.call(publish(&[1, 2, 3]), published())
            .call(bootstrap(false), bootstrapped(&[1, 2, 3], Some(snapshot(&[1, 2]))));
        assert!(broken(&run));
        // A recreated stream has none.
        let mut run = snapped();
        run.delete().create().call(bootstrap(false), bootstrapped(&[], None));
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn a_snapshot_that_was_returned_once_must_not_disappear() {
        let mut run = HistoryBuilder::new();
        run.create()
            .stored(1)
            .call(publish(&[1]), Ending::Unknown("deadline".into()))
            .call(bootstrap(false), bootstrapped(&[1], Some(snapshot(&[1]))))
            .call(bootstrap_in(2, true), bootstrapped(&[1], None));
        assert_eq!(check(&run.history()), Verdict::Holds);
        run.call(bootstrap_in(3, false), bootstrapped(&[1], None));
        assert!(broken(&run));
    }

    #[test]
    fn bytes_deleted_without_a_snapshot_are_found() {
        let mut run = snapped();
        run.call(bootstrap(false), deleted(3));
        assert!(broken(&run));
    }

    #[test]
    fn a_trim_without_a_snapshot_for_it_is_found() {
        let trim = |count| Op::Trim { offset: offset(count) };
        let trimmed = |count| {
            Ending::Done(Answer::Trimmed {
                earliest: offset(count),
            })
        };
        for (below, begins, is_invalid) in [(1, 1, false), (2, 2, false), (1, 2, false), (3, 3, true), (2, 1, true)] {
            let mut run = snapped();
            run.call(trim(below), trimmed(begins));
            assert_eq!(broken(&run), is_invalid, "below {below}, from {begins}");
        }
    }

    #[test]
    fn a_gap_behind_a_snapshot_is_found_by_the_property_of_logs() {
        let mut run = snapped();
        run.call(bootstrap(false), bootstrapped(&[1, 2, 3], Some(snapshot(&[1, 2]))))
            .call(bootstrap_in(2, false), bootstrapped(&[1, 3], Some(snapshot(&[1, 2]))));
        let verdict = (crate::checker::log_order::PROPERTY.judge)(&run.history());
        assert!(matches!(verdict, Verdict::Broken { .. }));
    }
}
