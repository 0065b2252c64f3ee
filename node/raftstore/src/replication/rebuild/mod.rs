//! Rebuild of a corrupt index, before the groups start. See `docs/internals/repair.md`.
//!
//! | file | what it does |
//! |---|---|
//! | `sources` | finds the state of a group on a peer or in the backup |
//! | `refill` | writes such a state |
//!
//! The new index gets, for each group, a committed state that the node's log continues: the old rows if they are intact, no rows if the
//! log was never purged, and otherwise a state from elsewhere. That is all that Raft expects of an index after a crash, so the node then
//! starts as usual, with its member id, its votes and its logs. The old index is only read, and is replaced last.

mod refill;
mod sources;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use node_membership::cluster::quarantine::REPLACED_INDEX;
use node_model::ids::GroupId;
use storage::index::{Batch, Index};
use storage::journal::{Extent, Journal};

use crate::keys::{Key, LAYOUT_VERSION};
use crate::replication::{
    adapter::types::LogId,
    duties::Duties,
    error::StartError,
    groups::Groups,
    log::{GroupLog, codec::next_index, state::GroupLogState},
    monitored_index::Monitored,
    observer::IgnoreChanges,
    open::{Dependencies, check_layout, limits, open_journal},
    repair::{
        Repairer,
        donor::Donations,
        exchange::RepairSource,
        intact::{clear_group, is_intact, read_group},
        reviews::Reviews,
    },
    replay,
    settings::Settings,
    state_machine::{StateMachine, position::AppliedPosition},
    tail_cache::TailCache,
    truncation,
};
pub use refill::Refill;
pub use sources::BackupStates;
use sources::{Source, Sources};

/// How long a rebuild waits for a peer that has a group. The peers may be starting, too.
const PEER_WAIT: Duration = Duration::from_secs(10);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How often the transfer of one group is begun.
const TRANSFER_ATTEMPTS: u32 = 3;

/// Why an index was not rebuilt. It is unchanged then.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// Nothing has the state of a group at present.
    #[error("group {group} needs its state before entry {needed}, which the log no longer has; {reason}")]
    NoSource {
        /// The group.
        group: GroupId,
        /// The first entry that the log can supply.
        needed: u64,
        /// What the peers and the backup lack.
        reason: String,
    },
    /// A source has failed, or the state could not be stored.
    #[error("failed to transfer the state of group {group}: {error}")]
    Transfer {
        /// The group.
        group: GroupId,
        /// The error of the last attempt.
        error: io::Error,
    },
    /// The journal or one of the indexes has failed.
    #[error(transparent)]
    Data(#[from] StartError),
}

impl From<io::Error> for RebuildError {
    fn from(error: io::Error) -> Self {
        Self::Data(error.into())
    }
}

