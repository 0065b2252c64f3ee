//! Index on RocksDB.
//!
//! - The write-ahead log of RocksDB is disabled: after a crash, the journal replays what wasn't flushed.
//! - There is one column family, so memtables reach the disk in the order of the writes, and a crash leaves an exact prefix of them.
//!   (Another one would cost memory and 70 ms at its creation; `atomic_flush` would keep the prefix.)
//! - The settings keep an idle index small, because it holds positions and not the data of streams.
//! - On a full disk RocksDB rejects writes, and they are buffered in memory (`recent`). It resumes by itself when there is space, but
//!   not after an exhausted quota: then it is reopened, and the writes that it lost are repeated (`replay`).

mod erase;
mod files;
mod reads;
mod recent;
mod replacement;
mod replay;
mod salvage;
mod view;

use std::{
    io, mem,
    ops::{Deref, Range},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, Cache, DB, ErrorKind, FlushOptions, LogLevel, ReadOptions, WriteBatch, WriteOptions, properties,
};
use storage::{
    error::{is_disk_full, is_media_error, media_error},
    index::{Batch, Index, Page, View},
};

pub use self::{
    files::has_index,
    salvage::{Tables, link_intact_tables},
};
use self::{
    reads::{cached_first, scan, within},
    recent::Recent,
    replay::ReplayBuffer,
    view::SnapshotView,
};

/// A file is compacted at once if so many of [`TOMBSTONE_WINDOW`] consecutive entries are tombstones. Otherwise deleted rows would keep
/// their space, and slow down scans, until unrelated writes cause a compaction.
const TOMBSTONES_MAX: usize = 2048;
const TOMBSTONE_WINDOW: usize = 4096;

/// Limits for memory, files and threads of the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Bytes of the block cache, which includes indexes and filters of the files.
    pub block_cache_bytes: usize,
    /// Bytes of a write buffer (memtable). After a crash the journal replays at most [`Options::write_buffers`] times this.
    pub write_buffer_bytes: usize,
    /// The most write buffers: one for new writes, the others being flushed. Writes wait when all are full.
    pub write_buffers: u8,
    /// The most open files.
    pub open_files: u16,
    /// Threads for flushing and compacting.
    pub background_threads: u8,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            block_cache_bytes: 16 << 20,
            write_buffer_bytes: 8 << 20,
            write_buffers: 4,
            open_files: 256,
            background_threads: 2,
        }
    }
}

impl Options {
    fn native(&self) -> rocksdb::Options {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&Cache::new_lru_cache(self.block_cache_bytes));
        // Otherwise the indexes and filters of open files would use memory beyond the cache, without a limit.
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table.set_bloom_filter(10.0, false);
        table.set_optimize_filters_for_memory(true);

        // After each range deletion, the next read sorts all those of the memtable again. This option has no setter.
        let native = rocksdb::Options::default().get_options_from_string("memtable_max_range_deletions=1024");
        let mut native = native.expect("the bundled RocksDB has this option");
        native.set_block_based_table_factory(&table);
        native.set_atomic_flush(true);
        native.set_write_buffer_size(self.write_buffer_bytes);
        native.set_max_write_buffer_number(self.write_buffers.max(2).into());
        native.set_max_open_files(self.open_files.max(16).into());
        native.set_max_background_jobs(self.background_threads.max(1).into());
        native.set_max_file_opening_threads(1);
        native.set_target_file_size_base(16 << 20);
        native.set_max_bytes_for_level_base(64 << 20);
        native.add_compact_on_deletion_collector_factory(TOMBSTONE_WINDOW, TOMBSTONES_MAX, 0.0);
        // Written back continuously, so that the sync at the end of a file doesn't delay those of the journal.
        native.set_bytes_per_sync(1 << 20);
        native.set_skip_stats_update_on_db_open(true);
        native.set_stats_dump_period_sec(0);
        native.set_stats_persist_period_sec(0);
        native.set_log_level(LogLevel::Warn);
        native.set_keep_log_file_num(2);
        native.set_max_log_file_size(1 << 20);
        native.set_max_manifest_file_size(4 << 20);
        // The default is 4 MiB, for each of two manifests at a start: a node must start on a nearly full disk to delete anything.
        native.set_manifest_preallocation_size(64 << 10);
        native
    }
}

