//! A live read keeps up with its node: it returns what other reads got from that node some time before it ended.
//!
//! Unlike [`live_read_delivery`](super::live_read_delivery) this holds during faults, but only if they are all between
//! nodes: a slow link to a client or a frozen node delays answers. So it is not among [`PROPERTIES`](super::PROPERTIES).

use super::live_read_delivery::has_waited;
use crate::history::{Event, History, node_name};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("live-read-freshness", check);

/// How long a record that a node has may take to reach a live reader, in nanoseconds.
const DELIVERY_NS: u64 = 250_000_000;

fn check(history: &History) -> Verdict {
    let ended_ns = |event: &Event| event.returned.map_or(0, |returned| returned.ns);
    for part in history.by_stream().iter().filter(|part| part.lives_once) {
        for (live, _, seen) in part.reads().filter(|(_, read, seen)| has_waited(read, seen)) {
            let ahead = part.reads().find(|(other, _, known)| {
                let is_old = ended_ns(other) + DELIVERY_NS < ended_ns(live);
                // Offsets are compared as text.
                other.node == live.node && is_old && (known.next > seen.next || (known.closed && !seen.closed))
            });
            if let Some((other, _, known)) = ahead {
                let (stream, node, next) = (part.stream, node_name(live.node), &seen.next);
                let what = if known.closed {
                    "the end of the stream at"
                } else {
                    "data up to"
                };
                let because = format!(
                    "{stream}: live read {live} on {node} stopped at offset {next}, although the node had already \
                     returned {what} {} to read {other}",
                    known.next
                );
                return PROPERTY.violated(because, [other.id, live.id]);
            }
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{HistoryBuilder, new_log, read_behind, returned, returned_with};
    use crate::history::{Ending, Live};

    /// A live read ends with the first record, so long after another read has got this.
    fn live_read(other: Ending, after_ms: u64) -> HistoryBuilder {
        let mut run = new_log();
        let live = run.stored(1).begin(read_behind(0, Some(Live::LongPoll)));
        let local = run.begin_local_read();
        run.end(local, other).pass(after_ms).end(live, returned(&[1]));
        run
    }

    #[test]
    fn a_missed_record_or_end_is_found() {
        for other in [returned(&[1, 2]), returned_with(&[1], |it| it.closed = true)] {
            live_read(other, 2000).violates_by(check, &[3, 2]);
        }
    }

    #[test]
    fn a_live_read_may_be_a_little_late_and_other_nodes_far_ahead() {
        live_read(returned(&[1]), 2000).satisfies(check);
        live_read(returned(&[1, 2]), 100).satisfies(check);
        let mut history = live_read(returned(&[1, 2]), 2000).history();
        history.events[3].node = 1;
        assert_eq!(check(&history), Verdict::Holds);
    }
}
