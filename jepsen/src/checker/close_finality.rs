//! Once a response reports a stream as closed, no later append is stored, and no later response reports it as open.

use crate::history::{Answer, Ending, Event, History, Op, Refusal};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("close-finality", check);

deprecated_names!(property);

fn check(history: &History) -> Verdict {
    for part in history.by_stream().iter().filter(|part| part.lives_once) {
        let stream = part.stream;
        let closed = part.calls().filter(|event| shows_closed(event));
        let Some(first) = closed.min_by_key(|event| event.returned_order()) else {
            continue;
        };
        for event in part.calls().filter(|event| first.precedes(event)) {
            if let Some(what) = contradicts(event) {
                let because =
                    format!("{stream}: request {first} found the stream closed, but the later request {event} {what}");
                return PROPERTY.broken(because, [first.id, event.id]);
            }
        }
    }
    Verdict::Holds
}

fn shows_closed(event: &Event) -> bool {
    match (&event.op, &event.ending) {
        (Op::Append(append), Ending::Done(_)) => append.close,
        (Op::Create(create), Ending::Done(_)) => create.closed,
        (Op::Head, Ending::Done(Answer::Head { closed, .. })) => *closed,
        (Op::Read(_), Ending::Done(Answer::Read(seen))) => seen.closed,
        (_, Ending::Refused(Refusal::Closed { .. })) => true,
        _ => false,
    }
}

fn contradicts(event: &Event) -> Option<&'static str> {
    match (&event.op, &event.ending) {
        (Op::Append(append), _) if append.tag.is_some() && event.stored() => Some("appended a record"),
        (Op::Create(create), Ending::Done(_)) if !create.closed => Some("found it open"),
        (Op::Head, Ending::Done(Answer::Head { closed: false, .. })) => Some("found it open"),
        (Op::Read(read), Ending::Done(Answer::Read(seen))) if !read.local && seen.up_to_date && !seen.closed => {
            Some("found it open at its tail")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, append, closing, stored_at};

    fn broken(run: &HistoryBuilder) -> bool {
        matches!(check(&run.history()), Verdict::Broken { .. })
    }

    #[test]
    fn a_stream_that_stays_closed_is_valid() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).reads(&[1]).stores(closing()).reads_closed(&[1]);
        run.refused(append(2), Refusal::Closed { next: None })
            .reads_locally(&[1]);
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn an_append_that_overlaps_the_close_is_valid() {
        let mut run = HistoryBuilder::new();
        run.create();
        let racing = run.begin_append(1);
        run.stores(closing()).end(racing, stored_at(1));
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn an_append_after_the_close_is_found() {
        let mut run = HistoryBuilder::new();
        run.create().stores(closing()).stored(1);
        assert!(broken(&run));
    }

    #[test]
    fn a_stream_that_is_open_again_is_found() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).stores(closing()).reads_closed(&[1]).reads(&[1]);
        assert!(broken(&run));
    }
}
