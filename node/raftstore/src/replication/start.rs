//! Start of all groups of a node: opens journal and index, recovers the logs, repairs them, and starts openraft and the tasks.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::{self, BoxFuture, Either, FutureExt};
use net::clock::Clock;
use net::rt::{self, Instant, Mutex};
use node_membership::cluster::quarantine;
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use storage::disk::Disk;
use storage::index::{Batch, Index};
use storage::journal::{self, Journal, JournalError, MonotonicClock, Needed, Opened};
use tokio::sync::{Notify, OnceCell, Semaphore};

use crate::keys::{Key, LAYOUT_VERSION, LAYOUT_VERSION_MIN};
use crate::objects::Store;
use crate::replication::{
    applier::FULL_DISK_PAUSE,
    clock::CheckedClock,
    cluster_info::ClusterInfo,
    divergence::comparison::{self, Comparisons},
    duties::Duties,
    error::StartError,
    fatal::FatalLatch,
    group::Group,
    groups::{Groups, Shared},
    leadership::heartbeat,
    log::{GroupLog, codec::next_index, recovery::Recovery},
    maintenance::{Maintenance, expiry, history},
    monitored_index::Monitored,
    observer::Observer,
    placement::{self, announcements},
    recall::{ObjectReferences, leave_cold_store},
    repair::{
        Repairer, donor::Donations, exchange::RepairSource, losses, reviews::Reviews, scrubber, startup::WithoutCopy,
        worker::Worker,
    },
    replay::{self, Progress},
    settings::Settings,
    state_machine::{Limits, StateMachine, position::AppliedPosition},
    suspects::{Finder, SUSPECTS_MAX, Suspects},
    tail_cache::TailCache,
    transport::Transport,
    truncation,
};
use crate::ticks::Ticks;

/// What the groups of a node are given.
#[derive(Clone)]
pub struct Dependencies {
    /// The disk with the journal, in the folder `journal`.
    pub disk: Arc<dyn Disk>,
    /// The index.
    pub index: Arc<dyn Index>,
    /// The cold store, if old bytes move there.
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

impl Groups {
    /// Opens journal and index, recovers all groups, and starts them, see [`OpenedGroups`].
    ///
    /// # Errors
    /// If the data cannot be used; see [`StartError`].
    pub async fn start(settings: Settings, dependencies: Dependencies) -> Result<Self, StartError> {
        OpenedGroups::open(settings, dependencies)
            .await?
            .start(WithoutCopy::Fail, async { Ok(()) })
            .await
    }
}

/// The recovered groups of a node, before openraft runs. They can serve other nodes' repairs.
pub struct OpenedGroups {
    settings: Settings,
    clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    index: Arc<dyn Index>,
    tail: Arc<TailCache>,
    maintenance_due: Arc<Notify>,
    fatal: Arc<FatalLatch>,
    commit_loop: rt::JoinHandle<()>,
    repairer: Arc<Repairer>,
    began: Instant,
    /// How many entries were replayed.
    entries: u64,
    /// Whether recovery has verified every segment.
    is_verified: bool,
}

impl OpenedGroups {
    /// Opens journal and index, and recovers all groups.
    ///
    /// # Errors
    /// If the data cannot be used, whatever other nodes have; see [`StartError`].
    pub fn open(settings: Settings, dependencies: Dependencies) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed: an `async` function is compiled in the crate that polls it.
        Box::pin(async move {
            let suspects = Arc::new(Suspects::default());
            let opened = Self::recover(settings, dependencies, suspects.clone()).await;
            opened.map_err(|error| error.attributed(&suspects))
        })
    }

