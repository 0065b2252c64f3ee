//! Disk cache of blocks, beside the one in memory: for histories that are read again and again.
//!
//! One file of slots, one block in each; the least recently used gives up its slot. Which block is in which slot is
//! only known in memory, with a checksum. So nothing has to be synced, a restart begins anew, and a slot that was
//! overwritten while it was read, or lost by the disk, is detected. A disk that fails only makes the cache useless.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use lru::LruCache;
use net::rt::{self, Mutex, MutexGuard};
use storage::disk::{Disk, File};
use tokio::sync::{OnceCell, Semaphore};

use super::cache::BlockId;

/// The folder, and the file in it.
const FOLDER: &str = "cold-cache";
const NAME: &str = "cold-cache/blocks";

/// Writes under way at once. On a slow disk further blocks are not cached: they would wait in memory.
const WRITING: usize = 8;

pub(super) struct DiskCache {
    disk: Arc<dyn Disk>,
    /// Opened at the first use; none if that failed.
    file: OnceCell<Option<Arc<dyn File>>>,
    block_bytes: u64,
    writing: Arc<Semaphore>,
    state: Mutex<State>,
}

struct State {
    /// Slots that were never used.
    unused: Range<u64>,
    /// Used slots that are empty again.
    free: Vec<u64>,
    blocks: LruCache<BlockId, CachedSlot>,
}

#[derive(Clone, Copy)]
struct CachedSlot {
    slot: u64,
    len: u32,
    crc32c: u32,
    is_written: bool,
}

impl DiskCache {
    /// The number of block writes in flight.
    pub(super) fn writes_in_flight(&self) -> usize {
        WRITING - self.writing.available_permits()
    }

    /// The number of slots that are neither free nor hold a readable block.
    pub(super) fn reserved_slots(&self) -> u64 {
        let state = self.state();
        let written = state.blocks.iter().filter(|(_, cached)| cached.is_written).count();
        state.unused.start.abs_diff((state.free.len() + written) as u64)
    }

    /// A cache of so many bytes of blocks of this length; none if not even one fits.
    pub(super) fn new(disk: Arc<dyn Disk>, bytes: u64, block_bytes: u64) -> Option<Self> {
        let slots = bytes / block_bytes.max(1);
        let state = State {
            unused: 0..slots,
            free: Vec::new(),
            blocks: LruCache::unbounded(),
        };
        (slots > 0).then(|| Self {
            disk,
            file: OnceCell::new(),
            block_bytes,
            writing: Arc::new(Semaphore::new(WRITING)),
            state: Mutex::new(state),
        })
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.acquire()
    }

