//! What the servers' clocks may have shown during a request.

use crate::history::History;

/// From the beginning to the end of a call, in nanoseconds of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) began_ns: u64,
    pub(crate) ended_ns: u64,
}

/// Clock readings are rounded to the millisecond.
const ROUNDED_MS: i64 = 2;

/// If a history says nothing of the clocks, they may have shown anything.
impl History {
    /// Whether a time may have passed for a server since something that happened within a span.
    pub(crate) fn may_have_passed(&self, since: Span, until_ns: u64, ms: u64) -> bool {
        if let Some(error_ms) = self.clock_error_ms {
            return until_ns / 1_000_000 + 2 * error_ms + 2 >= since.began_ns / 1_000_000 + ms;
        }
        let earliest = self.shown_ms(since.began_ns..=since.ended_ns.max(since.began_ns));
        let latest = self.shown_ms(0..=until_ns);
        let passed = earliest.zip(latest).map(|((from, _), (_, to))| to - from);
        passed.is_none_or(|passed| passed + ROUNDED_MS >= i64::try_from(ms).unwrap_or(i64::MAX))
    }

    /// Whether a server's clock may have shown a time of the run.
    pub(crate) fn may_have_shown(&self, until_ns: u64, ms: u64) -> bool {
        if let Some(error_ms) = self.clock_error_ms {
            return until_ns / 1_000_000 + error_ms + 2 >= ms;
        }
        let latest = self.shown_ms(0..=until_ns);
        latest.is_none_or(|(_, to)| to + ROUNDED_MS >= i64::try_from(ms).unwrap_or(i64::MAX))
    }

    /// Whether a time has passed for all servers during a call, since something that happened before `since_ns`.
    pub(crate) fn must_have_passed(&self, since_ns: u64, call: Span, ms: u64) -> bool {
        let latest_ms = match self.clock_error_ms {
            Some(error_ms) => Some(since_ns / 1_000_000 + error_ms),
            None => self.shown_ms(0..=since_ns).and_then(|(_, to)| to.try_into().ok()),
        };
        latest_ms.is_some_and(|latest_ms| self.must_show(call, latest_ms + ms))
    }

    /// Whether the clocks of all servers were beyond a time of the run during a call.
    pub(crate) fn must_show(&self, call: Span, ms: u64) -> bool {
        let earliest_ms = match self.clock_error_ms {
            Some(error_ms) => (call.began_ns / 1_000_000).checked_sub(error_ms),
            None => {
                let shown = self.shown_ms(call.began_ns..=call.ended_ns);
                shown.and_then(|(from, _)| from.try_into().ok())
            }
        };
        earliest_ms.is_some_and(|earliest_ms| earliest_ms > ms + ROUNDED_MS.unsigned_abs())
    }
}
