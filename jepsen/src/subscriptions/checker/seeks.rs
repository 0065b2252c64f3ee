//! After a seek, a cursor is where the operator has put it, until a later wake moves it. No wake in flight does.

use super::links::acked_offset;
use super::subjects::by_subject;
use crate::subscriptions::history::{Event, History, Op, Outcome};

pub(super) fn check(history: &History) -> Result<(), String> {
    let all = by_subject(&history.events);
    for (id, events) in history.eras().into_iter().flat_map(by_subject) {
        for event in &events {
            for (stream, cursor) in cursors(event) {
                let certain =
                    seeks(&events, stream).filter(|(_, seek)| seek.is_done() && seek.returned < event.not_before());
                let Some((_, last)) = certain.last() else { continue };
                // A request with an unknown outcome may take effect at any time.
                let may_follow = |other: &&Event| {
                    let is_superseded = other.is_done() && other.returned < last.invoked.order;
                    other.may_take_effect() && other.invoked.order < event.returned && !is_superseded
                };
                let possible: Vec<&Event> = all[id].iter().copied().filter(may_follow).collect();
                let was_in_flight = |ack: &Event| {
                    let mut earlier = events.iter().filter(|other| other.returned < last.invoked.order);
                    earlier.any(|other| other.wake().is_some() && other.generation() == ack.generation())
                };
                let is_acked = possible
                    .iter()
                    .any(|ack| acked_offset(ack, stream) >= Some(cursor) && !was_in_flight(ack));
                if !seeks(&possible, stream).any(|(offset, _)| offset == cursor || is_acked && offset < cursor) {
                    return Err(format!("{id}, {stream}: {event} shows cursor {cursor} after {last}"));
                }
            }
        }
    }
    Ok(())
}

fn cursors(event: &Event) -> Vec<(&String, u64)> {
    match &event.outcome {
        Outcome::Cursors(cursors) => cursors.iter().map(|(stream, cursor)| (stream, *cursor)).collect(),
        Outcome::Wake(wake) => wake
            .streams
            .iter()
            .map(|(stream, range)| (stream, range.start))
            .collect(),
        _ => Vec::new(),
    }
}

/// Those of a stream, with their offsets.
fn seeks<'a>(events: &[&'a Event], of: &str) -> impl Iterator<Item = (u64, &'a Event)> {
    events.iter().filter_map(move |&event| match &event.op {
        Op::Seek { stream, offset } if stream == of => Some((*offset, event)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{STREAM, pool};
    use super::*;

    #[test]
    fn only_an_unknown_seek_or_a_later_wake_moves_the_cursor_of_a_seek() {
        let seek = |offset| Op::Seek {
            stream: STREAM.into(),
            offset,
        };
        for (first, generation, cursor, is_valid) in [
            (Outcome::Accepted, 1, 0, true),
            (Outcome::Accepted, 1, 16, false),
            (Outcome::Accepted, 2, 16, true),
            (Outcome::Unknown, 1, 16, true),
        ] {
            let mut run = pool();
            run.claim("a", 1, 0..16).call(seek(16), first);
            run.call(seek(0), Outcome::Accepted).acked(generation, 0..16);
            run.inspect(cursor).satisfies_if(check, is_valid);
        }
    }
}
