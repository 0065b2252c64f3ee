//! A disk, an index and an object store that fail or wait when a test says so.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use net::rt;
use node::keys::Key;
use node::server::Environment;
use storage::cold::{ColdStore, ObjectInfo};
use storage::disk::{Disk, File, Fut};
use storage::error::ColdError;
use storage::index::{Batch, Index, Page, View};
use storage::memory::{MemoryColdStore, MemoryDisk, MemoryIndex};
use tokio::sync::{Notify, RwLock, RwLockWriteGuard, oneshot};

use crate::server::environment;

/// The least duration of a deletion.
pub(crate) const DELETION: Duration = Duration::from_millis(40);

/// The content of a file that another writer has put.
pub(crate) const FOREIGN: &str = "foreign";

/// Selects the operations that fail by their content, so that background work cannot take their place.
#[derive(Default)]
pub(crate) struct Marker(Mutex<Option<(Vec<u8>, usize)>>);

impl Marker {
    /// From now on, operations fail that contain these bytes, except for the first `spared`.
    pub(crate) fn set(&self, bytes: impl AsRef<[u8]>, spared: usize) {
        *self.0.lock().unwrap() = Some((bytes.as_ref().to_vec(), spared));
    }

    pub(crate) fn clear(&self) {
        *self.0.lock().unwrap() = None;
    }

    fn check(&self, content: &[u8]) -> io::Result<()> {
        if let Some((marker, spared)) = &mut *self.0.lock().unwrap()
            && content.windows(marker.len()).any(|part| part == marker)
        {
            *spared = spared
                .checked_sub(1)
                .ok_or_else(|| io::Error::other("injected fault"))?;
        }
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct FaultyDisk {
    disk: MemoryDisk,
    syncs: Arc<RwLock<()>>,
    /// Applies to the data of writes.
    pub(crate) unwritable: Arc<Marker>,
    /// Applies to the data of reads.
    pub(crate) unreadable: Arc<Marker>,
    pub(crate) reads: Arc<AtomicU64>,
}

impl FaultyDisk {
    /// Blocks the syncs of all files until the guard is dropped.
    pub(crate) async fn suspend_syncs(&self) -> RwLockWriteGuard<'_, ()> {
        self.syncs.write().await
    }

    fn wrap<'a>(&self, file: Fut<'a, io::Result<Arc<dyn File>>>) -> Fut<'a, io::Result<Arc<dyn File>>> {
        let (syncs, unwritable, unreadable) = (self.syncs.clone(), self.unwritable.clone(), self.unreadable.clone());
        let reads = self.reads.clone();
        Box::pin(async move {
            let file = file.await?;
            Ok(Arc::new(FaultyFile {
                file,
                syncs,
                unwritable,
                unreadable,
                reads,
            }) as Arc<dyn File>)
        })
    }
}

impl Disk for FaultyDisk {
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

struct FaultyFile {
    file: Arc<dyn File>,
    syncs: Arc<RwLock<()>>,
    unwritable: Arc<Marker>,
    unreadable: Arc<Marker>,
    reads: Arc<AtomicU64>,
}

impl File for FaultyFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            self.unwritable.check(&pieces.concat())?;
            self.file.write_at(offset, pieces).await
        })
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        Box::pin(async move {
            self.reads.fetch_add(1, Ordering::Relaxed);
            let bytes = self.file.read_at(offset, len).await?;
            self.unreadable.check(&bytes).map(|()| bytes)
        })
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

/// Its deletions are slow.
#[derive(Default)]
pub(crate) struct FaultyStore {
    store: Arc<MemoryColdStore>,
    reads: RwLock<()>,
    /// Applies to the keys of puts and reads.
    pub(crate) unreachable: Marker,
    /// The key and the offset of a byte on a bad sector.
    pub(crate) bad_byte: Mutex<Option<(String, u64)>>,
    /// Applies to the keys of deletions.
    pub(crate) undeletable: Marker,
    /// Applies to the keys after which listings continue.
    pub(crate) unlistable: Marker,
    /// Whether another writer takes the key of the next backup file first.
    pub(crate) takes_backup_key: AtomicBool,
    /// Whether the next read waits for `resume_read`.
    pub(crate) delays_next_read: AtomicBool,
    pub(crate) resume_read: Notify,
    in_flight: AtomicUsize,
    most_in_flight: AtomicUsize,
}

impl FaultyStore {
    /// The same objects, with faults of its own.
    pub(crate) fn share(&self) -> Self {
        let store = self.store.clone();
        Self {
            store,
            ..Self::default()
        }
    }

    /// Blocks all reads until the guard is dropped.
    pub(crate) async fn suspend_reads(&self) -> RwLockWriteGuard<'_, ()> {
        self.reads.write().await
    }

    pub(crate) fn set_archived(&self, key: &str, is_archived: bool) {
        self.store.set_archived(key, is_archived);
    }

    /// Gives an object other content.
    pub(crate) async fn replace(&self, key: &str, bytes: Bytes) {
        self.delete(key).await.unwrap();
        self.put_if_absent(key, vec![bytes]).await.unwrap();
    }

    /// The highest number of concurrent deletions so far.
    pub(crate) fn most_in_flight(&self) -> usize {
        self.most_in_flight.load(Ordering::SeqCst)
    }
}

/// An empty node on this store.
pub(crate) fn on(store: &Arc<FaultyStore>) -> Environment {
    Environment {
        cold: Some(store.clone()),
        ..environment()
    }
}

