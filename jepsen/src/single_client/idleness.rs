//! How long a stream has been idle at least, and so whether its TTL must have elapsed.

use super::{Moment, Span};
use crate::history::{Action, Ending, History, OwnCall};

/// A server can send a second renewal during a request that takes this long: a retry after a timeout, or the keep-alive of a read, which
/// comes after a quarter of the TTL. One of the two may still be in flight when the request ends.
const SLOW_NS: u64 = 250_000_000;

/// How many renewals in flight are allowed for. Each extends the life of a stream by at most one TTL, since an expired one stays expired.
const LATE_RENEWALS: u64 = 2;

/// The longest time that a stream exists without a renewal: it can outlive its TTL by a sixteenth, at most one minute.
pub(crate) fn max_idle_ms(ttl_s: u32) -> u64 {
    let ttl_ms = u64::from(ttl_s) * 1000;
    ttl_ms + (ttl_ms / 16).min(60_000)
}

/// The latest request to a name that may have renewed a TTL.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum LastUse {
    /// There was none.
    #[default]
    Never,
    /// It ended at this time, and so did all renewals.
    Ended(u64),
    /// It ended at this time, but a fault may still delay a renewal of a slow request.
    RenewalInFlight(u64),
    /// It may still take effect.
    Indeterminate,
}

impl LastUse {
    /// The state after another request.
    pub(super) fn after(self, call: &OwnCall, ending: &Ending, moment: &Moment<'_>) -> Self {
        let Span { began_ns, ended_ns } = moment.span;
        // A server notices late that a reader of events is gone.
        let has_ended = matches!(ending, Ending::Done(_)) && !call.is_for_events();
        match self {
            _ if call.action == Action::Head => self,
            Self::Indeterminate => self,
            _ if !has_ended => Self::Indeterminate,
            _ if ended_ns - began_ns >= SLOW_NS => Self::RenewalInFlight(ended_ns),
            Self::RenewalInFlight(_) if !moment.is_stable => Self::RenewalInFlight(ended_ns),
            _ => Self::Ended(ended_ns),
        }
    }

    /// Whether a TTL has elapsed on all clocks throughout a request.
    pub(super) fn has_elapsed(self, ttl_s: u32, request: Span, clocks: &History) -> bool {
        let (used_ns, lifetimes) = match self {
            Self::Never | Self::Indeterminate => return false,
            Self::Ended(used_ns) => (used_ns, 1),
            Self::RenewalInFlight(used_ns) => (used_ns, 1 + LATE_RENEWALS),
        };
        clocks.must_have_passed(used_ns, request, lifetimes * max_idle_ms(ttl_s))
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::api_conformance::PROPERTY;
    use crate::checker::history_builder::HistoryBuilder;
    use crate::history::{Action, Answer, Ending, OwnReply};
    use crate::single_client::tests::{append, create, expiring, status};

    /// Whether a HEAD may find a stream this long after an append that took `append_ms`.
    fn may_exist(ttl_s: u32, append_ms: u64, idle_ms: u64) -> bool {
        let found = OwnReply {
            ttl_s: Some(ttl_s),
            content_type: Some("text/plain".into()),
            ..status(200, 1)
        };
        let mut run = HistoryBuilder::new();
        run.clock_error(0).own(create(expiring(ttl_s)), status(201, 0));
        let request = run.begin_own(append("a"));
        run.pass(append_ms);
        run.end(request, Ending::Done(Answer::Own(Box::new(status(204, 1)))));
        run.pass(idle_ms).own(Action::Head, found);
        (PROPERTY.judge)(&run.history()).passes()
    }

    #[test]
    fn a_stream_outlives_its_ttl_by_a_sixteenth_and_at_most_a_minute() {
        for (ttl_s, deadline_ms) in [(16, 17_000), (3_600, 3_660_000)] {
            assert!(may_exist(ttl_s, 1, deadline_ms - 5));
            assert!(!may_exist(ttl_s, 1, deadline_ms + 5));
        }
    }

    #[test]
    fn a_slow_request_may_leave_renewals_in_flight() {
        assert!(may_exist(16, 300, 50_990));
        assert!(!may_exist(16, 300, 51_010));
    }
}
