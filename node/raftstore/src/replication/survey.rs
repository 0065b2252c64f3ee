//! The replicas of a stopped node: where they end, and their content. Reads the journal and the index, and changes neither.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use net::rt;
use node_model::ids::GroupId;
use storage::disk::Disk;
use storage::index::{Batch, Index, Page, View};
use storage::journal::{self, Corruption, CorruptionKind, Journal, JournalError, Position, RecordKind, Scanned};

use crate::keys::{Key, LAYOUT_VERSION, LAYOUT_VERSION_MIN};
use crate::objects::Store;
use crate::replication::{
    copies::Copies,
    error::StartError,
    group::status::{EntryId, entry_id},
    groups::restore::{ReplayError, Restoration},
    log::{
        GroupLog,
        codec::{decode_command, next_index},
        reader::BATCH_BYTES,
        recovery::Recovery,
        state::GroupLogState,
    },
    observer::IgnoreChanges,
    read::{
        chunks::{Division, OnCorruption},
        error::ReadError,
    },
    repair::exchange::read_entry,
    snapshot::pieces::{ChunkSource, Pieces},
    state_machine::{Limits, StateMachine, position::AppliedPosition, rows::LocatedChunk},
    tail_cache::TailCache,
    transport::wire,
    truncation,
};

/// Receives the progress of a long task: what is counted, how many are done, and how many there are.
pub type Steps<'a> = &'a mut (dyn FnMut(&str, u64, u64) + Send);

/// The end of a replica.
#[derive(Debug, Clone, Copy)]
pub struct LogEnd {
    /// Its last entry.
    pub last: EntryId,
    /// How many entries at the end are not recorded as committed.
    pub unconfirmed: u64,
    /// The time of the last command, in Unix milliseconds.
    pub written_ms: Option<u64>,
}

/// The data of a stopped node.
pub struct StoppedNode {
    /// The ends of the replicas that are copies of their groups: not those that are released, never had data, or have lost their rows.
    pub ends: BTreeMap<GroupId, LogEnd>,
    /// For each group, how many entries the node knows to be committed, whether or not it has them.
    pub committed: BTreeMap<GroupId, u64>,
    /// Corrupt records that the node cannot correct by itself, whether or not they are needed.
    pub corrupt_records: u64,
    /// Whether the index of some group ends before its log begins.
    pub lacks_rows: bool,
    /// Whether the journal has no segment.
    pub lacks_journal: bool,
    pub(super) logs: BTreeMap<GroupId, GroupLog>,
    pub(super) index: Arc<dyn Index>,
}

/// A replica of a stopped node.
pub struct StoppedReplica(Arc<StateMachine>);

/// Why a replica of a stopped node cannot be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// Its rows, bytes or entries cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An entry of its log is corrupt.
    #[error("entry {index} cannot be read, and no other directory has it")]
    Entry {
        /// Its index.
        index: u64,
    },
    /// The receiving group has rejected them, or failed.
    #[error(transparent)]
    Replay(#[from] ReplayError),
}

impl StoppedNode {
    /// Reads the data directory with this id.
    ///
    /// # Errors
    /// If the journal or the index cannot be read.
    pub async fn open(
        disk: Arc<dyn Disk>,
        index: Arc<dyn Index>,
        identity: [u8; 16],
        groups: u32,
    ) -> Result<Self, StartError> {
        Self::open_reporting(disk, index, identity, groups, &mut |_, _, _| {}).await
    }

    /// The same, with reports of its progress.
    ///
    /// # Errors
    /// As [`StoppedNode::open`].
    pub async fn open_reporting(
        disk: Arc<dyn Disk>,
        index: Arc<dyn Index>,
        identity: [u8; 16],
        groups: u32,
        steps: Steps<'_>,
    ) -> Result<Self, StartError> {
        check_readable_layout(&*index)?;
        let (journal, mut recovery, written_ms) = read_journal(disk, identity, Recovery::default(), steps).await?;
        if let Some(Position { segment, offset }) = recovery.final_gap() {
            // A node would not start with this journal either.
            let what = "unreadable records may include a vote, and no checkpoint follows them".into();
            return Err(JournalError::Damaged { segment, offset, what }.into());
        }
        let mut positions = Vec::new();
        for group in GroupId::all(groups) {
            let position = AppliedPosition::load(&*index, group)?;
            recovery.purge_uncertain(group, position.applied)?;
            positions.push((group, position));
        }
        let is_loss = |found: &&Corruption| matches!(found.kind, CorruptionKind::Payload(_) | CorruptionKind::Gap);
        let mut node = Self {
            ends: BTreeMap::new(),
            committed: BTreeMap::new(),
            corrupt_records: recovery.corruptions().iter().filter(is_loss).count() as u64,
            lacks_rows: false,
            lacks_journal: journal.segments().is_empty(),
            logs: BTreeMap::new(),
            index: Arc::new(ReadOnlyIndex(index)),
        };
        let mut logs = recovery.finish()?;
        // The index of a truncated journal would pass for a complete replica, and displace an intact one.
        let applied: Vec<_> = positions.iter().map(|(_, position)| position.applied).collect();
        truncation::check(&node.index, &applied, &logs, journal.durable()).await?;
        for (group, position) in positions {
            let log = logs.remove(&group).unwrap_or_default();
            let committed = next_index(log.committed.max(log.purged).max(position.applied));
            let is_released = node.index.get(&Key::Released { group }.encode())?.is_some();
            if let Some(last) = last_entry(&log, &position).filter(|_| !is_released) {
                let applied_ms = Some(position.last_now_ms).filter(|now_ms| *now_ms > 0);
                let end = LogEnd {
                    last,
                    unconfirmed: (last.index + 1).saturating_sub(committed),
                    written_ms: written_ms.get(&group).copied().max(applied_ms),
                };
                node.ends.insert(group, end);
            }
            node.lacks_rows |= !is_released && next_index(position.applied) < log.first;
            node.committed.insert(group, committed);
            node.logs.insert(group, GroupLog::new(group, journal.clone(), 0, log));
        }
        Ok(node)
    }