/// An [`Index`] in a folder of this machine.
pub struct RocksIndex {
    folder: PathBuf,
    options: Options,
    /// Shared with views. `None`: it is closed, or could not be opened.
    db: RwLock<Option<Arc<DB>>>,
    /// Why it could not be opened, if its files are corrupt.
    corruption: Option<String>,
    /// Whether `db` is still the read-only instance of [`RocksIndex::open_deferred`].
    is_deferred: AtomicBool,
    /// Whether `db` is a read-only instance, deferred or not.
    is_read_only: AtomicBool,
    /// Whether it was begun as a replacement. Its folder is deleted with it, unless that has been moved into place.
    is_replacement: bool,
    /// Held while RocksDB is written to or reopened, so that it takes the changes in order. Locked first.
    writer: Mutex<()>,
    /// Not held while RocksDB is written to. Locked before `db`.
    writes: Mutex<Writes>,
}

/// The lock [`RocksIndex::writer`].
type Writer<'a> = MutexGuard<'a, ()>;

/// Writes that aren't durable.
struct Writes {
    /// Those that RocksDB doesn't have yet. They are written to it before a scan that they concern.
    recent: Recent,
    /// The ones before those, which it is being given.
    in_flight: Recent,
    /// Those that it may have only in memory.
    replay: ReplayBuffer,
}

/// Keeps RocksDB from being reopened.
struct OpenDb<'a>(RwLockReadGuard<'a, Option<Arc<DB>>>);

impl Deref for OpenDb<'_> {
    type Target = Arc<DB>;

    fn deref(&self) -> &Arc<DB> {
        self.0.as_ref().expect("`RocksIndex::db` has checked it")
    }
}

impl RocksIndex {
    /// Opens the index in a folder, which is created if it doesn't exist. Only one process can open it.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] if another process has it open, [`io::ErrorKind::InvalidData`] if its files are damaged, else
    /// those of the disk. A damaged index must not be deleted: the journal has the log only since the last purge, and earlier state
    /// is only here.
    pub fn open(folder: &Path, options: &Options) -> io::Result<RocksIndex> {
        Ok(Self::of(Some(open_db(folder, options)?), folder, options))
    }

    /// Opens the index in a folder without changing any file. Nothing may be written to it, and no process may change it meanwhile.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if its files are damaged, else those of the disk.
    pub fn open_read_only(folder: &Path, options: &Options) -> io::Result<RocksIndex> {
        let db = Arc::new(files::open_read_only(folder, options)?);
        let index = Self::of(Some(db), folder, options);
        index.is_read_only.store(true, Ordering::Relaxed);
        Ok(index)
    }

    /// As [`RocksIndex::open`], but an existing index is neither changed nor locked before the first write, view or
    /// flush. The caller can therefore check its rows first: RocksDB accepts a truncated manifest, and deletes the
    /// tables that it does not list.
    ///
    /// # Errors
    /// Those of [`RocksIndex::open`].
    pub fn open_deferred(folder: &Path, options: &Options) -> io::Result<RocksIndex> {
        replacement::resume(folder)?;
        if !has_index(folder)? {
            return Self::open(folder, options);
        }
        let index = Self::open_read_only(folder, options)?;
        index.is_deferred.store(true, Ordering::Relaxed);
        Ok(index)
    }

    /// As [`RocksIndex::open_deferred`], but also succeeds if the files are corrupt or repeatedly unreadable. All reads then fail with
    /// [`io::ErrorKind::InvalidData`], and the index can only be [replaced](Index::begin_replacement).
    ///
    /// # Errors
    /// The other errors of [`RocksIndex::open`].
    pub fn open_even_if_corrupt(folder: &Path, options: &Options) -> io::Result<RocksIndex> {
        Self::even_if_corrupt(folder, options, Self::open_deferred)
    }

    /// The same, but changes no file: see [`RocksIndex::open_read_only`]. `None`: the folder has no index.
    ///
    /// # Errors
    /// As [`RocksIndex::open_even_if_corrupt`].
    pub fn read_even_if_corrupt(folder: &Path, options: &Options) -> io::Result<Option<RocksIndex>> {
        if has_index(folder).is_ok_and(|has_index| !has_index) {
            return Ok(None);
        }
        Self::even_if_corrupt(folder, options, Self::open_read_only).map(Some)
    }

    fn even_if_corrupt(
        folder: &Path,
        options: &Options,
        open: fn(&Path, &Options) -> io::Result<RocksIndex>,
    ) -> io::Result<RocksIndex> {
        match open(folder, options) {
            Err(error) if is_media_error(&error) || error.kind() == io::ErrorKind::InvalidData => {
                let mut index = Self::of(None, folder, options);
                index.corruption = Some(error.to_string());
                Ok(index)
            }
            opened => opened,
        }
    }

