//! In the recovery phase no request fails, and every request of the run completes.
//!
//! Once all faults are healed, no outcome may be indeterminate, and no request may be rejected for lack of a leader, except under an
//! [`Exemption`]. No response may be malformed, in any phase.

use super::concurrent_deletion::may_have_lost_its_data;
use crate::client::BEGINNING;
use crate::context::Context;
use crate::exemption::Exemption;
use crate::history::{Answer, BucketOp, Ending, Event, History, Op, Producer, Refusal, Seen, node_name};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("availability-after-recovery", check);

/// How long after the beginning of the recovery phase a call may still fail, in nanoseconds.
pub const GRACE_NS: u64 = 3_000_000_000;

/// How long each leader lets an append wait for its predecessor, in nanoseconds.
const PREDECESSOR_WAIT_NS: u64 = 2_000_000_000;

/// A call, and what distinguishes it from one with the same id in the other list.
type Call<'a> = (&'a Event, &'static str);

fn check(history: &History) -> Verdict {
    check_in(history, &Context::default())
}

pub(super) fn check_in(history: &History, context: &Context) -> Verdict {
    let all = || {
        let events = history.events.iter().map(|event| (event, ""));
        events.chain(history.forks.iter().map(|event| (event, " (fork workload)")))
    };
    if let Some(open) = all().find(|(event, _)| event.ending == Ending::Open) {
        return broken(open, "never completed");
    }
    if let Some((call, why)) = all().find_map(|call| Some((call, call.0.ending.malformation()?))) {
        return broken(call, &format!("got a malformed response: {why}"));
    }
    // Clients send only valid requests, with offsets that the server gave them.
    for call in all() {
        if let Ending::Refused(Refusal::Other { status: 400, code }) = &call.0.ending
            && (code.starts_with("bad_") || ["empty_body", "too_long"].contains(&code.as_str()))
        {
            if !may_have_old_offset(call, history) {
                return broken(call, &format!("was valid, but was rejected with {code}"));
            }
            context.exempt(Exemption::StaleOffset);
        }
    }
    let Some(calm_from) = history.calm_from else {
        return Verdict::unknown("the run had no recovery phase");
    };
    let after = || all().filter(|(event, _)| event.invoked.order > calm_from);
    let Some(recovery_ns) = after().map(|(event, _)| event.invoked.ns).min() else {
        return Verdict::unknown("the recovery phase had no requests");
    };
    for call in after() {
        let (event, _) = call;
        let Some(why) = failure(event).filter(|_| !has_lost_a_race(event, history)) else {
            continue;
        };
        let exemption = match &event.ending {
            _ if event.invoked.ns <= recovery_ns + GRACE_NS => Some(Exemption::RecoveryGrace),
            Ending::Unknown(_) if is_aborted_read(event, history) => Some(Exemption::AbortedRead),
            Ending::Unknown(_) if awaits_predecessor(event, history, context) => Some(Exemption::MissingPredecessor),
            Ending::Done(_) if may_have_lost_its_data(event, history) => Some(Exemption::AbortedRead),
            _ => None,
        };
        match exemption {
            Some(exemption) => context.exempt(exemption),
            None if event.is_done() => {
                return broken(call, &format!("got a truncated response in the recovery phase: {why}"));
            }
            None => return broken(call, &format!("failed in the recovery phase: {why}")),
        }
    }
    Verdict::Holds
}

/// Why a request has no complete response.
fn failure(event: &Event) -> Option<&str> {
    match &event.ending {
        Ending::Unknown(why) | Ending::Refused(Refusal::Unavailable { code: why }) => Some(why),
        Ending::Refused(Refusal::NotSent) => Some("the request could not be sent"),
        Ending::Done(Answer::Read(Seen { broke_off, .. })) => broke_off.as_deref(),
        _ => None,
    }
}

/// Whether a rejection is the documented response to a concurrent request of the history: a deletion of a bucket, which
/// seals all groups, or a creation or deletion of the source of a fork.
pub(super) fn has_lost_a_race(event: &Event, history: &History) -> bool {
    let Ending::Refused(Refusal::Unavailable { code }) = &event.ending else {
        return false;
    };
    let is_rival = |other: &&Event| match (code.as_str(), &event.op) {
        ("bucket_busy", _) => other.op == Op::Bucket(BucketOp::Drop),
        ("fork_source_changed", Op::Fork(fork)) => {
            other.stream == fork.source && other.writes() && other.append().is_none()
        }
        _ => false,
    };
    // The server finishes a deletion that has failed in the background, which faults may prevent until the recovery.
    let recovery_ns = history.first_of_recovery().map_or(u64::MAX, |first| first.invoked.ns);
    let has_settled = |other: &Event| {
        let returned_ns = other.returned.map_or(u64::MAX, |at| at.ns);
        let ended_ns = returned_ns.max(if other.uncertain() { recovery_ns } else { 0 });
        ended_ns.saturating_add(GRACE_NS) < event.invoked.ns
    };
    let mut rivals = history.all_events().filter(is_rival);
    rivals.any(|other| !other.is_refused() && !event.precedes(other) && !has_settled(other))
}

