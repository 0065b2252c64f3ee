//! A live read returns new records, and the end of the stream, in time.
//!
//! Live reads are recorded as reads, so other properties ensure that they return a prefix. But these accept one that returns nothing,
//! because it could have ended right after it began. This property requires that in the recovery phase a live read which ended some time
//! after an append was acknowledged has returned it, and so with the end of the stream.
//!
//! The same applies during faults that cannot affect the read. If they affect only the links between nodes, it must
//! still return what other reads got from its replica.

use crate::context::Context;
use crate::exemption::Exemption;
use crate::history::{Event, History, Read, Seen, node_name};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("live-read-delivery", check);

deprecated_names!(property);

/// How long a new record may take to reach a reader, in nanoseconds: longer than a follower takes to learn what is committed.
pub const NEWS_NS: u64 = 1_500_000_000;

/// How long after the beginning of the recovery phase a node may be catching up.
const GRACE_NS: u64 = 1_000_000_000;

/// So many bytes may take longer than [`NEWS_NS`] to transfer.
const LONG_TRANSFER_BYTES: u64 = 64 << 10;

fn check(history: &History) -> Verdict {
    check_in(history, &Context::default())
}

pub(super) fn check_in(history: &History, context: &Context) -> Verdict {
    let recovery = history.first_of_recovery().map(|first| first.invoked);
    for part in history.by_stream().iter().filter(|part| part.lives_once) {
        let stream = part.stream;
        let appends: Vec<Acknowledged<'_>> = part.calls().filter_map(acknowledged).collect();
        let reads: Vec<Acknowledged<'_>> = part
            .reads()
            .map(|(event, _, seen)| (event, &*seen.next, seen.closed))
            .collect();
        for (event, read, seen) in part.reads() {
            let Some(returned) = event.returned.filter(|_| has_waited(read, seen)) else {
                continue;
            };
            let is_old = |known_ns: u64| known_ns.saturating_add(NEWS_NS) < returned.ns;
            let conditions = context.conditions_of(event);
            let has_recovered = recovery.is_some_and(|at| event.invoked.order >= at.order && is_old(at.ns + GRACE_NS));
            let of_leader = appends.iter().filter(|_| has_recovered || conditions.reaches_leader);
            let of_replica = reads.iter().filter(|(other, ..)| {
                conditions.reaches_replica && context.conditions_of(other).process == conditions.process
            });
            let missed = of_leader.chain(of_replica).find(|(other, end, closes)| {
                // Offsets are compared as text.
                other.returned.is_some_and(|at| is_old(at.ns)) && (*end > &*seen.next || (*closes && !seen.closed))
            });
            if let Some((append, end, closes)) = missed {
                let was_receiving = seen.heard_ns.is_some_and(|heard_ns| heard_ns + NEWS_NS >= returned.ns);
                if was_receiving && seen.bytes >= LONG_TRANSFER_BYTES {
                    context.exempt(Exemption::LongTransfer);
                    continue;
                }
                let what = if *closes { "close" } else { "append" };
                let (node, next) = (node_name(event.node), &seen.next);
                let because = format!(
                    "{stream}: live read {event} on {node} stopped at offset {next}, and missed the {what} at {end} (request {append})"
                );
                return PROPERTY.broken(because, [append.id, event.id]);
            }
        }
    }
    Verdict::Holds
}

/// Whether a read was live and at the tail. One that returned data, if only a part of a record, and ended before the tail was
/// catching up.
pub(super) fn has_waited(read: &Read, seen: &Seen) -> bool {
    read.live.is_some() && (seen.up_to_date || seen.tags.is_empty() && seen.bytes == 0)
}

/// An acknowledged append or a read, the offset behind it, and whether the stream is closed there.
type Acknowledged<'a> = (&'a Event, &'a str, bool);

