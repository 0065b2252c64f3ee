//! The second try of failed reads. A short run of errors looks like damage, and a recovery would give up intact data for it.
//!
//! A diagnosis reads through the disk and the index of this module, which remember what it has had to do without. If any of that
//! can be read after a pause, the diagnosis is void.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use net::rt;
use storage::disk::{Disk, File, Fut};
use storage::error::{READ_ATTEMPTS, is_media_error};
use storage::index::{Batch, Index, Page, View};

use super::error::RecoveryError;

/// How often a directory is diagnosed before its disk counts as too unreliable.
const DIAGNOSES_MAX: u32 = 5;

/// So many reads follow a pause each. After them, every failed read is repeated once.
const PAUSES: usize = 16;
const PAUSE: Duration = Duration::from_millis(125);

/// Readers split a longer read that fails, so that failure alone loses nothing.
const BLOCK: usize = 4096;

/// The most reads that are remembered.
const FAILURES_MAX: usize = 1 << 16;

/// A read that has failed.
struct Failure {
    count: usize,
    /// From this count on, its reader has given up.
    given_up_at: usize,
    /// Repeats it, and tells whether it has succeeded.
    repeat: Box<dyn Fn() -> Fut<'static, bool> + Send>,
}

/// The reads of one diagnosis that have failed, by their description. Clones are the same.
#[derive(Clone, Default)]
pub(super) struct FailedReads(Arc<Mutex<BTreeMap<String, Failure>>>);

impl FailedReads {
    /// Returns the result of a diagnosis, unless a read that has failed in it succeeds now. `diagnoses` counts those that had any.
    pub(super) async fn settle<T>(&self, diagnoses: &mut u32, result: T) -> Result<Option<T>, RecoveryError> {
        let failures = std::mem::take(&mut *self.failures()).into_values();
        let failures: Vec<_> = failures.filter(|it| it.count >= it.given_up_at).collect();
        if failures.is_empty() {
            return Ok(Some(result));
        }
        let trying = rt::offload(async move {
            for attempt in 0..PAUSES + failures.len() {
                if attempt < PAUSES {
                    rt::sleep(PAUSE).await;
                }
                let read = (failures[attempt % failures.len()].repeat)();
                if read.await {
                    return true;
                }
            }
            false
        });
        *diagnoses += 1;
        match trying.await {
            Ok(false) => Ok(Some(result)),
            _ if *diagnoses == DIAGNOSES_MAX => Err(RecoveryError::UnreliableDisk),
            _ => Ok(None),
        }
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<String, Failure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the result of a read.
    fn note<T>(&self, name: impl FnOnce() -> String, result: &io::Result<T>, failure: impl FnOnce() -> Failure) {
        let mut failures = self.failures();
        match result {
            Err(error) if is_media_error(error) && failures.len() < FAILURES_MAX => {
                failures.entry(name()).or_insert_with(failure).count += 1;
            }
            Ok(_) if !failures.is_empty() => {
                let name = name();
                // After more failures, this is another reader, and the first has done without it.
                if failures.get(&name).is_some_and(|it| it.count < READ_ATTEMPTS) {
                    failures.remove(&name);
                }
            }
            _ => {}
        }
    }

    pub(super) fn of_disk(&self, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Watched(disk, self.clone()))
    }

    pub(super) fn of_index(&self, index: Arc<dyn Index>) -> Arc<dyn Index> {
        Arc::new(Watched(index, self.clone()))
    }
}

struct Watched<T>(T, FailedReads);

impl Disk for Watched<Arc<dyn Disk>> {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        self.0.create(path)
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let (opening, path) = (self.0.open(path), path.to_owned());
        Box::pin(async move { Ok(Arc::new(Watched((opening.await?, path), self.1.clone())) as Arc<dyn File>) })
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.0.list(folder)
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        self.0.remove(path)
    }

    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        self.0.sync_dir(folder)
    }
}

impl File for Watched<(Arc<dyn File>, String)> {
    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move {
            let (file, path) = &self.0;
            let read = file.read_at(offset, len).await;
            let failure = || {
                let file = file.clone();
                let repeat = move || -> Fut<'static, bool> {
                    let file = file.clone();
                    Box::pin(async move { file.read_at(offset, len).await.is_ok() })
                };
                let is_one_block = offset as usize % BLOCK + len <= BLOCK;
                Failure {
                    count: 0,
                    given_up_at: if is_one_block { 1 } else { READ_ATTEMPTS },
                    repeat: Box::new(repeat),
                }
            };
            self.1.note(|| format!("{path} {offset} {len}"), &read, failure);
            read
        })
    }

    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        self.0.0.write_at(offset, pieces)
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        self.0.0.sync()
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        self.0.0.len()
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        self.0.0.set_len(len)
    }
}

impl Watched<Arc<dyn Index>> {
    /// Makes all attempts at a read of these keys, because not every reader of an index repeats one.
    fn read<T: 'static>(
        &self,
        keys: [&[u8]; 2],
        read: impl Fn(&dyn Index, &[u8], &[u8]) -> io::Result<T> + Copy + Send + 'static,
    ) -> io::Result<T> {
        let failure = || {
            let (index, [from, to]) = (self.0.clone(), keys.map(<[u8]>::to_vec));
            Failure {
                count: 0,
                given_up_at: READ_ATTEMPTS,
                repeat: Box::new(move || Box::pin(std::future::ready(read(&*index, &from, &to).is_ok()))),
            }
        };
        let mut attempts = 1..READ_ATTEMPTS;
        loop {
            let result = read(&*self.0, keys[0], keys[1]);
            self.1.note(|| format!("{keys:?}"), &result, failure);
            if !result.as_ref().is_err_and(is_media_error) || attempts.next().is_none() {
                return result;
            }
        }
    }
}

impl Index for Watched<Arc<dyn Index>> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.read([key, &[]], |index, key, _| index.get(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.read([from, to], move |index, from, to| index.scan(from, to, limit))
    }

    fn scan_stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.read([from, to], move |index, from, to| index.scan_stored(from, to, limit))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        self.read([from, to], |index, from, to| index.last(from, to))
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        self.0.view()
    }

    fn write(&self, batch: Batch) -> io::Result<()> {
        self.0.write(batch)
    }

    fn flush(&self) -> io::Result<()> {
        self.0.flush()
    }

    fn approximate_bytes(&self) -> u64 {
        self.0.approximate_bytes()
    }
}