    async fn recover(
        settings: Settings,
        mut dependencies: Dependencies,
        suspects: Arc<Suspects>,
    ) -> Result<Self, StartError> {
        let began = Instant::now();
        let (inner, health) = (dependencies.index, suspects.index.clone());
        health.set_inherited(quarantine::is_index_marked(dependencies.disk.clone()).await?);
        dependencies.index = Arc::new(Monitored { inner, health });

        let fatal = Arc::new(FatalLatch::default());
        let recovered = recover_logs(&settings, &dependencies, &fatal, &suspects, began).await?;
        let tail = Arc::new(TailCache::new(bytes(settings.cache.tail)));
        let maintenance_due = Arc::new(Notify::new());
        let opening = open_machines(&settings, &dependencies, &recovered, &tail, &maintenance_due);
        let machines = despite_full_disk(&recovered.journal, opening).await?;
        replay::find_resumable(&recovered.journal, &machines, &recovered.skipped).await?;
        let repairer = Repairer {
            machines,
            journal: recovered.journal,
            transport: dependencies.transport,
            deadline: settings.raft.rpc_deadline,
            suspects,
            scrubbing: tokio::sync::Mutex::default(),
            duties: Duties::default(),
            donations: Donations::default(),
            reviews: Reviews::default(),
        };
        Ok(Self {
            settings,
            clock: dependencies.clock,
            disk: dependencies.disk,
            index: dependencies.index,
            tail,
            maintenance_due,
            fatal,
            commit_loop: recovered.commit_loop,
            repairer: Arc::new(repairer),
            began,
            entries: recovered.entries,
            is_verified: recovered.skipped.is_empty(),
        })
    }

    /// What serves other nodes' repairs, before and after the start.
    #[must_use]
    pub fn repair_source(&self) -> RepairSource {
        RepairSource(self.repairer.clone())
    }

    /// Repairs what the groups need, and starts them. Committed entries that the index lacks are applied again before this returns.
    ///
    /// `connect` is awaited before the first repair, and only then. It must connect to the other nodes, and serve the [`RepairSource`],
    /// because they may be starting with corruption of their own.
    ///
    /// # Errors
    /// If corrupt data cannot be repaired, or openraft rejects a group; see [`StartError`]. Those of `connect`.
    pub async fn start<E: From<StartError>>(
        self,
        without_copy: WithoutCopy,
        connect: impl Future<Output = Result<(), E>>,
    ) -> Result<Groups, E> {
        let mut connect = pin!(connect.fuse());
        if !self.repairer.suspects.all().is_empty() {
            connect.as_mut().await?;
        }
        let journal = self.repairer.journal.clone();
        if let Err(error) = self.repairer.repair_before_start(without_copy).await {
            // The caller may move the files.
            journal.close();
            let _ended = self.commit_loop.await;
            return Err(error.attributed(&self.repairer.suspects).into());
        }
        let meanwhile = future::join(
            replay::report_applied(&self.repairer.machines),
            retry_full_disk(&journal),
        );
        let starting = rt::race(self.start_groups(), meanwhile.map(|(never, _)| never));
        let groups = self.repairer.repair_during(starting, connect).await?.into_inner()?;
        tracing::info!(groups = groups.len(), entries = self.entries, took = ?self.began.elapsed(), "groups recovered");

        let reviews = losses::resume(self.repairer.clone(), self.disk.clone()).await;
        let comparisons = Comparisons::new(self.repairer.transport.clone(), self.settings.raft.rpc_deadline);
        let transport = self.repairer.transport.clone();
        let clock = CheckedClock::new(self.clock, &self.settings, groups.clone(), transport);
        let mut shared = Shared {
            settings: self.settings,
            groups,
            clock: Arc::new(clock),
            disk: self.disk,
            index: self.index,
            journal,
            tail: self.tail,
            maintenance_due: self.maintenance_due,
            flush_asked: Arc::new(AtomicBool::new(false)),
            fatal: self.fatal,
            comparisons: Arc::new(comparisons),
            duties: self.repairer.duties.clone(),
            repairer: self.repairer,
            contradiction: OnceCell::new(),
            ticks: Ticks::begin(),
            tasks: Mutex::default(),
            commit_loop: Mutex::new(Some(self.commit_loop)),
        };
        let mut tasks = spawn_tasks(&shared, self.is_verified);
        tasks.push(rt::spawn("losses", reviews));
        shared.tasks = Mutex::new(tasks);
        Ok(Groups {
            shared: Arc::new(shared),
        })
    }

    /// Starts openraft on every state machine. Boxed, so that openraft is compiled in this crate.
    fn start_groups(&self) -> BoxFuture<'_, Result<Vec<Arc<Group>>, StartError>> {
        Box::pin(async {
            let body_bytes = Arc::new(Semaphore::new(self.settings.body_permits()));
            let mut groups = Vec::with_capacity(self.repairer.machines.len());
            for machine in self.repairer.machines.clone() {
                let group = machine.group;
                let transport = self.repairer.transport.clone();
                let started = Group::start(
                    machine,
                    &self.settings,
                    transport,
                    self.fatal.clone(),
                    body_bytes.clone(),
                )
                .await;
                groups.push(started.map_err(|error| {
                    let because = error.to_string();
                    StartError::Group { group, because }.attributed(&self.repairer.suspects)
                })?);
            }
            Ok(groups)
        })
    }
}

