//! Whether the data of a read may have been deleted while it was being sent. Only then may a server abort the response.

use super::retention_enforced::{earliest, next, written};
use crate::history::{Action, Event, History, Op, Read, StreamHistory};
use crate::single_client::{Span, may_lose_data};

/// Whether this is a read of a stream that may have been deleted or trimmed, or may have expired, meanwhile.
pub(super) fn may_have_lost_its_data(read: &Event, history: &History) -> bool {
    if let Some(call) = read.of_sole_user() {
        return matches!(call.action, Action::Read { .. }) && may_lose_data(read, history);
    }
    let Op::Read(arguments) = &read.op else {
        return false;
    };
    let deletes = |other: &Event| matches!(other.op, Op::Delete | Op::Trim { .. }) && may_act_during(other, read);
    history.all_events().any(deletes)
        || may_exceed_retention(read, arguments, history)
        || may_have_expired(read, history)
}

fn may_act_during(other: &Event, read: &Event) -> bool {
    other.stream == read.stream && !other.is_refused() && !other.precedes(read) && !read.precedes(other)
}

/// Whether a record that a read had to return may have reached the size limit or the age limit of its stream.
fn may_exceed_retention(read: &Event, arguments: &Read, history: &History) -> bool {
    let stream = history.stream(&read.stream);
    let Some(policy) = stream.policy else {
        return false;
    };
    // Otherwise offsets of different calls cannot be compared.
    let has_stable_offsets = history.offsets_are_bytes && stream.lives_once;
    let start = match has_stable_offsets {
        true => start_at_least(read, arguments, &stream),
        false => 0,
    };
    let writes = || {
        let stores_a_record = |call: &&Event| call.tag().is_some() && !call.is_refused();
        stream
            .calls()
            .filter(stores_a_record)
            .filter(|call| !read.precedes(call))
    };
    let by_size = policy.bytes.is_some_and(|bytes| {
        let tail_at_most: u64 = writes().filter_map(written).map(|(_, len)| len).sum();
        tail_at_most > start + bytes && writes().any(|write| may_act_during(write, read))
    });
    let by_age = policy.age_s.is_some_and(|age_s| {
        let is_before_start = |write: &Event| has_stable_offsets && next(write).is_some_and(|end| end <= start);
        let may_be_too_old = |write: &Event| {
            let committed = Span {
                began_ns: write.invoked.ns,
                ended_ns: if write.uncertain() { end_ns(read) } else { end_ns(write) },
            };
            history.may_have_passed(committed, end_ns(read), u64::from(age_s) * 1000)
        };
        writes().any(|write| !is_before_start(write) && may_be_too_old(write))
    });
    by_size || by_age
}

/// A lower bound of the offset at which a read began. A local read may still find data that earlier responses reported as deleted.
fn start_at_least(read: &Event, arguments: &Read, stream: &StreamHistory<'_>) -> u64 {
    let earlier = stream.calls().filter(|call| !arguments.local && call.precedes(read));
    let requested = arguments.from.parse().ok();
    requested.or_else(|| earlier.filter_map(earliest).max()).unwrap_or(0)
}

fn end_ns(call: &Event) -> u64 {
    call.returned.map_or(u64::MAX, |at| at.ns)
}

