//! Rewrite: a new journal and a new index with the repaired groups take the place of the damaged ones, which are kept.
//!
//! | step | after a crash |
//! |---|---|
//! | the journal is written to [`NEW_JOURNAL`], and the index beside the old one | both are deleted |
//! | the index is replaced, which commits the rewrite | the new index has the mark of this rewrite, so it is completed |
//! | the old segments are moved away | the first new segment has not moved, so all in the journal are old |
//! | the new segments are moved into the journal, the first one first | the others follow |
//!
//! The node does not start while that folder has files. Afterwards each group is as after the import of a Raft
//! snapshot: a state without members, and an empty log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use net::rt::{self, Quantum};
use node_membership::cluster::{NEW_JOURNAL, quarantine};
use node_model::ids::GroupId;
use node_model::stream::{ImageRow, Offset, RangeSet, encode_rows};
use storage::disk::Disk;
use storage::error::is_media_error;
use storage::index::{Batch, Index};
use storage::journal::{self, Journal, Record, RecordKind, segment_of};

use super::chunks::{Chunks, needed};
use super::repair::Repaired;
use crate::keys::{Key, LAYOUT_VERSION};
use crate::replication::{
    adapter::types::{LogId, StoredMembership, Vote, log_id},
    error::StartError,
    log::{GroupLog, codec::encode_vote, state::GroupLogState},
    settings::Settings,
    snapshot::{incoming::IncomingSnapshot, pieces::ChunkSource, view::SnapshotView},
    state_machine::{
        StateMachine,
        position::{AppliedPosition, meta_of},
        rows::LocatedChunk,
    },
    survey::{Salvage, Steps, open_stopped},
    transport::runs::{ColdRun, Run},
};

const JOURNAL: &str = "journal";

/// Rows that are copied at once.
const ROWS: Quantum = Quantum::new(2..=256);

/// The replacement of the journal and the index of a stopped node.
#[derive(Clone)]
pub struct Replacement {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// Its index, which may be corrupt. It must be opened again afterwards.
    pub index: Arc<dyn Index>,
    /// The folder in the data directory that keeps the old ones.
    pub keep_in: String,
    /// A random number, which the caller has stored durably. It becomes the digest of the new states.
    pub mark: u64,
}

impl Repaired {
    /// About how many bytes the rewrite of these groups takes in the journal.
    #[must_use]
    pub fn bytes(&self, groups: &BTreeSet<GroupId>) -> u64 {
        let hot_bytes = |group: &GroupId| self.machines[group.index()].state().hot_bytes();
        groups.iter().map(hot_bytes).sum()
    }

    /// Writes the states of some groups to an empty journal and index. The other groups keep only their terms.
    async fn write_to(
        &self,
        (journal, index): (&Journal, &Arc<dyn Index>),
        (settings, mark): (&Settings, u64),
        kept: &BTreeSet<GroupId>,
        steps: Steps<'_>,
    ) -> Result<(), StartError> {
        let (mut batch, mut records) = (Batch::default(), Vec::new());
        batch.put(Key::Version.encode(), vec![LAYOUT_VERSION]);
        let count = self.machines.len() as u64;
        for old in &self.machines {
            let group = old.group;
            steps("groups rewritten", group.0.into(), count);
            let end = self.ends.get(&group).filter(|_| kept.contains(&group));
            let last = end.map_or(log_id(0, 0), |end| log_id(end.last.term, end.last.index));
            let position = AppliedPosition {
                applied: Some(last),
                membership: StoredMembership::default(),
                digest: mark,
                last_now_ms: end.and_then(|end| end.written_ms).unwrap_or(0),
            };
            if end.is_some() {
                let log = GroupLog::new(group, journal.clone(), 0, GroupLogState::default());
                let new = open_stopped(log, index.clone(), old.cold.clone())?;
                copy_state(&Salvage(old.clone(), self.copies.clone()), &new, &position).await?;
            } else {
                position.put(&mut batch, group, true);
            }
            let vote = Vote::new(highest_term(old, last).await?, settings.member_id);
            records.extend(empty_log(group, &vote, last));
        }
        index.write(batch)?;
        // It also syncs the bytes of the streams, which the index must not outlive.
        journal.append_durable(records).await?;
        steps("groups rewritten", count, count);
        Ok(())
    }
}

