//! The end of a wake: what becomes of its streams, and of the wakes that follow.
//!
//! A wake *fails* if it moves no cursor. The cause may be its size, one of its streams, or the consumer as a whole, so:
//!
//! - The next wakes are smaller, and those of the same streams are halved until the one that fails is alone.
//! - A stream that fails alone, or that the worker names, is deferred. It is parked after `max_attempts` failures of
//!   [its own](super::blame).
//! - The subscription pauses if the receiver is unavailable, or briefly if more wakes fail than one stream explains.

use super::blame::{Blame, Ending};
use crate::stream::name::StreamName;
use crate::stream::subscription::backoff::{backoff_ms, stored_error};
use crate::stream::subscription::{
    BATCH_MAX, Cause, DELAY_MS_MAX, Disposition, EndReason, Lease, Link, PARKED, Progress, RowSource, SnapshotEntry,
    StreamFailure, Subscription, Transaction,
};

/// The pause after unexplained failures doubles so many times at most. It stays short, because several failing streams cause it too.
const PAUSE_STEPS_MAX: u32 = 3;

/// The error of a stream whose worker gave none.
const UNSPECIFIED: &str = "the worker reported a failure";

impl<'a> Ending<'a> {
    /// What operators are told if the wake has failed. The texts of workers may name streams, so they stay in the links.
    fn error(self, lease: &Lease) -> &'a str {
        match self {
            Self::Reported([]) | Self::Cancelled => "the wake ended without an acknowledgement",
            Self::Reported(_) => "a worker reported that a stream has failed",
            Self::Rejected(error, _) => error,
            Self::Interrupted => "the lease expired during a failover or an outage of the cluster",
            Self::Revoked => "the access token of the worker has expired or is no longer accepted",
            Self::Expired if lease.wake.is_delivered => "the lease expired without an acknowledgement",
            Self::Expired | Self::TimedOut => "the lease expired before the webhook responded",
        }
    }
}

impl StreamFailure {
    /// The report on a stream: one that names it, or else one for all.
    #[must_use]
    pub fn of<'a>(failures: &'a [Self], stream: &StreamName) -> Option<&'a Self> {
        let named = failures.iter().find(|failure| failure.stream.as_ref() == Some(stream));
        named.or_else(|| failures.iter().find(|failure| failure.stream.is_none()))
    }
}

impl Subscription {
    pub(super) fn forget_failed_wakes(&mut self) {
        let pool = self.upgraded();
        pool.failed_wakes = 0;
        pool.unexplained = 0;
    }

    /// A pause continues: the receiver may have asked for it.
    pub(super) fn forget_failures(&mut self) {
        self.attempts = 0;
        self.forget_failed_wakes();
    }

    /// Ends every backoff of the subscription as a whole.
    pub(in crate::stream::subscription) fn resume(&mut self) {
        self.next_attempt_ms = 0;
        self.attempts = 0;
        if self.pool.is_some() {
            self.forget_failed_wakes();
            self.upgraded().paused_until_ms = 0;
        }
    }
}

/// A link that is pending at the end of a wake that listed it.
struct Leftover<'a> {
    link: Link,
    /// Whether the cursor is before the tail in the wake, or the wake lists its close.
    is_unfinished: bool,
    /// The consumer's report that it has failed.
    failure: Option<&'a StreamFailure>,
}

/// What follows from the end of a wake.
struct Verdict {
    has_failed: bool,
    /// Whether the next wakes are smaller.
    shrinks: bool,
    /// Whether the failure may be due to one of the unfinished streams, which the consumer has not named.
    suspects_streams: bool,
    /// Whether it is due to the only unfinished stream.
    blames_stream: bool,
    /// Whether it is due to neither the streams nor the consumer.
    is_external: bool,
}

