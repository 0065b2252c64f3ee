//! All groups of a node: the interface that the rest of the node calls. Each file adds the methods for one purpose.
//!
//! | file | methods for |
//! |---|---|
//! | `reads` | linearizable reads |
//! | `placement` | which groups are read from the replicas on this node |
//! | `requests`, `history` | Raft messages of other nodes; the check of a leader's history that precedes them |
//! | `transfer`, `members` | leadership transfers; membership changes |
//! | `backup`, `restore`, `cross_group` | backups and restores; how groups refer to each other |
//! | `subscriptions` | leak checks of subscriptions |
//! | `clocks` | the time of a group; comparisons of clocks |
//! | `scrub` | scrubs on demand |
//! | `status`, `inspection` | status and its changes; what a node holds |

pub(super) mod backup;
mod clocks;
mod cross_group;
mod history_check;
mod inspection;
mod members;
mod placement;
mod reads;
mod requests;
pub(super) mod restore;
mod scrub;
pub(super) mod status;
mod subscriptions;
pub(super) mod transfer;

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, join_all};
use net::rt::{self, Either, Instant, Mutex};
use node_membership::cluster::{ClusterMembership, GroupBootstrap};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{Command, Outcome};
use storage::disk::Disk;
use storage::index::Index;
use storage::journal::Journal;
use tokio::sync::{Notify, OnceCell};

use crate::replication::{
    clock::CheckedClock,
    divergence::{comparison::Comparisons, contradiction::Contradiction},
    duties::Duties,
    fatal::FatalLatch,
    group::{
        Group, Leader,
        propose::{Proposal, ProposeError},
    },
    read::view::GroupView,
    repair::Repairer,
    settings::Settings,
    tail_cache::TailCache,
};
use crate::ticks::Ticks;

/// The groups of a node. Clones are the same groups.
#[derive(Clone)]
pub struct Groups {
    pub(super) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) groups: Vec<Arc<Group>>,
    pub(crate) clock: Arc<CheckedClock>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) index: Arc<dyn Index>,
    pub(crate) journal: Journal,
    pub(crate) tail: Arc<TailCache>,
    pub(crate) maintenance_due: Arc<Notify>,
    pub(crate) flush_asked: Arc<AtomicBool>,
    pub(crate) fatal: Arc<FatalLatch>,
    pub(crate) comparisons: Arc<Comparisons>,
    pub(crate) repairer: Arc<Repairer>,
    /// If set, this node must never be started again with its data.
    pub(crate) contradiction: OnceCell<Contradiction>,
    pub(crate) ticks: Ticks,
    pub(crate) duties: Duties,
    pub(crate) tasks: Mutex<Vec<rt::JoinHandle<()>>>,
    pub(crate) commit_loop: Mutex<Option<rt::JoinHandle<()>>>,
}

