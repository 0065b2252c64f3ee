//! A disk whose syncs can be suspended, and an object store with slow deletions.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use net::rt;
use storage::cold::ColdStore;
use storage::disk::{Disk, File, Fut};
use storage::error::ColdError;
use storage::memory::{MemoryColdStore, MemoryDisk};
use tokio::sync::{RwLock, RwLockWriteGuard};

/// The least duration of a deletion.
pub(super) const DELETION: Duration = Duration::from_millis(40);

#[derive(Default)]
pub(super) struct SuspendableDisk {
    disk: MemoryDisk,
    syncs: Arc<RwLock<()>>,
}

impl SuspendableDisk {
    /// Blocks the syncs of all files until the guard is dropped.
    pub(super) async fn suspend_syncs(&self) -> RwLockWriteGuard<'_, ()> {
        self.syncs.write().await
    }

    fn wrap<'a>(&self, file: Fut<'a, io::Result<Arc<dyn File>>>) -> Fut<'a, io::Result<Arc<dyn File>>> {
        let syncs = self.syncs.clone();
        Box::pin(async move {
            let file = file.await?;
            Ok(Arc::new(SuspendableFile { file, syncs }) as Arc<dyn File>)
        })
    }
}

impl Disk for SuspendableDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        self.wrap(self.disk.create(path))
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        self.wrap(self.disk.open(path))
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.disk.list(folder)
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        self.disk.remove(path)
    }

    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        self.disk.sync_dir(folder)
    }
}

struct SuspendableFile {
    file: Arc<dyn File>,
    syncs: Arc<RwLock<()>>,
}

impl File for SuspendableFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        self.file.write_at(offset, pieces)
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        self.file.read_at(offset, len)
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async {
            drop(self.syncs.read().await);
            self.file.sync().await
        })
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        self.file.set_len(len)
    }
}

#[derive(Default)]
pub(super) struct SlowDeletions {
    store: MemoryColdStore,
    in_flight: AtomicUsize,
    most_in_flight: AtomicUsize,
}

impl SlowDeletions {
    /// The highest number of concurrent deletions so far.
    pub(super) fn most_in_flight(&self) -> usize {
        self.most_in_flight.load(Ordering::SeqCst)
    }
}

impl ColdStore for SlowDeletions {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        self.store.put_if_absent(key, pieces)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        self.store.get_range(key, range)
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.store.list(prefix, after, limit)
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            let in_flight = self.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
            self.most_in_flight.fetch_max(in_flight, Ordering::SeqCst);
            rt::sleep(DELETION).await;
            self.in_flight.fetch_sub(1, Ordering::SeqCst);
            self.store.delete(&key).await
        })
    }
}
