//! Opens the journal and the index of a node: checks their layout, recovers the logs, and loads the state machines.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{self, Either};
use net::clock::Clock;
use net::rt::{self, Instant};
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use storage::disk::Disk;
use storage::index::{Batch, Index};
use storage::journal::{self, Journal, JournalError, MonotonicClock, Needed, Opened};
use tokio::sync::Notify;

use crate::keys::{Key, LAYOUT_VERSION, LAYOUT_VERSION_MIN};
use crate::objects::Store;
use crate::replication::{
    applier::FULL_DISK_PAUSE,
    cluster_info::ClusterInfo,
    error::StartError,
    fatal::FatalLatch,
    log::{GroupLog, codec::next_index, recovery::Recovery},
    observer::Observer,
    recall::{ObjectReferences, leave_cold_store},
    replay::{self, Progress},
    settings::Settings,
    state_machine::{Limits, StateMachine, position::AppliedPosition},
    suspects::{Finder, SUSPECTS_MAX, Suspects},
    tail_cache::TailCache,
    transport::Transport,
    truncation,
};

/// What the groups of a node are given.
#[derive(Clone)]
pub struct Dependencies {
    /// The disk with the journal, in the folder `journal`.
    pub disk: Arc<dyn Disk>,
    /// The index.
    pub index: Arc<dyn Index>,
    /// The object store, if cold data is tiered.
    pub cold: Option<Arc<Store>>,
    /// A cold store that is no longer configured: bytes that are still there are taken back.
    pub former_cold: Option<Arc<Store>>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The way to other nodes.
    pub transport: Arc<dyn Transport>,
    /// Notified of changes.
    pub observer: Arc<dyn Observer>,
    /// The cluster that the groups belong to.
    pub cluster: Arc<dyn ClusterInfo>,
}

/// The running journal, and what recovery has found in it.
pub(super) struct RecoveredLogs {
    pub(super) journal: Journal,
    pub(super) commit_loop: rt::JoinHandle<()>,
    /// By group.
    pub(super) logs: Vec<GroupLog>,
    pub(super) references: ObjectReferences,
    /// How many entries were replayed.
    pub(super) entries: u64,
    /// The segments that were not.
    pub(super) skipped: Vec<u64>,
}

/// Recovers the log of every group from the journal, and starts the commit loop.
pub(super) async fn recover_logs(
    settings: &Settings,
    dependencies: &Dependencies,
    fatal: &Arc<FatalLatch>,
    suspects: &Arc<Suspects>,
    began: Instant,
) -> Result<RecoveredLogs, StartError> {
    let Dependencies { disk, index, cold, .. } = dependencies;
    let migration = check_layout(&**index)?;
    let count = settings.groups.max(1);
    let applied = GroupId::all(count).map(|group| Ok(AppliedPosition::load(&**index, group)?.applied));
    let applied = applied.collect::<io::Result<Vec<_>>>()?;
    let needed = replay::needed(&applied, settings.raft.keep_bytes);
    let (opened, mut recovery, references, skipped) =
        open_journal(disk.clone(), settings, needed, began, cold.is_none()).await?;
    report_corruptions(&recovery, suspects)?;
    let mut uncertain = Vec::new();
    for group in GroupId::all(count) {
        uncertain.push(recovery.purge_uncertain(group, applied[group.index()])?);
    }
    let entries = recovery.entries();
    let mut recovered = recovery.finish()?;
    truncation::check(index, &applied, &recovered, opened.journal.durable()).await?;
    for (group, applied) in GroupId::all(count).zip(applied) {
        let next = next_index(applied);
        let first = next_index(recovered.get(&group).and_then(|log| log.purged));
        if next < first {
            return Err(StartError::IndexLost { group, next, first });
        }
    }
    // The index matches the journal, so its files may change from here on. What an earlier process left unflushed must
    // be durable before anything relies on it.
    let flushing = index.clone();
    rt::blocking(move || flushing.flush())
        .await
        .map_err(io::Error::other)??;
    if !migration.is_empty() {
        index.write(migration)?;
    }
    let (journal, commit_loop, is_new) = (opened.journal, opened.commit_loop, opened.fresh);
    let failing = fatal.clone();
    let commit_loop = rt::dedicated("journal", async move {
        if let Err(error) = commit_loop.run().await {
            failing.fail(error.to_string());
        }
    });
    if is_new {
        // The journal must exist before the node becomes a member: from then on its absence is a loss.
        despite_full_disk(&journal, journal.append_durable(Vec::new())).await?;
    }

    let cache_bytes = (bytes(settings.cache.tail) / count as usize).clamp(256 << 10, 4 << 20);
    let mut logs = Vec::with_capacity(count as usize);
    for group in GroupId::all(count) {
        let state = recovered.remove(&group).unwrap_or_default();
        let log = GroupLog::new(group, journal.clone(), cache_bytes, state).reporting_to(suspects.clone());
        if let Some(upto) = uncertain[group.index()] {
            log.purge_flushed(upto);
        }
        logs.push(log);
    }
    Ok(RecoveredLogs {
        journal,
        commit_loop,
        logs,
        references,
        entries,
        skipped,
    })
}

