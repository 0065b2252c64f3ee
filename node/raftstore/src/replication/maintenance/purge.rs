//! Purging: tells openraft how much is flushed, so that it purges the log below.
//!
//! openraft purges only up to its last snapshot. Here such a snapshot holds nothing: it reports the position up to which the index is
//! durable. Its own policy for purges is off: it knows neither the limits on bytes nor what must be retained.

use std::sync::atomic::Ordering;
use std::time::Duration;

use net::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;

use super::usage::JournalUsage;
use crate::replication::{adapter::types::Types, group::Group, log::codec::next_index};

/// How long openraft may take to note what is flushed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A purge that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Purge {
    /// The last entry to purge.
    upto: u64,
    /// The last entry to purge even if followers or the backup need it.
    forced_upto: Option<u64>,
}

impl Group {
    /// The purge that the limits on entries and bytes or stalled followers call for, if any.
    pub(super) fn due_purge(&self, usage: &JournalUsage) -> Option<Purge> {
        let last_before = |segment| self.machine.log.last_before(segment);
        let first_held = usage.first_held(self.machine.retention.hold_bytes());
        let forced_upto = first_held.and_then(last_before).max(self.purge_for_stalled_followers());
        let flushed_next = next_index(self.machine.state().flushed().applied);
        let by_entries = flushed_next.checked_sub(self.keep_entries + 1);
        let first = self.machine.log.state().first;
        let erased = self.machine.retention.erased_below().min(flushed_next).checked_sub(1);
        let by_entries = by_entries.max(erased).filter(|upto| *upto >= first);
        let not_kept = usage.first_kept(self.keep_bytes).and_then(last_before).max(by_entries);
        let not_kept = not_kept.and_then(|upto| self.machine.last_not_retained(upto));
        // A purge that waits for a follower keeps its target, or a follower that always lags would never pass it.
        let requested = self.purge_requested.load(Ordering::Relaxed).checked_sub(1);
        let pending = requested.filter(|upto| *upto >= first);
        let upto = forced_upto.max(pending.or(not_kept))?;
        Some(Purge { upto, forced_upto })
    }

    /// Purges the log as far as is due, and as far as the index is flushed.
    pub(super) async fn purge_if_due(&self, usage: &JournalUsage) {
        if let Some(due) = self.due_purge(usage)
            && let Err(error) = self.purge(due).await
        {
            self.failed(error);
        }
    }

    async fn purge(&self, Purge { upto, forced_upto }: Purge) -> Result<(), Fatal<Types>> {
        if self.has_unreported_flush() {
            self.report_flush().await?;
        }
        let reported_next = next_index(self.raft.metrics().borrow_watched().snapshot);
        self.raft.trigger().purge_log(upto).await?;
        self.purge_requested
            .fetch_max(reported_next.min(upto + 1), Ordering::Relaxed);
        if let Some(forced_upto) = forced_upto {
            // openraft doesn't purge entries that it is sending, so a slow follower would keep the log for ever. It gets a snapshot
            // instead. Not past what is purged: a new leader needs the entries after that to find where logs agree.
            self.machine
                .retention
                .stop_sending_below(reported_next.min(forced_upto + 1));
        }
        Ok(())
    }

    /// Whether more is flushed than openraft knows.
    ///
    /// Read from openraft each time: it ignores a call to take a snapshot while it is taking one.
    fn has_unreported_flush(&self) -> bool {
        // The state first: its lock may be held for long, and everything reads openraft's metrics.
        let flushed = self.machine.state().flushed().applied;
        self.raft.metrics().borrow_watched().snapshot < flushed
    }

    /// Tells openraft how much is flushed, and waits briefly until it knows.
    async fn report_flush(&self) -> Result<(), Fatal<Types>> {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        self.raft.trigger().snapshot().await?;
        let until = Instant::now() + REPORT_TIMEOUT;
        while self.has_unreported_flush() && Instant::now() < until {
            rt::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the node if openraft has stopped by itself.
    pub(super) fn check_running(&self) {
        let running = self.raft.metrics().borrow_watched().running_state.clone();
        if let Err(error) = running {
            self.failed(error);
        }
    }

    /// The last entry to purge so that stalled followers get a snapshot, if there are any.
    fn purge_for_stalled_followers(&self) -> Option<u64> {
        let mut followers = Vec::new();
        {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            for (node, matched) in metrics.replication.iter().flatten() {
                let responded = metrics.heartbeat.as_ref().and_then(|all| *all.get(node)?);
                if *node != self.member_id && responded.is_some_and(|at| at.0.elapsed() < self.stalled.election_timeout)
                {
                    followers.push((*node, next_index(*matched)));
                }
            }
        }
        let freed_next = self.machine.state().freed_next();
        let upto = self.stalled.observe(&followers, freed_next, Instant::now())?;
        let is_in_log = upto >= self.machine.log.state().first;
        self.machine.last_not_retained(upto).filter(|_| is_in_log)
    }
}