impl Replacement {
    /// Replaces the journal and the index by the repaired states of the `kept` groups.
    ///
    /// # Errors
    /// If the disk fails or is full. [`Replacement::resume`] must precede another attempt.
    pub async fn run(
        self,
        settings: &Settings,
        repaired: &Repaired,
        kept: &BTreeSet<GroupId>,
        steps: Steps<'_>,
    ) -> Result<(), StartError> {
        let (old, disk) = (self.index.clone(), self.disk.clone());
        let index = rt::blocking(move || old.begin_replacement());
        let index = index.await.map_err(io::Error::other)??;
        let options = journal::Options {
            identity: settings.identity,
            segment_bytes: settings.journal.segment,
            ..journal::Options::default()
        };
        self.discard().await?;
        let opening = rt::offload(async move { Journal::open(disk, NEW_JOURNAL, options, &mut |_| {}).await });
        let opened = opening.await.map_err(io::Error::other)??;
        let (journal, commit_loop) = (opened.journal, opened.commit_loop);
        // Appends fail with the error of the loop.
        let committing = rt::dedicated("journal", async move { drop(commit_loop.run().await) });
        let writing = repaired.write_to((&journal, &index), (settings, self.mark), kept, steps);
        let writing = rt::race(Box::pin(writing), async {
            // Nothing would free space.
            journal.wait_until_full().await;
            Err(io::Error::from(io::ErrorKind::StorageFull).into())
        });
        let written = writing.await.into_inner();
        journal.close();
        committing.await.map_err(io::Error::other)?;
        if written.is_err() {
            self.discard().await?;
            return written;
        }
        let keep_in = format!("{}/index", self.keep_in);
        let completing = rt::blocking(move || index.complete_replacement(&keep_in));
        completing.await.map_err(io::Error::other)??;
        Ok(rt::offload(self.swap_journals()).await.map_err(io::Error::other)??)
    }

    /// Completes an interrupted replacement if it was committed, and otherwise undoes it. Returns whether it was.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn resume(self) -> io::Result<bool> {
        // Twice, because a transient error must not be taken for the corruption of the old index.
        let load = || AppliedPosition::load(&*self.index, GroupId(0));
        let is_committed = match load().or_else(|_| load()) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData || is_media_error(&error) => false,
            position => position?.digest == self.mark,
        };
        match is_committed {
            true => rt::offload(self.swap_journals()).await.map_err(io::Error::other)??,
            false => self.discard().await?,
        }
        Ok(is_committed)
    }

    /// Deletes the new journal.
    async fn discard(&self) -> io::Result<()> {
        let disk = self.disk.clone();
        let discarding = rt::offload(async move {
            for name in disk.list(NEW_JOURNAL).await? {
                disk.remove(&format!("{NEW_JOURNAL}/{name}")).await?;
            }
            sync_dir(&*disk, NEW_JOURNAL).await
        });
        discarding.await.map_err(io::Error::other)?
    }

    async fn swap_journals(self) -> io::Result<()> {
        quarantine::mark_index(self.disk.clone(), false).await?;
        let (disk, mut new) = (&*self.disk, self.disk.list(NEW_JOURNAL).await?);
        if let Some(first) = new.iter().position(|name| segment_of(name) == Some(1)) {
            let (old, kept) = (disk.list(JOURNAL).await?, format!("{}/{JOURNAL}", self.keep_in));
            move_files(disk, &old, JOURNAL, &kept).await?;
            move_files(disk, &[new.remove(first)], NEW_JOURNAL, JOURNAL).await?;
        }
        move_files(disk, &new, NEW_JOURNAL, JOURNAL).await
    }
}

/// Moves files durably, and also makes those moves durable that an interrupted process has made.
async fn move_files(disk: &dyn Disk, names: &[String], from: &str, to: &str) -> io::Result<()> {
    for name in names {
        disk.rename(&format!("{from}/{name}"), &format!("{to}/{name}")).await?;
    }
    sync_dir(disk, to).await?;
    sync_dir(disk, from).await
}

