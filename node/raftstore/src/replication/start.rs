//! Start of all groups of a node: [opens](super::open) their data, repairs it, and starts openraft and the tasks.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::{self, BoxFuture, FutureExt};
use net::clock::Clock;
use net::rt::{self, Instant, Mutex};
use node_membership::cluster::quarantine;
use storage::disk::Disk;
use storage::index::Index;
use tokio::sync::{Notify, OnceCell, Semaphore};

use crate::replication::{
    clock::CheckedClock,
    divergence::comparison::{self, Comparisons},
    duties::Duties,
    error::StartError,
    fatal::FatalLatch,
    group::Group,
    groups::{Groups, Shared},
    leadership::heartbeat,
    maintenance::{Maintenance, expiry, start_history},
    monitored_index::Monitored,
    open::{Dependencies, bytes, despite_full_disk, open_machines, recover_logs, retry_full_disk},
    placement::{self, announcements},
    repair::{
        Repairer, donor::Donations, exchange::RepairSource, losses, reviews::Reviews, scrubber, startup::WithoutCopy,
        worker::Worker,
    },
    replay::{self},
    settings::Settings,
    suspects::Suspects,
    tail_cache::TailCache,
};
use crate::ticks::Ticks;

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
            start_history::run(groups.clone(), shared.clock.clone(), heartbeat, ticks),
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
