//! A stream with a TTL exists while it is used, and expires soon after its last use.
//!
//! Let W be the TTL and E the largest error of a server's clock. A use is an append, or a read that isn't local. One that began at time T
//! and was answered is stamped T − E or later, and the stream expires only when some clock shows W more. So no call may find it absent
//! before T + W − 2E. If it was not used after T, it has expired when every clock shows W and a sixteenth (at most a minute) more. So no
//! call may find it after T + W + W/16 + 2E.
//!
//! If the error is unlimited but known, let S be the lowest time that any clock showed during a use. No call may find the stream absent
//! before some clock has shown S + W, at whatever time, because a node's time doesn't go back when its clock does. It must have
//! expired when all clocks are W + W/16 beyond the highest time that any showed until its last use. Nothing is checked if the error is unknown.
//!
//! That an expired stream doesn't come back is part of linearizability.

use crate::context::Context;
use crate::exemption::Exemption;
use crate::history::{Answer, Ending, Event, History, Op, Refusal, StreamHistory};
use crate::single_client::{Moment, max_idle_ms};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("ttl-expiry", check);

const MS: u64 = 1_000_000;

/// A use of unknown outcome may take effect this much later.
const UNCERTAIN_NS: u64 = 20_000 * MS;

/// A local read renews the TTL in the background, which may wait this long for a leader.
const LOCAL_RENEWAL_NS: u64 = 5_000 * MS;

/// A live read renews the TTL at intervals: the last time at most this long before its end, for a TTL of a few seconds.
const RENEWED_NS: u64 = 1_000 * MS;

/// For this long after the beginning of the recovery phase a live read may not renew the TTL.
const GRACE_NS: u64 = 1_000 * MS;

fn check(history: &History) -> Verdict {
    check_in(history, &Context::default())
}

pub(super) fn check_in(history: &History, context: &Context) -> Verdict {
    let recovery_ns = history
        .first_of_recovery()
        .map_or(u64::MAX, |event| event.invoked.ns.saturating_add(GRACE_NS));
    let can_renew = |event: &Event| event.invoked.ns > recovery_ns || context.conditions_of(event).reaches_leader;
    for part in history.by_stream() {
        let StreamHistory { stream, events, .. } = part;
        let Some(ttl_s) = part.ttl_s else { continue };
        if events.iter().any(|event| event.op == Op::Delete) {
            continue;
        }
        let ttl_ms = u64::from(ttl_s) * 1000;
        for event in &events {
            let violation = match history.clock_error_ms {
                None if event.shows_absence() => too_early_by_clocks(history, &events, event, ttl_ms),
                Some(error_ms) if event.shows_absence() => {
                    let least_ns = ttl_ms.saturating_sub(2 * error_ms) * MS;
                    too_early(&events, event, least_ns, can_renew)
                }
                _ if event.shows_presence() => {
                    let found = Moment::of(event, history).span;
                    let has_elapsed = |used_ns| history.must_have_passed(used_ns, found, max_idle_ms(ttl_s));
                    too_late(&events, event, has_elapsed, 0).and_then(|_| {
                        let violation = too_late(&events, event, has_elapsed, LOCAL_RENEWAL_NS);
                        if violation.is_none() {
                            context.exempt(Exemption::LateRenewal);
                        }
                        violation
                    })
                }
                _ => None,
            };
            if let Some((used, what)) = violation {
                let because = format!("{stream}: request {event} {what} its renewal by request {used}");
                return PROPERTY.violated(because, [used.id, event.id]);
            }
        }
    }
    Verdict::Holds
}

/// A use, and what a later call did in spite of it.
type Violation<'a> = (&'a Event, &'static str);

/// The same as [`too_early`], by what the clocks showed.
fn too_early_by_clocks<'a>(
    history: &History,
    events: &[&'a Event],
    absent: &Event,
    ttl_ms: u64,
) -> Option<Violation<'a>> {
    let absent_ns = absent.returned?.ns;
    let mut uses = events.iter().filter(|used| is_use(used) && used.precedes(absent));
    let used = uses.find(|used| !history.may_have_passed(Moment::of(used, history).span, absent_ns, ttl_ms))?;
    let what = "found the stream expired before any clock had advanced by the TTL since";
    Some((*used, what))
}

/// The last use before a call that found no stream, if that was less than the TTL ago.
fn too_early<'a>(
    events: &[&'a Event],
    absent: &Event,
    least_ns: u64,
    can_renew: impl Fn(&Event) -> bool,
) -> Option<Violation<'a>> {
    let absent_ns = absent.returned?.ns;
    let used_ns = |event: &Event| used_until_ns(event, can_renew(event));
    let before = events.iter().filter(|event| is_use(event) && event.precedes(absent));
    let last = before.max_by_key(|event| used_ns(event))?;
    (absent_ns < used_ns(last) + least_ns).then_some((*last, "found the stream expired less than one TTL after"))
}

/// The last possible use before a call that found the stream, if it should have expired by then.
/// A local read counts as a use until `local_ns` after its end.
fn too_late<'a>(
    events: &[&'a Event],
    found: &Event,
    has_elapsed: impl Fn(u64) -> bool,
    local_ns: u64,
) -> Option<Violation<'a>> {
    let end_ns = |event: &Event| match &event.op {
        Op::Read(read) if read.local => end_ns(event) + local_ns,
        _ => end_ns(event),
    };
    let others = events
        .iter()
        .filter(|event| event.id != found.id && may_be_use(event) && event.invoked.order < found.returned_order());
    let last = others.max_by_key(|event| end_ns(event))?;
    (end_ns(last) < found.invoked.ns && has_elapsed(end_ns(last)))
        .then_some((*last, "found the stream, although the TTL had elapsed since"))
}

