//! Removal of deleted rows from RocksDB's files.
//!
//! Tables keep a deleted row until it is compacted. The manifest keeps the first and last key of every table that has
//! existed since RocksDB was opened, and the info log may quote keys. There is no write-ahead log.

use std::{fs, io, ops::Range, path::Path};

use bytes::Bytes;
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, LiveFile};

use super::io_error;

/// Rewrites the tables that overlap these ascending ranges.
pub(crate) fn compact(db: &DB, ranges: &[Range<Bytes>]) -> io::Result<()> {
    let list_tables = || db.live_files().map_err(io_error("compact the index"));
    let before = list_tables()?;
    let mut options = CompactOptions::default();
    // A table may have reached the last level with its tombstones.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    options.set_exclusive_manual_compaction(false);
    // Neighbouring ranges are compacted together, unless that would include another table.
    let are_neighbours = |one: &Range<Bytes>, next: &Range<Bytes>| {
        let mut tables = before.iter().map(bounds);
        !tables.any(|(first, last)| one.end <= first && next.start > last)
    };
    for run in ranges.chunk_by(are_neighbours) {
        db.compact_range_opt(Some(&run[0].start), Some(&run[run.len() - 1].end), &options);
    }
    // The bindings discard the result of a compaction.
    let is_left = |table: &LiveFile| {
        let mut keys = <[_; 2]>::from(bounds(table)).into_iter();
        let is_affected = keys.any(|key| ranges.iter().any(|range| range.start < key && range.end > key));
        is_affected && before.iter().any(|old| old.name == table.name)
    };
    match list_tables()?.into_iter().find(is_left) {
        Some(table) => Err(io::Error::other(format!(
            "the index table {} was not compacted",
            table.name
        ))),
        None => Ok(()),
    }
}

/// The first and the last key of a table.
fn bounds(table: &LiveFile) -> (&[u8], &[u8]) {
    (
        table.start_key.as_deref().unwrap_or_default(),
        table.end_key.as_deref().unwrap_or_default(),
    )
}

/// Removes the info logs of earlier instances, and makes all removals in the directory durable.
#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
pub(crate) fn remove_old_logs(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("LOG.old") {
            fs::remove_file(entry.path())?;
        }
    }
    fs::File::open(folder)?.sync_all()
}