    async fn file(&self) -> Option<Arc<dyn File>> {
        let make = || async {
            let disk = self.disk.clone();
            match rt::offload(async move { anew(&*disk).await }).await {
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

    /// Reads a block, if it is cached and whole.
    pub(super) async fn get(&self, id: &BlockId) -> Option<Bytes> {
        let cached = self.state().find(id)?;
        let (file, offset) = (self.file().await?, cached.slot * self.block_bytes);
        let read = rt::offload(async move { file.read_at(offset, cached.len as usize).await });
        match read.await {
            Ok(Ok(bytes)) if crc32c::crc32c(&bytes) == cached.crc32c => Some(bytes),
            _ => {
                self.remove(id);
                None
            }
        }
    }

    /// Writes blocks in the background; none if too many writes are under way.
    pub(super) fn keep(self: Arc<Self>, blocks: Vec<(BlockId, Bytes)>) {
        let Ok(permit) = self.writing.clone().try_acquire_owned() else {
            return;
        };
        drop(rt::spawn("cold blocks to disk", async move {
            for (id, bytes) in blocks {
                self.put(&id, bytes).await;
            }
            drop(permit);
        }));
    }

    /// Writes a block, if possible.
    pub(super) async fn put(&self, id: &BlockId, bytes: Bytes) {
        if bytes.is_empty() || bytes.len() as u64 > self.block_bytes {
            return;
        }
        let Some(file) = self.file().await else { return };
        let (len, crc32c) = (bytes.len() as u32, crc32c::crc32c(&bytes));
        let slot = self.state().place(id, len, crc32c);
        let offset = slot * self.block_bytes;
        let written = rt::offload(async move { file.write_at(offset, vec![bytes]).await }).await;
        if matches!(written, Ok(Ok(()))) {
            self.state().is_written(id, slot);
        } else {
            self.remove(id);
        }
    }

    /// Removes a block that is wrong.
    pub(super) fn remove(&self, id: &BlockId) {
        let mut state = self.state();
        if let Some(cached) = state.blocks.pop(id) {
            state.free.push(cached.slot);
        }
    }
}

impl State {
    /// Looks a block up, and makes it the most recently used.
    fn find(&mut self, id: &BlockId) -> Option<CachedSlot> {
        self.blocks.peek(id).filter(|cached| cached.is_written)?;
        self.blocks.get(id).copied()
    }

    /// The slot for a block: its own, a free one, or that of the least recently used block.
    fn place(&mut self, id: &BlockId, len: u32, crc32c: u32) -> u64 {
        let own = self.blocks.pop(id).map(|cached| cached.slot);
        let empty = own.or_else(|| self.free.pop()).or_else(|| self.unused.next());
        let slot = empty.unwrap_or_else(|| self.blocks.pop_lru().map_or(0, |(_, cached)| cached.slot));
        let cached = CachedSlot {
            slot,
            len,
            crc32c,
            is_written: false,
        };
        self.blocks.put(id.clone(), cached);
        slot
    }

    fn is_written(&mut self, id: &BlockId, slot: u64) {
        if let Some(cached) = self.blocks.peek_mut(id).filter(|cached| cached.slot == slot) {
            cached.is_written = true;
        }
    }
}

/// The file. What an earlier run left in it is ignored.
async fn anew(disk: &dyn Disk) -> io::Result<Arc<dyn File>> {
    match disk.open(NAME).await {
        Ok(file) => Ok(file),
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(NAME).await,
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use storage::memory::MemoryDisk;

    use super::*;

    fn id(number: u64) -> BlockId {
        BlockId {
            key: "object".into(),
            number,
        }
    }

    fn block(byte: u8, len: usize) -> Bytes {
        vec![byte; len].into()
    }

    #[test]
    fn blocks_are_read_back_and_the_least_recently_used_makes_room() {
        net_testkit::run(async {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
            let cache = DiskCache::new(disk.clone(), 25, 10).expect("two slots");
            assert_eq!(cache.get(&id(1)).await, None);
            cache.put(&id(1), block(1, 10)).await;
            cache.put(&id(2), block(2, 7)).await;
            assert_eq!(cache.get(&id(1)).await, Some(block(1, 10)));
            cache.put(&id(3), block(3, 10)).await;
            assert_eq!(cache.get(&id(2)).await, None, "it is the least recently used");
            assert_eq!(
                (cache.get(&id(1)).await, cache.get(&id(3)).await),
                (Some(block(1, 10)), Some(block(3, 10)))
            );
            cache.put(&id(1), block(4, 4)).await;
            assert_eq!(cache.get(&id(1)).await, Some(block(4, 4)));
            cache.put(&id(5), block(5, 11)).await;
            assert_eq!(cache.get(&id(5)).await, None, "longer than a slot");
            cache.remove(&id(1));
            assert_eq!(cache.get(&id(1)).await, None);
            cache.put(&id(6), block(6, 1)).await;
            assert_eq!(
                cache.get(&id(3)).await,
                Some(block(3, 10)),
                "the slot of the removed block is used first"
            );
        });
    }

    #[test]
    fn blocks_do_not_wait_in_memory_for_a_busy_disk() {
        net_testkit::run(async {
            let cache = DiskCache::new(Arc::new(MemoryDisk::default()), 25, 10).map(Arc::new);
            let cache = cache.expect("two slots");
            let all = cache.writing.clone().acquire_many_owned(WRITING as u32).await;
            cache.clone().keep(vec![(id(1), block(1, 10))]);
            drop(all);
            cache.clone().keep(vec![(id(2), block(2, 10)), (id(3), block(3, 10))]);
            while cache.get(&id(3)).await.is_none() {
                rt::yield_now().await;
            }
            assert_eq!(cache.get(&id(2)).await, Some(block(2, 10)));
            assert_eq!(cache.get(&id(1)).await, None);
        });
    }

    #[test]
    fn a_block_that_the_disk_lost_is_never_returned() {
        net_testkit::run(async {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
            let cache = DiskCache::new(disk.clone(), 10, 10).expect("a slot");
            cache.put(&id(1), block(1, 10)).await;
            let file = disk.open(NAME).await.expect("its file");
            file.write_at(3, vec![block(9, 1)]).await.unwrap();
            assert_eq!(cache.get(&id(1)).await, None);
            assert!(DiskCache::new(disk, 9, 10).is_none(), "not even one fits");
        });
    }

    #[test]
    fn a_file_that_cannot_be_opened_disables_the_cache() {
        net_testkit::run(async {
            let disk = Arc::new(crate::replication::BrokenDisk(io::ErrorKind::PermissionDenied));
            assert_eq!(anew(&*disk).await.err().map(|error| error.kind()), Some(disk.0));
            let cache = DiskCache::new(disk, 25, 10).expect("two slots");
            cache.put(&id(1), block(1, 10)).await;
            assert_eq!(cache.get(&id(1)).await, None);
        });
    }
}
