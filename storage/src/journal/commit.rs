//! Commit loop: writes and syncs everything in the queue as one batch, for all groups, and then calls the callbacks.
//!
//! While one batch syncs, the next one gathers in the queue. No lock is held across a call of the disk. A batch never spans two
//! segments, and a segment is written to only after the previous one is synced to its last byte. So after a crash only the last
//! batch of the last segment can be unfinished.

use std::{io, sync::Arc};

use bytes::{Bytes, BytesMut};

use super::{
    Shared,
    error::{JournalError, WithContext, is_full},
    format::{self, SegmentHeader, VERSION, link, padding},
    queue::{Content, JournalState, QueuedItem, Status},
    record::RecordKind,
    recover::{Spare, preallocate},
};
use crate::disk::File;

/// Shorter pieces are copied next to their neighbours, which costs less than another entry of a vectored write.
const SMALL: usize = 512;

/// Writes and syncs, driven by [`CommitLoop::run`]. If it is dropped instead, as in a crash, the journal accepts nothing more and
/// drops all callbacks without a call.
pub struct CommitLoop {
    shared: Arc<Shared>,
    /// The chain of the current segment.
    chain: u32,
    current: Option<(u64, Arc<dyn File>)>,
    /// The durable length of the segment that was begun last, for its header.
    preallocated: u64,
    spare: Option<Spare>,
    /// The highest segment whose directory entry is durable.
    durable_name: u64,
}

impl CommitLoop {
    pub(super) fn new(shared: Arc<Shared>, chain: u32, spare: Option<Spare>) -> CommitLoop {
        // Recovery has synced the directory.
        let durable_name = spare.as_ref().map_or(shared.state().durable.segment, |spare| spare.0);
        CommitLoop {
            shared,
            chain,
            current: None,
            preallocated: 0,
            spare,
            durable_name,
        }
    }

    /// Writes and syncs until the journal is closed or poisoned. The disk's calls block, so this needs a thread of its own.
    ///
    /// # Errors
    /// The error that poisoned the journal.
    pub async fn run(mut self) -> Result<(), JournalError> {
        let result = match self.work().await {
            // The disk was full until the end. Nothing of the queue was acknowledged.
            Err(JournalError::Closed) => Ok(()),
            ended => ended,
        };
        let callbacks = {
            let mut state = self.shared.state();
            state.status = match &result {
                Ok(()) => Status::Closed,
                Err(error) => Status::Poisoned(error.to_string().into()),
            };
            state.take_callbacks()
        };
        self.shared.wake_all();
        if let Err(error) = &result {
            tracing::error!(event = "journal_failed", %error, waiting = callbacks.len(), "journal failed; no further writes are accepted");
        }
        for done in callbacks {
            done(Err(result.clone().err().unwrap_or(JournalError::Closed)));
        }
        result
    }

    async fn work(&mut self) -> Result<(), JournalError> {
        // Proves durably that everything recovered is synced, and writes the header of a new segment.
        self.shared.state().seal(&self.shared.options);
        while self.commit().await? {}
        self.prepare_when_idle().await?;
        loop {
            self.shared.perform_rewrites().await?;
            let (is_due, is_closing) = {
                let state = self.shared.state();
                (
                    state.is_due(&self.shared.options),
                    !matches!(state.status, Status::Open),
                )
            };
            if is_due {
                self.commit().await?;
                self.prepare_when_idle().await?;
            } else if is_closing {
                while self.commit().await? {}
                self.shared.state().seal(&self.shared.options);
                while self.commit().await? {}
                debug_assert!(
                    self.shared.state().oldest_wait().is_none(),
                    "the journal closed without completing an accepted append"
                );
                return Ok(());
            } else {
                self.shared.work.notified().await;
            }
        }
    }

    /// Writes and syncs one batch, and calls the callbacks. Returns `false` if the queue was empty.
    async fn commit(&mut self) -> Result<bool, JournalError> {
        let batch = self.shared.state().next_batch(&self.shared.options);
        let Some(first) = batch.first() else {
            // A caller may wait for records that are durable already.
            for done in self.shared.complete_batch(0) {
                done(Ok(()));
            }
            return Ok(false);
        };
        // Recovery takes any record as proof that all earlier batches and segments were synced.
        debug_assert_eq!(
            first.follows(),
            self.shared.state().durable,
            "a batch is written before the previous one is durable"
        );
        debug_assert!(
            batch.iter().all(|item| item.at.segment == first.at.segment),
            "a batch spans two segments"
        );
        let (file, new) = self.file(first).await?;
        let chain = self.chain;
        let pieces = self.encode(&batch);
        let mut written = file.write_at(first.at.offset, pieces).await;
        while self.waited_for_space(&written).await? {
            self.chain = chain;
            let pieces = self.encode(&batch);
            written = file.write_at(first.at.offset, pieces).await;
        }
        let name = self.shared.segment_name(first.at.segment);
        written.context("write to", name)?;
        self.sync(&file, name).await?;
        if new {
            // Before any append is acknowledged: a file whose name is lost is lost.
            self.shared
                .disk
                .sync_dir(&self.shared.folder)
                .await
                .context("sync the directory of", name)?;
            self.durable_name = first.at.segment;
        }
        debug_assert!(
            first.at.segment <= self.durable_name,
            "a batch is acknowledged before the directory entry of {name} is durable"
        );
        for done in self.shared.complete_batch(batch.len()) {
            done(Ok(()));
        }
        if self.shared.space.wrote(batch.iter().map(|item| item.size()).sum()) {
            self.check_free_space().await;
        }
        Ok(true)
    }

