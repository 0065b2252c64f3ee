//! The timers of a stream after its group's time was [set back](super::Op::RewindTime).

use super::apply::{Evaluation, Transition};
use super::outcome::Refusal;
use super::row::StreamRow;

impl StreamRow {
    /// The times from which its TTL, its idle timeout and its retention count.
    fn timer_starts(&mut self) -> impl Iterator<Item = &mut u64> {
        let marks = self
            .marks
            .iter_mut()
            .flat_map(|mark| [&mut mark.first_ms, &mut mark.last_ms]);
        [
            &mut self.last_used_ms,
            &mut self.written_ms,
            &mut self.lifecycle.kept_alive_ms,
        ]
        .into_iter()
        .chain(marks)
    }

    /// Whether one of its timers counts from a time after this one.
    #[must_use]
    pub fn has_timer_after(&self, now_ms: u64) -> bool {
        self.clone().timer_starts().any(|start_ms| *start_ms > now_ms)
    }
}

impl Evaluation<'_> {
    /// Lets those timers count from now. It is unknown how much of them has really passed, so none ends early.
    pub(super) fn rewind_timers(self) -> Result<Transition, Refusal> {
        let mut row = self.state.row.ok_or(Refusal::NotFound)?.clone();
        row.timer_starts()
            .for_each(|start_ms| *start_ms = self.now_ms.min(*start_ms));
        row.update_deadline_key();
        Ok(self.alive(row))
    }
}
