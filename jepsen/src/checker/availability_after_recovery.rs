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

deprecated_names!(property);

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
            Ending::Refused(Refusal::Unavailable { code }) => exemption_of_code(code),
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

/// The exemption for an error code that a healthy server may return.
pub(super) fn exemption_of_code(code: &str) -> Option<Exemption> {
    (code == "upgrade_unfinished").then_some(Exemption::UpgradeUnfinished)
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
    PROPERTY.broken(because, operations)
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
    use crate::checker::history_builder::{HistoryBuilder, append, producing, seen};
    use crate::history::{Action, NewStream, Policy};
    use crate::single_client::tests as model;

    #[test]
    fn faults_excuse_no_malformed_response() {
        for (ending, is_valid) in [
            (Ending::Unknown("reset".into()), true),
            (Ending::malformed("no offset"), false),
        ] {
            let mut run = HistoryBuilder::new();
            run.create().call(Op::Head, ending).begin_recovery().stored(1);
            assert_eq!(check(&run.history()) == Verdict::Holds, is_valid);
        }
    }

    #[test]
    fn failures_in_the_fault_phase_are_valid() {
        let mut run = HistoryBuilder::new();
        run.create().unknown(1).begin_recovery().stored(2).reads(&[2]);
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn a_call_that_never_returns_is_found() {
        let mut run = HistoryBuilder::new();
        run.create();
        let _ = run.begin_append(1);
        run.begin_recovery().stored(2);
        assert!(matches!(check(&run.history()), Verdict::Broken { operations, .. } if operations == [1]));
    }

    #[test]
    fn failures_in_the_recovery_phase_are_found_after_a_grace_period() {
        let unavailable = || {
            Ending::Refused(Refusal::Unavailable {
                code: "no_leader".into(),
            })
        };
        let mut run = HistoryBuilder::new();
        run.create().begin_recovery().stored(1).unknown(2);
        let mut history = run.history();
        let context = Context::default();
        assert_eq!(check_in(&history, &context), Verdict::Holds);
        assert_eq!(context.exemptions(), [(Exemption::RecoveryGrace, 1)].into());
        for ending in [Ending::Unknown("deadline".into()), unavailable()] {
            let last = history.events.last_mut().unwrap();
            last.invoked.ns += GRACE_NS;
            (last.op, last.ending) = (Op::Append(append(2)), ending);
            assert!(matches!(check(&history), Verdict::Broken { .. }));
        }
    }

    /// Ten seconds into the recovery phase, the append with sequence number 1 times out after `lasted_ms`.
    fn timed_out(acknowledged_seq: u64, lasted_ms: u64) -> History {
        let mut run = HistoryBuilder::new();
        run.create().begin_recovery().stores(producing(1, 0, acknowledged_seq));
        let append = run.pass(10_000).begin(Op::Append(producing(2, 0, 1)));
        run.pass(lasted_ms)
            .end(append, Ending::Unknown("timeout".into()))
            .history()
    }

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
                Some(at_s) => Context::default().with_leader_changes([at_s * 1_000_000_000]),
                None => Context::default(),
            };
            let verdict = check_in(&timed_out(acknowledged_seq, lasted_ms), &context);
            assert_eq!(
                verdict.passes(),
                is_valid,
                "{acknowledged_seq} {lasted_ms} {leader_change_s:?}"
            );
            assert_eq!(
                context.exemptions().contains_key(&Exemption::MissingPredecessor),
                is_valid
            );
        }
    }

    #[test]
    fn a_read_may_be_aborted_while_its_stream_is_deleted_and_not_otherwise() {
        for (meanwhile, is_valid) in [(true, true), (false, false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().reads(&[1]);
            if !meanwhile {
                run.delete().create();
            }
            let read = run.begin_read();
            if meanwhile {
                run.delete();
            }
            run.end(read, Ending::Unknown("the connection broke".into()));
            let mut history = run.history();
            for event in history.events.iter_mut().skip(3) {
                event.invoked.ns += GRACE_NS;
            }
            assert_eq!(check(&history) == Verdict::Holds, is_valid, "{meanwhile}");
            for event in history.events.iter_mut().filter(|event| event.id == read) {
                event.returned.as_mut().expect("it ended").ns = event.invoked.ns + GRACE_NS;
            }
            assert!(matches!(check(&history), Verdict::Broken { .. }), "it had no answer");
        }
    }

    #[test]
    fn events_that_break_off_in_the_recovery_phase_are_found_unless_their_stream_was_deleted() {
        for (deleted, is_valid) in [(true, true), (false, false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().reads(&[1]);
            let read = run.begin_read();
            if deleted {
                run.delete();
            }
            let received = seen(&[1]);
            let broke_off = Some("the connection broke".into());
            run.end(read, Ending::Done(Answer::Read(Seen { broke_off, ..received })));
            let mut history = run.history();
            assert_eq!(check(&history), Verdict::Holds, "the recovery phase has just begun");
            for event in history.events.iter_mut().skip(3) {
                event.invoked.ns += GRACE_NS;
            }
            assert_eq!(check(&history) == Verdict::Holds, is_valid, "{deleted}");
        }
    }

    #[test]
    fn a_read_of_a_model_client_may_be_aborted_only_if_its_data_can_be_deleted() {
        let retained = |age_s, bytes| NewStream {
            keeps: Policy { age_s, bytes },
            ..NewStream::default()
        };
        let expiring = |ttl_s| NewStream {
            ttl_s: Some(ttl_s),
            ..NewStream::default()
        };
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
            let case = format!("{options:?} {indeterminate:?}");
            let mut run = HistoryBuilder::new();
            run.clock_error(0).own(model::create(options), model::status(201, 0));
            run.own(model::append("a"), model::status(204, 1));
            if let Some(action) = indeterminate {
                let write = run.begin_own(action);
                run.end(write, Ending::Unknown("timeout".into()));
            }
            let first = run.begin_recovery().begin_own(Action::Head);
            run.end(first, Ending::Refused(Refusal::NotSent));
            let read = run.pass(5000).begin_own(model::read());
            run.end(read, Ending::Unknown("response truncated".into()));
            assert_eq!(check(&run.history()).passes(), is_valid, "{case}");
        }
    }

    #[test]
    fn calls_to_forked_streams_must_be_answered_too() {
        let mut run = HistoryBuilder::new();
        run.create().begin_recovery().stored(1).unknown(2);
        let mut history = run.history();
        let mut last = history.events.pop().unwrap();
        last.invoked.ns += GRACE_NS;
        history.forks.push(last);
        assert!(matches!(check(&history), Verdict::Broken { operations, .. } if operations.is_empty()));
        let code = "fork_source_changed".into();
        history.forks[0].ending = Ending::Refused(Refusal::Unavailable { code });
        assert!(!check(&history).passes(), "no request has changed a source");
    }

    /// The recovery phase begins after ten seconds.
    #[test]
    fn only_a_deletion_that_may_still_be_in_progress_makes_a_bucket_busy() {
        const MS: u64 = 1_000_000;
        let dropped = Ending::Done(Answer::Bucket(crate::history::BucketAnswer::Dropped));
        let (unknown, code) = (Ending::Unknown("deadline".into()), "bucket_busy".into());
        let busy = Ending::Refused(Refusal::Unavailable { code });
        for (rival, returned_ms, busy_ms, is_excused) in [
            (&dropped, 1000, 3900, true),
            (&dropped, 1000, 4100, false),
            (&Ending::Refused(Refusal::Conflict), 1000, 1100, false),
            (&busy, 1000, 1100, false),
            (&unknown, 1000, 12_900, true),
            (&unknown, 1000, 13_100, false),
            (&unknown, 20_000, 22_900, true),
            (&unknown, 20_000, 23_100, false),
        ] {
            let mut run = HistoryBuilder::new();
            run.call(Op::Bucket(BucketOp::Drop), rival.clone());
            run.begin_recovery().create();
            let mut history = run.call(Op::Bucket(BucketOp::Drop), busy.clone()).history();
            history.events[0].returned.as_mut().unwrap().ns = returned_ms * MS;
            history.events[1].invoked.ns = 10_000 * MS;
            history.events[2].invoked.ns = busy_ms * MS;
            let has_lost = has_lost_a_race(&history.events[2], &history);
            assert_eq!(has_lost, is_excused, "{rival:?} {busy_ms}");
        }
    }

    #[test]
    fn a_valid_request_that_is_refused_as_malformed_is_found() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).begin_recovery().reads(&[1]);
        let mut history = run.history();
        let (status, code) = (400, "bad_offset".into());
        history.events[2].ending = Ending::Refused(Refusal::Other { status, code });
        assert!(matches!(check(&history), Verdict::Broken { operations, .. } if operations == [2]));
    }

    #[test]
    fn without_a_recovery_phase_the_check_is_undecided() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1);
        assert!(matches!(check(&run.history()), Verdict::Unknown { .. }));
    }
}
