//! Once a response reports a stream as closed, no later append is stored, and no later response reports it as open.

use crate::history::{Answer, Ending, Event, History, Op, Refusal};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("close-finality", check);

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
                return PROPERTY.violated(because, [first.id, event.id]);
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
    use crate::checker::history_builder::{append, closing, new_log, stored_at};

    #[test]
    fn a_stream_that_stays_closed_is_valid() {
        let mut run = new_log();
        run.stored(1).reads(&[1]).stores(closing()).reads_closed(&[1]);
        run.refused(append(2), Refusal::Closed { next: None });
        run.reads_locally(&[1]).satisfies(check);
    }

    #[test]
    fn an_append_may_overlap_the_close_but_not_follow_it() {
        let mut run = new_log();
        let racing = run.begin_append(1);
        run.stores(closing()).end(racing, stored_at(1)).satisfies(check);
        new_log().stores(closing()).stored(1).violates(check);
    }

    #[test]
    fn a_stream_that_is_open_again_is_found() {
        let mut run = new_log();
        run.stored(1).stores(closing()).reads_closed(&[1]);
        run.reads(&[1]).violates(check);
    }
}
