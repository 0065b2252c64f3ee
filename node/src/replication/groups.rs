//! All groups of a node, as the rest of the node uses them.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use futures_util::future::{BoxFuture, join_all};
use net::clock::Clock;
use net::rt::{self, Either, Instant, Mutex};
use storage::disk::Disk;
use storage::index::Index;
use storage::journal::Journal;
use tokio::sync::{Notify, OnceCell};

use crate::cluster::{ClusterMembership, GroupBootstrap};
use crate::replication::{
    GroupView, Settings, TailCache,
    divergence::{comparison::Comparisons, contradiction::Contradiction},
    fatal::FatalLatch,
    group::Group,
    repair::Repairer,
};
use crate::ticks::Ticks;

/// The leader of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    /// This node, as far as it knows.
    ThisNode,
    /// Another node.
    Other {
        /// Which.
        node: u64,
    },
    /// This node knows of none.
    Unknown,
}

/// The groups of a node. Clones are the same groups.
#[derive(Clone)]
pub struct Groups {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) settings: Settings,
    pub(super) groups: Vec<Arc<Group>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) index: Arc<dyn Index>,
    pub(super) journal: Journal,
    pub(super) tail: Arc<TailCache>,
    pub(super) maintenance_due: Arc<Notify>,
    pub(super) flush_asked: Arc<AtomicBool>,
    pub(super) fatal: Arc<FatalLatch>,
    pub(super) comparisons: Arc<Comparisons>,
    pub(super) repairer: Arc<Repairer>,
    /// If set, this node must never be started again with its data.
    pub(super) contradiction: OnceCell<Contradiction>,
    pub(super) ticks: Ticks,
    pub(super) tasks: Mutex<Vec<rt::JoinHandle<()>>>,
    pub(super) commit_loop: Mutex<Option<rt::JoinHandle<()>>>,
}

impl Groups {
    /// How many groups there are.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.shared.groups.len() as u32
    }

    pub(super) fn all(&self) -> &[Arc<Group>] {
        &self.shared.groups
    }

    pub(super) fn group(&self, group: u32) -> &Arc<Group> {
        &self.shared.groups[group as usize % self.shared.groups.len()]
    }

    /// The ticks of heartbeats, with which other periodic checks of this node run.
    pub(crate) fn ticks(&self) -> Ticks {
        self.shared.ticks
    }

    /// The leader of a group, as far as this node knows.
    #[must_use]
    pub fn leader(&self, group: u32) -> Leader {
        self.group(group).leader()
    }

    /// The term in which this node leads a group, if it does, as far as it knows.
    #[must_use]
    pub fn leading_term(&self, group: u32) -> Option<u64> {
        self.group(group).leading_term()
    }

    /// The time that this node, as the leader of the group, would stamp on a command now, in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self, group: u32) -> u64 {
        self.group(group).now_ms(self.shared.clock.now_ms())
    }

    /// This node's wall clock, in Unix milliseconds, to compare it with others. Commands are stamped with [`Groups::now_ms`].
    #[must_use]
    pub fn wall_clock_ms(&self) -> u64 {
        self.shared.clock.now_ms()
    }

    /// The log index that a node must have applied before it answers a read that began before this call. Only the leader knows it.
    ///
    /// # Errors
    /// If this node does not lead, or no majority confirmed that in time. The text says which.
    pub async fn read_index(&self, group: u32, deadline: Instant) -> Result<u64, String> {
        self.group(group).read_index(deadline).await
    }

    /// Whether a local read may be answered from this node's state: not before a new member has caught up for the first time.
    #[must_use]
    pub fn serves_local_reads(&self, group: u32) -> bool {
        self.group(group).has_caught_up.load(Ordering::Relaxed)
    }

    /// Notes that this node has applied what was committed a moment ago.
    pub fn note_caught_up(&self, group: u32) {
        self.group(group).has_caught_up.store(true, Ordering::Relaxed);
    }

    /// Waits until this node has applied the entry of that index.
    ///
    /// # Errors
    /// If the node has failed.
    pub async fn wait_applied(&self, group: u32, index: u64) -> Result<(), String> {
        // A failed node may have applied an entry that is not the group's.
        if let Some(reason) = self.shared.fatal.reason() {
            return Err(reason);
        }
        let group = self.group(group);
        if let Leader::Other { node } = group.leader() {
            self.check_history(group, node).await?;
        }
        group.wait_applied(index).await
    }

    /// The state of a group on this node, for reading.
    #[must_use]
    pub fn view(&self, group: u32) -> GroupView {
        GroupView {
            machine: self.group(group).machine.clone(),
        }
    }

    /// Whether any group refers to an object.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        let mut groups = self.all().iter();
        groups.any(|group| !group.machine.state().tiers.objects().is_empty())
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
                tracing::warn!(%error, "the data directory could not be marked as one that must not be started again");
            }
        }
        reason
    }

    /// Stops all groups, makes everything durable, and closes the journal.
    pub async fn shutdown(&self) {
        let shared = &*self.shared;
        let tasks = std::mem::take(&mut *shared.tasks.lock().unwrap_or_else(PoisonError::into_inner));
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
        let commit_loop = shared.commit_loop.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(commit_loop) = commit_loop {
            let _ended = commit_loop.await;
        }
        let index = shared.index.clone();
        let flushed = rt::offload(async move { index.flush_async().await }).await;
        if let Err(error) = flushed.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "the index was not flushed at shutdown, and will be restored from the journal");
        }
    }
}

impl GroupBootstrap for Groups {
    fn is_initialised(&self, group: u32) -> BoxFuture<'_, Result<bool, crate::cluster::GroupError>> {
        Box::pin(async move { Ok(self.group(group).is_initialized().await?) })
    }

    fn initialise(
        &self,
        group: u32,
        members: BTreeMap<u64, String>,
    ) -> BoxFuture<'_, Result<(), crate::cluster::GroupError>> {
        Box::pin(async move { Ok(self.group(group).initialize(members).await?) })
    }
}
