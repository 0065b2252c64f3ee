//! Replays a chain. The log also has rejected commands, so only the rows before and after one tell its effect.
//!
//! Entries are applied in batches. One ends early where a row is needed that it has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::stream::StreamExt;
use net::rt::Quantum;
use node_model::stream::subscription::{SubscriptionId, SubscriptionOp};
use node_model::stream::{BucketOp, Command, ForkOp, Op, StreamName, StreamRow};
use node_raftstore::replication::{LoggedEntry, ReplayError, Restoration};

use super::cursors::Sighting;
use super::{Deletion, DeletionKind, History, Keep, Part, PastStream};
use crate::backup::Chain;
use crate::backup::restore::replay::replay_state;
use crate::backup::restore::{BackupReader, RestoreError};

/// The most streams and links that entries may change before they are applied.
const BATCH_ROWS: Quantum = Quantum::new(16..=4096);

pub(in crate::backup::restore) struct Observer<'a> {
    pub(in crate::backup::restore) history: &'a mut History,
    pub(in crate::backup::restore) part: Part,
    pub(in crate::backup::restore) restoration: Restoration,
    pub(in crate::backup::restore) is_selected: &'a (dyn Fn(&StreamName) -> bool + Sync),
    pub(in crate::backup::restore) since_ms: u64,
    pub(in crate::backup::restore) keep: Keep,
}

/// What the entries that are not yet applied may have changed.
#[derive(Default)]
struct Batch {
    /// Each with a time before which it cannot expire.
    streams: BTreeMap<StreamName, u64>,
    candidates: BTreeMap<StreamName, Candidate>,
    /// The incarnation that each link was last told of.
    links: BTreeMap<(SubscriptionId, StreamName), u64>,
    /// Whether a command has named a subscription, and so may have changed any of its links.
    has_actions: bool,
}

/// A command that may remove data.
struct Candidate {
    before: PastStream,
    index: u64,
    at_ms: u64,
    is_request: bool,
}