    fn make_writable(&self, _: &Writer<'_>) -> io::Result<()> {
        if self.is_deferred.load(Ordering::Relaxed) {
            let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
            *db = Some(open_db(&self.folder, &self.options)?);
            self.is_deferred.store(false, Ordering::Relaxed);
            self.is_read_only.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    fn of(db: Option<Arc<DB>>, folder: &Path, options: &Options) -> RocksIndex {
        // Each write buffer may exceed its size by a batch.
        let unflushed_max = options.write_buffer_bytes * (usize::from(options.write_buffers.max(2)) + 1);
        let writes = Writes {
            recent: Recent::default(),
            in_flight: Recent::default(),
            replay: ReplayBuffer::new(unflushed_max),
        };
        RocksIndex {
            folder: folder.to_owned(),
            options: options.clone(),
            db: RwLock::new(db),
            corruption: None,
            is_deferred: AtomicBool::new(false),
            is_read_only: AtomicBool::new(false),
            is_replacement: false,
            writer: Mutex::new(()),
            writes: Mutex::new(writes),
        }
    }

    fn db(&self) -> io::Result<OpenDb<'_>> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        match (db.is_some(), &self.corruption) {
            (true, _) => Ok(OpenDb(db)),
            (false, Some(corruption)) => Err(io::Error::new(io::ErrorKind::InvalidData, corruption.clone())),
            (false, None) => Err(io::Error::other("failed to reopen the index; restart the node")),
        }
    }

    fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writer(&self) -> Writer<'_> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the recent changes to RocksDB before a scan. While the disk is full it takes none: then they are returned, to be laid over its rows.
    fn unwritten(&self, writer: &Writer<'_>) -> io::Result<Recent> {
        match self.write_recent(writer) {
            Ok(()) => Ok(Recent::default()),
            Err(error) if is_disk_full(&error) => Ok(self.writes().recent.clone()),
            Err(error) => Err(error),
        }
    }

    /// Writes the recent changes to RocksDB, while others continue to read and to add changes. If that fails they are kept, so that reads
    /// still see them.
    fn write_recent(&self, writer: &Writer<'_>) -> io::Result<()> {
        let mut writes = self.writes();
        if writes.recent.is_empty() {
            return Ok(());
        }
        self.make_writable(writer)?;
        if writes.recent.is_large() {
            // Finds out whether RocksDB still rejects writes, without encoding megabytes for each attempt.
            write_without_log(&*self.db()?, WriteBatch::default())?;
        }
        writes.in_flight = mem::take(&mut writes.recent);
        let changes = writes.in_flight.clone();
        drop(writes);
        let batch = changes.batch();
        drop(changes);
        let encoded = batch.data().to_vec();
        let written = self.db().and_then(|db| write_without_log(&db, batch));
        let mut writes = self.writes();
        let mut changes = mem::take(&mut writes.in_flight);
        if written.is_ok() {
            writes.replay.push(encoded);
        } else {
            changes.extend(&writes.recent);
            mem::swap(&mut writes.recent, &mut changes);
        }
        // The changes are freed without the lock.
        drop(writes);
        written
    }

    fn flush_once(&self) -> io::Result<()> {
        let written = {
            let writer = self.writer();
            self.make_writable(&writer)?;
            self.write_recent(&writer)?;
            self.writes().replay.written()
        };
        let mut waiting = FlushOptions::default();
        waiting.set_wait(true);
        let flushed = self.db()?.flush_opt(&waiting);
        flushed.map_err(io_error("flush the index"))?;
        self.writes().replay.forget(written);
        Ok(())
    }

    /// Reopens RocksDB, and repeats the writes that it had only in memory. Returns `false`, and changes nothing, while the disk has no
    /// space for them or a view is in use.
    fn reopen(&self) -> io::Result<bool> {
        let needed = self.writes().replay.bytes();
        if !replay::has_space(&self.folder, needed)? {
            return Ok(false);
        }
        let (_writer, writes) = (self.writer(), self.writes());
        let mut db = self.db.write().unwrap_or_else(PoisonError::into_inner);
        if db.as_mut().and_then(Arc::get_mut).is_none() {
            return Ok(false);
        }
        // It holds the lock of the folder.
        *db = None;
        let reopened = open_db(&self.folder, &self.options)?;
        write_without_log(&reopened, writes.replay.batch())?;
        *db = Some(reopened);
        Ok(true)
    }
}

