//! Maintenance: flushes the index, purges logs, deletes garbage and frees segments of the journal, in this order:
//!
//! 1. Note how far each group has applied.
//! 2. Flush the index: all of that survives a crash now.
//! 3. Let openraft purge the log below it (`purge`), except what a snapshot or the backup still needs.
//! 4. Free the segments of the journal that no log, row or transfer needs.
//!
//! Nothing is purged or freed before what replaces it is durable. Beside these rounds, `joining` merges the short
//! chunks of idle streams, `compaction` empties segments that are mostly dead, and `expiry` proposes what time makes
//! due in streams, with `availability` for idle timeouts. `usage` decides what is purged and compacted. `history`
//! starts the commit times of idle groups.

mod availability;
pub(super) mod compaction;
pub(super) mod expiry;
pub(super) mod joining;
pub(super) mod pacing;
mod purge;
pub(super) mod start_history;

mod usage;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use net::rt;
use node_policy::config;
use storage::error::is_disk_full;
use storage::index::Index;
use storage::journal::Journal;
use tokio::sync::Notify;

use crate::replication::{
    duties::{Duties, Duty},
    fatal::FatalLatch,
    group::Group,
};
use compaction::Compactor;
use joining::Joiner;
use pacing::Pacing;
use usage::JournalUsage;

/// The time after which a sweep lets a flush go first.
const SWEEP_TIME: Duration = Duration::from_secs(2);

/// The maintenance of all groups of a node.
pub(super) struct Maintenance {
    pub(super) groups: Vec<Arc<Group>>,
    pub(super) index: Arc<dyn Index>,
    pub(super) journal: Journal,
    /// The time between two flushes, unless much is to be flushed.
    pub(super) interval: Duration,
    pub(super) settings: config::Journal,
    /// Notified when there is garbage, or much to flush.
    pub(super) due: Arc<Notify>,
    /// Set when an operator asked for a flush.
    pub(super) asked: Arc<AtomicBool>,
    pub(super) fatal: Arc<FatalLatch>,
    pub(super) duties: Duties,
}

impl Maintenance {
    /// Runs until it is aborted, or something fails.
    pub(super) async fn run(self) {
        let round_ended = Notify::new();
        let failed = rt::race(self.run_rounds(&round_ended), self.run_compaction(&round_ended));
        let error = failed.await.into_inner();
        self.fatal.fail(format!("the index or the journal failed: {error}"));
    }

    /// Joins chunks periodically and compacts the journal after rounds, without delaying the next ones.
    async fn run_compaction(&self, round_ended: &Notify) -> io::Error {
        let mut compactor = Compactor::new(self.journal.clone(), self.groups.clone());
        let mut joiner = Joiner::new(&self.groups, &self.settings);
        (compactor.duties, joiner.duties) = (self.duties.clone(), self.duties.clone());
        loop {
            if rt::Instant::now() >= joiner.next_pass()
                && let Err(error) = joiner.pass().await
            {
                return error;
            }
            // Checked first, so that a backlog of joins cannot starve compaction.
            if round_ended.notified().now_or_never().is_none()
                && rt::timeout_at(joiner.next_pass(), round_ended.notified())
                    .await
                    .is_err()
            {
                continue;
            }
            compactor.joined = joiner.joined_segments();
            match compactor.pass_if_due().await {
                Ok(false) => {}
                // The next round frees the segments.
                Ok(true) => {
                    self.asked.store(true, Ordering::Relaxed);
                    self.due.notify_one();
                }
                Err(error) => return error,
            }
        }
    }

    async fn run_rounds(&self, round_ended: &Notify) -> io::Error {
        let mut next_flush = rt::Instant::now() + self.interval;
        loop {
            let _either = rt::timeout_at(next_flush, self.due.notified()).await;
            let pieces = self
                .groups
                .iter()
                .filter_map(|group| group.snapshots.pacing().last_piece);
            let last_piece = pieces.max().unwrap_or_default();
            for group in &self.groups {
                group.check_running();
                group.expire_transfers(last_piece);
            }
            // Many streams that are deleted one after the other must not cause as many flushes.
            let flush_is_due = |group: &Arc<Group>| group.machine.is_flush_due(&group.machine.state());
            if self.asked.swap(false, Ordering::Relaxed) {
                next_flush = rt::Instant::now();
            }
            let done = if rt::Instant::now() < next_flush && !self.groups.iter().any(flush_is_due) {
                self.sweep().await
            } else {
                next_flush = rt::Instant::now() + self.interval;
                self.round().await.inspect(|()| round_ended.notify_one())
            };
            match done {
                Ok(()) => {}
                Err(error) if is_disk_full(&error) => {
                    tracing::warn!(event = "index_not_flushed", %error, "not enough disk space to flush the index; retrying");
                    // Its passes follow the rounds that succeed.
                    let cause = "not enough disk space to flush the index";
                    self.duties.of_node(Duty::Compaction).blocked(cause);
                }
                Err(error) => return error,
            }
        }
    }