/// Opens the state machine of every group. Without an object store, cold data is copied back into the journal first.
pub(super) async fn open_machines(
    settings: &Settings,
    dependencies: &Dependencies,
    recovered: &RecoveredLogs,
    tail: &Arc<TailCache>,
    maintenance_due: &Arc<Notify>,
) -> Result<Vec<Arc<StateMachine>>, StartError> {
    let Dependencies {
        disk,
        index,
        cold,
        former_cold,
        observer,
        cluster,
        ..
    } = dependencies;
    let RecoveredLogs { logs, references, .. } = recovered;
    let limits = limits(settings);
    let open = |log: &GroupLog, cold: &Option<Arc<Store>>| {
        StateMachine::open(
            log.clone(),
            index.clone(),
            tail.clone(),
            observer.clone(),
            maintenance_due.clone(),
            cold.clone(),
            limits,
        )
    };
    if cold.is_none() {
        let has_cold_bytes = |group| StateMachine::has_cold_bytes(&**index, group);
        let open = |log: &GroupLog| open(log, former_cold);
        let left = leave_cold_store(logs, references, former_cold.as_ref(), has_cold_bytes, open, disk).await;
        left.map_err(StartError::Recall)?;
    }
    let mut machines = Vec::with_capacity(logs.len());
    for log in logs {
        let machine = Arc::new(open(log, cold)?.in_cluster(cluster.clone()));
        machine.note_digest();
        machines.push(machine);
    }
    Ok(machines)
}

/// Runs a step of the start that may append to the journal, beside [`retry_full_disk`].
pub(super) async fn despite_full_disk<T>(journal: &Journal, step: impl Future<Output = T>) -> T {
    // Only the step can end, so there is no race for a simulation to decide.
    match future::select(pin!(step), pin!(retry_full_disk(journal))).await {
        Either::Left((output, _)) => output,
        Either::Right((never, _)) => match never {},
    }
}

/// Retries the journal's writes while the disk is full. Nothing else measures the free space until the node has
/// started.
pub(super) async fn retry_full_disk(journal: &Journal) -> Infallible {
    loop {
        journal.wait_until_full().await;
        rt::sleep(FULL_DISK_PAUSE).await;
        let journal = journal.clone();
        // The writes are retried even if it fails.
        let _measured = rt::offload(async move { journal.refresh_space().await }).await;
    }
}

/// The limits of each group.
pub(super) fn limits(settings: &Settings) -> Limits {
    Limits {
        flush_entries: settings.raft.snapshot_entries,
        hold_bytes: settings.raft.hold_bytes,
        rows: (bytes(settings.cache.streams) / settings.groups.max(1) as usize).max(16),
        log_format: settings.raft.log_format_max(),
        hot_max: settings.hot_max,
    }
}