impl Verdict {
    fn of(lease: &Lease, ending: Ending<'_>, leftovers: &[Leftover<'_>]) -> Self {
        let unfinished = leftovers.iter().filter(|leftover| leftover.is_unfinished).count();
        let has_failed = unfinished > 0 && !lease.has_progress && !matches!(ending, Ending::Cancelled);
        let is_external = matches!(
            ending,
            Ending::Interrupted | Ending::Revoked | Ending::Rejected(_, Cause::Cluster)
        );
        let (shrinks, suspects_streams) = match ending {
            Ending::Reported([]) => (has_failed, has_failed),
            Ending::Reported(_)
            | Ending::Cancelled
            | Ending::Interrupted
            | Ending::Revoked
            | Ending::Rejected(_, Cause::Cluster) => (false, false),
            Ending::Rejected(_, Cause::Unavailable { .. }) => (true, false),
            Ending::Rejected(_, Cause::TooLarge) if lease.streams > 1 => (true, false),
            Ending::Rejected(..) | Ending::Expired | Ending::TimedOut => (unfinished > 0, has_failed),
        };
        Self {
            has_failed,
            shrinks,
            suspects_streams,
            blames_stream: suspects_streams && unfinished == 1,
            is_external: is_external && has_failed,
        }
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// Ends a wake. Its links that are still pending go to the end of the queue, so that they cannot starve others, or are deferred.
    pub(super) fn end_lease(
        &mut self,
        subscription: &mut Subscription,
        lease: &Lease,
        ending: Ending<'_>,
    ) -> Result<(), S::Error> {
        let entries = self.remove_lease(subscription, lease)?;
        let leftovers = self.leftovers(lease, ending, entries)?;
        let verdict = Verdict::of(lease, ending, &leftovers);
        let has_failed_before = |leftover: &Leftover<'_>| {
            leftover.is_unfinished
                && leftover
                    .link
                    .progress
                    .as_ref()
                    .is_some_and(|progress| progress.attempts > 0)
        };
        let is_explained = verdict.blames_stream && leftovers.iter().any(has_failed_before);
        self.adapt(
            subscription,
            lease,
            ending,
            &verdict,
            verdict.suspects_streams && !is_explained,
        );

        let reason = ending.reason(verdict.has_failed);
        let retry = Retry {
            now_ms: self.now_ms,
            max_attempts: subscription.upgraded().limits.max_attempts,
            // A worker that is replaced releases its wake, or lets it expire. Its successor need not wait.
            free_attempts: u32::from(!subscription.config.is_webhook()),
            jitter: jitter(lease),
            index: subscription.control.is_some().then_some(self.index),
        };
        for Leftover {
            link,
            is_unfinished,
            failure,
        } in leftovers
        {
            let blame =
                (is_unfinished && verdict.blames_stream).then(|| self.blame(subscription, lease, ending, &link));
            self.reschedule(subscription, &link, |progress| match (failure, blame) {
                (Some(failure), _) => retry.report(progress, failure),
                (None, Some(blame)) => {
                    progress.wake_size = 1;
                    retry.defer(progress, blame, reason, ending.error(lease), None);
                }
                _ if !is_unfinished => {}
                _ if verdict.is_external => retry.defer(progress, Blame::Elsewhere, reason, ending.error(lease), None),
                _ if verdict.suspects_streams => progress.wake_size = progress.wake_size.min(lease.streams.div_ceil(2)),
                // The worker may have skipped it without saying so. If that goes on, it ends up alone.
                _ if matches!(ending, Ending::Reported(_)) => progress.wake_size = progress.wake_size.div_ceil(2),
                _ => {}
            })?;
        }
        self.record_ending(subscription, lease, ending, reason);
        Ok(())
    }

    fn leftovers<'a>(
        &self,
        lease: &Lease,
        ending: Ending<'a>,
        entries: Vec<SnapshotEntry>,
    ) -> Result<Vec<Leftover<'a>>, S::Error> {
        let failures = if let Ending::Reported(failures) = ending {
            failures
        } else {
            &[]
        };
        let mut leftovers = Vec::new();
        for entry in entries {
            if let Some(link) = self.view().link(&lease.id, &entry.stream)?.filter(Link::is_pending) {
                // A newer link is of another incarnation, or an operator has moved it.
                let is_listed = link.since_index <= lease.wake.snapshot_index;
                let is_unfinished = is_listed && (link.acked < entry.tail || entry.is_closed());
                let failure = StreamFailure::of(failures, &entry.stream);
                let failure = failure.filter(|failure| is_unfinished || (is_listed && failure.stream.is_some()));
                leftovers.push(Leftover {
                    link,
                    is_unfinished,
                    failure,
                });
            }
        }
        Ok(leftovers)
    }

    /// Adapts the size and the pace of a subscription's wakes.
    fn adapt(
        &self,
        subscription: &mut Subscription,
        lease: &Lease,
        ending: Ending<'_>,
        verdict: &Verdict,
        is_unexplained: bool,
    ) {
        if lease.has_progress {
            subscription.forget_failed_wakes();
        }
        if verdict.has_failed || matches!(ending, Ending::Rejected(..) | Ending::Reported([_, ..])) {
            subscription.last_error = Some(stored_error(ending.error(lease)));
        }
        let pool = subscription.upgraded();
        if verdict.shrinks && lease.streams > 1 {
            pool.wake_size = pool.wake_size.min(lease.streams.div_ceil(2));
        } else if lease.has_progress {
            pool.wake_size = (pool.wake_size + pool.wake_size / 2 + 1).min(BATCH_MAX as u32);
        }
        // Wakes that were in flight together count once.
        let is_paused = pool.paused_until_ms > self.now_ms;
        let pause_ms = if let Ending::Rejected(_, Cause::Unavailable { retry_after_ms }) = ending {
            subscription.attempts = subscription.attempts.saturating_add(u32::from(!is_paused)).max(1);
            backoff_ms(subscription.attempts, jitter(lease)).max(retry_after_ms.min(DELAY_MS_MAX))
        } else {
            pool.failed_wakes = pool.failed_wakes.saturating_add(u32::from(verdict.has_failed));
            pool.unexplained = pool.unexplained.saturating_add(u32::from(is_unexplained && !is_paused));
            // While a failing stream is isolated, two wakes may fail in a row, besides those in flight.
            match pool.unexplained.saturating_sub(pool.limits.concurrency + 1) {
                excess @ 1.. if is_unexplained => backoff_ms(excess.min(PAUSE_STEPS_MAX), jitter(lease)),
                _ => return,
            }
        };
        let pool = subscription.upgraded();
        pool.paused_until_ms = pool.paused_until_ms.max(self.now_ms.saturating_add(pause_ms));
        subscription.timer_index = self.index;
    }
}

