//! The idle timeout, after which a stream closes itself.
//!
//! Unlike expiry, the idle timeout takes effect only through [`Op::CloseIdle`](super::Op::CloseIdle). A write that
//! arrives late, but before that command, is accepted. So the leader can give writers time to return after an outage.

use super::apply::{Evaluation, RowChange, Transition};
use super::close_reason::CloseReason;
use super::command::Append;
use super::copy::CopyStatus;
use super::outcome::Refusal;
use super::row::StreamRow;

impl StreamRow {
    /// When its idle timeout passes unless it is written to, in Unix milliseconds of the group's time.
    #[must_use]
    pub fn idle_deadline_ms(&self) -> Option<u64> {
        let timeout_ms = u64::from(self.lifecycle.idle_timeout_s?.get()) * 1000;
        let active_ms = self.written_ms.max(self.lifecycle.kept_alive_ms);
        let is_running = self.closed.is_none() && !self.is_tombstone && self.copy_status() != Some(CopyStatus::Partial);
        is_running.then(|| active_ms.saturating_add(timeout_ms))
    }

    /// Whether it is open, and its idle timeout has passed.
    #[must_use]
    pub fn is_idle(&self, now_ms: u64) -> bool {
        self.idle_deadline_ms().is_some_and(|deadline| deadline <= now_ms)
    }
}

impl Evaluation<'_> {
    /// Restarts the idle timeout, and renews the TTL.
    pub(super) fn keep_alive(self) -> Result<Transition, Refusal> {
        let mut row = self.state.row.ok_or(Refusal::NotFound)?.clone();
        if row.closed.is_some() {
            let position = row.position();
            return Err(Refusal::Closed { position });
        }
        if row.lifecycle.idle_timeout_s.is_some() {
            row.lifecycle.kept_alive_ms = self.now_ms;
        }
        row.renew_ttl(self.now_ms);
        Ok(self.alive(row))
    }

    /// Closes the stream as a client would, unless it was written to since the leader found it idle.
    pub(super) fn close_idle(mut self) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        if !row.is_idle(self.now_ms) {
            return Ok(self.alive(row.clone()));
        }
        self.options.lifecycle.close_reason = Some(CloseReason::Abandoned);
        let mut transition = self.append(&Append {
            content_type: None,
            close: true,
            producer: None,
            seq: None,
            if_match: None,
        })?;
        if let (Some(CopyStatus::Complete), RowChange::Put(closed)) = (row.copy_status(), &mut transition.row) {
            closed.set_copy_status(CopyStatus::Abandoned);
        }
        Ok(transition)
    }
}