/// Reports the corruption that recovery has found.
fn report_corruptions(recovery: &Recovery, suspects: &Suspects) -> Result<(), JournalError> {
    if let Some(corruption) = recovery.corruptions().get(SUSPECTS_MAX) {
        return Err(JournalError::Damaged {
            segment: corruption.extent.from.segment,
            offset: corruption.extent.from.offset,
            what: format!("more than {SUSPECTS_MAX} records are corrupt"),
        });
    }
    for corruption in recovery.corruptions() {
        suspects.report_corruption(*corruption, Finder::Start);
    }
    Ok(())
}

/// Opens the journal, and reads the logs of all groups from it. Finding their references to objects decodes every
/// command. Also returns the skipped segments.
pub(super) async fn open_journal(
    disk: Arc<dyn Disk>,
    settings: &Settings,
    needed: Needed,
    began: Instant,
    finds_references: bool,
) -> Result<(Opened, Recovery, ObjectReferences, Vec<u64>), StartError> {
    let options = journal::Options {
        identity: settings.identity,
        segment_bytes: settings.journal.segment,
        queue_bytes: settings.journal.queue,
        clock: MonotonicClock::new(move || began.elapsed()),
        ..journal::Options::default()
    };
    let opening = async move {
        let mut recovery = Recovery::default();
        let mut references = ObjectReferences::default();
        let mut progress = Progress::new();
        let mut visit = |scanned| {
            progress.visit(&scanned);
            recovery.visit_scanned(&scanned);
            if finds_references && let journal::Scanned::Record(record) = &scanned {
                references.visit(record);
            }
        };
        let opened = Journal::open_needed(disk, "journal", options, &needed, &mut visit).await;
        if matches!(opened, Err(JournalError::Damaged { .. })) {
            DecisionRow::RepairFailGap.record();
        }
        opened.map(|opened| (opened, recovery, references, progress.plan.skipped))
    };
    let (opened, recovery, references, skipped) = rt::offload(opening).await.map_err(io::Error::other)??;
    if let Some(cut) = &opened.cut {
        tracing::warn!(
            event = "journal_tail_cut",
            segment = cut.from.segment,
            offset = cut.from.offset,
            bytes = cut.bytes,
            "truncated an incomplete, unacknowledged write at the end of the journal"
        );
    }
    if opened.fresh && settings.was_member {
        return Err(StartError::JournalLost);
    }
    Ok((opened, recovery, references, skipped))
}

/// Returns the changes that bring the index to the current layout.
pub(super) fn check_layout(index: &dyn Index) -> Result<Batch, StartError> {
    let key = Key::Version.encode();
    match index.get(&key)?.as_deref() {
        Some([LAYOUT_VERSION]) => return Ok(Batch::default()),
        None => {}
        Some([from @ LAYOUT_VERSION_MIN..LAYOUT_VERSION]) => {
            tracing::info!(
                event = "index_migrated",
                from,
                to = LAYOUT_VERSION,
                "index migrated to the current layout"
            );
        }
        Some(other) => {
            let found = other.first().copied().unwrap_or_default();
            return Err(StartError::Layout { found });
        }
    }
    let mut batch = Batch::default();
    batch.put(key, vec![LAYOUT_VERSION]);
    Ok(batch)
}

pub(super) fn bytes(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use storage::journal::{Corruption, CorruptionKind, Extent, Position, Scanned};

    use super::*;
    use crate::replication::tests::assert_fails;

    #[test]
    fn a_journal_with_more_corrupt_records_than_can_be_tracked_is_rejected() {
        let (mut recovery, kind) = (Recovery::default(), CorruptionKind::Gap);
        let extent = Extent::new(Position { segment: 1, offset: 64 }, 8);
        (0..=SUSPECTS_MAX).for_each(|_| recovery.visit_scanned(&Scanned::Corrupt(Corruption { extent, kind })));
        assert_fails(
            report_corruptions(&recovery, &Suspects::default()),
            "records are corrupt",
        );
    }
}
