//! Whether the failure of a wake counts towards parking its stream, since log format 10.
//!
//! A failure that the consumer reports counts, and one that the cluster causes does not. A *lost* wake, which ends
//! without a report, is ambiguous: its stream may have crashed the consumer, another stream may have, or the consumer
//! may be down. It counts only if the consumer is known to work, and had no other wake. A stream that is repeatedly
//! lost together with others becomes a *suspect*. Suspects are tried one at a time, and their losses count.

use crate::stream::subscription::{
    Cause, Disposition, EndReason, Failures, Lease, Link, Progress, RowSource, StreamFailure, Subscription,
    Transaction, View,
};

/// After so many ambiguous losses a stream is a suspect.
const SUSPECT_AFTER: u32 = 2;

/// A leader excuses the loss of a worker until one of its streams has been interrupted so often.
const EXCUSED_LOSSES_MAX: u32 = 3;

/// A suspect that waits for another is examined again after one to two times this delay, in milliseconds.
const SUSPECT_WAIT_MS: u64 = 1000;

/// How a wake ends.
#[derive(Clone, Copy)]
pub(super) enum Ending<'a> {
    /// Its consumer has ended it, and reported these failures.
    Reported(&'a [StreamFailure]),
    /// Its delivery has failed.
    Rejected(&'a str, Cause),
    Expired,
    /// Its lease has expired before the webhook responded. A frozen receiver also accepts connections.
    TimedOut,
    /// Its lease has expired during a failover or an outage of the cluster.
    Interrupted,
    /// The access token of its worker was rejected.
    Revoked,
    /// An operator, a deletion or a restore has ended it.
    Cancelled,
}

/// Who has caused the failure of a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    Stream,
    Ambiguous,
    Elsewhere,
}

impl Progress {
    /// Its failures that count towards `max_attempts`.
    #[must_use]
    pub fn own_failures(&self) -> u32 {
        self.attempts
            .saturating_sub(self.failures.map_or(0, |failures| failures.excused))
    }

    fn is_suspect(&self) -> bool {
        self.failures
            .is_some_and(|failures| failures.ambiguous >= SUSPECT_AFTER)
    }

    pub(super) fn record(&mut self, blame: Blame, last_ending: EndReason, last_index: u64) {
        let (excused, ambiguous) = self
            .failures
            .map_or((0, 0), |failures| (failures.excused, failures.ambiguous));
        self.failures = Some(Failures {
            excused: excused.saturating_add(u32::from(blame != Blame::Stream)),
            ambiguous: ambiguous + u32::from(blame == Blame::Ambiguous),
            last_index,
            last_ending,
        });
    }
}

impl Ending<'_> {
    pub(super) fn reason(self, has_failed: bool) -> EndReason {
        match self {
            Self::Reported([]) if !has_failed => EndReason::Done,
            Self::Reported(failures @ [_, ..])
                if failures
                    .iter()
                    .all(|failure| failure.disposition == Some(Disposition::Interrupted)) =>
            {
                EndReason::Interrupted
            }
            Self::Reported(_) => EndReason::Failed,
            Self::Rejected(_, Cause::Handler | Cause::TooLarge) => EndReason::Rejected,
            Self::Rejected(_, Cause::Unavailable { .. } | Cause::Gateway) => EndReason::Unavailable,
            Self::Rejected(_, Cause::Cluster) | Self::Interrupted => EndReason::Interrupted,
            Self::Expired | Self::TimedOut => EndReason::Expired,
            Self::Revoked => EndReason::Revoked,
            Self::Cancelled => EndReason::Cancelled,
        }
    }

    fn is_loss(self) -> bool {
        matches!(self, Self::Expired | Self::TimedOut | Self::Rejected(_, Cause::Gateway))
    }
}

