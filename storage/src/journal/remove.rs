//! Removal of segments: first a durable record that they are freed, then the files.
//!
//! In this order each missing file is explained by a record. A file that is left behind by a crash in between is removed at the
//! next start.

use std::io;

use tokio::sync::oneshot;

use super::{
    Journal, Shared,
    error::{JournalError, WithContext},
    format,
    queue::{Callback, PreparedRecord},
    record::RecordLocation,
};

impl Journal {
    /// Frees sealed segments: records durably that they are freed, then removes their files. Their records are gone, except for
    /// the latest votes and the like, which later segments repeat. Calls the disk, so it must not run on a thread of an async
    /// runtime.
    ///
    /// # Errors
    /// [`JournalError::NotFreeable`] before anything is changed. After an error of the disk, the next start removes the remaining
    /// files.
    pub async fn remove_segments(&self, ids: &[u64]) -> Result<(), JournalError> {
        if ids.is_empty() {
            return Ok(());
        }
        let shared = self.shared();
        let (done, recorded) = oneshot::channel();
        let record = shared.record_freed(ids, Box::new(move |result| drop(done.send(result))))?;
        shared.work.notify_one();
        recorded.await.unwrap_or(Err(JournalError::Closed))?;
        {
            let mut state = shared.state();
            debug_assert!(
                record.position < state.durable,
                "segments are removed before the record that frees them is durable"
            );
            let mut open_files = shared.open_files();
            for id in ids {
                // Recovery reports a missing file as corruption, unless a later segment records that it was freed.
                debug_assert!(
                    state.checkpoint.freed.contains(*id) && *id < state.durable.segment,
                    "segment {id} is removed while recovery still needs it"
                );
                state.segments.remove(id);
                open_files.pop(id);
            }
        }
        for &id in ids {
            let name = format::file_name(&shared.folder, id);
            shared.disk.remove(&name).await.context("remove", &name)?;
        }
        let synced = shared.disk.sync_dir(&shared.folder).await;
        synced.context("sync the directory of", shared.segment_name(0))
    }

    /// Makes the removals of files durable, and returns how many freed segments still had one. Calls the disk.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn sync_removals(&self) -> io::Result<usize> {
        let shared = self.shared();
        let freed = shared.state().checkpoint.freed.clone();
        let names = shared.disk.list(&shared.folder).await?;
        shared.disk.sync_dir(&shared.folder).await?;
        let segments = names.iter().filter_map(|name| format::segment_of(name));
        Ok(segments.filter(|id| freed.contains(*id)).count())
    }
}

impl Shared {
    /// Appends the record, under the same lock that checks the segments, since each such record holds the whole set.
    fn record_freed(&self, ids: &[u64], done: Callback) -> Result<RecordLocation, JournalError> {
        let now = self.options.clock.now();
        let mut state = self.state();
        if let Some(refusal) = state.refusal() {
            return Err(refusal);
        }
        for &id in ids {
            let why = match state.segments.get(&id) {
                None => "it does not exist",
                Some(segment) if segment.freeing => "it is already being freed",
                Some(_) if id >= state.durable.segment => "it is still being written",
                Some(_) => continue,
            };
            return Err(JournalError::NotFreeable { segment: id, why });
        }
        for id in ids {
            state.checkpoint.freed.insert(*id);
            state.segments.get_mut(id).expect("checked above").freeing = true;
        }
        let record = state.checkpoint.freed.record();
        let location = state.place(&self.options, PreparedRecord::new(record));
        state.add_waiter(done, now);
        Ok(location)
    }
}
