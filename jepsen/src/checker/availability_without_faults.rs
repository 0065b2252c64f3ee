//! Before the first fault, no request times out or fails with a server error.

use super::availability_after_recovery::{OF_OTHERS, is_aborted_read};
use crate::history::{Ending, Event, History, Refusal, node_name};
use crate::names::PROPERTY_NAMES;
use crate::verdict::Verdict;

/// The [original name](crate::names) of the property.
pub const NAME: &str = PROPERTY_NAMES.original("availability-without-faults");

/// Checks the calls that ended before this time of the run, in nanoseconds.
#[must_use]
pub fn check(history: &History, first_fault_ns: u64) -> Verdict {
    let is_before = |event: &&Event| event.returned.is_some_and(|returned| returned.ns < first_fault_ns);
    let failed = history
        .all_events()
        .filter(is_before)
        .find_map(|event| Some((event, failure(event, history)?)));
    let Some((event, why)) = failed else {
        return Verdict::Holds;
    };
    let Event { id, stream, client, .. } = event;
    let node = node_name(event.node);
    Verdict::broken(
        NAME,
        format!("{stream}: request {id} from client {client} to {node} failed before any fault was injected: {why}"),
        [*id],
    )
}

/// Why a call failed for the server's sake.
fn failure(event: &Event, history: &History) -> Option<String> {
    match &event.ending {
        // It was stored, if perhaps by an earlier attempt.
        ending if ending.is_ambiguous_duplicate() => None,
        Ending::Unknown(_) if is_aborted_read(event, history) => None,
        Ending::Unknown(why) => Some(why.clone()),
        // Others may delete the bucket at the same time.
        Ending::Refused(Refusal::Unavailable { code })
            if code != "bucket_busy" && !OF_OTHERS.contains(&code.as_str()) =>
        {
            Some(code.clone())
        }
        Ending::Refused(Refusal::NotSent) => Some("the request could not be sent".into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::HistoryBuilder;

    #[test]
    fn a_read_may_be_aborted_only_while_its_stream_is_deleted() {
        for is_deleted in [true, false] {
            let mut run = HistoryBuilder::new();
            let read = run.create().stored(1).begin_read();
            if is_deleted {
                run.delete();
            }
            run.end(read, Ending::Unknown("the connection broke".into()));
            assert_eq!(check(&run.history(), u64::MAX) == Verdict::Holds, is_deleted);
        }
    }

    #[test]
    fn only_failures_before_the_first_fault_count() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).unknown(2);
        let history = run.history();
        let failed = history.events[2].returned.map_or(0, |returned| returned.ns);
        assert_eq!(check(&history, failed), Verdict::Holds);
        assert!(matches!(check(&history, failed + 1), Verdict::Broken { .. }));
    }
}