impl Groups {
    /// How many groups there are.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.shared.groups.len() as u32
    }

    /// All groups, in order.
    pub fn ids(&self) -> impl DoubleEndedIterator<Item = GroupId> + ExactSizeIterator + Clone + use<> {
        GroupId::all(self.count())
    }

    pub(in crate::replication) fn all(&self) -> &[Arc<Group>] {
        &self.shared.groups
    }

    pub(in crate::replication) fn group(&self, group: GroupId) -> &Arc<Group> {
        &self.shared.groups[group.index() % self.shared.groups.len()]
    }

    /// The ticks of heartbeats, with which other periodic checks of this node run.
    pub fn ticks(&self) -> Ticks {
        self.shared.ticks
    }

    /// The records of this node's background work.
    #[must_use]
    pub fn duties(&self) -> &Duties {
        &self.shared.duties
    }

    /// The leader of a group, as far as this node knows.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Leader {
        match self.is_local(group) {
            true => self.group(group).leader(),
            false => self.group(group).remote_leader(),
        }
    }

    /// The term in which this node leads a group, if it does, as far as it knows.
    #[must_use]
    pub fn leading_term(&self, group: GroupId) -> Option<u64> {
        self.group(group).leading_term()
    }

    /// Proposes a command to a group that this node leads, stamped with its time, and waits for the outcome.
    ///
    /// # Errors
    /// When there is no outcome; see [`ProposeError`].
    pub async fn propose(&self, group: GroupId, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let group = self.group(group);
        let now_ms = self.shared.clock.stamp_ms(group, deadline).await;
        let now_ms = now_ms.ok_or(ProposeError::NotLeader)?;
        group.propose(command, now_ms, deadline).await
    }

    /// Submits a command to the log of a group that this node leads, stamped with its time. Commands submitted after this has returned come
    /// later in the log. If the group is due to start its history, that is committed first, until `deadline`.
    ///
    /// # Errors
    /// When the log did not take it; see [`ProposeError`].
    pub async fn submit(&self, group: GroupId, command: &Command, deadline: Instant) -> Result<Proposal, ProposeError> {
        let group = self.group(group);
        let now_ms = self.shared.clock.stamp_ms(group, deadline).await;
        let now_ms = now_ms.ok_or(ProposeError::NotLeader)?;
        if !group.has_current_history() {
            // Boxed to keep the future small.
            Box::pin(group.start_history(now_ms, deadline)).await?;
        }
        group.submit(command, now_ms).await
    }

    /// As [`GroupView::restores`], which is the same in all groups.
    #[must_use]
    pub fn restores(&self) -> u64 {
        self.group(GroupId(0)).machine.cluster.restores()
    }

    /// The state of a group on this node, for reading. It is empty or out of date unless the group [is local](Groups::local_epoch).
    #[must_use]
    pub fn view(&self, group: GroupId) -> GroupView {
        GroupView {
            machine: self.group(group).machine.clone(),
        }
    }

    /// Whether any group refers to an object.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        let mut groups = self.all().iter();
        groups.any(|group| !group.machine.state().tiers().objects().is_empty())
    }

    /// Flushes the index soon, and purges what nothing needs any more.
    pub fn flush_now(&self) {
        self.shared.flush_asked.store(true, Ordering::Relaxed);
        self.shared.maintenance_due.notify_one();
    }

    /// Bytes of memory that the tail cache takes.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.shared.tail.bytes()
    }

    /// The journal, for metrics.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.shared.journal
    }

    /// Waits until the node has failed, and returns the reason: an error of the disk or the index, or a bug. If the node must not be
    /// started again, this is first noted in the data directory.
    pub async fn fatal(&self) -> String {
        let failed = rt::race(self.shared.fatal.failed(), self.shared.journal.fatal());
        let reason = failed.await.into_inner();
        if let Some(contradiction) = self.shared.contradiction.get() {
            let noting = ClusterMembership::stop_for_good(self.shared.disk.clone(), contradiction.to_string());
            if let Err(error) = rt::offload(noting).await.map_err(io::Error::other).flatten() {
                // After the next start, the node detects the contradiction again.
                tracing::warn!(%error, "failed to mark the data directory as diverged");
            }
        }
        self.mark_index_if_corrupt().await;
        reason
    }

    /// Stops all groups, makes everything durable, and closes the journal.
    pub async fn shutdown(&self) {
        let shared = &*self.shared;
        let tasks = std::mem::take(&mut *shared.tasks.acquire());
        for task in tasks {
            task.abort();
            // Aborted or finished.
            let _ended = task.await;
        }
        // openraft doesn't wait for a state machine at work, which then finds the journal closed. The journal reports its own failures.
        let close_journal = || {
            shared.fatal.disarm();
            shared.journal.close();
        };
        let mut ended = pin!(join_all(self.all().iter().map(|group| group.raft.shutdown())));
        // A write that waits for room on the disk might never end. It isn't acknowledged, so it may be given up.
        if let Either::Left(()) = rt::race(shared.journal.wait_until_full(), &mut ended).await {
            close_journal();
            ended.await;
        }
        for group in self.all() {
            group.machine.log.note_committed();
        }
        shared.journal.repeat_checkpoint();
        close_journal();
        let commit_loop = shared.commit_loop.acquire().take();
        if let Some(commit_loop) = commit_loop {
            let _ended = commit_loop.await;
        }
        let index = shared.index.clone();
        let flushed = rt::offload(async move { index.flush_async().await }).await;
        if let Err(error) = flushed.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "failed to flush the index at shutdown; the next start replays the journal");
        }
        self.mark_index_if_corrupt().await;
    }
}

impl GroupBootstrap for Groups {
    fn is_initialised(&self, group: GroupId) -> BoxFuture<'_, Result<bool, node_membership::cluster::GroupError>> {
        Box::pin(async move { Ok(self.group(group).is_initialized().await?) })
    }

    fn initialise(
        &self,
        group: GroupId,
        members: BTreeMap<MemberId, String>,
    ) -> BoxFuture<'_, Result<(), node_membership::cluster::GroupError>> {
        Box::pin(async move { Ok(self.group(group).initialize(members).await?) })
    }
}
