//! Changing the retention of a stream.
//!
//! The marks in a row are only as precise as its current policy needs, and a stream without retention has none. The
//! state machine cannot read chunk rows, so the sender of a [`SetRetention`] samples new marks, and the command carries
//! them. A mark's `last_ms` is never earlier than the commit time of any byte before its end, so nothing is deleted
//! early.

use std::collections::BTreeMap;

use super::apply::{Evaluation, Transition, check_if_match};
use super::command::SetRetention;
use super::offset::Offset;
use super::outcome::{Outcome, Refusal};
use super::retention::{MARK_PART, MARKS_MAX, Mark, Retention};
use super::row::StreamRow;

/// Samples the marks that `retention` needs for the bytes of `row`: at each eighth of a limit, the last append that is
/// at least so old, or so far from the tail. Each sample is a binary search over offsets.
///
/// `append_at` returns the end and commit time of the stream's own append that contains an offset, or `None` if that has
/// been deleted since the row was read. Appends without a commit time are older than `times_since_ms`.
///
/// # Errors
/// Those of `append_at`.
pub fn sample_marks<E>(
    row: &StreamRow,
    retention: Retention,
    now_ms: u64,
    times_since_ms: Option<u64>,
    mut append_at: impl FnMut(Offset) -> Result<Option<(Offset, Option<u64>)>, E>,
) -> Result<Vec<Mark>, E> {
    if retention.is_none() {
        return Ok(Vec::new());
    }
    let untimed_ms = times_since_ms.map_or(row.written_ms, |since_ms| since_ms.min(row.written_ms));
    let own_start = row.inherited();
    // The copy of a fork has the inherited bytes as its own.
    let oldest_ms = row.origin.as_ref().map_or(0, |origin| origin.created_ms);
    // What was written before the group's time was set back counts from now.
    let rewound = |time_ms: u64| match time_ms > now_ms.saturating_add(super::Op::AHEAD_MS_MAX) {
        true => now_ms,
        false => time_ms,
    };
    let mut lookup = |offset: Offset| -> Result<Option<(Offset, u64)>, E> {
        // As at the creation of a fork, its inherited bytes count as one append of that time.
        if offset < own_start {
            return Ok(Some((own_start, rewound(row.created_ms))));
        }
        Ok(append_at(offset)?.map(|(end, time_ms)| {
            let marked = row.marks.iter().find(|mark| mark.end >= end);
            let bound_ms = marked.map_or(untimed_ms, |mark| mark.last_ms.min(untimed_ms));
            (end, rewound(time_ms.unwrap_or(bound_ms).max(oldest_ms)))
        }))
    };

    // Each bound is the highest end and the latest time of an append to sample.
    let by_age = eighths(retention.age_ms).filter_map(|age_ms| Some((row.tail, now_ms.checked_sub(age_ms)?)));
    let by_size = eighths(retention.bytes).filter_map(|bytes| Some((Offset(row.tail.0.checked_sub(bytes)?), u64::MAX)));
    let mut samples = BTreeMap::new();
    for (end_max, ms_max) in by_age.chain(by_size).chain([(row.tail, u64::MAX)]) {
        let (mut low, mut high, mut last) = (row.earliest.0, end_max.0, None);
        while low < high {
            let middle = low + (high - low) / 2;
            match lookup(Offset(middle))? {
                Some((end, ms)) if end <= end_max && ms <= ms_max => {
                    low = end.0.max(middle + 1);
                    last = Some((end, ms));
                }
                Some(_) => high = middle,
                None => low = middle + 1,
            }
        }
        samples.extend(last);
    }

    // The time of the previous sample is a lower bound for the first append of a run.
    let mut previous_ms = row.first_created_ms();
    let marks = samples.into_iter().map(|(end, last_ms)| Mark {
        end,
        first_ms: std::mem::replace(&mut previous_ms, last_ms),
        last_ms,
    });
    Ok(marks.collect())
}

/// One to eight eighths of a limit.
fn eighths(limit: Option<u64>) -> impl Iterator<Item = u64> {
    limit.into_iter().flat_map(|limit| {
        (1..=MARK_PART).map(move |parts| limit / MARK_PART * parts + limit % MARK_PART * parts / MARK_PART)
    })
}

impl Evaluation<'_> {
    /// `PATCH`. The new policy applies at once.
    pub(super) fn set_retention(self, set: &SetRetention) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        check_if_match(set.if_match.as_ref(), row.position())?;
        if row.incarnation != set.incarnation || row.retention != set.previous {
            return Err(Refusal::StaleRetention);
        }
        let mut row = StreamRow {
            retention: set.retention,
            marks: Vec::new(),
            ..row.clone()
        };
        if !row.retention.is_none() {
            row.adopt_marks(&set.marks);
            row.apply_retention(self.now_ms);
        }
        row.deadline_key_ms = row.due_ms();
        let position = row.position();
        Ok(self.put(row, Outcome::Trimmed { position }))
    }
}

impl StreamRow {
    /// Adds the sampled marks of bytes that still exist, and one for the bytes that were appended since.
    fn adopt_marks(&mut self, sampled: &[Mark]) {
        let (mut end, mut first_ms) = (self.earliest, self.first_created_ms());
        for mark in sampled.iter().take(MARKS_MAX - 1) {
            if end < mark.end && mark.end <= self.tail {
                (end, first_ms) = (mark.end, mark.last_ms);
                self.marks.push(*mark);
            }
        }
        if end < self.tail {
            self.marks.push(Mark {
                end: self.tail,
                first_ms,
                last_ms: self.written_ms,
            });
        }
    }
}