/// A folder that never had a file does not exist.
async fn sync_dir(disk: &dyn Disk, folder: &str) -> io::Result<()> {
    match disk.sync_dir(folder).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

/// The highest term of a group that left a trace. Objects are named by their term, and may outlive the votes.
async fn highest_term(machine: &StateMachine, last: LogId) -> io::Result<u64> {
    let voted = machine.log.state().vote.map_or(0, |vote| vote.leader_id.term);
    let objects = match &machine.cold {
        Some(store) => store.objects_of(machine.group).await.map_err(io::Error::other)?,
        None => Vec::new(),
    };
    let terms = objects.iter().map(|object| object.term);
    Ok(terms.fold(voted.max(last.leader_id.term), u64::max))
}

/// The records of a log that is purged up to its last entry.
fn empty_log(group: GroupId, vote: &Vote, last: LogId) -> [Record; 3] {
    let record = |kind, id: LogId, payload| Record {
        kind,
        group: group.0,
        index: id.index,
        term: id.leader_id.term,
        payload,
    };
    [
        record(
            RecordKind::Vote,
            log_id(vote.leader_id.term, 0),
            vec![encode_vote(vote)],
        ),
        record(RecordKind::Committed, last, Vec::new()),
        record(RecordKind::Purge, last, Vec::new()),
    ]
}

/// Copies a repaired state like a Raft snapshot. Rows of a stream whose own row is lost are left out, since nothing
/// would ever delete them. So are unfinished uploads, whose requests have ended.
async fn copy_state(source: &Salvage, new: &Arc<StateMachine>, position: &AppliedPosition) -> io::Result<()> {
    let old = &source.0;
    let view = SnapshotView::take(old.clone(), ROWS.get())?;
    let mut incoming = IncomingSnapshot::begin(new, 0, position.clone());
    let (mut cursor, mut objects) = (view.rows(), BTreeSet::new());
    // Streams precede the rows that belong to them.
    let (mut streams, mut counts) = (BTreeSet::new(), BTreeMap::<String, u64>::new());
    while let mut rows = cursor.take(ROWS.get()).await?
        && !rows.is_empty()
    {
        for image_row in &rows {
            let ImageRow::Stream { name, row } = image_row else {
                continue;
            };
            streams.insert(row.incarnation);
            *counts.entry(name.bucket().to_owned()).or_default() += 1;
            let blob = row.snapshot.as_ref();
            let blob = blob.map(|snapshot| (snapshot.blob, RangeSet::from(Offset(0)..Offset(snapshot.len))));
            for (incarnation, wanted) in blob
                .into_iter()
                .chain([(row.incarnation, needed(old.current_rows(), row)?)])
            {
                let mut chunks = Chunks::new(old.current_rows(), incarnation, wanted);
                while let Some(step) = chunks.next_step()? {
                    let cold: Vec<ColdRun> = step.iter().filter_map(ColdRun::of).collect();
                    objects.extend(cold.iter().map(|run| run.location.object));
                    incoming.add_cold(cold)?;
                    copy_hot(source, &mut incoming, step).await?;
                }
            }
        }
        rows.retain(|row| match row {
            ImageRow::Producer { incarnation, .. } | ImageRow::Reference { incarnation, .. } => {
                streams.contains(incarnation)
            }
            ImageRow::BucketCount { .. } | ImageRow::Blob { .. } => false,
            _ => true,
        });
        incoming.add_rows(&encode_rows(&rows))?;
    }
    let count = |(name, streams)| ImageRow::BucketCount { name, streams };
    incoming.add_rows(&encode_rows(&Vec::from_iter(counts.into_iter().map(count))))?;
    let mut lens = view.objects();
    while let Some(len) = lens.next().await? {
        if objects.contains(&len.0) {
            incoming.add_objects(&[len]);
        }
    }
    incoming.sync().await.map_err(io::Error::other)?;
    new.install(incoming, &meta_of(position))
}

/// Copies those of the chunks that are in the journal.
async fn copy_hot(source: &Salvage, incoming: &mut IncomingSnapshot, mut chunks: Vec<LocatedChunk>) -> io::Result<()> {
    chunks.retain(|located| located.chunk.location.in_journal().is_some());
    if chunks.is_empty() {
        return Ok(());
    }
    let runs: Vec<Run> = chunks.iter().map(Run::of).collect();
    let read = source.read_located(chunks).await;
    incoming
        .add_bytes(&runs, read.map_err(io::Error::other)?.concat().into())
        .await
}