impl ColdStore for FaultyStore {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            self.unreachable.check(key.as_bytes())?;
            if key.contains("/record/") && self.takes_backup_key.swap(false, Ordering::SeqCst) {
                self.store.put_if_absent(&key, vec![Bytes::from(FOREIGN)]).await?;
            }
            self.store.put_if_absent(&key, pieces).await
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let bad_byte = self.bad_byte.lock().unwrap().clone();
        if bad_byte.is_some_and(|(bad, offset)| bad == key && range.contains(&offset)) {
            return Box::pin(async { Err(storage::error::media_error("bad sector").into()) });
        }
        let (checked, reading) = (self.unreachable.check(key.as_bytes()), self.store.get_range(key, range));
        Box::pin(async move {
            checked?;
            if self.delays_next_read.swap(false, Ordering::SeqCst) {
                self.resume_read.notified().await;
            }
            drop(self.reads.read().await);
            reading.await
        })
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.store.list(prefix, after, limit)
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        match self.unlistable.check(after.unwrap_or_default().as_bytes()) {
            Ok(()) => self.store.list_objects(prefix, after, limit),
            Err(error) => Box::pin(async { Err(error.into()) }),
        }
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move {
            let in_flight = self.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
            self.most_in_flight.fetch_max(in_flight, Ordering::SeqCst);
            rt::sleep(DELETION).await;
            self.in_flight.fetch_sub(1, Ordering::SeqCst);
            self.undeletable.check(key.as_bytes())?;
            self.store.delete(&key).await
        })
    }
}

/// When a read of the index waits.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Moment {
    /// Before a scan reads its rows.
    Before,
    /// Before a scan returns them.
    After,
    /// Before a lookup by key.
    Lookup,
}

/// A scan that waits until this is dropped.
pub(crate) struct PausedScan {
    /// The start of its range.
    pub(crate) from: Vec<u8>,
    _resume: mpsc::Sender<()>,
}

/// Selects the scan that is to wait by its first key.
type Breakpoint = (Box<dyn Fn(Key) -> bool + Send>, Moment, oneshot::Sender<PausedScan>);

#[derive(Default)]
pub(crate) struct FaultyIndex {
    rows: MemoryIndex,
    /// Applies to the keys of lookups, and to the first keys of scans.
    pub(crate) unreadable: Marker,
    breakpoint: Mutex<Option<Breakpoint>>,
    chunk_scans: AtomicU64,
}

impl FaultyIndex {
    /// The number of scans for the chunks of a stream so far.
    pub(crate) fn chunk_scans(&self) -> u64 {
        self.chunk_scans.load(Ordering::Relaxed)
    }

    /// Pauses the next scan for the chunks of an incarnation from an offset on, whether or not the result is polled.
    pub(crate) fn pause(
        &self,
        incarnation: u64,
        offset: u64,
        moment: Moment,
    ) -> impl Future<Output = PausedScan> + use<> {
        let wanted = (incarnation, offset + 1);
        let selects =
            move |key: Key| matches!(key, Key::Chunk { incarnation, end, .. } if (incarnation, end.0) == wanted);
        self.pause_at(Box::new(selects), moment)
    }

    /// The same for the next lookup of the chunk that ends at `end`. A read of few whole chunks has no scan.
    pub(crate) fn pause_lookup(&self, incarnation: u64, end: u64) -> impl Future<Output = PausedScan> + use<> {
        self.pause(incarnation, end - 1, Moment::Lookup)
    }

    /// The same for the next scan whose first key is selected.
    pub(crate) fn pause_at(
        &self,
        selects: Box<dyn Fn(Key) -> bool + Send>,
        moment: Moment,
    ) -> impl Future<Output = PausedScan> + use<> {
        let (reached, paused) = oneshot::channel();
        *self.breakpoint.lock().unwrap() = Some((selects, moment, reached));
        paused.map(Result::unwrap)
    }

    fn pass(&self, from: &[u8], now: Moment) {
        let Ok(key) = Key::decode(from) else { return };
        let is_reached = |(selects, moment, _): &mut Breakpoint| *moment == now && selects(key);
        let breakpoint = self.breakpoint.lock().unwrap().take_if(is_reached);
        if let Some((_, _, reached)) = breakpoint {
            let (_resume, resumed) = mpsc::channel();
            drop(reached.send(PausedScan {
                from: from.to_vec(),
                _resume,
            }));
            let _dropped = tokio::task::block_in_place(|| resumed.recv());
        }
    }
}

impl Index for FaultyIndex {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.unreadable.check(from)?;
        if matches!(Key::decode(from), Ok(Key::Chunk { .. })) {
            self.chunk_scans.fetch_add(1, Ordering::Relaxed);
        }
        self.pass(from, Moment::Before);
        let page = self.rows.scan(from, to, limit);
        self.pass(from, Moment::After);
        page
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.unreadable.check(key)?;
        self.pass(key, Moment::Lookup);
        self.rows.get(key)
    }

    fn write(&self, batch: Batch) -> io::Result<()> {
        self.rows.write(batch)
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        self.rows.view()
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        self.rows.last(from, to)
    }

    fn flush(&self) -> io::Result<()> {
        self.rows.flush()
    }

    fn approximate_bytes(&self) -> u64 {
        self.rows.approximate_bytes()
    }
}