    /// Opens the replica of one of the groups in [`StoppedNode::ends`].
    ///
    /// # Errors
    /// If the index fails, or the replica has cold data and there is no object store.
    pub fn replica(&self, group: GroupId, cold: Option<Arc<Store>>) -> io::Result<StoppedReplica> {
        open_stopped(self.logs[&group].clone(), self.index.clone(), cold).map(StoppedReplica)
    }
}

/// Fails if the index was written by a version whose rows this one cannot read.
pub(super) fn check_readable_layout(index: &dyn Index) -> Result<(), StartError> {
    match index.get(&Key::Version.encode())?.as_deref() {
        Some(&[found, ..]) if !(LAYOUT_VERSION_MIN..=LAYOUT_VERSION).contains(&found) => {
            Err(StartError::Layout { found })
        }
        _ => Ok(()),
    }
}

/// Opens the state machine of a replica that no group runs on.
pub(super) fn open_stopped(
    log: GroupLog,
    index: Arc<dyn Index>,
    cold: Option<Arc<Store>>,
) -> io::Result<Arc<StateMachine>> {
    let limits = Limits {
        flush_entries: u64::MAX,
        hold_bytes: u64::MAX,
        rows: 1,
        log_format: u8::MAX,
        hot_max: u64::MAX,
    };
    let (tail, observer) = (Arc::new(TailCache::new(0)), Arc::new(IgnoreChanges));
    StateMachine::open(log, index, tail, observer, Arc::default(), cold, limits).map(Arc::new)
}

/// The last entry of a replica, if its rows and its log together are the whole group up to there. Entry 0 has only the first members.
fn last_entry(log: &GroupLogState, position: &AppliedPosition) -> Option<EntryId> {
    let is_complete = next_index(position.applied) >= log.first;
    let last = log.last().max(position.applied)?;
    (is_complete && last.index > 0).then(|| entry_id(last))
}

/// The journal, its logs, and the time of the last command of each group.
pub(super) async fn read_journal(
    disk: Arc<dyn Disk>,
    identity: [u8; 16],
    mut recovery: Recovery,
    steps: Steps<'_>,
) -> Result<(Journal, Recovery, BTreeMap<GroupId, u64>), StartError> {
    let options = journal::Options {
        identity,
        ..journal::Options::default()
    };
    let (sender, mut progress) = tokio::sync::mpsc::unbounded_channel();
    let reading = rt::offload(async move {
        let (mut written_ms, is_salvage) = (BTreeMap::new(), recovery.is_salvage);
        // The journal reports the error of a listing itself.
        let files = disk.list("journal").await.unwrap_or_default().len() as u64;
        // It fails only if the caller has given up.
        let report = |done| sender.send((done, files)).unwrap_or_default();
        let (mut segment, mut done) = (None, 0);
        report(done);
        let mut visit = |scanned: Scanned| {
            recovery.visit_scanned(&scanned);
            if let Scanned::Record(record) = &scanned
                && let current = record.location.position.segment
                && segment.replace(current).is_some_and(|previous| previous != current)
            {
                done += 1;
                report(done);
            }
            if let Scanned::Record(record) = scanned
                && record.kind == RecordKind::Entry
                && let Some(command) = decode_command(&record.payload).filter(|command| command.now_ms > 0)
            {
                written_ms.insert(GroupId(record.group), command.now_ms);
            }
        };
        let opened = match is_salvage {
            true => Journal::open_remains(disk, "journal", options, &mut visit).await,
            false => Journal::open_read_only(disk, "journal", options, &mut visit).await,
        };
        opened.map(|journal| {
            report(files);
            (journal, recovery, written_ms)
        })
    });
    let reporting = async {
        while let Some((done, files)) = progress.recv().await {
            steps("journal segments read", done, files);
        }
    };
    let (read, ()) = join(reading, reporting).await;
    Ok(read.map_err(io::Error::other)??)
}

