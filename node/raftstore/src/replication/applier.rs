//! Applier: the state machine as openraft calls it.
//!
//! openraft purges its log only up to its last snapshot. So the snapshots that it "builds" here are positions up to which the index is
//! durable, and hold nothing. A follower that fell behind is sent the state as it is by then.

use std::io;
use std::sync::Arc;
use std::time::Duration;
use std::vec;

use futures_util::{Stream, StreamExt};
use net::rt;
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use storage::error::is_disk_full;

use crate::replication::{
    adapter::types::{Entry, LogId, Payload, StoredMembership, Types},
    fatal::FatalLatch,
    log::reader::{BATCH_BYTES, BATCH_ENTRIES, LogReader},
    snapshot::incoming::IncomingSnapshot,
    state_machine::{
        StateMachine,
        digests::Digests,
        position::{RaftSnapshotMeta, meta_of},
    },
};

/// The pause before a flush is repeated that found no space.
pub(super) const FULL_DISK_PAUSE: Duration = Duration::from_millis(500);

/// Applies what openraft has committed.
#[derive(Clone)]
pub(crate) struct Applier {
    pub(crate) machine: Arc<StateMachine>,
    pub(crate) fatal: Arc<FatalLatch>,
}

/// A snapshot, as it is passed through openraft.
pub(crate) enum GroupSnapshot {
    /// The state of this node, taken when it is sent.
    Here(Arc<StateMachine>),
    /// The state that another node sent: complete and durable, but not installed yet.
    Received(Box<IncomingSnapshot>),
}

/// The snapshot type of openraft.
pub(crate) type RaftSnapshot = openraft::alias::SnapshotOf<Types, GroupSnapshot>;

impl Applier {
    fn snapshot(&self) -> RaftSnapshot {
        let meta = meta_of(self.machine.state().flushed());
        Snapshot {
            meta,
            snapshot: GroupSnapshot::Here(self.machine.clone()),
        }
    }
}

impl RaftSnapshotBuilder<Types> for Applier {
    type SnapshotData = GroupSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = GroupSnapshot;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.machine.state();
        Ok((state.position().applied, state.position().membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let applied = self.apply_all(entries).await;
        self.check(applied)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &RaftSnapshotMeta, snapshot: GroupSnapshot) -> io::Result<()> {
        let installed = self.install(meta, snapshot).await;
        self.check(installed)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let snapshot = self.snapshot();
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

impl Applier {
    /// Ends the node if the state machine failed: its memory may be ahead of the index.
    fn check<T>(&self, done: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &done {
            let group = self.machine.group;
            self.fatal
                .fail(format!("failed to store the state of group {group}: {error}"));
        }
        done
    }

    async fn apply_all<Strm>(&self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut read_ahead = vec::IntoIter::default();
        let mut more = true;
        while more {
            let (mut batch, mut responders) = (Vec::new(), Vec::new());
            let mut bytes = 0;
            while bytes < BATCH_BYTES.get() && (batch.len() as u64) < BATCH_ENTRIES.get_u64() {
                let Some(next) = entries.next().await else {
                    more = false;
                    break;
                };
                let (mut entry, responder) = next?;
                if matches!(entry.payload, Payload::Blank) {
                    let (following, _) = entries.size_hint();
                    entry = self.load(entry.log_id, following, &mut read_ahead).await?;
                }
                if let Payload::Normal(envelope) = &entry.payload {
                    bytes += envelope.body.len();
                }
                let is_checkpoint = Digests::is_checkpoint(entry.log_id.index);
                batch.push(entry);
                responders.push(responder);
                if is_checkpoint {
                    break;
                }
            }
            let Some(last) = batch.last() else { break };
            if self.machine.is_released() {
                return Err(io::Error::other("a released replica was given entries to apply"));
            }
            // A quorum may have it while this node's disk has not, and a chunk row must never outlive its bytes.
            self.machine.log.wait_synced(last.log_id.index).await?;
            if self.machine.index.is_full() {
                self.flush_when_there_is_space().await?;
            }
            let results = self.machine.apply(&batch)?;
            self.machine.note_digest();
            for (responder, result) in responders.into_iter().zip(results) {
                if let Some(responder) = responder {
                    responder.send(result);
                }
            }
        }
        Ok(())
    }

    /// The entry for a placeholder of [`LogReader`]. Reads up to `following` further entries ahead.
    async fn load(&self, id: LogId, following: usize, read_ahead: &mut vec::IntoIter<Entry>) -> io::Result<Entry> {
        let is_wanted = |entry: &Entry| entry.log_id == id;
        if let Some(entry) = read_ahead.find(is_wanted) {
            return Ok(entry);
        }
        let reader = LogReader::new(self.machine.log.clone());
        *read_ahead = reader.read_to_apply(id.index, 1 + following as u64).await?.into_iter();
        let entry = read_ahead.find(is_wanted);
        entry.ok_or_else(|| io::Error::other(format!("cannot apply entry {id}: it is not in the log")))
    }

    async fn install(&self, meta: &RaftSnapshotMeta, snapshot: GroupSnapshot) -> io::Result<()> {
        let incoming = match snapshot {
            GroupSnapshot::Received(incoming) => incoming,
            // After a restart, if the log is behind the state. This node has the state already.
            GroupSnapshot::Here(_) => return Ok(()),
        };
        // The log may have been truncated just before, without a sync. The index may become durable at any time from here on, and the log
        // would contradict it after a crash.
        self.sync_journal().await?;
        self.machine.install(*incoming, meta)?;
        self.machine.note_digest();
        self.flush_when_there_is_space().await
    }

    async fn flush_when_there_is_space(&self) -> io::Result<()> {
        loop {
            match self.flush_index().await {
                // The index refuses writes until some seconds after the disk has space again.
                Err(error) if is_disk_full(&error) => rt::sleep(FULL_DISK_PAUSE).await,
                flushed => return flushed,
            }
            // It waits while the disk is full, and fails once the node has shut down.
            self.sync_journal().await?;
        }
    }

    async fn sync_journal(&self) -> io::Result<()> {
        let synced = self.machine.journal.append_durable(Vec::new()).await;
        synced.map(drop).map_err(io::Error::other)
    }

    async fn flush_index(&self) -> io::Result<()> {
        let flushing = self.machine.clone();
        let flushed = rt::offload(async move {
            let position = flushing.flush_point();
            flushing.index.flush_async().await?;
            flushing.set_flushed(position);
            Ok(())
        });
        flushed.await.map_err(io::Error::other)?
    }
}
