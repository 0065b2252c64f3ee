//! What a compaction has to do, given the offsets of its stream.

use node::stream::Offset;

/// The offsets of a stream at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offsets {
    pub(super) earliest: Offset,
    pub(super) snapshot: Option<Offset>,
    pub(super) tail: Offset,
}

/// What the user asks for. It stays the same when a compaction starts again, so that appends cannot keep it running.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal {
    /// The tail when the command began.
    pub(super) end: Offset,
    /// The least amount of new data that is worth a snapshot; at least 1.
    pub(super) min_bytes: u64,
    pub(super) trims: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    Nothing,
    /// Trim before this offset, which the present snapshot covers.
    Trim(Offset),
    /// Fold the events from this offset to the end.
    Publish(Offset),
    /// The data from this offset to the earliest one is trimmed, and in no snapshot.
    Incomplete(Offset),
}

pub(super) fn plan(offsets: Offsets, goal: Goal) -> Plan {
    let start = offsets.snapshot.unwrap_or_default();
    let covered = start.min(goal.end);
    if offsets.earliest > start {
        Plan::Incomplete(start)
    } else if goal.end.0 - covered.0 >= goal.min_bytes {
        Plan::Publish(start)
    } else if goal.trims && offsets.earliest < covered {
        Plan::Trim(covered)
    } else {
        Plan::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offsets_determine_the_plan() {
        let table = [
            // earliest, snapshot, end, min_bytes, trims
            (0, None, 0, 1, true, Plan::Nothing),
            (0, None, 9, 1, false, Plan::Publish(Offset(0))),
            (5, Some(5), 9, 4, true, Plan::Publish(Offset(5))),
            (5, Some(5), 9, 5, true, Plan::Nothing),
            (0, Some(5), 9, 5, true, Plan::Trim(Offset(5))),
            (0, None, 9, 10, true, Plan::Nothing),
            (0, Some(9), 9, 1, false, Plan::Nothing),
            (0, Some(9), 9, 1, true, Plan::Trim(Offset(9))),
            // Another compactor is ahead.
            (0, Some(20), 9, 1, true, Plan::Trim(Offset(9))),
            (20, Some(20), 9, 1, true, Plan::Nothing),
            (5, None, 9, 1, false, Plan::Incomplete(Offset(0))),
            (9, None, 9, 99, true, Plan::Incomplete(Offset(0))),
            (6, Some(5), 9, 1, true, Plan::Incomplete(Offset(5))),
        ];
        for (row, (earliest, snapshot, end, min_bytes, trims, expected)) in table.into_iter().enumerate() {
            let offsets = Offsets {
                earliest: Offset(earliest),
                snapshot: snapshot.map(Offset),
                tail: Offset(30),
            };
            let end = Offset(end);
            assert_eq!(plan(offsets, Goal { end, min_bytes, trims }), expected, "row {row}");
        }
    }
}