    async fn check_free_space(&self) {
        if let Err(error) = self.shared.check_free_space().await {
            tracing::debug!(%error, "cannot read the disk's free space");
        }
    }

    /// Whether an operation found the disk full and should be repeated. Then this has waited for the next check of the free space.
    /// Nothing of the batch was acknowledged, so nothing is lost.
    ///
    /// # Errors
    /// [`JournalError::Closed`] if the journal was closed meanwhile.
    async fn waited_for_space<T>(&self, result: &io::Result<T>) -> Result<bool, JournalError> {
        let shared = &self.shared;
        let is_full = result.as_ref().is_err_and(is_full);
        if is_full != shared.space.is_exhausted() {
            shared.space.set_exhausted(is_full);
            if is_full {
                tracing::error!(
                    event = "disk_full",
                    "disk full; writes are blocked until space is freed"
                );
            } else {
                tracing::info!(
                    event = "disk_has_room",
                    "disk space is available again; resuming writes"
                );
            }
        }
        if !is_full {
            return Ok(false);
        }
        // A repair takes no space, and must not wait for it.
        shared.perform_rewrites().await?;
        let checks = shared.space.checks();
        shared.disk_full.notify_waiters();
        let closes = |state: &JournalState| {
            let closes = !matches!(state.status, Status::Open);
            (closes || shared.space.checks() != checks).then_some(closes)
        };
        match shared.wait_until(&shared.space_checked, closes).await {
            true => Err(JournalError::Closed),
            false => Ok(true),
        }
    }

    async fn sync(&self, file: &Arc<dyn File>, name: format::FileName<'_>) -> Result<(), JournalError> {
        let clock = &self.shared.options.clock;
        let began = clock.now();
        file.sync().await.context("sync", name)?;
        self.shared.record_sync(began, clock.now().saturating_sub(began));
        Ok(())
    }

    /// If the queue is empty: writes a seal, and creates the next segment's file when this one is half full.
    async fn prepare_when_idle(&mut self) -> Result<(), JournalError> {
        let (seal, tail) = {
            let mut state = self.shared.state();
            if !state.queue.is_empty() {
                return Ok(());
            }
            state.seal(&self.shared.options);
            (state.queue.front().cloned(), state.tail)
        };
        if let (Some(seal), Some((segment, file))) = (seal, self.current.clone()) {
            debug_assert!(
                seal.at.segment == segment && seal.at == self.shared.state().durable,
                "a seal must directly follow the durable records of the current segment"
            );
            // Not synced: it begins the next batch, which writes it again. If it reaches the disk earlier, it proves that the last
            // batch was synced.
            let chain = self.chain;
            let pieces = self.encode(std::slice::from_ref(&seal));
            self.chain = chain;
            let written = file.write_at(seal.at.offset, pieces).await;
            if !written.as_ref().is_err_and(is_full) {
                written.context("write to", self.shared.segment_name(segment))?;
            }
        }
        let next = tail.at.segment + 1;
        let capacity = self.shared.options.segment_bytes;
        let is_half_full = tail.at.offset > tail.capacity / 2;
        if self.spare.is_none() && is_half_full && self.shared.space.can_preallocate(capacity) {
            let (file, preallocated) = self.create(next, capacity).await?;
            let name = self.shared.segment_name(next);
            self.sync(&file, name).await?;
            let synced = self.shared.disk.sync_dir(&self.shared.folder).await;
            synced.context("sync the directory of", name)?;
            self.durable_name = next;
            self.spare = Some((next, file, preallocated));
        }
        Ok(())
    }