impl StoppedReplica {
    /// About how many bytes a copy takes in a journal.
    pub fn bytes(&self) -> u64 {
        let hot = self.0.state().hot_bytes();
        let log = self.0.log.state();
        let unapplied = log.last_slots(log.end().saturating_sub(self.0.applied_lower_bound()));
        hot + unapplied
            .map(|(_, slot)| u64::from(slot.location.payload_len))
            .sum::<u64>()
    }

    /// Replays its state and then all of its log, as if they were a backup. What is corrupt here is taken from `copies`.
    ///
    /// # Errors
    /// See [`CopyError`].
    pub async fn replay_into(&self, restoration: &mut Restoration, copies: &Copies) -> Result<(), CopyError> {
        let first = self.0.applied_lower_bound();
        if first > 0 {
            let mut pieces = self.pieces(copies)?;
            while let Some((content, tail)) = pieces.next().await? {
                restoration
                    .add_piece(wire::encode(&content, tail).concat().into())
                    .await?;
            }
            restoration.install_state().await?;
        }
        let end = self.0.log.state().end();
        for index in first..end {
            restoration.add_entry(&self.entry(index, copies).await?).await?;
        }
        Ok(restoration.wait_applied_all().await?)
    }

    /// Reads everything that a replay would, so that `copies` retains what is corrupt here.
    ///
    /// # Errors
    /// If something is intact nowhere.
    pub async fn rehearse(&self, copies: &Copies) -> Result<(), CopyError> {
        let end = self.0.log.state().end();
        let unapplied = self.0.applied_lower_bound()..end;
        if unapplied.start > 0 {
            let mut pieces = self.pieces(copies)?;
            while pieces.next().await?.is_some() {}
        }
        for index in unapplied {
            self.entry(index, copies).await?;
        }
        Ok(())
    }

    fn pieces(&self, copies: &Copies) -> Result<Pieces, ReadError> {
        let source = Arc::new(Salvage(self.0.clone(), copies.clone()));
        Ok(Pieces::new(self.0.clone(), BATCH_BYTES.get())?.reading_from(source))
    }

    async fn entry(&self, index: u64, copies: &Copies) -> Result<Bytes, CopyError> {
        let term = self.0.log.state().slot(index).map_or(0, |slot| slot.term);
        let entry = match read_entry(&self.0, term, index).await {
            Some(pieces) => Some(pieces.concat().into()),
            None => copies.entry(self.0.group, term, index).await,
        };
        entry.ok_or(CopyError::Entry { index })
    }
}

/// Reads the chunks of a stopped replica, and those that are corrupt from other copies.
pub(super) struct Salvage(pub(super) Arc<StateMachine>, pub(super) Copies);

impl Salvage {
    async fn read_own(&self, chunks: &[LocatedChunk]) -> Result<Vec<Bytes>, ReadError> {
        let chunks: Vec<_> = chunks.iter().map(LocatedChunk::to_ref).collect();
        self.0
            .read_chunks_or(OnCorruption::Report, Division::PerChunk, &chunks)
            .await
    }
}

impl ChunkSource for Salvage {
    fn read_located(&self, chunks: Vec<LocatedChunk>) -> BoxFuture<'_, Result<Vec<Bytes>, ReadError>> {
        Box::pin(async move {
            if let Ok(read) = self.read_own(&chunks).await {
                return Ok(read);
            }
            let mut read = Vec::with_capacity(chunks.len());
            for located in &chunks {
                match self.read_own(std::slice::from_ref(located)).await {
                    Ok(own) => read.extend(own),
                    Err(error) => read.push(self.1.chunk(self.0.group, located).await.ok_or(error)?),
                }
            }
            Ok(read)
        })
    }
}

impl Copies {
    /// The replicas of these nodes. One that cannot be opened has nothing to contribute.
    pub fn of<'a>(nodes: impl Iterator<Item = &'a StoppedNode>, cold: Option<&Arc<Store>>) -> Self {
        let replicas = |node: &StoppedNode| {
            let open = |group: &GroupId| Some((*group, node.replica(*group, cold.cloned()).ok()?.0));
            node.ends.keys().filter_map(open).collect()
        };
        Self {
            directories: nodes.map(replicas).collect(),
            supplied: Some(Arc::default()),
        }
    }
}

/// An index that ignores writes. Opening a replica would delete the rows of an incomplete Raft snapshot, which nothing reads.
pub(super) struct ReadOnlyIndex(pub(super) Arc<dyn Index>);

impl Index for ReadOnlyIndex {
    fn write(&self, _: Batch) -> io::Result<()> {
        Ok(())
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.0.scan(from, to, limit)
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        self.0.view()
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        self.0.last(from, to)
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        self.0.approximate_bytes()
    }
}