/// Runs a step of the start that may append to the journal, beside [`retry_full_disk`].
async fn despite_full_disk<T>(journal: &Journal, step: impl Future<Output = T>) -> T {
    // Only the step can end, so there is no race for a simulation to decide.
    match future::select(pin!(step), pin!(retry_full_disk(journal))).await {
        Either::Left((output, _)) => output,
        Either::Right((never, _)) => match never {},
    }
}

/// Retries the journal's writes while the disk is full. Nothing else measures the free space until the node has started.
async fn retry_full_disk(journal: &Journal) -> Infallible {
    loop {
        journal.wait_until_full().await;
        rt::sleep(FULL_DISK_PAUSE).await;
        let journal = journal.clone();
        // The writes are retried even if it fails.
        let _measured = rt::offload(async move { journal.refresh_space().await }).await;
    }
}

/// Spawns the background tasks of the groups. `is_verified`: recovery has verified every segment.
fn spawn_tasks(shared: &Shared, is_verified: bool) -> Vec<rt::JoinHandle<()>> {
    let Shared {
        settings,
        groups,
        journal,
        repairer,
        ..
    } = shared;
    let heartbeat = settings.raft.heartbeat;
    let ticks = shared.ticks;
    let maintenance = Maintenance {
        groups: groups.clone(),
        index: shared.index.clone(),
        journal: journal.clone(),
        interval: settings.index.flush_interval,
        settings: settings.journal.clone(),
        due: shared.maintenance_due.clone(),
        asked: shared.flush_asked.clone(),
        fatal: shared.fatal.clone(),
        duties: shared.duties.clone(),
    };
    let repairs = Worker {
        repairer: repairer.clone(),
        groups: groups.clone(),
        flush_asked: shared.flush_asked.clone(),
        maintenance_due: shared.maintenance_due.clone(),
        response_age_max: heartbeat * 3,
    };
    let mut tasks = vec![
        rt::spawn("maintenance", maintenance.run()),
        rt::spawn("expiry", expiry::run(groups.clone(), shared.clock.clone(), ticks)),
        rt::spawn(
            "history",
            history::run(groups.clone(), shared.clock.clone(), heartbeat, ticks),
        ),
        rt::spawn("heartbeats", heartbeat::run(groups.clone(), heartbeat, ticks)),
        rt::spawn(
            "digests",
            comparison::run(groups.clone(), shared.comparisons.clone(), heartbeat),
        ),
        rt::spawn("clocks", shared.clock.clone().run(ticks)),
        rt::spawn("repairs", repairs.run()),
        rt::spawn("checkpoints", scrubber::repeat_checkpoints(journal.clone(), ticks)),
    ];
    let announcing = announcements::run(groups.clone(), repairer.transport.clone(), heartbeat, ticks);
    tasks.push(rt::spawn("announcements", announcing));
    let placing = placement::task::run(groups.clone(), heartbeat, shared.flush_asked.clone());
    tasks.push(rt::spawn("placement", placing));
    if settings.journal.scrub_rate > 0 {
        let resume_at_ms = (!is_verified).then(|| shared.clock.wall_ms());
        let scrubbing = scrubber::run(repairer.clone(), settings.journal.scrub_rate, resume_at_ms);
        tasks.push(rt::spawn("scrubber", scrubbing));
    }
    tasks
}

/// The running journal, and what recovery has found in it.
struct RecoveredLogs {
    journal: Journal,
    commit_loop: rt::JoinHandle<()>,
    /// By group.
    logs: Vec<GroupLog>,
    references: ObjectReferences,
    /// How many entries were replayed.
    entries: u64,
    /// The segments that were not.
    skipped: Vec<u64>,
}

/// Recovers the log of every group from the journal, and starts the commit loop.
async fn recover_logs(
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
async fn open_machines(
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

/// Opens the journal, and reads the logs of all groups from it. Finding their references to objects decodes every command. Also returns
/// the skipped segments.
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

fn bytes(number: u64) -> usize {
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
