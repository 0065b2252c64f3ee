//! Transient producers: producers with a random id, of which a stream remembers only the recent ones.
//!
//! Their rows form *cohorts* of [`ProducerLimit`]. An append stores its producer in the current cohort. When that is
//! full, the previous one is deleted as one range. This approximates LRU eviction without a scan or a log entry.

use std::borrow::Cow;
use std::fmt::Write as _;

use super::limits::ProducerLimit;
use super::offset::Offset;
use super::position::StreamPosition;
use super::row::{Cohorts, OFFSETS, ProducerState, StreamRow, TransientState};

/// Added to `Producer-Retry-Age`, for the time between the client and the log, and for clock skew between leaders.
const RETRY_MARGIN_MS: u64 = 10_000;

impl Cohorts {
    fn current(self, limit: ProducerLimit) -> u64 {
        self.rows / u64::from(limit.0)
    }

    /// The state of a producer after an append. `last` is its state before.
    pub(super) fn record(&mut self, last: Option<&ProducerState>, limit: ProducerLimit, now_ms: u64) -> TransientState {
        let cohort = self.current(limit);
        let known = last.and_then(|last| Some((last.next, last.transient?)));
        let mut earlier = [Offset(0); OFFSETS - 1];
        if let Some((next, known)) = known {
            earlier = known.earlier;
            earlier.rotate_right(1);
            earlier[0] = next;
        }
        self.rows += u64::from(known.is_none_or(|(_, known)| known.cohort != cohort));
        if self.current(limit) > cohort {
            let full_ms = std::mem::replace(&mut self.previous_full_ms, now_ms);
            self.forgotten_ms = self.forgotten_ms.max(full_ms);
        }
        TransientState { cohort, earlier }
    }

    /// Whether an append that was first sent `age_s` seconds ago may belong to a deleted cohort.
    pub(super) fn may_have_forgotten(self, age_s: u32, limit: ProducerLimit, now_ms: u64) -> bool {
        let sent_ms = now_ms.saturating_sub(u64::from(age_s) * 1000 + RETRY_MARGIN_MS);
        // A copy has also forgotten what its source had.
        (self.current(limit) >= 2 || self.forgotten_ms > 0) && sent_ms <= self.forgotten_ms
    }

    /// The prefix of the row ids to delete, after an append that changed the cohorts from `before` to these.
    #[must_use]
    pub fn obsolete_prefix(self, before: Self, limit: ProducerLimit) -> Option<String> {
        let obsolete = self.current(limit).checked_sub(2)?;
        (self.current(limit) > before.current(limit)).then(|| cohort_row_id(obsolete, ""))
    }
}

/// No header contains NUL, so this is not the id of an ordinary producer.
fn cohort_row_id(cohort: u64, id: &str) -> String {
    // `format!` would grow the string twice, in every append.
    let mut row_id = String::with_capacity(id.len() + 8);
    let written = write!(row_id, "\0{cohort}\0{id}");
    debug_assert!(written.is_ok(), "a write to memory failed");
    row_id
}

/// The inverse of [`ProducerState::row_id`].
pub(super) fn producer_id(row_id: &str) -> &str {
    row_id.rsplit_once('\0').map_or(row_id, |(_, id)| id)
}

impl ProducerState {
    /// The id in the key of this row, for the producer `id`.
    #[must_use]
    pub fn row_id<'a>(&self, id: &'a str) -> Cow<'a, str> {
        match self.transient {
            Some(transient) => cohort_row_id(transient.cohort, id).into(),
            None => id.into(),
        }
    }

    /// The position that a duplicate of the append `seq` reports: that of the original response if it is known, and
    /// otherwise the `current` one.
    #[must_use]
    pub fn position_of_duplicate(&self, seq: u64, current: StreamPosition) -> StreamPosition {
        match self.tail_after(seq) {
            Some(tail) if tail < current.tail => current.rewound_to(tail),
            _ => current,
        }
    }

    /// The stream's tail after the append `seq` of this epoch, if the producer is transient and that is recent.
    fn tail_after(&self, seq: u64) -> Option<Offset> {
        let age = usize::try_from(self.seq.checked_sub(seq)?).ok()?;
        std::iter::once(self.next).chain(self.transient?.earlier).nth(age)
    }
}

impl StreamRow {
    /// Finds a producer of either kind. `get` reads a row by its [id](ProducerState::row_id).
    ///
    /// # Errors
    /// Those of `get`.
    pub fn find_producer<E>(
        &self,
        id: &str,
        limit: ProducerLimit,
        get: impl Fn(&str) -> Result<Option<ProducerState>, E>,
    ) -> Result<Option<ProducerState>, E> {
        let cohorts = self.lifecycle.cohorts;
        if cohorts.rows > 0 {
            for cohort in (0..=cohorts.current(limit)).rev().take(2) {
                if let Some(found) = get(&cohort_row_id(cohort, id))? {
                    return Ok(Some(found));
                }
            }
        }
        get(id)
    }
}