    /// Deletes garbage, a step for each group in turn, and pauses as long as it works.
    async fn sweep(&self) -> io::Result<()> {
        let began = rt::Instant::now();
        let mut pacing = Pacing::with_factor(began, 1);
        let with_garbage = self.groups.iter().filter(|group| group.machine.state().has_garbage());
        let mut turns: VecDeque<_> = with_garbage.collect();
        while let Some(group) = turns.pop_front() {
            let machine = group.machine.clone();
            let step = rt::blocking(move || {
                let began = rt::Instant::now();
                machine.sweep().map(|has_more| has_more.then(|| began.elapsed()))
            });
            let Some(took) = step.await.map_err(io::Error::other)?? else {
                continue;
            };
            pacing.record_work(took);
            pacing.pause(self.journal.is_short_of_space()).await;
            if began.elapsed() < SWEEP_TIME {
                turns.push_back(group);
            } else {
                self.due.notify_one();
            }
        }
        Ok(())
    }

    /// Does all steps once.
    pub(super) async fn round(&self) -> io::Result<()> {
        if let Some(group) = self
            .groups
            .iter()
            .find(|group| group.machine.state().is_ahead_of_rows())
        {
            let group = group.machine.group;
            return Err(io::Error::other(format!("failed to store the state of group {group}")));
        }
        self.sweep().await?;
        let usage = JournalUsage::measure(&self.journal, &self.groups);
        if usage.should_roll() && !self.journal.is_full() {
            self.journal.roll();
        }
        let unused = self.unused_segments();
        let has_due_purge = self.groups.iter().any(|group| group.due_purge(&usage).is_some());
        // A flush that finds no space stops the index. That is worth the risk only if it frees segments.
        if self.journal.is_full() && unused.is_empty() && !has_due_purge {
            return Ok(());
        }
        let has_work = self.groups.iter().any(|group| group.machine.state().has_unflushed());
        if unused.is_empty() && !has_work && !has_due_purge && !self.index.is_full() {
            return Ok(());
        }
        let points: Vec<_> = self.groups.iter().map(|group| group.machine.flush_point()).collect();
        let index = self.index.clone();
        let flushed = rt::offload(async move { index.flush_async().await }).await;
        flushed.map_err(io::Error::other)??;
        for (group, point) in self.groups.iter().zip(points) {
            group.machine.set_flushed(point);
            group.machine.log.note_committed();
            group.machine.log.forget_flushed();
        }
        join_all(self.groups.iter().map(|group| group.purge_if_due(&usage))).await;
        self.free(unused).await
    }

    /// Sealed segments that nothing needs any more, though that may not be durable yet.
    fn unused_segments(&self) -> Vec<u64> {
        let is_needed = |segment| self.groups.iter().any(|group| group.machine.needs_segment(segment));
        let segments = self.journal.segments().into_iter().filter(|segment| segment.sealed);
        segments
            .map(|segment| segment.id)
            .filter(|id| !is_needed(*id))
            .collect()
    }

    /// Frees segments that were unused before the index was flushed.
    async fn free(&self, segments: Vec<u64>) -> io::Result<()> {
        if segments.is_empty() {
            return Ok(());
        }
        // The purge must be durable before the entries go.
        let synced = self.journal.append_durable(Vec::new()).await;
        synced.map_err(io::Error::other)?;
        // Nothing can come to need a sealed segment again.
        debug_assert!(
            !self.groups.iter().any(|group| segments
                .iter()
                .any(|segment| group.machine.visibly_needs_segment(*segment))),
            "one of the segments {segments:?} is removed while it is needed"
        );
        let journal = self.journal.clone();
        let removed = rt::offload(async move { journal.remove_segments(&segments).await });
        removed.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }
}
