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
                return PROPERTY.violated(because, [append.id, event.id]);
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
    use crate::checker::history_builder::{
        HistoryBuilder, append, closing, new_log, offset, read_behind, returned_behind, returned_with,
    };
    use crate::context::ReadConditions;
    use crate::history::{Append, Ending, Live, Op};

    fn waiting(behind: u64) -> Op {
        read_behind(behind, Some(Live::LongPoll))
    }

    /// The answer that the tail is behind so many records.
    fn shows(count: u64) -> Ending {
        returned_behind(count, &[], false)
    }

    /// In the recovery phase a read of a stream with one record begins, and ends this long after an append.
    fn during(read: Op, append: Append, after_ms: u64, ending: Ending) -> HistoryBuilder {
        let mut run = new_log();
        let read = run.stored(1).begin_recovery().pass(2000).begin(read);
        run.stores(append).pass(after_ms).end(read, ending);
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
            let mut run = new_log();
            let live = run.stored(1).begin(waiting(1));
            let other = run.stored(2).begin_read();
            run.end(other, shows(2)).pass(2000).end(live, shows(1));
            let on = |node| ReadConditions {
                process: Some((node, 0)),
                reaches_replica,
                reaches_leader,
            };
            let context = Context::default().with_reads([(live, on(1)), (other, on(other_node))]);
            run.satisfies_if(|history| check_in(history, &context), is_valid);
        }
    }

    #[test]
    fn only_a_long_transfer_that_has_just_ended_excuses_a_missed_append() {
        for (bytes, heard_ms, is_valid) in [(70_000, 3900, true), (70_000, 2100, false), (8, 3900, false)] {
            let mut run = new_log();
            run.stored(1).begin_recovery().reads(&[1]).pass(2000);
            let (live, heard_ns) = (run.begin(waiting(0)), Some(heard_ms * 1_000_000));
            let ending = returned_with(&[1], |it| (it.bytes, it.heard_ns) = (bytes, heard_ns));
            run.stored(2).pass(2000).end(live, ending).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_read_that_ends_while_it_catches_up_did_not_wait() {
        for (numbers, bytes, up_to_date, is_valid) in [
            (&[1][..], 8, false, true),
            (&[1], 8, true, false),
            (&[], 4, false, true),
            (&[], 0, false, false),
        ] {
            let shown = (offset(1), bytes, up_to_date);
            let ending = returned_with(numbers, |it| (it.next, it.bytes, it.up_to_date) = shown);
            during(waiting(0), append(2), 9000, ending).satisfies_if(check, is_valid);
        }
        // It is no live read.
        during(read_behind(0, None), append(2), 9000, shows(1)).satisfies(check);
    }

    #[test]
    fn a_record_must_be_returned_in_time() {
        for (after_ms, ends_at) in [(10, 2), (10, 1), (1400, 1), (9000, 2)] {
            during(waiting(1), append(2), after_ms, shows(ends_at)).satisfies(check);
        }
        during(waiting(1), append(2), 5000, shows(1)).violates_by(check, &[3, 2]);
    }

    #[test]
    fn a_missed_end_is_found() {
        during(waiting(1), closing(), 5000, returned_behind(1, &[], true)).satisfies(check);
        during(waiting(1), closing(), 5000, shows(1)).violates(check);
    }

    #[test]
    fn in_the_fault_phase_new_records_may_take_any_time() {
        let mut run = new_log();
        let waiting = run.stored(1).begin(waiting(1));
        run.stored(2).pass(9000).end(waiting, shows(1));
        run.begin_recovery().stored(3).satisfies(check);
    }
}
