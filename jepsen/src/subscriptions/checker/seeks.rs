//! The cursor of the poison stream, which no worker of a pool acknowledges, is where the operator has last put it.

use super::by_subject;
use crate::subscriptions::history::{Event, History, Op, Outcome};
use crate::subscriptions::pools::POISON;

pub(super) fn check(history: &History) -> Result<(), String> {
    let all = by_subject(&history.events);
    for (id, events) in history.eras().into_iter().flat_map(by_subject) {
        for inspection in &events {
            let Outcome::Cursors(cursors) = &inspection.outcome else {
                continue;
            };
            let certain = seeks(&events).filter(|(_, seek)| seek.is_done() && seek.returned < inspection.invoked.order);
            let Some((_, last)) = certain.last() else { continue };
            // One with an unknown outcome may take effect at any time.
            let is_superseded = |seek: &Event| seek.is_done() && seek.returned < last.invoked.order;
            let mut possible =
                seeks(&all[id]).filter(|(_, seek)| seek.invoked.order < inspection.returned && !is_superseded(seek));
            let cursor = cursors.get(POISON).copied();
            if possible.all(|(offset, _)| Some(offset) != cursor) {
                return Err(format!("{id}: {inspection} shows cursor {cursor:?} after {last}"));
            }
        }
    }
    Ok(())
}

/// Those that may have taken effect, with their offsets.
fn seeks<'a>(events: &[&'a Event]) -> impl Iterator<Item = (u64, &'a Event)> {
    events.iter().filter_map(|&event| match event.op {
        Op::Seek { offset } if event.may_take_effect() => Some((offset, event)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::HistoryBuilder;
    use super::*;

    #[test]
    fn the_cursor_is_that_of_the_last_seek_or_of_an_unknown_one() {
        for (first, cursor, is_valid) in [
            (Outcome::Accepted, 0, true),
            (Outcome::Accepted, 16, false),
            (Outcome::Unknown, 16, true),
        ] {
            let mut run = HistoryBuilder::pool();
            run.call(Op::Seek { offset: 16 }, first)
                .call(Op::Seek { offset: 0 }, Outcome::Accepted);
            run.call(Op::Inspect, Outcome::Cursors([(POISON.to_owned(), cursor)].into()));
            assert_eq!(check(&run.history).is_ok(), is_valid, "cursor {cursor}");
        }
    }
}
