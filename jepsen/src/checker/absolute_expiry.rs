//! A stream with an expiry time (`Stream-Expires-At`) expires at that time, regardless of activity.
//!
//! Let M be the expiry time and E the largest error of a server's clock. No call may find the stream absent before M − E. A call that finds
//! a stream after M + E must have found another one, with a later expiry. If the error is unlimited but known, the limits are the times at
//! which some clock has shown M, and at which all clocks show more; if it is unknown, nothing is checked. That an expired stream doesn't come back is part of
//! linearizability.

use crate::history::{Event, History, Op, StreamHistory};
use crate::single_client::Moment;
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("absolute-expiry", check);

fn check(history: &History) -> Verdict {
    for StreamHistory { stream, events, .. } in history.by_stream() {
        // Every attempt to create the stream, with its expiry time.
        let creates: Vec<(&Event, u64)> = events
            .iter()
            .filter_map(|event| Some((*event, event.create()?.expires_ms?)))
            .collect();
        if creates.is_empty() || events.iter().any(|event| event.op == Op::Delete) {
            continue;
        }
        for event in events {
            let violation = too_early(&creates, event, history).or_else(|| too_late(&creates, event, history));
            if let Some((other, what)) = violation {
                let because = format!("{stream}: request {event} {what} set by request {other}");
                return PROPERTY.violated(because, [other.id, event.id]);
            }
        }
    }
    Verdict::Holds
}

/// A create, and what a later call did in spite of its expiry time.
type Violation<'a> = (&'a Event, &'static str);

/// A stream that had not expired by any clock when this call found none.
fn too_early<'a>(creates: &[(&'a Event, u64)], absent: &Event, history: &History) -> Option<Violation<'a>> {
    let absent_ns = absent.returned.filter(|_| absent.shows_absence())?.ns;
    let existed = |(create, ms): &&(&Event, u64)| {
        create.stored() && create.precedes(absent) && !history.may_have_shown(absent_ns, *ms)
    };
    let (create, _) = creates.iter().find(existed)?;
    Some((*create, "did not find the stream before the expiry time"))
}

/// The stream with the latest expiry that this call can have found, if that time had passed.
fn too_late<'a>(creates: &[(&'a Event, u64)], found: &Event, history: &History) -> Option<Violation<'a>> {
    let may_exist =
        |(create, _): &&(&'a Event, u64)| create.invoked.order < found.returned_order() && !create.is_refused();
    let (create, ms) = creates.iter().filter(may_exist).max_by_key(|(_, ms)| *ms)?;
    let is_late = found.shows_presence() && history.must_show(Moment::of(found, history).span, *ms);
    is_late.then_some((*create, "found the stream after the expiry time"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::HistoryBuilder;
    use crate::history::Track;

    /// A stream that expires after a second, and clocks with an error of at most 100 ms. Each call takes 1 ms.
    fn expiring() -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.clock_error(100).create_with(|it| it.expires_ms = Some(1000));
        run
    }

    #[test]
    fn a_stream_that_expires_about_its_time_is_valid() {
        let mut run = expiring();
        run.pass(1050).reads(&[]).finds_none();
        run.create_with(|it| it.expires_ms = Some(3000));
        run.pass(500).reads(&[]).pass(1500).finds_none().satisfies(check);
    }

    #[test]
    fn an_early_expiry_is_found_without_any_use() {
        expiring().pass(850).finds_none().violates(check);
        expiring().pass(950).finds_none().satisfies(check);
        // A new stream is in its place.
        let mut run = expiring();
        run.pass(200).create_with(|it| it.expires_ms = Some(2000));
        run.violates(check);
    }

    #[test]
    fn a_late_expiry_is_found_however_the_stream_is_used() {
        for (passes, is_valid) in [(40, true), (400, false)] {
            let mut run = expiring();
            run.pass(500).stored(1).pass(500).reads(&[1]);
            run.pass(passes).reads(&[1]).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn with_wrong_clocks_no_stream_expires_before_one_has_shown_its_time() {
        for (off_ms, passes, early) in [(0, 500, true), (400, 500, true), (600, 500, false), (0, 1100, false)] {
            let mut run = HistoryBuilder::new();
            run.clocks(vec![Track(vec![(0, 0)]), Track(vec![(0, off_ms)])]);
            run.create_with(|it| it.expires_ms = Some(1000));
            run.pass(passes).finds_none().satisfies_if(check, !early);
        }
    }

    #[test]
    fn with_unknown_clocks_no_expiry_is_too_early() {
        let mut run = HistoryBuilder::new();
        run.create_with(|it| it.expires_ms = Some(1000));
        run.finds_none().satisfies(check);
    }
}