/// Whether the clocks have spanned the whole TTL of a stream during a read, or have reached its expiry time.
fn may_have_expired(read: &Event, history: &History) -> bool {
    let shown = read.returned.and_then(|at| history.shown_ms(read.invoked.ns..=at.ns));
    let Some((earliest_ms, latest_ms)) = shown else {
        return false;
    };
    history.all_events().any(|other| match &other.op {
        Op::Create(create) if other.stream == read.stream && !other.is_refused() && !read.precedes(other) => {
            let by_ttl = create
                .ttl_s
                .is_some_and(|ttl_s| latest_ms - earliest_ms >= i64::from(ttl_s) * 1000);
            by_ttl
                || create
                    .expires_ms
                    .is_some_and(|at_ms| (earliest_ms..=latest_ms).contains(&at_ms.cast_signed()))
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, gone, offset, unknown};
    use crate::client::BEGINNING;
    use crate::history::{Create, Policy, Track};
    use crate::record::LEN_MIN;

    fn stream_with(age_s: Option<u32>, records: Option<u64>) -> HistoryBuilder {
        let bytes = records.map(|records| records * u64::from(LEN_MIN));
        let create = Create {
            keeps: Some(Policy { age_s, bytes }),
            ..Create::default()
        };
        let mut run = HistoryBuilder::new();
        run.clock_error(0).call(Op::Create(create), unknown());
        run
    }

    /// Begins a read after so many records, or at the beginning.
    fn begin_read(run: &mut HistoryBuilder, after: Option<u64>, local: bool) -> u32 {
        run.begin(Op::Read(Read {
            from: after.map_or(BEGINNING.into(), offset),
            local,
            ..Read::default()
        }))
    }

    fn may_be_aborted(run: &mut HistoryBuilder, read: u32) -> bool {
        let history = run.end(read, unknown()).history();
        may_have_lost_its_data(&history.events[read as usize], &history)
    }

    #[test]
    fn a_read_loses_its_stream_if_a_clock_jumps_past_the_expiry() {
        const JUMP_NS: u64 = 100_000_000;
        for (ttl_s, expires_ms, jump_ms, is_lost) in [
            (Some(2), None, 3000, true),
            (Some(2), None, 1000, false),
            (None, Some(2000), 3000, true),
            (None, Some(2000), 1000, false),
            (None, None, 3000, false),
        ] {
            let mut run = HistoryBuilder::new();
            run.clocks(vec![Track(vec![(JUMP_NS, 0), (JUMP_NS, jump_ms)])]);
            let create = Create {
                ttl_s,
                expires_ms,
                ..Create::default()
            };
            let read = run.call(Op::Create(create), unknown()).begin_read();
            assert_eq!(may_be_aborted(run.pass(200), read), is_lost);
        }
    }

    #[test]
    fn a_read_loses_data_only_to_an_append_that_takes_it_beyond_the_size_limit() {
        for (limit_records, after, appends, is_lost) in [
            (Some(2), None, true, true),
            (Some(2), None, false, false),
            (Some(3), None, true, false),
            (Some(2), Some(1), true, false),
            (Some(1), Some(1), true, true),
            (None, None, true, false),
        ] {
            let mut run = stream_with(None, limit_records);
            let read = begin_read(run.stored(1).stored(2), after, false);
            if appends {
                run.stored(3);
            }
            let may_be_lost = may_be_aborted(&mut run, read);
            assert_eq!(may_be_lost, is_lost, "{limit_records:?} {after:?} {appends}");
        }
    }

    #[test]
    fn a_read_loses_data_only_if_one_of_its_records_reaches_the_age_limit() {
        for (after, lasts_ms, is_lost) in [
            (None, 100, false),
            (None, 600, true),
            (Some(1), 600, false),
            (Some(1), 2100, true),
        ] {
            let mut run = stream_with(Some(2), None);
            let read = begin_read(run.stored(1).pass(1500).stored(2), after, false);
            let may_be_lost = may_be_aborted(run.pass(lasts_ms), read);
            assert_eq!(may_be_lost, is_lost, "{after:?} {lasts_ms}");
        }
    }

    #[test]
    fn only_a_local_read_loses_data_that_was_reported_as_deleted_before_it_began() {
        for local in [false, true] {
            let mut run = stream_with(Some(2), None);
            let trimmed = begin_read(run.stored(1).pass(3000).stored(2), Some(0), false);
            let read = begin_read(run.end(trimmed, gone(1)), None, local);
            assert_eq!(may_be_aborted(&mut run, read), local);
        }
    }
}