/// When a call certainly used the stream last. A live read does so as long as the server sends something, unless a
/// fault keeps its node from renewing the TTL.
fn used_until_ns(event: &Event, can_renew: bool) -> u64 {
    let heard_ns = match (event.seen(), event.returned) {
        (Some((read, seen)), Some(returned)) if read.live.is_some() && can_renew => {
            seen.heard_ns.unwrap_or(returned.ns).saturating_sub(RENEWED_NS)
        }
        _ => 0,
    };
    event.invoked.ns.max(heard_ns)
}

fn end_ns(event: &Event) -> u64 {
    match event.returned {
        // A node may notice only later that the client of a live read is gone.
        Some(returned) if event.is_live_read() || event.uncertain() => returned.ns + UNCERTAIN_NS,
        Some(returned) => returned.ns,
        None => u64::MAX / 2,
    }
}

/// Whether it certainly renewed the TTL, or created the stream.
fn is_use(event: &Event) -> bool {
    match (&event.op, &event.ending) {
        (Op::Create(_), Ending::Done(Answer::Created { new, .. })) => *new,
        (Op::Append(_), Ending::Done(_)) => true,
        (Op::Read(read), Ending::Done(_)) => !read.local,
        _ => false,
    }
}

fn may_be_use(event: &Event) -> bool {
    event.ending != Ending::Refused(Refusal::NotSent) && event.op != Op::Head
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, read_behind, returned_with};
    use crate::history::{Live, Track};

    impl HistoryBuilder {
        /// Creates a stream with a TTL of two seconds.
        fn create_mortal(&mut self) -> &mut Self {
            self.create_with(|it| it.ttl_s = Some(2))
        }
    }

    /// Such a stream of this age, and clocks with an error of at most 100 ms. Each call takes 1 ms.
    fn aged(ms: u64) -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.clock_error(100).create_mortal().pass(ms);
        run
    }

    #[test]
    fn a_stream_that_expires_after_its_last_use_is_valid() {
        let mut run = aged(1_500);
        run.stored(1).pass(1_500).reads(&[1]).pass(1_850);
        run.finds_none().create_mortal().satisfies(check);
    }

    #[test]
    fn an_early_expiry_is_found() {
        // A local read may be no use, and a HEAD is none.
        for (run, is_valid) in [
            (aged(1_500).stored(1), false),
            (aged(1_500).reads(&[]), false),
            (aged(1_500).reads_locally(&[]), true),
            (aged(1_500).finds(0, false), true),
        ] {
            run.pass(1_500).finds_none().satisfies_if(check, is_valid);
        }
        // A new stream is in its place.
        aged(1_000).create_mortal().violates(check);
    }

    #[test]
    fn an_unused_stream_that_does_not_expire_is_found() {
        let mut run = aged(2_300);
        run.finds(0, false).satisfies(check);
        run.pass(200).finds(0, false).violates(check);
    }

    /// Seed 8088 of `swarm` failed because of that.
    #[test]
    fn a_local_read_may_renew_the_ttl_after_its_response() {
        let mut run = aged(1_500);
        run.reads_locally(&[]).pass(2_600).finds(0, false).satisfies(check);
        run.pass(LOCAL_RENEWAL_NS / MS).finds(0, false).violates(check);
    }

    #[test]
    fn a_use_of_unknown_outcome_may_have_renewed_the_ttl_or_not() {
        let mut run = aged(1_500);
        run.unknown(1).pass(1_500).finds(0, false).finds_none().satisfies(check);
    }

    #[test]
    fn in_the_recovery_phase_a_live_read_is_a_use() {
        for (heard_ms, is_valid) in [(1_200, true), (4_100, false)] {
            let mut run = aged(0);
            run.begin_recovery().stored(1).pass(1_100);
            let read = run.begin(read_behind(0, Some(Live::Sse)));
            let ending = returned_with(&[], |it| it.heard_ns = Some(heard_ms * MS));
            run.pass(3_000).end(read, ending);
            run.finds_none().satisfies_if(check, is_valid);
        }
    }

    /// A stream that is created at this time. One clock is right. Another one is an hour ahead from the third second to
    /// the fifth, and then three seconds.
    fn with_wrong_clocks(created_ms: u64) -> HistoryBuilder {
        let jumps = [(3_000, 0), (3_000, 3_600_000), (5_000, 3_600_000), (5_000, 3_000)];
        let wrong = Track(jumps.map(|(at_ms, off_ms)| (at_ms * MS, off_ms)).into());
        let mut run = HistoryBuilder::new();
        run.clocks(vec![Track(vec![(0, 0)]), wrong]);
        run.pass(created_ms).create_mortal();
        run
    }

    #[test]
    fn with_wrong_clocks_no_stream_expires_before_one_has_shown_its_ttl() {
        with_wrong_clocks(0).pass(500).finds_none().violates(check);
        with_wrong_clocks(0).pass(1_900).finds_none().violates(check);
        with_wrong_clocks(0).pass(2_100).finds_none().satisfies(check);
        // By one clock an hour has passed.
        let mut run = with_wrong_clocks(0);
        run.pass(1_900).stored(1).pass(1_500).finds_none().satisfies(check);
        // It may be created by one clock, and expire by the other.
        with_wrong_clocks(6_000).pass(100).finds_none().satisfies(check);
    }

    #[test]
    fn with_wrong_clocks_a_stream_expires_once_all_have_passed_its_ttl() {
        with_wrong_clocks(0).pass(2_000).finds(0, false).satisfies(check);
        with_wrong_clocks(0).pass(2_300).finds(0, false).violates(check);
    }

    #[test]
    fn with_unknown_clocks_no_expiry_is_too_early() {
        HistoryBuilder::new().create_mortal().finds_none().satisfies(check);
    }
}