/// When the failed streams of a wake are tried again.
struct Retry {
    now_ms: u64,
    max_attempts: Option<u32>,
    /// So many failures cause no backoff.
    free_attempts: u32,
    jitter: u16,
    /// Since log format 10: the log index with which failures are recorded.
    index: Option<u64>,
}

impl Retry {
    fn report(&self, progress: &mut Progress, failure: &StreamFailure) {
        let (blame, reason) = match failure.disposition {
            Some(Disposition::Interrupted) => (Blame::Elsewhere, EndReason::Interrupted),
            Some(Disposition::Park) | None => (Blame::Stream, EndReason::Failed),
        };
        let error = failure.error.as_deref().unwrap_or(UNSPECIFIED);
        self.defer(progress, blame, reason, error, failure.delay_ms);
        if failure.disposition == Some(Disposition::Park) {
            progress.retry_ms = Some(PARKED);
        }
    }

    fn defer(&self, progress: &mut Progress, blame: Blame, reason: EndReason, error: &str, delay_ms: Option<u64>) {
        if let Some(index) = self.index {
            progress.record(blame, reason, index);
        }
        progress.attempts = progress.attempts.saturating_add(1);
        progress.last_error = Some(stored_error(error));
        let backoff = match progress.attempts - self.free_attempts {
            0 => 0,
            attempts => backoff_ms(attempts, self.jitter),
        };
        let is_exhausted = self.max_attempts.is_some_and(|limit| progress.own_failures() >= limit);
        progress.retry_ms = match delay_ms.unwrap_or(backoff) {
            _ if is_exhausted && blame == Blame::Stream => Some(PARKED),
            0 => None,
            delay_ms => Some(self.now_ms.saturating_add(delay_ms)),
        };
    }
}

/// The id of a wake is random.
fn jitter(lease: &Lease) -> u16 {
    let [.., high, low] = lease.wake.id.0;
    u16::from_be_bytes([high, low])
}