/// Whether a call may contain an offset that was valid only before the stream was deleted and created again.
fn may_have_old_offset((event, of): Call<'_>, history: &History) -> bool {
    match &event.op {
        Op::Publish(_) | Op::Trim { .. } => !history.stream(&event.stream).lives_once,
        Op::Read(read) => read.from != BEGINNING && (!of.is_empty() || !history.stream(&event.stream).lives_once),
        _ => false,
    }
}

fn broken((event, of): Call<'_>, why: &str) -> Verdict {
    let (stream, client, node) = (&event.stream, event.client, node_name(event.node));
    let because = format!("{stream}: request {event}{of} from client {client} to {node} {why}");
    let operations: Vec<u32> = of.is_empty().then_some(event.id).into_iter().collect();
    PROPERTY.violated(because, operations)
}

/// Whether this is a read that the server broke off because its stream was deleted or trimmed. One without an answer lasts until the client's
/// deadline instead.
pub(super) fn is_aborted_read(call: &Event, history: &History) -> bool {
    is_brief(call) && may_have_lost_its_data(call, history)
}

/// Whether a producer's append timed out while it could still be waiting for its predecessor. One leader's wait is shorter than any
/// client's timeout, so this requires a leader change. If leader changes are unknown, one is assumed.
pub(super) fn awaits_predecessor(call: &Event, history: &History, context: &Context) -> bool {
    let (Some(own), Some(returned)) = (call.producer().filter(|own| own.seq > 0), call.returned) else {
        return false;
    };
    let changes = context.leader_changes(call.invoked.ns, returned.ns).unwrap_or(1);
    // One wait at each leader, and as long again for the election and the commit.
    let waits = PREDECESSOR_WAIT_NS..=(changes + 2) * PREDECESSOR_WAIT_NS;
    if changes == 0 || !waits.contains(&returned.ns.saturating_sub(call.invoked.ns)) {
        return false;
    }
    let is_predecessor = |other: &Producer| (&other.id, other.epoch, other.seq) == (&own.id, own.epoch, own.seq - 1);
    let ended_in_time = |event: &Event| {
        event
            .returned
            .is_some_and(|at| at.ns + PREDECESSOR_WAIT_NS < returned.ns)
    };
    let calls = history.events.iter().rev();
    !calls
        .filter(|event| event.stream == call.stream && (event.precedes(call) || ended_in_time(event)))
        .take_while(|event| !matches!(event.ending, Ending::Done(Answer::Created { new: true, .. })))
        .any(|event| event.is_done() && event.producer().is_some_and(is_predecessor))
}