    /// The file of a batch, and whether its name may not be durable yet.
    async fn file(&mut self, first: &QueuedItem) -> Result<(Arc<dyn File>, bool), JournalError> {
        let segment = first.at.segment;
        if let Some((current, file)) = &self.current
            && *current == segment
        {
            return Ok((file.clone(), false));
        }
        let name = self.shared.segment_name(segment);
        let (file, new, grows) = match (&first.content, &self.spare) {
            (Content::Record { .. }, _) => {
                debug_assert!(
                    self.current.is_none(),
                    "only the recovered segment is continued without a header"
                );
                let file = self.shared.disk.open(&name.to_string()).await;
                (file.context("open", name)?, false, self.shared.space.grows())
            }
            (Content::SegmentHeader { capacity, .. }, Some((spare, file, preallocated))) if *spare == segment => {
                // The spare was synced with this length.
                self.preallocated = *preallocated;
                let mut is_preallocated = preallocated >= capacity;
                if !is_preallocated && self.shared.space.can_preallocate(capacity - preallocated) {
                    let more = preallocate(&**file, *preallocated, *capacity).await;
                    is_preallocated = more.context("preallocate", name)?;
                }
                (file.clone(), false, !is_preallocated)
            }
            (Content::SegmentHeader { capacity, .. }, _) => {
                let (file, preallocated) = self.create(segment, *capacity).await?;
                if preallocated > 0 {
                    // Otherwise a crash could keep the header and lose the length, which would look like a truncation.
                    file.sync().await.context("sync", name)?;
                }
                self.preallocated = preallocated;
                (file, true, preallocated < *capacity)
            }
        };
        self.shared.space.set_grows(grows);
        if grows {
            self.check_free_space().await;
        }
        self.spare = self.spare.take().filter(|spare| spare.0 > segment);
        self.shared.open_files().put(segment, file.clone());
        self.current = Some((segment, file.clone()));
        Ok((file, new))
    }

    /// Creates the file of a segment, and preallocates it if the disk has enough space. Returns how many bytes are preallocated.
    async fn create(&self, segment: u64, capacity: u64) -> Result<(Arc<dyn File>, u64), JournalError> {
        let name = format::file_name(&self.shared.folder, segment);
        let mut created = self.shared.disk.create(&name).await;
        while self.waited_for_space(&created).await? {
            created = self.shared.disk.create(&name).await;
        }
        let file = created.context("create", &name)?;
        if !self.shared.space.can_preallocate(capacity) {
            return Ok((file, 0));
        }
        let is_preallocated = preallocate(&*file, 0, capacity).await;
        let is_preallocated = is_preallocated.context("preallocate", &name)?;
        self.check_free_space().await;
        Ok((file, if is_preallocated { capacity } else { 0 }))
    }

    /// The bytes of a batch, in pieces. Large payloads aren't copied.
    fn encode(&mut self, batch: &[Arc<QueuedItem>]) -> Vec<Bytes> {
        let Some(first) = batch.first() else { return Vec::new() };
        let mut out = VectoredBuffer::default();
        // Headers, padding, and payloads of usual length.
        out.small.reserve((batch.len() * SMALL).min(32 * SMALL));
        let identity = &self.shared.options.identity;
        let seed = format::seed(identity, first.at.segment);
        for item in batch {
            match &item.content {
                Content::SegmentHeader {
                    checkpoint_end,
                    previous,
                    ..
                } => {
                    let header = SegmentHeader {
                        version: VERSION,
                        checkpoint_end: *checkpoint_end,
                        identity: *identity,
                        segment: item.at.segment,
                        previous: previous.segment,
                        previous_end: previous.offset as u32,
                        previous_chain: std::mem::take(&mut self.chain),
                        preallocated: self.preallocated as u32,
                    };
                    out.copy(&header.encode());
                }
                Content::Record { header, payload } => {
                    let mut header = *header;
                    header.start = first.at.offset as u32;
                    if let (RecordKind::End, Some((next, _, preallocated))) = (header.kind, &self.spare) {
                        // The name and the length of the spare are durable, so recovery can tell if it loses them.
                        header.group = if *next == header.index { *preallocated as u32 } else { 0 };
                    }
                    let bytes = header.encode(seed, item.at.offset);
                    self.chain = link(self.chain, u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]));
                    out.copy(&bytes);
                    payload.iter().for_each(|piece| out.add(piece));
                    out.copy(padding(header.payload_len.into()));
                }
            }
        }
        out.finish()
    }
}

impl Drop for CommitLoop {
    fn drop(&mut self) {
        let callbacks = {
            let mut state = self.shared.state();
            match state.status {
                // `run` has ended.
                Status::Closed | Status::Poisoned(_) => return,
                Status::Open | Status::Closing => state.status = Status::Closed,
            }
            state.take_callbacks()
        };
        // Outside of the lock.
        drop(callbacks);
        self.shared.wake_all();
    }
}

/// Collects pieces for one vectored write.
#[derive(Default)]
struct VectoredBuffer {
    small: BytesMut,
    pieces: Vec<Bytes>,
}

impl VectoredBuffer {
    fn copy(&mut self, bytes: &[u8]) {
        self.small.extend_from_slice(bytes);
    }

    fn add(&mut self, piece: &Bytes) {
        if piece.len() < SMALL {
            return self.copy(piece);
        }
        self.flush_small();
        self.pieces.push(piece.clone());
    }

    fn flush_small(&mut self) {
        if !self.small.is_empty() {
            self.pieces.push(self.small.split().freeze());
        }
    }

    fn finish(mut self) -> Vec<Bytes> {
        self.flush_small();
        self.pieces
    }
}
