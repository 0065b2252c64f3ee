//! Replay at startup: which part of the journal a node needs, and its progress in the log.
//!
//! The index has the effect of every entry that it has applied. So only the later entries are replayed, and the last `raft.keep_bytes` of
//! the journal, for followers that lag. The entries before are purged (`log::recovery`).

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use node_model::ids::GroupId;
use storage::journal::{Journal, Needed, RecordKind, RecoveredRecord, ReplayPlan, Scanned};

use crate::replication::{adapter::types::LogId, log::codec::next_index, state_machine::StateMachine};

/// How often a long recovery logs its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// What recovery needs, given the last entry of each group that is flushed in the index.
pub(super) fn needed(applied: &[Option<LogId>], keep_bytes: u64) -> Needed {
    Needed {
        entries_from: (0..).zip(applied.iter().map(|id| next_index(*id))).collect(),
        recent_bytes: keep_bytes,
    }
}

/// Logs the progress of a replay.
pub(super) struct Progress {
    pub(super) plan: ReplayPlan,
    segment: u64,
    logged: Instant,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            plan: ReplayPlan::default(),
            segment: 0,
            logged: Instant::now(),
        }
    }

    /// Takes what the journal has found next.
    pub(super) fn visit(&mut self, scanned: &Scanned) {
        match scanned {
            Scanned::Plan(plan) => {
                if !plan.skipped.is_empty() {
                    let segments = plan.skipped.len();
                    tracing::info!(
                        event = "segments_skipped",
                        segments,
                        "skipping journal segments that the index covers"
                    );
                }
                let segments = plan.replayed.len();
                tracing::info!(event = "recovery_started", segments, "replaying the journal");
                self.plan = plan.clone();
            }
            Scanned::Record(record) if record.location.position.segment != self.segment => {
                self.segment = record.location.position.segment;
                let done = self.plan.replayed.partition_point(|id| *id < self.segment);
                self.report("segments replayed", done as u64, self.plan.replayed.len() as u64);
            }
            Scanned::Record(_) | Scanned::Corrupt(_) => {}
        }
    }

    fn report(&mut self, step: &'static str, done: u64, total: u64) {
        if self.logged.elapsed() >= PROGRESS_EVERY {
            self.logged = Instant::now();
            tracing::info!(event = "recovery_progress", step, done, total, "recovery in progress");
        }
    }
}

/// Logs how many of the committed entries that the index lacks have been applied again, until it is dropped.
pub(super) async fn report_applied<T>(machines: &[Arc<StateMachine>]) -> T {
    let applied = || machines.iter().map(|it| it.applied_lower_bound()).sum::<u64>();
    let committed = |it: &Arc<StateMachine>| next_index(it.log.state().committed).max(it.applied_lower_bound());
    let first = applied();
    let total = machines.iter().map(committed).sum::<u64>() - first;
    let mut progress = Progress::new();
    loop {
        rt::sleep(PROGRESS_EVERY).await;
        progress.report("entries applied", applied() - first, total);
    }
}

/// Finds the runs of interrupted Raft snapshots in the skipped segments, so that they are not sent again. Reads backwards from the
/// replayed segments, as long as each segment has such runs.
///
/// # Errors
/// If the disk fails.
pub(super) async fn find_resumable(
    journal: &Journal,
    machines: &[Arc<StateMachine>],
    skipped: &[u64],
) -> io::Result<()> {
    if skipped.is_empty() {
        return Ok(());
    }
    // The runs of an installed snapshot are live.
    let is_interrupted = |machine: &&Arc<StateMachine>| {
        let live: BTreeSet<u64> = machine.state().live_segments().collect();
        !machine.log.state().resumable.segments().is_subset(&live)
    };
    let mut groups: BTreeSet<u32> = machines.iter().filter(is_interrupted).map(|it| it.group.0).collect();
    let mut progress = Progress::new();
    for (done, &segment) in (0..).zip(skipped.iter().rev()) {
        if groups.is_empty() {
            break;
        }
        progress.report("segments searched for a Raft snapshot", done, skipped.len() as u64);
        let journal = journal.clone();
        let reading = rt::offload(async move {
            let mut runs = Vec::new();
            let mut visit = |record: RecoveredRecord| {
                if record.kind == RecordKind::Hot && record.term != 0 && groups.contains(&record.group) {
                    runs.push((record.group, record.term, record.index, record.location));
                }
            };
            let read = journal.read_segment(segment, &mut visit).await;
            read.map(|()| runs)
        });
        let runs = reading.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        groups = runs.iter().map(|(group, ..)| *group).collect();
        for (group, incarnation, end, location) in runs {
            let log = &machines[GroupId(group).index()].log;
            log.state().resumable.add(incarnation, end, location);
        }
    }
    Ok(())
}
