//! Applies the [lifetime](super::lifetime) and the [retention](super::retention) of a stream to its row.

use super::{
    offset::Offset,
    retention::{MARK_PART, MARKS_MAX, Mark, Retention},
    row::StreamRow,
};

impl StreamRow {
    /// When the stream expires if it is not used any more, in Unix milliseconds of the group's time.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        self.lifetime.deadline_ms(self.last_used_ms)
    }

    /// Whether the stream has expired at this time, and so does not exist for clients.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms().is_some_and(|deadline| deadline <= now_ms)
    }

    /// Whether a use at this time must be noted, lest the stream expire too early.
    #[must_use]
    pub fn needs_ttl_renewal(&self, now_ms: u64) -> bool {
        self.lifetime.ttl_ms().is_some() && self.last_used_ms.saturating_add(self.lifetime.slack_ms()) < now_ms
    }

    /// Notes a use, which renews the TTL.
    pub(super) fn renew_ttl(&mut self, now_ms: u64) {
        if self.lifetime.ttl_ms().is_some() {
            self.last_used_ms = self.last_used_ms.max(now_ms);
        }
    }

    /// The next time at which the stream or some of its bytes expire.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let trim = self.retention.due_ms(&self.marks);
        [self.deadline_ms(), trim].into_iter().flatten().min()
    }

    /// The next time at which something expires, or the idle timeout passes.
    #[must_use]
    pub fn due_ms(&self) -> Option<u64> {
        self.next_expiry_ms().into_iter().chain(self.idle_deadline_ms()).min()
    }

    /// Makes sure that the index of deadlines has the stream no later than it is due. An entry that is too early is
    /// moved when its time comes, so that not every use has to move it.
    pub(super) fn update_deadline_key(&mut self) {
        if let Some(due) = self.due_ms() {
            self.deadline_key_ms = Some(self.deadline_key_ms.map_or(due, |key| key.min(due)));
        }
    }

    /// Notes when the bytes arrived that end at the tail.
    pub(super) fn add_mark(&mut self, now_ms: u64) {
        let Retention { age_ms, bytes } = self.retention;
        if self.retention.is_none() {
            return;
        }
        let before = self.marks.iter().rev().nth(1).map_or(self.earliest, |mark| mark.end);
        let tail = self.tail;
        match self.marks.last_mut() {
            Some(last)
                if age_ms.is_none_or(|age| now_ms.saturating_sub(last.first_ms) < age / MARK_PART)
                    && bytes.is_none_or(|bytes| tail.0.saturating_sub(before.0) <= bytes / MARK_PART) =>
            {
                last.end = tail;
                last.last_ms = now_ms;
            }
            _ => self.marks.push(Mark {
                end: tail,
                first_ms: now_ms,
                last_ms: now_ms,
            }),
        }
        if self.marks.len() > MARKS_MAX {
            let oldest = self.marks.remove(0);
            self.marks[0].first_ms = oldest.first_ms;
        }
    }

    /// Deletes the bytes that may be deleted now.
    pub(super) fn apply_retention(&mut self, now_ms: u64) {
        if let Some(below) = self.retention.deletable_below(&self.marks, self.tail, now_ms) {
            debug_assert!(
                self.retention.age_ms.is_some() || self.retention.bytes <= Some(self.tail.0.saturating_sub(below.0)),
                "retention keeps fewer bytes than its limit"
            );
            self.trim(below);
        }
        // Otherwise the leader would propose its expiry in every round.
        debug_assert!(
            self.retention.due_ms(&self.marks).is_none_or(|due_ms| due_ms > now_ms),
            "retention keeps bytes that are due"
        );
    }

    /// Deletes the bytes below an offset, at most up to the tail, and returns whether there were any. In a JSON stream,
    /// the offset must lie between two messages.
    pub(super) fn trim(&mut self, below: Offset) -> bool {
        let below = below.min(self.tail);
        self.marks.retain(|mark| mark.end > below);
        let is_changed = below > self.earliest;
        self.earliest = below.max(self.earliest);
        is_changed
    }

    /// For the recovery of a damaged replica: gives up the bytes outside of a range, which lies between two appends.
    pub fn keep_only(&mut self, kept: std::ops::Range<Offset>) {
        self.trim(kept.start);
        if kept.end >= self.tail {
            return;
        }
        self.tail = kept.end;
        // Readers would take a closed stream for complete.
        (self.closed, self.lifecycle.close_reason, self.lifecycle.closed_by) = (None, None, None);
        self.marks.iter_mut().for_each(|mark| mark.end = mark.end.min(kept.end));
        self.marks.dedup_by_key(|mark| mark.end);
        self.marks.retain(|mark| mark.end > self.earliest);
        self.snapshot.take_if(|snapshot| snapshot.offset > kept.end);
        // An idle timeout applies again.
        self.update_deadline_key();
    }
}
