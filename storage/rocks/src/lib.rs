//! Index on RocksDB.
//!
//! - The write-ahead log of RocksDB is disabled: after a crash, the journal replays what wasn't flushed.
//! - There is one column family, so memtables reach the disk in the order of the writes, and a crash leaves an exact prefix of them.
//!   (Another one would cost memory and 70 ms at its creation; `atomic_flush` would keep the prefix.)
//! - The settings keep an idle index small, because it holds positions and not the data of streams.

mod recent;

use std::{
    io,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBRawIterator, ErrorKind, FlushOptions, LogLevel, ReadOptions, Snapshot, WriteBatch,
    WriteOptions, properties,
};
use storage::index::{Batch, Change, Index, Page, View};

use self::recent::Recent;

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

        let mut native = rocksdb::Options::default();
        native.create_if_missing(true);
        native.set_block_based_table_factory(&table);
        native.set_atomic_flush(true);
        native.set_write_buffer_size(self.write_buffer_bytes);
        native.set_max_write_buffer_number(self.write_buffers.max(2).into());
        native.set_max_open_files(self.open_files.max(16).into());
        native.set_max_background_jobs(self.background_threads.max(1).into());
        native.set_max_file_opening_threads(1);
        native.set_target_file_size_base(16 << 20);
        native.set_max_bytes_for_level_base(64 << 20);
        // Written back continuously, so that the sync at the end of a file doesn't delay those of the journal.
        native.set_bytes_per_sync(1 << 20);
        native.set_skip_stats_update_on_db_open(true);
        native.set_stats_dump_period_sec(0);
        native.set_stats_persist_period_sec(0);
        native.set_log_level(LogLevel::Warn);
        native.set_keep_log_file_num(2);
        native.set_max_log_file_size(1 << 20);
        native.set_max_manifest_file_size(4 << 20);
        native
    }
}

/// An [`Index`] in a folder of this machine.
pub struct RocksIndex {
    db: DB,
    /// Writes that `db` doesn't have yet. They are written to it before each scan.
    recent: Mutex<Recent>,
}

impl RocksIndex {
    /// Opens the index in a folder, which is created if it doesn't exist. Only one process can open it.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] if another process has it open, [`io::ErrorKind::InvalidData`] if its files are damaged, else
    /// those of the disk. A damaged index must not be deleted: the journal has the log only since the last purge, and earlier state
    /// is only here.
    pub fn open(folder: &Path, options: &Options) -> io::Result<RocksIndex> {
        let opening = format!("open the index in {}", folder.display());
        let db = DB::open(&options.native(), folder).map_err(io_error(&opening))?;
        let recent = Mutex::default();
        Ok(RocksIndex { db, recent })
    }

    /// Writes the recent changes to RocksDB before a scan. While the disk is full it takes none: then they are returned, to be laid over its rows.
    fn unwritten(&self, recent: &mut Recent) -> io::Result<Recent> {
        match self.write_recent(recent) {
            Ok(()) => Ok(Recent::default()),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(recent.clone()),
            Err(error) => Err(error),
        }
    }

    /// An iterator over a range, and the changes that it lacks.
    fn iterate(&self, range: ReadOptions) -> io::Result<(DBRawIterator<'_>, Recent)> {
        let mut recent = self.recent();
        let unwritten = self.unwritten(&mut recent)?;
        Ok((self.db.raw_iterator_opt(range), unwritten))
    }

    /// Writes a batch that removes a range, after the earlier changes.
    fn write_with_ranges(&self, recent: &mut Recent, changes: &[Change]) -> io::Result<()> {
        self.write_recent(recent)?;
        let mut native = WriteBatch::default();
        for change in changes {
            match change {
                Change::Put(key, value) => native.put(key, value),
                Change::Delete(key) => native.delete(key),
                Change::DeleteRange(from, to) if from < to => native.delete_range(from, to),
                // RocksDB would refuse the whole batch because of an empty range.
                Change::DeleteRange(..) => {}
            }
        }
        self.write_now(native)
    }

    /// The recent changes with such a batch, each range as single rows; `None` if they are too many to wait in memory.
    fn with_single_rows(&self, mut recent: Recent, changes: Vec<Change>) -> io::Result<Option<Recent>> {
        for change in changes {
            let Change::DeleteRange(from, to) = &change else {
                recent.add(change);
                continue;
            };
            recent.remove_within(from, to);
            let Some(range) = within(from, to) else { continue };
            let mut rows = self.db.raw_iterator_opt(range);
            rows.seek_to_first();
            while let Some(key) = rows.key().filter(|_| recent.has_room_on_full_disk()) {
                recent.add(Change::Delete(Bytes::copy_from_slice(key)));
                rows.next();
            }
            rows.status().map_err(io_error("scan the index"))?;
        }
        Ok(recent.has_room_on_full_disk().then_some(recent))
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the recent changes to RocksDB. If that fails they are kept, so that reads still see them.
    fn write_recent(&self, recent: &mut Recent) -> io::Result<()> {
        if recent.is_empty() {
            return Ok(());
        }
        let mut native = WriteBatch::default();
        for (key, value) in recent.rows() {
            match value {
                Some(value) => native.put(key, value),
                None => native.delete(key),
            }
        }
        self.write_now(native)?;
        recent.clear();
        Ok(())
    }

    fn write_now(&self, batch: WriteBatch) -> io::Result<()> {
        let mut lazily = WriteOptions::default();
        lazily.disable_wal(true);
        self.db
            .write_opt(batch, &lazily)
            .map_err(io_error("write to the index"))
    }
}

/// RocksDB flushes its memtables when it is closed.
impl Drop for RocksIndex {
    fn drop(&mut self) {
        if let Err(error) = self.write_recent(&mut self.recent()) {
            tracing::warn!(%error, "cannot write the last rows of the index: the next start replays them from the journal");
        }
    }
}

/// A consistent snapshot of all rows: those of RocksDB, and the changes that it has not taken.
struct SnapshotView<'a>(Snapshot<'a>, Recent);

