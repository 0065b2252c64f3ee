//! Writes at a full quota: only those that would increase its usage are rejected.
//!
//! Size retention deletes whole appends, and only when another one arrives, so a stream keeps somewhat more than its retention size.
//! If that excess counted, a quota of the same size would reject the very append that frees space. A stream that has reached its
//! retention size is therefore charged that size, and appends that retention offsets are always admitted.

use node_model::stream::{Command, LogPosition, Op, Outcome, Refusal, StateRead, StreamRow, apply};

/// What becomes of a write at a full quota.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It does not increase the usage.
    Admit,
    /// It would fail without the quota too. That error is the more useful one, because clients retry a 429.
    Fail(Refusal),
    Reject,
}

/// The bytes of a stream that count against a quota. The excess over the retention size is free only up to that size, or a tiny
/// retention size would hide huge appends.
pub(super) fn charged_bytes(row: &StreamRow) -> u64 {
    let stored = row.tail.0 - row.earliest.0;
    let free = row
        .retention
        .bytes
        .map_or(0, |size| stored.saturating_sub(size).min(size));
    stored - free
}

/// Whether retention offsets an append of `len` bytes: the stream then stays below twice its retention size.
fn is_offset_by_retention(row: &StreamRow, len: u64) -> bool {
    let stored = row.tail.0 - row.earliest.0;
    row.retention.bytes.is_some_and(|size| stored >= size && len <= size)
}

/// Decides by a dry run of the state machine on the current state of the stream.
pub(super) fn decide(state: StateRead<'_>, command: &Command, now_ms: u64) -> Verdict {
    let is_offset = |row| is_offset_by_retention(row, command.body_len());
    if matches!(command.op, Op::Append(_) | Op::WakeEvent | Op::Import(_)) && state.row.is_some_and(is_offset) {
        return Verdict::Admit;
    }
    let position = LogPosition {
        index: 0,
        last_now_ms: now_ms,
    };
    let transition = apply(state, command, position);
    match transition.outcome {
        // A repeated import.
        Outcome::Appended { .. } if transition.stored.is_none() => Verdict::Admit,
        // Executed all the same, because they renew the TTL.
        Outcome::Duplicate { .. } | Outcome::Exists { .. } => Verdict::Admit,
        // The leader may still store these: after their predecessor, or after it has evicted a producer.
        Outcome::Refused(Refusal::Gap { .. } | Refusal::MustStartAtZero { .. } | Refusal::TooManyProducers) => {
            Verdict::Reject
        }
        Outcome::Refused(refusal) => Verdict::Fail(refusal),
        _ => Verdict::Reject,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::stream::{Append, Offset, ProducerState, ProducerTuple, Retention, RowChange, StreamName};

    fn row(stored: u64, retention: Option<u64>) -> StreamRow {
        StreamRow {
            tail: Offset(stored),
            retention: Retention {
                age_ms: None,
                bytes: retention,
            },
            ..StreamRow::new(1, "text/plain".to_owned(), 0)
        }
    }

    fn append(len: u64, producer: Option<(u64, u64)>) -> Command {
        let append = Append {
            content_type: Some("text/plain".to_owned()),
            producer: producer.map(|(epoch, seq)| ProducerTuple {
                id: "p".to_owned(),
                epoch,
                seq,
            }),
            seq: None,
            close: false,
            if_match: None,
        };
        let stream = StreamName::flat("a").expect("a name");
        Command::new(stream, Op::Append(append), vec![b'x'; len as usize].into())
    }

    #[test]
    fn only_writes_that_increase_the_usage_are_rejected() {
        let last = ProducerState {
            epoch: 1,
            seq: 4,
            next: Offset(10),
            used_ms: 0,
            closed: false,
            transient: None,
        };
        let fenced = Verdict::Fail(Refusal::Fenced { epoch: 1 });
        let table = [
            (Some(row(10, None)), append(1, None), Verdict::Reject),
            (Some(row(10, None)), append(1, Some((1, 4))), Verdict::Admit),
            (Some(row(10, None)), append(1, Some((1, 0))), Verdict::Admit),
            (Some(row(10, None)), append(1, Some((1, 5))), Verdict::Reject),
            (Some(row(10, None)), append(1, Some((1, 6))), Verdict::Reject),
            (Some(row(10, None)), append(1, Some((2, 1))), Verdict::Reject),
            (Some(row(10, None)), append(1, Some((0, 5))), fenced),
            (None, append(1, None), Verdict::Fail(Refusal::NotFound)),
            (Some(row(10, Some(10))), append(10, None), Verdict::Admit),
            (Some(row(10, Some(10))), append(11, None), Verdict::Reject),
            (Some(row(9, Some(10))), append(1, None), Verdict::Reject),
        ];
        for (row, command, expected) in table {
            let state = StateRead {
                row: row.as_ref(),
                producer_state: Some(&last),
                ..StateRead::default()
            };
            assert_eq!(decide(state, &command, 0), expected, "{row:?} {command:?}");
        }
    }

    #[test]
    fn the_excess_over_the_retention_size_is_free_up_to_that_size() {
        let table = [
            (15, None, 15),
            (9, Some(10), 9),
            (15, Some(10), 10),
            (20, Some(10), 10),
            (1000, Some(1), 999),
        ];
        for (stored, retention, expected) in table {
            assert_eq!(charged_bytes(&row(stored, retention)), expected);
        }
    }

    #[test]
    fn appends_that_retention_offsets_never_increase_the_charge() {
        const SIZE: u64 = 100;
        let mut row = row(0, Some(SIZE));
        for (index, step) in (2..).zip(0..2000) {
            let state = StateRead {
                row: Some(&row),
                ..StateRead::default()
            };
            let position = LogPosition { index, last_now_ms: 0 };
            let command = append(1 + step * step % SIZE, None);
            let RowChange::Put(after) = apply(state, &command, position).row else {
                panic!("the append is stored");
            };
            row = after;
            assert!(charged_bytes(&row) <= SIZE, "{row:?}");
        }
    }
}
