//! Purging: tells openraft how much is flushed, so that it purges the log below.
//!
//! openraft purges only up to its last snapshot. Here such a snapshot holds nothing: it reports the position up to which the index is
//! durable.

use std::sync::atomic::Ordering;
use std::time::Duration;

use net::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;

use super::usage::JournalUsage;
use crate::replication::{adapter::types::Types, group::Group, log::codec::next_index};

/// How long openraft may take to note what is flushed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A purge beyond what `raft.keep_entries` calls for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Purge {
    /// The last entry to purge.
    upto: u64,
    /// The last entry to purge even if followers or the backup need it.
    forced_upto: Option<u64>,
}

impl Group {
    /// The purge that the limits on bytes or stalled followers call for, if any.
    pub(super) fn due_purge(&self, usage: &JournalUsage) -> Option<Purge> {
        let last_before = |segment| self.machine.log.last_before(segment);
        let first_held = usage.first_held(self.machine.retention.hold_bytes());
        let forced_upto = first_held.and_then(last_before).max(self.purge_for_stalled_followers());
        let not_kept = usage.first_kept(self.keep_bytes).and_then(last_before);
        let not_kept = not_kept.and_then(|upto| self.machine.last_not_retained(upto));
        let upto = forced_upto.max(not_kept)?;
        Some(Purge { upto, forced_upto })
    }

    /// Purges the log as far as is due, and as far as the index is flushed.
    pub(super) async fn purge(&self, due: Option<Purge>) -> Result<(), Fatal<Types>> {
        let Some(Purge { upto, forced_upto }) = due else {
            if self.may_purge() {
                self.raft.trigger().snapshot().await?;
            }
            return Ok(());
        };
        // A new report would make openraft forget a purge that waits for a follower, and keep again what is shortly before the report.
        let may_report = !self.is_purge_pending() || self.may_purge();
        if may_report && self.reported_next() <= upto && self.has_unreported_flush() {
            self.report_flush().await?;
        }
        let reported_next = self.reported_next();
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

    fn is_purge_pending(&self) -> bool {
        self.purge_requested.load(Ordering::Relaxed) > next_index(self.machine.log.state().purged)
    }

    /// One past the last entry that openraft knows to be flushed.
    fn reported_next(&self) -> u64 {
        next_index(self.raft.metrics().borrow_watched().snapshot)
    }

    /// Whether the log may be purged further, and openraft would do so if it knew how much is flushed.
    pub(super) fn may_purge(&self) -> bool {
        let flushed = next_index(self.machine.state().flushed.applied);
        let purged = next_index(self.machine.log.state().purged);
        let purged = purged.max(self.purge_requested.load(Ordering::Relaxed));
        flushed > purged + self.keep_entries
            && self.has_unreported_flush()
            && !self.machine.is_log_kept()
            && !self.machine.needs_backup_below(flushed - self.keep_entries)
    }

    /// Whether more is flushed than openraft knows.
    ///
    /// Read from openraft each time: it ignores a call to take a snapshot while it is taking one.
    fn has_unreported_flush(&self) -> bool {
        // The state first: its lock may be held for long, and everything reads openraft's metrics.
        let flushed = self.machine.state().flushed.applied;
        self.raft.metrics().borrow_watched().snapshot < flushed
    }

    /// Tells openraft how much is flushed, and waits briefly until it knows. It then purges all but `raft.keep_entries` of that.
    pub(super) async fn report_flush(&self) -> Result<(), Fatal<Types>> {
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
}