fn open_db(folder: &Path, options: &Options) -> io::Result<Arc<DB>> {
    let opening = format!("open the index in {}", folder.display());
    let mut native = options.native();
    native.create_if_missing(!has_index(folder)?);
    let db = DB::open(&native, folder).map_err(io_error(&opening))?;
    Ok(Arc::new(db))
}

fn write_without_log(db: &DB, batch: WriteBatch) -> io::Result<()> {
    let mut lazily = WriteOptions::default();
    lazily.disable_wal(true);
    db.write_opt(batch, &lazily).map_err(io_error("write to the index"))
}

/// RocksDB flushes its memtables when it is closed.
impl Drop for RocksIndex {
    fn drop(&mut self) {
        if self.is_replacement {
            *self.db.get_mut().unwrap_or_else(PoisonError::into_inner) = None;
            if let Err(error) = replacement::remove(&self.folder) {
                tracing::warn!(%error, "failed to delete an incomplete index");
            }
        } else if let Err(error) = self.write_recent(&self.writer()) {
            tracing::warn!(%error, "failed to flush the index at shutdown; the next start replays the missing rows from the journal");
        }
    }
}

impl Index for RocksIndex {
    fn write(&self, batch: Batch) -> io::Result<()> {
        let mut writes = self.writes();
        if writes.recent.is_exhausted() {
            drop(writes);
            self.write_recent(&self.writer())?;
            writes = self.writes();
        }
        batch.changes.into_iter().for_each(|change| writes.recent.add(change));
        // During a write to RocksDB, changes gather for the next one. If it stalls, so does this.
        if !writes.recent.is_due() || !writes.in_flight.is_empty() && !writes.recent.is_large() {
            return Ok(());
        }
        drop(writes);
        match self.write_recent(&self.writer()) {
            // The changes stay in memory until there is space.
            Err(error) if is_disk_full(&error) => Ok(()),
            result => result,
        }
    }

    fn is_full(&self) -> bool {
        self.writes().recent.is_full()
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let writes = self.writes();
        if let Some(row) = writes.recent.get(key).or_else(|| writes.in_flight.get(key)) {
            return Ok(row);
        }
        drop(writes);
        let db = self.db()?;
        let found = cached_first("read the index", |options| db.get_pinned_opt(key, &options))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        if from >= to {
            return Ok(Vec::new());
        }
        let writes = self.writes();
        let is_written = !writes.recent.touches(from, to) && !writes.in_flight.touches(from, to);
        drop(writes);
        if is_written {
            let db = self.db()?;
            return scan(|options| db.raw_iterator_opt(options), from, to, limit);
        }
        let writer = self.writer();
        let unwritten = self.unwritten(&writer)?;
        let db = self.db()?;
        let snapshot = db.snapshot();
        drop(writer);
        unwritten.laid_over(from, to, limit, |from, to, limit| {
            scan(|options| snapshot.raw_iterator_opt(options), from, to, limit)
        })
    }