impl Observer<'_> {
    pub(in crate::backup::restore) async fn run(
        mut self,
        backup: &Arc<BackupReader>,
        chain: Chain,
    ) -> Result<(), RestoreError> {
        let batch = &mut Batch::default();
        replay_state(backup, self.part.group, chain.state, &mut self.restoration).await?;
        self.apply(batch).await?;
        self.history.parts.push(self.part.clone());
        if self.keep == Keep::Streams {
            // Not before, because the objects that an earlier erasure has replaced may have left the backup.
            self.part.view.spare_held_from(self.since_ms);
        }
        let mut now_ms = self.part.view.now_ms();
        let mut pieces = backup.frames(self.part.group, chain.log);
        while let Some(frames) = pieces.next().await {
            for frame in frames? {
                let (id, command) = LoggedEntry::decode(&frame).map_err(ReplayError::from)?;
                let is_new = self.restoration.restored().is_none_or(|last| last.index < id.index);
                if let Some(command) = command.filter(|_| is_new) {
                    now_ms = now_ms.max(command.now_ms);
                    self.observe(batch, command, id.index, now_ms).await?;
                }
                self.restoration.add_entry(&frame).await?;
            }
        }
        self.apply(batch).await
    }

    /// Called before a command is added.
    async fn observe(
        &mut self,
        batch: &mut Batch,
        command: Command,
        index: u64,
        at_ms: u64,
    ) -> Result<(), RestoreError> {
        if batch.streams.len() + batch.links.len() >= BATCH_ROWS.get() {
            self.apply(batch).await?;
        }
        let stream = &command.stream;
        // Links and sources are kept whatever the time: that of this group may lag behind that of the deletion.
        match &command.op {
            Op::Subscription(op) if self.keep >= Keep::Cursors => return self.observe_links(batch, op).await,
            Op::Bucket(BucketOp::FinishDelete { begun }) if self.keep == Keep::Streams && at_ms >= self.since_ms => {
                self.apply(batch).await?;
                let (row, _) = self.part.view.bucket(stream.bucket()).map_err(RestoreError::Index)?;
                if let Some(row) = row.filter(|row| row.deleting == Some(*begun)) {
                    self.history
                        .deleted_buckets
                        .insert(stream.bucket().to_owned(), row.retention);
                }
                return Ok(());
            }
            Op::Subscription(_) | Op::Bucket(_) | Op::Tiered(_) | Op::Clip(_) | Op::Carve(_) => return Ok(()),
            Op::Fork(ForkOp::Release { incarnation, .. }) if self.keep == Keep::Streams => {
                self.hold_source(batch, stream, *incarnation).await?;
            }
            Op::Fork(ForkOp::Narrow(narrow)) if self.keep == Keep::Streams => {
                self.hold_source(batch, stream, narrow.incarnation).await?;
            }
            _ => {}
        }
        if stream.is_reserved() || !(self.is_selected)(stream) {
            return Ok(());
        }
        self.observe_stream(batch, command, index, at_ms).await
    }

    async fn observe_stream(
        &mut self,
        batch: &mut Batch,
        mut command: Command,
        index: u64,
        at_ms: u64,
    ) -> Result<(), RestoreError> {
        let stream = command.stream.clone();
        if batch.candidates.contains_key(&stream) {
            self.apply(batch).await?;
        }
        // A discard is not listed: it removes only the partial output of an attempt, which the next one replaces.
        let is_request = matches!(
            command.op,
            Op::Delete(_) | Op::Trim(_) | Op::SetRetention(_) | Op::Snapshot(_)
        );
        let deadline_ms = match batch.streams.get(&stream) {
            Some(deadline_ms) => *deadline_ms,
            None => self.row(&stream)?.and_then(|row| row.deadline_ms()).unwrap_or(u64::MAX),
        };
        // Any command may find the stream expired, and a create then replaces it.
        if at_ms >= self.since_ms && (is_request || deadline_ms <= at_ms) {
            if batch.streams.contains_key(&stream) {
                self.apply(batch).await?;
            }
            let before = match self.row(&stream)? {
                Some(_) if self.keep == Keep::Streams => {
                    PastStream::hold(&self.part, &stream).map_err(RestoreError::Index)?
                }
                row => row.map(|row| PastStream::new(&self.part, &stream, row)),
            };
            let candidate = before.map(|before| Candidate {
                before,
                index,
                at_ms,
                is_request,
            });
            batch
                .candidates
                .extend(candidate.map(|candidate| (stream.clone(), candidate)));
        }
        // The lifetime of a fork is learned from its row, at the next command.
        let may_fork = command.intent().is_some();
        let new_deadline_ms = match command.create_mut() {
            Some(create) => create.lifetime.deadline_ms(at_ms),
            None => may_fork.then_some(at_ms),
        };
        batch
            .streams
            .insert(stream, deadline_ms.min(new_deadline_ms.unwrap_or(u64::MAX)));
        Ok(())
    }

    async fn observe_links(&mut self, batch: &mut Batch, op: &SubscriptionOp) -> Result<(), RestoreError> {
        let mut sightings = Sighting::all_in(op);
        sightings.retain(|sighting| (self.is_selected)(sighting.stream));
        for &Sighting {
            id,
            stream,
            incarnation,
        } in &sightings
        {
            let key = (id.clone(), stream.clone());
            let known = match batch.links.get(&key) {
                Some(known) => Some(*known),
                None => {
                    let link = self.part.view.subscriptions(|rows, _| rows.link(id, stream));
                    let link = link.map_err(RestoreError::Index)?.filter(|link| !link.is_missing);
                    link.map(|link| link.incarnation)
                }
            };
            if incarnation.is_none() || (known.is_some() && known != incarnation) {
                if batch.has_actions || batch.links.contains_key(&key) {
                    self.apply(batch).await?;
                }
                self.history
                    .cursors
                    .record(&self.part, id, stream)
                    .map_err(RestoreError::Index)?;
            }
        }
        for Sighting {
            id,
            stream,
            incarnation,
        } in sightings
        {
            // A late report of a deletion may leave the link alone. No stream has the incarnation 0, so the next
            // sighting looks again.
            batch
                .links
                .insert((id.clone(), stream.clone()), incarnation.unwrap_or(0));
        }
        batch.has_actions |= matches!(op, SubscriptionOp::Act(..));
        self.history.cursors.acknowledge(op);
        Ok(())
    }

    /// Keeps the bytes that a deleted fork has inherited.
    async fn hold_source(
        &mut self,
        batch: &mut Batch,
        source: &StreamName,
        incarnation: u64,
    ) -> Result<(), RestoreError> {
        if self.part.view.applied_next() <= incarnation {
            self.apply(batch).await?;
        }
        let held = PastStream::hold(&self.part, source).map_err(RestoreError::Index)?;
        self.history
            .sources
            .entry((source.clone(), incarnation))
            .or_default()
            .extend(held);
        Ok(())
    }

    async fn apply(&mut self, batch: &mut Batch) -> Result<(), RestoreError> {
        self.restoration.wait_applied_all().await?;
        for (
            name,
            Candidate {
                before,
                index,
                at_ms,
                is_request,
            },
        ) in std::mem::take(batch).candidates
        {
            let row = &before.row;
            let (kind, end) = match self.row(&name)?.filter(|after| before.is_incarnation(after)) {
                None if row.is_expired(at_ms) => (DeletionKind::Expired, row.tail),
                _ if !is_request => continue,
                None => (DeletionKind::Deleted, row.tail),
                Some(after) if after.earliest > row.earliest => (DeletionKind::Trimmed, after.earliest),
                Some(_) => continue,
            };
            let bytes = end.0 - row.earliest.0;
            let stream = match kind {
                DeletionKind::Trimmed => PastStream::new(&self.part, &name, row.clone()),
                DeletionKind::Deleted | DeletionKind::Expired => before,
            };
            self.history.deletions.push(Deletion {
                stream,
                kind,
                at_ms,
                bytes,
                is_rolled_back: false,
                index,
            });
        }
        Ok(())
    }

    fn row(&self, stream: &StreamName) -> Result<Option<Arc<StreamRow>>, RestoreError> {
        let row = self.part.view.row(stream).map_err(RestoreError::Index)?;
        Ok(row.filter(|row| !row.is_tombstone))
    }
}