/// Replaces the index of a node whose groups do not run. After a success, the process must restart to open the new one.
///
/// `serve` is given the groups that are intact, for peers that are rebuilding too.
///
/// # Errors
/// See [`RebuildError`].
pub async fn rebuild_index(
    settings: Settings,
    dependencies: Dependencies,
    backup: Option<Arc<dyn BackupStates>>,
    serve: &(dyn Fn(RepairSource) + Sync),
) -> Result<(), RebuildError> {
    let (inner, health) = (dependencies.index.clone(), Arc::default());
    let old: Arc<dyn Index> = Arc::new(Monitored { inner, health });
    if let Err(error @ StartError::Layout { .. }) = check_layout(&*old) {
        return Err(error.into());
    }
    let replacing = dependencies.index.clone();
    let new = rt::blocking(move || replacing.begin_replacement());
    let new = new.await.map_err(io::Error::other)??;

    let (mut applied, mut lacks_position) = (Vec::new(), false);
    for group in GroupId::all(settings.groups) {
        applied.push(match AppliedPosition::load(&*old, group) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                lacks_position = true;
                None
            }
            position => position?.applied,
        });
    }
    // Any group may turn out to need its whole log.
    let (disk, all) = (dependencies.disk.clone(), replay::needed(&[], 0));
    let (opened, mut recovery, ..) = open_journal(disk, &settings, all, Instant::now(), false).await?;
    for (group, applied) in GroupId::all(settings.groups).zip(&applied) {
        recovery.purge_uncertain(group, *applied).map_err(StartError::from)?;
    }
    let corrupt = recovery.corruptions().iter().map(|found| found.extent).collect();
    let mut states = recovery.finish().map_err(StartError::from)?;
    // The new index would match a truncated journal, so only the old one can reveal it.
    let end = opened.journal.durable();
    truncation::check(&old, &applied, &states, end).await?;
    if lacks_position {
        truncation::check_readable(&old, settings.groups, end).await?;
    }
    let (journal, commit_loop) = (opened.journal, opened.commit_loop);
    // Appends fail with the error of the loop.
    let committing = rt::dedicated("journal", async move { drop(commit_loop.run().await) });
    let log = |group| GroupLog::new(group, journal.clone(), 0, states.remove(&group).unwrap_or_default());
    let rebuild = Rebuild {
        logs: GroupId::all(settings.groups).map(log).collect(),
        sources: Sources {
            member: settings.member_id,
            transport: dependencies.transport.clone(),
            backup,
        },
        settings,
        dependencies,
        journal: journal.clone(),
        corrupt,
        old,
        new: new.clone(),
    };
    let filling = rt::race(rebuild.fill(&applied, serve), async {
        // Nothing would free space.
        journal.wait_until_full().await;
        Err(io::Error::from(io::ErrorKind::StorageFull).into())
    });
    let filled = filling.await.into_inner();
    journal.close();
    committing.await.map_err(io::Error::other)?;
    filled?;
    let completing = rt::blocking(move || new.complete_replacement(REPLACED_INDEX));
    Ok(completing.await.map_err(io::Error::other)??)
}

/// A rebuild whose journal is open.
struct Rebuild {
    settings: Settings,
    dependencies: Dependencies,
    journal: Journal,
    /// By group.
    logs: Vec<GroupLog>,
    /// The corrupt bytes of the journal.
    corrupt: Vec<Extent>,
    sources: Sources,
    old: Arc<dyn Index>,
    new: Arc<dyn Index>,
}

impl Rebuild {
    /// Fills the new index. `applied` is what the old one says of each group.
    async fn fill(&self, applied: &[Option<LogId>], serve: &(dyn Fn(RepairSource) + Sync)) -> Result<(), RebuildError> {
        let mut version = Batch::default();
        version.put(Key::Version.encode(), vec![LAYOUT_VERSION]);
        self.new.write(version)?;
        let (mut machines, mut lost) = (Vec::new(), Vec::new());
        for (log, applied) in self.logs.iter().zip(applied) {
            let (group, first) = (log.shared.group, log.state().first);
            // An index that was emptied or rolled back is readable, but ends before the log begins.
            if next_index(*applied) < first || !self.copy(log).await? {
                clear_group(&*self.new, group)?;
                match log.first_replayable(&self.corrupt) {
                    0 => tracing::info!(group = group.0, "the group is rebuilt from its log"),
                    needed => lost.push((log, needed)),
                }
            }
            machines.push(self.open(log.clone())?);
        }
        serve(RepairSource(Arc::new(Repairer {
            machines,
            journal: self.journal.clone(),
            transport: self.dependencies.transport.clone(),
            deadline: self.settings.raft.rpc_deadline,
            suspects: Arc::default(),
            scrubbing: tokio::sync::Mutex::default(),
            duties: Duties::default(),
            donations: Donations::default(),
            reviews: Reviews::default(),
        })));
        // Before any transfer: repeated attempts that cannot succeed would fill the journal.
        for (log, needed) in &lost {
            self.wait_for_source(log.shared.group, *needed).await?;
        }
        for (log, needed) in lost {
            self.refill(log, needed).await?;
        }
        // The new index must not refer to bytes, or rely on a truncation, that a crash could undo.
        let synced = self.journal.append_durable(Vec::new()).await;
        Ok(synced.map(drop).map_err(StartError::from)?)
    }