fn acknowledged(event: &Event) -> Option<Acknowledged<'_>> {
    let append = event.append().filter(|_| event.is_done())?;
    Some((event, event.next_offset()?, append.close))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, append, closing, offset, stored_at, tag};
    use crate::context::ReadConditions;
    use crate::history::{Answer, Ending, Live, Op};

    fn waiting(from: u64) -> Op {
        Op::Read(Read {
            from: offset(from),
            session: 1,
            live: Some(Live::LongPoll),
            ..Read::default()
        })
    }

    fn shows(count: u64) -> Ending {
        Ending::Done(Answer::Read(Seen {
            next: offset(count),
            up_to_date: true,
            ..Seen::default()
        }))
    }

    /// A live read waits behind the first record. The second is appended this long before the answer, which ends at `ends_at` records.
    fn live_read(before_ms: u64, ends_at: u64) -> HistoryBuilder {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).begin_recovery().pass(2000);
        let waiting = run.begin(waiting(1));
        run.call(Op::Append(append(2)), stored_at(2));
        run.pass(before_ms).end(waiting, shows(ends_at));
        run
    }

    #[test]
    fn during_faults_a_read_gets_what_can_reach_it() {
        for (reaches_leader, reaches_replica, other_node, is_valid) in [
            (false, false, 1, true),
            (false, true, 2, true),
            (false, true, 1, false),
            (true, true, 2, false),
        ] {
            let mut run = HistoryBuilder::new();
            let live = run.create().stored(1).begin(waiting(1));
            let other = run.stored(2).begin_read();
            run.end(other, shows(2)).pass(2000).end(live, shows(1));
            let on = |node| ReadConditions {
                process: Some((node, 0)),
                reaches_replica,
                reaches_leader,
            };
            let context = Context::default().with_reads([(live, on(1)), (other, on(other_node))]);
            assert_eq!(check_in(&run.history(), &context) == Verdict::Holds, is_valid);
        }
    }

    #[test]
    fn only_a_long_transfer_that_has_just_ended_excuses_a_missed_append() {
        for (bytes, heard_ms, is_valid) in [(70_000, 3900, true), (70_000, 2100, false), (8, 3900, false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().reads(&[1]).pass(2000);
            let live = run.begin(waiting(0));
            run.call(Op::Append(append(2)), stored_at(2)).pass(2000);
            let seen = Seen {
                next: offset(1),
                bytes,
                up_to_date: true,
                heard_ns: Some(heard_ms * 1_000_000),
                ..Seen::default()
            };
            run.end(live, Ending::Done(Answer::Read(seen)));
            assert_eq!(check(&run.history()) == Verdict::Holds, is_valid);
        }
    }

    #[test]
    fn a_read_that_ends_while_it_catches_up_did_not_wait() {
        for (tags, bytes, up_to_date, is_valid) in [
            (vec![1], 8, false, true),
            (vec![1], 8, true, false),
            (vec![], 4, false, true),
            (vec![], 0, false, false),
        ] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().pass(2000);
            let catching_up = run.begin(waiting(0));
            run.call(Op::Append(append(2)), stored_at(2));
            let seen = Seen {
                next: offset(1),
                tags: tags.into_iter().map(tag).collect(),
                bytes,
                up_to_date,
                ..Seen::default()
            };
            run.pass(9000).end(catching_up, Ending::Done(Answer::Read(seen)));
            assert_eq!(check(&run.history()) == Verdict::Holds, is_valid, "{up_to_date}");
        }
    }

    #[test]
    fn a_record_returned_in_time_is_valid() {
        for (before_ms, ends_at) in [(10, 2), (10, 1), (1400, 1), (9000, 2)] {
            assert_eq!(
                check(&live_read(before_ms, ends_at).history()),
                Verdict::Holds,
                "{before_ms} {ends_at}"
            );
        }
    }

    #[test]
    fn a_missed_append_is_found() {
        let verdict = check(&live_read(5000, 1).history());
        assert!(matches!(verdict, Verdict::Broken { operations, .. } if operations == [3, 2]));
    }

    #[test]
    fn a_missed_end_is_found() {
        for (returned, is_valid) in [(true, true), (false, false)] {
            let mut run = HistoryBuilder::new();
            run.create().stored(1).begin_recovery().pass(2000);
            let waiting = run.begin(waiting(1));
            run.stores(closing()).pass(5000);
            let seen = Seen {
                next: offset(1),
                up_to_date: true,
                closed: returned,
                ..Seen::default()
            };
            run.end(waiting, Ending::Done(Answer::Read(seen)));
            assert_eq!(check(&run.history()) == Verdict::Holds, is_valid, "{returned}");
        }
    }

    #[test]
    fn in_the_fault_phase_new_records_may_take_any_time() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1);
        let waiting = run.begin(waiting(1));
        run.call(Op::Append(append(2)), stored_at(2));
        run.pass(9000).end(waiting, shows(1));
        run.begin_recovery().stored(3);
        assert_eq!(check(&run.history()), Verdict::Holds);
    }

    #[test]
    fn a_catch_up_read_does_not_wait() {
        let mut run = HistoryBuilder::new();
        run.create().stored(1).begin_recovery().pass(2000);
        let read = run.begin_read();
        run.call(Op::Append(append(2)), stored_at(2));
        run.pass(9000).end(read, shows(1));
        assert_eq!(check(&run.history()), Verdict::Holds);
    }
}