impl View for SnapshotView<'_> {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let Some(range) = within(from, to) else {
            return Ok(Vec::new());
        };
        self.1
            .laid_over(from, to, limit, |limit| page(self.0.raw_iterator_opt(range), limit))
    }
}

/// The bounds of an iterator; `None` if the range is empty.
fn within(from: &[u8], to: &[u8]) -> Option<ReadOptions> {
    let mut bounds = ReadOptions::default();
    bounds.set_iterate_lower_bound(from);
    bounds.set_iterate_upper_bound(to);
    (from < to).then_some(bounds)
}

/// The first `limit` pairs of an iterator.
fn page(mut iterator: DBRawIterator<'_>, limit: usize) -> io::Result<Page> {
    if limit == 0 {
        return Ok(Vec::new());
    }
    // One allocation for all pairs, with the end of each key and each value.
    let (mut page, mut ends) = (Vec::new(), Vec::new());
    iterator.seek_to_first();
    while let Some((key, value)) = iterator.item() {
        page.extend_from_slice(key);
        let key_end = page.len();
        page.extend_from_slice(value);
        ends.push((key_end, page.len()));
        if ends.len() == limit {
            break;
        }
        iterator.next();
    }
    // After an error an iterator looks like one at its end.
    iterator.status().map_err(io_error("scan the index"))?;
    let (page, mut at) = (Bytes::from(page), 0);
    let row = |(key_end, end)| {
        let start = std::mem::replace(&mut at, end);
        (page.slice(start..key_end), page.slice(key_end..end))
    };
    Ok(ends.into_iter().map(row).collect())
}

impl Index for RocksIndex {
    fn write(&self, batch: Batch) -> io::Result<()> {
        let mut recent = self.recent();
        let Err(changes) = recent.take(batch.changes) else {
            if !recent.is_full() {
                return Ok(());
            }
            return match self.write_recent(&mut recent) {
                // RocksDB continues when there is space. Until then the changes stay in memory.
                Err(error) if error.kind() == io::ErrorKind::StorageFull && recent.has_room_on_full_disk() => Ok(()),
                result => result,
            };
        };
        match self.write_with_ranges(&mut recent, &changes) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                *recent = self.with_single_rows(recent.clone(), changes)?.ok_or(error)?;
                Ok(())
            }
            result => result,
        }
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        if let Some(row) = self.recent().get(key) {
            return Ok(row);
        }
        let found = self.db.get_pinned(key).map_err(io_error("read the index"))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let Some(range) = within(from, to) else {
            return Ok(Vec::new());
        };
        let (iterator, unwritten) = self.iterate(range)?;
        unwritten.laid_over(from, to, limit, |limit| page(iterator, limit))
    }

    fn view(&self) -> io::Result<Box<dyn View + '_>> {
        let mut recent = self.recent();
        let unwritten = self.unwritten(&mut recent)?;
        Ok(Box::new(SnapshotView(self.db.snapshot(), unwritten)))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        let Some(range) = within(from, to) else { return Ok(None) };
        let (mut iterator, unwritten) = self.iterate(range)?;
        iterator.seek_to_last();
        while iterator.key().is_some_and(|key| unwritten.get(key).is_some()) {
            iterator.prev();
        }
        let row = iterator.item().map(owned);
        iterator.status().map_err(io_error("scan the index"))?;
        Ok(row.max(unwritten.last(from, to)))
    }

    fn flush(&self) -> io::Result<()> {
        self.write_recent(&mut self.recent())?;
        let mut waiting = FlushOptions::default();
        waiting.set_wait(true);
        self.db.flush_opt(&waiting).map_err(io_error("flush the index"))
    }

    fn approximate_bytes(&self) -> u64 {
        let properties = [properties::CUR_SIZE_ALL_MEM_TABLES, properties::LIVE_SST_FILES_SIZE];
        // An unavailable property counts as 0, because this is only for metrics.
        properties
            .into_iter()
            .filter_map(|name| self.db.property_int_value(name).ok().flatten())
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
        let (kind, why) = match error.kind() {
            ErrorKind::Corruption => (io::ErrorKind::InvalidData, "its files are damaged"),
            ErrorKind::IOError if text.contains("No space left") => (io::ErrorKind::StorageFull, "the disk is full"),
            ErrorKind::IOError if text.contains("lock") && text.contains("LOCK") => {
                (io::ErrorKind::ResourceBusy, "another process has it open")
            }
            _ => (io::ErrorKind::Other, "RocksDB refused"),
        };
        io::Error::new(kind, format!("could not {doing}: {why} ({text})"))
    }
}