    /// Copies the rows of a group. `false`: some are corrupt.
    async fn copy(&self, log: &GroupLog) -> io::Result<bool> {
        let new = self.new.clone();
        let copying = read_group(self.old.clone(), self.journal.clone(), log.shared.group, move |page| {
            let mut batch = Batch::default();
            for (key, value) in page {
                batch.put(key, value);
            }
            new.write(batch)
        });
        // A row may have been corrupted before its checksum was computed.
        let is_invalid = |error: io::Error| error.kind() == io::ErrorKind::InvalidData;
        Ok(copying.await? && !self.open(log.clone()).is_err_and(is_invalid))
    }

    fn open(&self, log: GroupLog) -> io::Result<Arc<StateMachine>> {
        let Dependencies { cold, former_cold, .. } = &self.dependencies;
        let machine = StateMachine::open(
            log,
            self.new.clone(),
            Arc::new(TailCache::new(0)),
            Arc::new(IgnoreChanges),
            Arc::default(),
            cold.clone().or_else(|| former_cold.clone()),
            limits(&self.settings),
        )?;
        Ok(Arc::new(machine.in_cluster(self.dependencies.cluster.clone())))
    }

    async fn wait_for_source(&self, group: GroupId, needed: u64) -> Result<Source, RebuildError> {
        let deadline = Instant::now() + PEER_WAIT;
        loop {
            match self.sources.find(group, needed).await {
                Err(_) if Instant::now() < deadline && !self.sources.transport.peers().is_empty() => {}
                found => return found.map_err(|reason| RebuildError::NoSource { group, needed, reason }),
            }
            rt::sleep(RETRY_PAUSE).await;
        }
    }

    async fn refill(&self, log: &GroupLog, needed: u64) -> Result<(), RebuildError> {
        let (group, mut attempts) = (log.shared.group, 1);
        loop {
            let source = self.wait_for_source(group, needed).await?;
            match self.transfer(log, needed, source).await {
                Ok(()) => {
                    tracing::info!(group = group.0, ?source, "the group is rebuilt from another copy");
                    return Ok(());
                }
                Err(error) if attempts == TRANSFER_ATTEMPTS => return Err(RebuildError::Transfer { group, error }),
                Err(error) => tracing::warn!(group = group.0, ?source, %error, "failed to transfer a state; retrying"),
            }
            attempts += 1;
        }
    }

    async fn transfer(&self, log: &GroupLog, needed: u64, source: Source) -> io::Result<()> {
        let group = log.shared.group;
        clear_group(&*self.new, group)?;
        let staging = GroupLog::new(group, self.journal.clone(), 0, GroupLogState::default());
        let mut refill = Refill::new(self.open(staging)?, needed);
        self.sources.fill(source, group, &mut refill).await?;
        let applied = refill.applied().filter(|_| refill.is_complete());
        let applied = applied.ok_or_else(|| io::Error::other("it ends before the log begins"))?;
        match source {
            _ if log.includes(applied) => Ok(()),
            Source::Peer(peer) => log.yield_to(applied, peer).await,
            // A restored cluster may have continued it with another history.
            Source::Backup => Err(io::Error::other("the backup does not match the log")),
        }
    }
}

impl Groups {
    /// Checks on a running node that [`rebuild_index`] would find a source for every group.
    ///
    /// # Errors
    /// If it would not.
    pub async fn check_rebuild(&self, backup: Option<Arc<dyn BackupStates>>) -> Result<(), RebuildError> {
        let repairer = &self.shared.repairer;
        let sources = Sources {
            member: self.shared.settings.member_id,
            transport: repairer.transport.clone(),
            backup,
        };
        let corrupt: Vec<Extent> = repairer.suspects.all().iter().map(|suspect| suspect.extent).collect();
        for machine in &repairer.machines {
            let (group, needed) = (machine.group, machine.log.first_replayable(&corrupt));
            // Reading the group costs most, so it comes last.
            if needed > 0
                && let Err(reason) = sources.find(group, needed).await
                && !is_intact(machine).await?
            {
                return Err(RebuildError::NoSource { group, needed, reason });
            }
        }
        Ok(())
    }
}
