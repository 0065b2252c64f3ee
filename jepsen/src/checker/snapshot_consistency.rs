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

fn check(history: &History) -> Verdict {
    for part in history.by_stream() {
        let stream = part.stream;
        let published: Vec<(&Snapshot, &Event)> = part.calls().filter_map(publishing).collect();
        let known: Vec<(&str, &Event)> = part.calls().filter_map(known).collect();
        for event in part.calls() {
            let broken = |what: String| PROPERTY.violated(format!("{stream}: request {event} {what}"), [event.id]);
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
                    return PROPERTY.violated(because, [by.id, event.id]);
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
    use crate::checker::history_builder::{HistoryBuilder, gone, new_log, offset, returned_with, tag, unknown};
    use crate::history::Read;
    use crate::record::Content;

    const PUBLISHED: Ending = Ending::Done(Answer::Published);

    fn snapshot(numbers: &[u32]) -> Snapshot {
        Snapshot {
            offset: offset(numbers.len() as u64),
            content: numbers.iter().copied().map(tag).collect(),
        }
    }

    /// A bootstrap in a session of its own.
    fn bootstrap(run: &HistoryBuilder, local: bool) -> Op {
        Op::Read(Read {
            from: crate::client::BEGINNING.into(),
            local,
            session: run.history().events.len() as u32,
            before: Some(Content::default()),
            bootstrap: true,
            live: None,
        })
    }

    impl HistoryBuilder {
        fn publishes(&mut self, numbers: &[u32], ending: Ending) -> &mut Self {
            self.call(Op::Publish(snapshot(numbers)), ending)
        }

        /// A bootstrap that returned these records, the first of them in a snapshot.
        fn bootstraps(&mut self, numbers: &[u32], from: Option<Snapshot>) -> &mut Self {
            self.call(bootstrap(self, false), returned_with(numbers, |it| it.snapshot = from))
        }

        /// A local bootstrap that returned the first record, without a snapshot.
        fn bootstraps_stale(&mut self) -> &mut Self {
            self.call(bootstrap(self, true), returned_with(&[1], |_| {}))
        }
    }

    /// Records 1, 2 and 3, and a snapshot behind the second.
    fn snapped() -> HistoryBuilder {
        let mut run = new_log();
        run.stored(1).stored(2).publishes(&[1, 2], PUBLISHED).stored(3);
        run
    }

    #[test]
    fn a_published_snapshot_is_returned_and_only_what_it_covers_is_deleted() {
        let (mut run, snapshot, garbage) = (snapped(), Some(snapshot(&[1, 2])), None);
        run.bootstraps(&[1, 2, 3], snapshot.clone());
        run.call(Op::Newest, Ending::Done(Answer::Newest { snapshot, garbage }));
        run.bootstraps_stale();
        run.call(bootstrap(&run, false), gone(2)).satisfies(check);
        run.call(bootstrap(&run, false), gone(3)).violates(check);
    }

    #[test]
    fn a_publication_of_unknown_outcome_may_be_returned_or_not_and_a_refused_one_not() {
        for (ending, found, is_valid) in [
            (unknown(), None, true),
            (unknown(), Some(snapshot(&[1])), true),
            (Ending::Refused(Refusal::IfMatch), Some(snapshot(&[1])), false),
        ] {
            let mut run = new_log();
            run.stored(1).publishes(&[1], ending);
            run.bootstraps(&[1], found).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_snapshot_that_was_never_published_is_found() {
        let misplaced = Snapshot {
            offset: offset(2),
            ..snapshot(&[1])
        };
        for wrong in [snapshot(&[1]), snapshot(&[2, 1]), misplaced] {
            snapped().bootstraps(&[1, 2, 3], Some(wrong)).violates(check);
        }
    }

    #[test]
    fn a_lost_snapshot_is_found() {
        snapped().bootstraps(&[1, 2, 3], None).violates(check);
        let mut run = snapped();
        run.publishes(&[1, 2, 3], PUBLISHED);
        run.bootstraps(&[1, 2, 3], Some(snapshot(&[1, 2]))).violates(check);
        // A recreated stream has none.
        snapped().delete().create().bootstraps(&[], None).satisfies(check);
    }

    #[test]
    fn a_snapshot_that_was_returned_once_must_not_disappear() {
        let mut run = new_log();
        run.stored(1).publishes(&[1], unknown());
        run.bootstraps(&[1], Some(snapshot(&[1]))).bootstraps_stale();
        run.satisfies(check).bootstraps(&[1], None).violates(check);
    }

    #[test]
    fn a_trim_without_a_snapshot_for_it_is_found() {
        for (below, begins, is_valid) in [(1, 1, true), (2, 2, true), (1, 2, true), (3, 3, false), (2, 1, false)] {
            let (trim, earliest) = (Op::Trim { offset: offset(below) }, offset(begins));
            let trimmed = Ending::Done(Answer::Trimmed { earliest });
            snapped().call(trim, trimmed).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_gap_behind_a_snapshot_is_found_by_the_property_of_logs() {
        let mut run = snapped();
        run.bootstraps(&[1, 2, 3], Some(snapshot(&[1, 2])));
        run.bootstraps(&[1, 3], Some(snapshot(&[1, 2])));
        run.violates(crate::checker::log_order::PROPERTY.judge);
    }
}
