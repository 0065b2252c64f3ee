//! Disk cache of uncompressed runs, for histories that are read repeatedly.
//!
//! One file is used as a ring buffer. A run that is read while it is in the older half is written again, which
//! approximates LRU. Positions are known only in memory, and every read is verified. So nothing has to be synced, a
//! restart empties the cache, and a run that was overwritten during its read, or lost by the disk, is a miss.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::rt::{self, Mutex};
use storage::disk::{Disk, File};
use tokio::sync::{OnceCell, Semaphore};

use super::run::StoredRun;

/// The directory, and the file in it.
pub(crate) const FOLDER: &str = "cold-cache";
const NAME: &str = "cold-cache/blocks";

/// Bytes that may wait in memory to be written. On a slow disk, further runs are not cached.
const WRITING_BYTES: u32 = 32 << 20;

/// The least that a write counts as, which bounds their number.
const WRITE_BYTES_MIN: u32 = WRITING_BYTES / 256;

/// The memory of the positions is bounded: this many runs, and one more for each `BYTES_PER_ENTRY` of capacity.
const ENTRIES_MIN: u64 = 64 << 10;
const BYTES_PER_ENTRY: u64 = 128 << 10;

pub(super) struct DiskCache {
    disk: Arc<dyn Disk>,
    /// Opened at the first use; none if that failed.
    file: OnceCell<Option<Arc<dyn File>>>,
    capacity: u64,
    writing: Arc<Semaphore>,
    ring: Mutex<Ring>,
}

/// Positions only grow. The offset in the file is the position modulo the capacity.
#[derive(Default)]
struct Ring {
    head: u64,
    positions: BTreeMap<StoredRun, u64>,
    /// All writes that are not overwritten, the oldest first.
    writes: VecDeque<(u64, StoredRun)>,
}

impl Ring {
    /// Allocates the offset for a run, and evicts what is there. `None` if it is too long, or was written recently.
    fn allocate(&mut self, run: StoredRun, capacity: u64) -> Option<u64> {
        let len = u64::from(run.len);
        let is_recent = |position: &u64| self.head - position <= capacity / 2;
        if len > capacity || self.positions.get(&run).is_some_and(is_recent) {
            return None;
        }
        let position = match self.head % capacity + len > capacity {
            true => self.head.next_multiple_of(capacity),
            false => self.head,
        };
        self.head = position + len;
        let entries_max = ENTRIES_MIN + capacity / BYTES_PER_ENTRY;
        while let Some(&(oldest, evicted)) = self.writes.front()
            && (self.head - oldest > capacity || self.writes.len() as u64 >= entries_max)
        {
            self.writes.pop_front();
            self.remove(&evicted, oldest);
        }
        self.positions.insert(run, position);
        self.writes.push_back((position, run));
        Some(position % capacity)
    }

    /// Removes a run, unless it was written to another position since.
    fn remove(&mut self, run: &StoredRun, position: u64) {
        if self.positions.get(run) == Some(&position) {
            self.positions.remove(run);
        }
    }
}

impl DiskCache {
    /// A cache of `capacity` bytes. With 0 it is disabled, but can clear the file of an earlier process.
    pub(super) fn new(disk: Arc<dyn Disk>, capacity: u64) -> Self {
        Self {
            disk,
            file: OnceCell::new(),
            capacity,
            writing: Arc::new(Semaphore::new(WRITING_BYTES as usize)),
            ring: Mutex::default(),
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.capacity > 0
    }

    /// The bytes that are reserved for writes in flight.
    pub(super) fn writes_in_flight(&self) -> usize {
        WRITING_BYTES as usize - self.writing.available_permits()
    }

    async fn file(&self) -> Option<Arc<dyn File>> {
        let make = || async {
            let disk = self.disk.clone();
            match rt::offload(async move { open_or_create(&*disk).await }).await {
                Ok(Ok(file)) => Some(file),
                Ok(Err(error)) => {
                    tracing::warn!(%error, folder = FOLDER, "disk cache is unavailable");
                    None
                }
                Err(_) => None,
            }
        };
        self.file.get_or_init(make).await.clone()
    }

    /// Reads a run, if it is cached and intact.
    pub(super) async fn get(&self, run: StoredRun) -> Option<Bytes> {
        let position = *self.ring.acquire().positions.get(&run)?;
        let (file, offset) = (self.file().await?, position % self.capacity);
        let read = rt::offload(async move {
            let bytes = file.read_at(offset, run.len as usize).await.ok()?;
            run.matches(&bytes).then_some(bytes)
        });
        let bytes = read.await.ok().flatten();
        if bytes.is_none() {
            self.ring.acquire().remove(&run, position);
        }
        bytes
    }

    /// Writes runs in the background, unless too many writes are in flight.
    pub(super) fn keep(self: &Arc<Self>, runs: Vec<(StoredRun, Bytes)>) {
        let bytes = runs.iter().fold(0_u32, |sum, (run, _)| sum.saturating_add(run.len));
        let permits = bytes.clamp(WRITE_BYTES_MIN, WRITING_BYTES);
        let Ok(permit) = self.writing.clone().try_acquire_many_owned(permits) else {
            return;
        };
        let cache = self.clone();
        drop(rt::spawn("cold cache write", async move {
            for (run, bytes) in runs {
                cache.put(run, bytes).await;
            }
            drop(permit);
        }));
    }

    async fn put(&self, run: StoredRun, bytes: Bytes) {
        let Some(file) = self.file().await else { return };
        let Some(offset) = self.ring.acquire().allocate(run, self.capacity) else {
            return;
        };
        // The next read detects a failed write.
        drop(rt::offload(async move { file.write_at(offset, vec![bytes]).await }).await);
    }

    /// Waits for the writes in flight, and truncates the file durably.
    pub(super) async fn clear(&self) -> io::Result<()> {
        // The semaphore is never closed.
        let _all = self.writing.acquire_many(WRITING_BYTES).await;
        *self.ring.acquire() = Ring::default();
        let disk = self.disk.clone();
        let truncating = rt::offload(async move {
            let file = match disk.open(NAME).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                opened => opened?,
            };
            file.set_len(0).await?;
            file.sync().await
        });
        truncating.await.map_err(io::Error::other)?
    }
}

/// What an earlier process left in the file is ignored.
async fn open_or_create(disk: &dyn Disk) -> io::Result<Arc<dyn File>> {
    match disk.open(NAME).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(NAME).await,
        opened => opened,
    }
}