fn is_brief(call: &Event) -> bool {
    let lasted = call.returned.map(|at| at.ns.saturating_sub(call.invoked.ns));
    lasted.is_some_and(|ns| ns < GRACE_NS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::bucket_history_builder::DROPPED;
    use crate::checker::history_builder::{
        CONFLICT, HistoryBuilder, append, new_log, producing, returned_with, unavailable, unknown,
    };
    use crate::history::{Action, NewStream};
    use crate::single_client::tests::{self as model, expiring, retained};

    const MS: u64 = 1_000_000;
    const GRACE_MS: u64 = GRACE_NS / MS;

    /// A stream with one record, so long after the first request of the recovery phase.
    fn recovered_for(ms: u64) -> HistoryBuilder {
        let mut run = new_log();
        run.begin_recovery().stored(1).pass(ms);
        run
    }

    #[test]
    fn faults_excuse_a_failure_but_no_malformed_response() {
        for (ending, is_valid) in [(unknown(), true), (Ending::malformed("no offset"), false)] {
            let mut run = new_log();
            run.call(Op::Head, ending).begin_recovery().stored(1);
            run.satisfies_if(check, is_valid);
        }
        let mut run = new_log();
        run.unknown(1).begin_recovery().stored(2).reads(&[2]).satisfies(check);
    }

    #[test]
    fn a_call_that_never_returns_is_found() {
        let mut run = new_log();
        run.begin_append(1);
        run.begin_recovery().stored(2).violates_by(check, &[1]);
    }

    #[test]
    fn failures_in_the_recovery_phase_are_found_after_a_grace_period() {
        let (history, context) = (recovered_for(0).unknown(2).history(), Context::default());
        assert_eq!(check_in(&history, &context), Verdict::Holds);
        assert_eq!(context.exemptions(), [(Exemption::RecoveryGrace, 1)].into());
        for ending in [unknown(), unavailable("no_leader")] {
            recovered_for(GRACE_MS).appends(append(2), ending).violates(check);
        }
    }

    /// Ten seconds into the recovery phase, the append with sequence number 1 times out after `lasted_ms`.
    #[test]
    fn an_append_may_time_out_only_while_a_new_leader_waits_for_its_predecessor() {
        for (acknowledged_seq, lasted_ms, leader_change_s, is_valid) in [
            (7, 4000, Some(11), true),
            (7, 4000, None, true),
            (0, 4000, Some(11), false),
            (7, 4000, Some(2), false),
            (7, 100, Some(10), false),
            (7, 9000, Some(11), false),
            (7, 9000, None, false),
        ] {
            let context = match leader_change_s {
                Some(at_s) => Context::default().with_leader_changes([at_s * 1000 * MS]),
                None => Context::default(),
            };
            let mut run = new_log();
            run.begin_recovery().produced(1, 0, acknowledged_seq);
            let append = run.pass(10_000).begin(Op::Append(producing(2, 0, 1)));
            run.pass(lasted_ms).end(append, unknown());
            run.satisfies_if(|history| check_in(history, &context), is_valid);
            let is_counted = context.exemptions().contains_key(&Exemption::MissingPredecessor);
            assert_eq!(is_counted, is_valid);
        }
    }

    /// One that lasts as long as the grace period was not aborted, but had no answer.
    #[test]
    fn a_read_may_be_aborted_while_its_stream_is_deleted_and_not_otherwise() {
        for (meanwhile, lasts_ms) in [(true, 0), (false, 0), (true, GRACE_MS), (false, GRACE_MS)] {
            let mut run = recovered_for(GRACE_MS);
            if !meanwhile {
                run.delete().create();
            }
            let read = run.begin_read();
            if meanwhile {
                run.delete();
            }
            run.pass(lasts_ms).end(read, unknown());
            run.satisfies_if(check, meanwhile && lasts_ms == 0);
        }
    }

    #[test]
    fn events_that_break_off_after_the_grace_period_are_found_unless_their_stream_was_deleted() {
        for (is_deleted, after_ms) in [(true, 0), (false, 0), (true, GRACE_MS), (false, GRACE_MS)] {
            let mut run = recovered_for(after_ms);
            let read = run.begin_read();
            if is_deleted {
                run.delete();
            }
            run.end(read, returned_with(&[1], |it| it.broke_off = Some("reset".into())));
            run.satisfies_if(check, is_deleted || after_ms == 0);
        }
    }

    #[test]
    fn a_read_of_a_model_client_may_be_aborted_only_if_its_data_can_be_deleted() {
        for (options, indeterminate, is_valid) in [
            (NewStream::default(), None, false),
            (NewStream::default(), Some(model::append("b")), false),
            (NewStream::default(), Some(Action::Delete), true),
            (retained(None, Some(1)), None, false),
            (retained(None, Some(1)), Some(model::append("b")), true),
            (retained(Some(60), None), None, false),
            (retained(Some(4), None), None, true),
            (expiring(60), None, false),
            (expiring(4), None, true),
        ] {
            let mut run = HistoryBuilder::new();
            run.clock_error(0).own(model::create(options), model::status(201, 0));
            run.own(model::append("a"), model::status(204, 1));
            if let Some(action) = indeterminate {
                run.own_ends(action, unknown());
            }
            run.begin_recovery();
            run.own_ends(Action::Head, Ending::Refused(Refusal::NotSent));
            run.pass(5000).own_ends(model::read(), unknown());
            run.satisfies_if(check, is_valid);
        }
    }

    /// No request has changed a source.
    #[test]
    fn calls_to_forked_streams_must_be_answered_too() {
        for ending in [unknown(), unavailable("fork_source_changed")] {
            let mut run = recovered_for(GRACE_MS);
            run.of_forks().appends(append(2), ending).violates_by(check, &[]);
        }
    }

    /// The recovery phase begins after ten seconds.
    #[test]
    fn only_a_deletion_that_may_still_be_in_progress_makes_a_bucket_busy() {
        for (rival, returned_ms, busy_ms, is_excused) in [
            (DROPPED, 1000, 3900, true),
            (DROPPED, 1000, 4100, false),
            (CONFLICT, 1000, 1100, false),
            (unavailable("bucket_busy"), 1000, 1100, false),
            (unknown(), 1000, 12_900, true),
            (unknown(), 1000, 13_100, false),
            (unknown(), 20_000, 22_900, true),
            (unknown(), 20_000, 23_100, false),
        ] {
            let mut run = HistoryBuilder::new();
            run.drop(rival.clone()).begin_recovery().on("log-0").create();
            let mut history = run.drop(unavailable("bucket_busy")).history();
            history.events[0].returned.as_mut().unwrap().ns = returned_ms * MS;
            history.events[1].invoked.ns = 10_000 * MS;
            history.events[2].invoked.ns = busy_ms * MS;
            let has_lost = has_lost_a_race(&history.events[2], &history);
            assert_eq!(has_lost, is_excused, "{rival:?} {busy_ms}");
        }
    }

    #[test]
    fn a_valid_request_that_is_refused_as_malformed_is_found() {
        let (status, code) = (400, "bad_offset".into());
        let refused = Ending::Refused(Refusal::Other { status, code });
        recovered_for(0).read_ends(refused).violates_by(check, &[2]);
    }

    #[test]
    fn without_a_recovery_phase_the_check_is_undecided() {
        assert!(matches!(check(&new_log().stored(1).history()), Verdict::Unknown { .. }));
    }
}