    fn scan_stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        if from >= to {
            return Ok(Vec::new());
        }
        let db = self.db()?;
        let uncached = |mut options: ReadOptions| {
            options.fill_cache(false);
            db.raw_iterator_opt(options)
        };
        scan(uncached, from, to, limit)
    }

    fn verify_files(&self) -> io::Result<()> {
        let db = Arc::clone(&*self.db()?);
        // A read-only instance deletes no files.
        if self.is_read_only.load(Ordering::Relaxed) {
            return files::verify(&self.folder);
        }
        db.disable_file_deletions().map_err(io_error("verify the index"))?;
        // The first attempt may have read the manifest during a write.
        let verified = files::verify(&self.folder).or_else(|_| files::verify(&self.folder));
        db.enable_file_deletions().map_err(io_error("verify the index"))?;
        verified
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        let writer = self.writer();
        self.make_writable(&writer)?;
        let unwritten = self.unwritten(&writer)?;
        Ok(Box::new(SnapshotView::new(Arc::clone(&*self.db()?), unwritten)))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        if from >= to {
            return Ok(None);
        }
        let writer = self.writer();
        let unwritten = self.unwritten(&writer)?;
        let db = self.db()?;
        let snapshot = db.snapshot();
        drop(writer);
        let mut stored = None;
        for (from, to) in unwritten.uncovered(from, to).into_iter().rev() {
            stored = cached_first("scan the index", |options| {
                let mut iterator = snapshot.raw_iterator_opt(within(options, from, to));
                iterator.seek_to_last();
                while iterator.key().is_some_and(|key| unwritten.get(key).is_some()) {
                    iterator.prev();
                }
                iterator.status().map(|()| iterator.item().map(owned))
            })?;
            if stored.is_some() {
                break;
            }
        }
        Ok(stored.max(unwritten.last(from, to)))
    }

    fn flush(&self) -> io::Result<()> {
        match self.flush_once() {
            Err(error) if error.kind() == io::ErrorKind::QuotaExceeded && self.reopen()? => {
                tracing::info!("reopened the index after its disk quota was exhausted");
                self.flush_once()
            }
            flushed => flushed,
        }
    }

    fn compact(&self, ranges: &[Range<Bytes>]) -> io::Result<bool> {
        // A view that is created later cannot see the rows that are deleted by now.
        if Arc::strong_count(&*self.db()?) > 1 {
            return Ok(false);
        }
        self.flush()?;
        let db = Arc::clone(&*self.db()?);
        erase::compact(&db, ranges)?;
        // Fails if the compaction has stopped RocksDB.
        self.flush().map(|()| true)
    }

    fn rewrite_metadata(&self) -> io::Result<bool> {
        // Leaves little to flush while other calls wait.
        self.flush()?;
        if !self.reopen()? {
            return Ok(false);
        }
        erase::remove_old_logs(&self.folder).map(|()| true)
    }

    fn begin_replacement(&self) -> io::Result<Arc<dyn Index>> {
        let folder = replacement::begin(&self.folder)?;
        let mut index = Self::open(&folder, &self.options)?;
        index.is_replacement = true;
        Ok(Arc::new(index))
    }

    fn complete_replacement(&self, keep_in: &str) -> io::Result<()> {
        self.flush()?;
        if let Some(db) = self.db.write().unwrap_or_else(PoisonError::into_inner).take() {
            // A view may keep it open, and a compaction must not change its files while they move.
            db.cancel_all_background_work(true);
        }
        replacement::complete(&self.folder, keep_in)
    }

    fn approximate_bytes(&self) -> u64 {
        let Ok(db) = self.db() else { return 0 };
        let properties = [properties::CUR_SIZE_ALL_MEM_TABLES, properties::LIVE_SST_FILES_SIZE];
        // An unavailable property counts as 0, because this is only for metrics.
        properties
            .into_iter()
            .filter_map(|name| db.property_int_value(name).ok().flatten())
            .sum()
    }
}

fn owned((key, value): (&[u8], &[u8])) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
}

/// Converts errors of RocksDB to a standard kind, and adds the failed operation.
fn io_error(doing: &str) -> impl Fn(rocksdb::Error) -> io::Error {
    move |error| {
        let text = error.as_ref();
        if error.kind() == ErrorKind::IOError && is_failed_read(text) {
            return media_error(format!("cannot {doing}: the disk failed to read it ({text})"));
        }
        let (kind, why) = classify(&error.kind(), text);
        io::Error::new(kind, format!("cannot {doing}: {why} ({text})"))
    }
}

/// Whether the text of an I/O error is that of `EIO` or `EBADMSG` in a read, in any C library. A failed write says nothing about the files.
fn is_failed_read(text: &str) -> bool {
    let has_any = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    has_any(&[
        "While pread",
        "While reading",
        "for random read",
        "for sequentially read",
    ]) && has_any(&["Input/output error", "I/O error", "Bad message"])
}

/// The standard kind of an error of RocksDB, and its cause. RocksDB reports `errno` only as text.
fn classify(kind: &ErrorKind, text: &str) -> (io::ErrorKind, &'static str) {
    match kind {
        ErrorKind::Corruption => (io::ErrorKind::InvalidData, "its files are corrupt"),
        ErrorKind::IOError if text.contains("No such file") => {
            (io::ErrorKind::InvalidData, "one of its files is missing")
        }
        ErrorKind::IOError if text.contains("No space left") => (io::ErrorKind::StorageFull, "the disk is full"),
        // The C libraries differ in the beginning of the text.
        ErrorKind::IOError if text.contains("uota exceeded") => {
            (io::ErrorKind::QuotaExceeded, "the disk quota is exhausted")
        }
        ErrorKind::IOError if text.contains("lock") && text.contains("LOCK") => {
            (io::ErrorKind::ResourceBusy, "it is locked by another process")
        }
        _ => (io::ErrorKind::Other, "RocksDB error"),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
