//! Before the first fault, no request times out or fails with a server error.

use super::availability_after_recovery::{has_lost_a_race, is_aborted_read};
use crate::context::Context;
use crate::exemption::Exemption;
use crate::history::{Ending, Event, History, Refusal, node_name};
use crate::verdict::Verdict;

/// The name of the property.
pub const NAME: &str = "availability-without-faults";

/// Checks the calls that ended before this time of the run, in nanoseconds.
#[must_use]
pub fn check(history: &History, first_fault_ns: u64) -> Verdict {
    check_in(history, first_fault_ns, &Context::default())
}

/// [`check`] with a context, which counts exemptions.
#[must_use]
pub fn check_in(history: &History, first_fault_ns: u64, context: &Context) -> Verdict {
    let is_before = |event: &&Event| event.returned.is_some_and(|returned| returned.ns < first_fault_ns);
    let failed = history
        .all_events()
        .filter(is_before)
        .find_map(|event| Some((event, failure(event, history, context)?)));
    let Some((event, why)) = failed else {
        return Verdict::Holds;
    };
    let Event { id, stream, client, .. } = event;
    let node = node_name(event.node);
    Verdict::violated(
        NAME,
        format!("{stream}: request {id} from client {client} to {node} failed before any fault was injected: {why}"),
        [*id],
    )
}

/// Why a request failed, unless an exemption applies.
pub(super) fn failure<'a>(event: &'a Event, history: &History, context: &Context) -> Option<&'a str> {
    let (why, exemption) = match &event.ending {
        // These are responses. `producer-idempotence` checks that one of the duplicate's records is stored.
        _ if event.ending.is_ambiguous_duplicate() || has_lost_a_race(event, history) => return None,
        Ending::Unknown(why) => (why, is_aborted_read(event, history).then_some(Exemption::AbortedRead)),
        Ending::Refused(Refusal::Unavailable { code }) => return Some(code),
        Ending::Refused(Refusal::NotSent) => return Some("the request could not be sent"),
        _ => return None,
    };
    let Some(exemption) = exemption else { return Some(why) };
    context.exempt(exemption);
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::bucket_history_builder::DROPPED;
    use crate::checker::history_builder::{HistoryBuilder, new_log, unavailable, unknown};

    fn without_faults(history: &History) -> Verdict {
        check(history, u64::MAX)
    }

    #[test]
    fn a_read_may_be_aborted_only_while_its_stream_is_deleted() {
        let mut run = new_log();
        let read = run.stored(1).begin_read();
        run.delete().end(read, unknown()).satisfies(without_faults);
        new_log().stored(1).read_ends(unknown()).violates(without_faults);
    }

    #[test]
    fn a_bucket_is_busy_only_while_another_request_deletes_one() {
        for (earlier_ms, is_valid) in [(0, true), (5000, false)] {
            let mut run = HistoryBuilder::new();
            run.drop(DROPPED).pass(earlier_ms).drop(unavailable("bucket_busy"));
            run.satisfies_if(without_faults, is_valid);
        }
    }

    #[test]
    fn only_failures_before_the_first_fault_count() {
        let history = new_log().stored(1).unknown(2).history();
        let failed = history.events[2].returned.map_or(0, |returned| returned.ns);
        assert_eq!(check(&history, failed), Verdict::Holds);
        assert!(matches!(check(&history, failed + 1), Verdict::Violated { .. }));
    }
}
