//! Rewrite: restores corrupt bytes in place.
//!
//! Only the original bytes are written, and only over themselves. So whatever part of a rewrite a crash leaves, no intact byte
//! changes, and the rewrite can be repeated. The commit loop performs it: a second thread that synced the same file could consume
//! the error of a failed sync, and the commit loop would acknowledge lost records.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::{
    Journal, Shared,
    error::{JournalError, WithContext, is_full},
    format::{self, RECORD_HEADER_LEN, RecordHeader, padding},
    queue::Rewrite,
    record::{Position, RecordLocation},
};

/// A payload as it is stored and checksummed: followed by its padding.
pub fn with_padding(payload: &[u8]) -> Bytes {
    [payload, padding(payload.len() as u64)].concat().into()
}

impl Journal {
    /// The crc32c that a durable record's payload had when it was written, [with its padding](with_padding). Calls the disk, so it
    /// must not run on a thread of an async runtime.
    ///
    /// # Errors
    /// Those of [`Journal::read`], and [`JournalError::Damaged`] if the record's header is corrupt.
    pub async fn payload_crc(&self, location: RecordLocation) -> Result<u32, JournalError> {
        let at = location.extent().from;
        let bytes = self.read(at, 0, RECORD_HEADER_LEN as usize).await?;
        let seed = format::seed(&self.shared().options.identity, at.segment);
        let header = RecordHeader::decode(&bytes, seed, at.offset);
        let what = "invalid record header";
        let (header, _) = header.ok_or_else(|| JournalError::damaged(at.segment, at.offset, what))?;
        Ok(header.payload_crc)
    }

    /// Writes bytes over durable ones, and waits until they are synced. The caller must have verified that they are the bytes that
    /// were written there originally. Those of freed segments are skipped.
    ///
    /// # Errors
    /// [`JournalError::Nowhere`] if they are not within durable records; nothing is written then. Those of
    /// [`Journal::append_durable`], and of the disk.
    pub async fn rewrite(&self, pieces: Vec<(Position, Bytes)>) -> Result<(), JournalError> {
        let shared = self.shared();
        let (done, written) = oneshot::channel();
        {
            let mut state = shared.state();
            if let Some(refusal) = state.refusal() {
                return Err(refusal);
            }
            for (position, bytes) in &pieces {
                let end = Position::new(position.segment, position.offset.saturating_add(bytes.len() as u64));
                if end > state.durable || state.end_of(end.segment).is_some_and(|last| end.offset > last) {
                    return Err(JournalError::Nowhere { position: *position });
                }
            }
            let done = Box::new(move |result| drop(done.send(result)));
            state.rewrites.push_back(Rewrite { pieces, done });
        }
        shared.work.notify_one();
        written.await.unwrap_or(Err(JournalError::Closed))
    }
}

impl Shared {
    /// Performs the rewrites that wait. For the commit loop.
    ///
    /// # Errors
    /// If a write or a sync fails, which poisons the journal.
    pub(super) async fn perform_rewrites(&self) -> Result<(), JournalError> {
        loop {
            let Some(rewrite) = self.state().rewrites.pop_front() else {
                return Ok(());
            };
            let result = self.perform_rewrite(rewrite.pieces).await;
            (rewrite.done)(result.clone().flatten());
            drop(result?);
        }
    }

    /// The inner error concerns only this rewrite.
    async fn perform_rewrite(&self, pieces: Vec<(Position, Bytes)>) -> Result<Result<(), JournalError>, JournalError> {
        let mut files = BTreeMap::new();
        for (position, bytes) in pieces {
            debug_assert!(
                position <= self.state().durable,
                "a repair overwrites data that is not durable"
            );
            let file = match self.file(position).await {
                Ok(file) => file,
                Err(JournalError::Freed { .. }) => continue,
                Err(error) => return Ok(Err(error)),
            };
            let durable = self.state().durable;
            let limit = match file.len().await.context("measure", self.segment_name(position.segment)) {
                Ok(len) if position.segment < durable.segment => len,
                Ok(_) => durable.offset,
                Err(error) => return Ok(Err(error)),
            };
            let (offset, bytes) = self.bad_blocks.widen(position, bytes, limit);
            let written = file.write_at(offset, vec![bytes]).await;
            // A copy-on-write file system needs space to overwrite.
            let lacks_space = written.as_ref().is_err_and(is_full);
            let written = written.context("write to", self.segment_name(position.segment));
            if lacks_space {
                return Ok(written);
            }
            written?;
            files.insert(position.segment, file);
        }
        for (segment, file) in files {
            file.sync().await.context("sync", self.segment_name(segment))?;
        }
        Ok(Ok(()))
    }
}
