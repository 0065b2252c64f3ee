//! A client that is connected to a healthy, connected quorum gets a response, whatever fails elsewhere.
//!
//! Only the test harness knows which faults can affect a request, so it supplies the [`Guarantee`] of each.

use super::availability_after_recovery::{GRACE_NS, awaits_predecessor};
use super::availability_without_faults::failure;
use super::concurrent_deletion::may_have_lost_its_data;
use super::pipelined_append_acceptance::Attempts;
use crate::context::Context;
use crate::exemption::Exemption;
use crate::history::{Ending, Event, History, node_name};
use crate::verdict::Verdict;

/// The name of the property.
pub const NAME: &str = "availability-during-faults";

/// What a request is entitled to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Nothing: a fault can affect it.
    None,
    /// A complete response that is no server error, before the client's timeout.
    Response,
    /// The same by this time of the run, in nanoseconds. A producer's append has as much longer as its predecessor takes.
    ResponseBy(u64),
}

/// Checks any time limits, and the outcome of the requests between the first fault and the end of the recovery grace period. The
/// other two availability properties check the outcome of the rest.
#[must_use]
pub fn check_in(
    history: &History,
    first_fault_ns: u64,
    context: &Context,
    guarantee: impl Fn(&Event) -> Guarantee,
) -> Verdict {
    let first_of_recovery = history.first_of_recovery();
    let recovered_ns = first_of_recovery.map_or(u64::MAX, |event| event.invoked.ns + GRACE_NS);
    let attempts = Attempts::of(history);
    let violation = |event: &Event| {
        let (invoked_ns, returned_ns) = (event.invoked.ns, event.returned?.ns);
        let by_ns = match guarantee(event) {
            Guarantee::None => return None,
            Guarantee::Response => None,
            Guarantee::ResponseBy(by_ns) => attempts.wait_ns(event).map(|wait_ns| by_ns + wait_ns),
        };
        let is_during_faults = first_fault_ns <= returned_ns && invoked_ns <= recovered_ns;
        if is_during_faults && let Some(why) = unexplained_failure(event, history, context) {
            return Some(format!("failed: {why}"));
        }
        let by_ns = by_ns.filter(|by_ns| returned_ns > *by_ns)?;
        let [took_ms, limit_ms] = [returned_ns, by_ns].map(|at_ns| (at_ns - invoked_ns) / 1_000_000);
        Some(format!("took {took_ms} ms, more than {limit_ms} ms"))
    };
    let Some((event, what)) = history.all_events().find_map(|event| Some((event, violation(event)?))) else {
        return Verdict::Holds;
    };
    let (stream, client, node) = (&event.stream, event.client, node_name(event.node));
    let because =
        format!("{stream}: request {event} from client {client} to {node}, which had a healthy quorum, {what}");
    // The fork workload numbers its requests separately.
    let is_numbered = history.events.get(event.id as usize) == Some(event);
    let operations: Vec<u32> = is_numbered.then_some(event.id).into_iter().collect();
    Verdict::violated(NAME, because, operations)
}

/// Why a request has no complete response, unless an exemption applies.
fn unexplained_failure<'a>(event: &'a Event, history: &History, context: &Context) -> Option<&'a str> {
    let broke_off = event.seen().and_then(|(_, seen)| seen.broke_off.as_deref());
    let why = broke_off.or_else(|| failure(event, history, context))?;
    let exemption = match event.ending {
        Ending::Done(_) if may_have_lost_its_data(event, history) => Exemption::AbortedRead,
        Ending::Unknown(_) if awaits_predecessor(event, history, context) => Exemption::MissingPredecessor,
        _ => return Some(why),
    };
    context.exempt(exemption);
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{new_log, producing, stored_at};
    use crate::history::Op;

    fn responds(history: &History) -> Verdict {
        check_in(history, 0, &Context::default(), |_| Guarantee::Response)
    }

    fn responds_within_a_second(history: &History) -> Verdict {
        let guarantee = |event: &Event| Guarantee::ResponseBy(event.invoked.ns + 1_000_000_000);
        check_in(history, 0, &Context::default(), guarantee)
    }

    #[test]
    fn a_request_may_fail_only_without_a_guarantee() {
        let mut run = new_log();
        run.stored(1).satisfies(responds).unknown(2).violates(responds);
        run.satisfies(|history| check_in(history, 0, &Context::default(), |_| Guarantee::None));
    }

    #[test]
    fn a_late_response_is_found() {
        for (took_ms, is_valid) in [(900, true), (1100, false)] {
            let mut run = new_log();
            let append = run.begin_append(1);
            run.pass(took_ms).end(append, stored_at(1)).satisfies(responds);
            run.satisfies_if(responds_within_a_second, is_valid);
        }
    }

    #[test]
    fn the_wait_for_a_predecessor_extends_the_bound() {
        for (after_predecessor_ms, is_valid) in [(900, true), (1100, false)] {
            let mut run = new_log();
            let early = run.begin(Op::Append(producing(2, 0, 1)));
            run.pass(1500).produced(1, 0, 0);
            run.pass(after_predecessor_ms).end(early, stored_at(2));
            run.satisfies_if(responds_within_a_second, is_valid);
        }
    }
}