impl<S: RowSource> View<'_, S> {
    /// Whether the leader reports the loss of the worker with these wakes as an interruption, which makes no suspects.
    ///
    /// A rolling deployment can kill the worker that has taken over from a killed one, and its jobs would then run one
    /// at a time. A stream that crashes its workers keeps doing so, and becomes a suspect two losses later. The leader
    /// decides this, because replicas of every version must apply a loss alike.
    pub fn excuses_loss(&self, subscription: &Subscription, wakes: &[Lease]) -> Result<bool, S::Error> {
        // The loss of a single wake counts against its stream.
        if wakes.len() < 2 {
            return Ok(false);
        }
        let mut makes_suspect = false;
        for wake in wakes {
            for entry in self.listing(&subscription.id, wake.generation)? {
                let link = self.link(&subscription.id, &entry.stream)?;
                let Some(failures) = link.and_then(|link| link.progress?.failures) else {
                    continue;
                };
                if failures.ambiguous >= SUSPECT_AFTER || failures.excused >= EXCUSED_LOSSES_MAX {
                    return Ok(false);
                }
                makes_suspect |= failures.ambiguous + 1 == SUSPECT_AFTER;
            }
        }
        Ok(makes_suspect)
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// Who has caused the failure of a wake that has left only this link unfinished.
    pub(super) fn blame(&self, subscription: &Subscription, lease: &Lease, ending: Ending<'_>, link: &Link) -> Blame {
        let Some(control) = subscription.control.as_ref().filter(|_| ending.is_loss()) else {
            return Blame::Stream;
        };
        let progress = link.progress.as_ref();
        let has_expired = matches!(ending, Ending::Expired);
        let since_index = progress
            .and_then(|progress| progress.failures)
            .map_or(lease.wake.snapshot_index, |failures| failures.last_index);
        let consumer_works = lease.wake.is_delivered || control.answered_index > since_index;
        // Decides only for entries of log format 10, in which a webhook without a response is `Expired`.
        let hangs_alone = has_expired && subscription.pending_links == 1;
        if !consumer_works && !hangs_alone {
            return Blame::Elsewhere;
        }
        let is_sibling = |other: &Lease| other.generation != lease.generation && other.worker() == lease.worker();
        let has_siblings =
            control.lost_index > lease.wake.snapshot_index || self.catalog.leases(&lease.id).any(is_sibling);
        if (has_expired && !has_siblings) || progress.is_some_and(Progress::is_suspect) {
            Blame::Stream
        } else {
            Blame::Ambiguous
        }
    }

    /// Notes that the consumer of a wake has responded or acknowledged.
    pub(super) fn record_answer(&self, subscription: &mut Subscription, lease: &Lease) {
        if let Some(control) = &mut subscription.control {
            control.answered_index = self.index;
            control.denied.remove(&lease.generation);
        }
    }

    pub(super) fn record_ending(
        &self,
        subscription: &mut Subscription,
        lease: &Lease,
        ending: Ending<'_>,
        reason: EndReason,
    ) {
        if let Some(control) = &mut subscription.control {
            control.last_ending = Some(reason);
            control.denied.remove(&lease.generation);
            if ending.is_loss() {
                control.lost_index = self.index;
            }
        }
    }

    /// For a deferred link that is due: until when it waits for another suspect. `None`: the caller makes it ready.
    pub(super) fn isolate(&self, subscription: &mut Subscription, link: &Link) -> Result<Option<u64>, S::Error> {
        let may_park = subscription.limits().max_attempts.is_some();
        let suspect = link
            .progress
            .as_ref()
            .filter(|progress| may_park && progress.is_suspect());
        let (Some(control), Some(failures)) = (
            &mut subscription.control,
            suspect.and_then(|progress| progress.failures),
        ) else {
            return Ok(None);
        };
        if let Some(stream) = &control.isolated
            && let Some(other) = self.view().link(&link.id, stream)?.and_then(|other| other.progress)
            && other.is_suspect()
            && other.retry_ms.is_none()
        {
            // Spreads consecutive log indexes, so that some suspect is due soon after each attempt.
            let spread_ms = failures.last_index.wrapping_mul(617) % SUSPECT_WAIT_MS;
            return Ok(Some(self.now_ms.saturating_add(SUSPECT_WAIT_MS + spread_ms)));
        }
        control.isolated = Some(link.stream.clone());
        Ok(None)
    }
}
