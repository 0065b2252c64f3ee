//! Reads of RocksDB. One that misses its caches must not keep a thread of the runtime from other tasks while it waits for the disk.

use std::io;

use bytes::Bytes;
use rocksdb::{DBRawIterator, ErrorKind, ReadOptions, ReadTier};
use storage::index::Page;

use super::io_error;

/// Runs a read in memory only. If that does not suffice, it is repeated with the disk, beside the runtime.
pub(crate) fn cached_first<T>(doing: &str, read: impl Fn(ReadOptions) -> Result<T, rocksdb::Error>) -> io::Result<T> {
    let mut cached = ReadOptions::default();
    cached.set_read_tier(ReadTier::BlockCache);
    let result = match read(cached) {
        Err(error) if error.kind() == ErrorKind::Incomplete => net::rt::stand_aside(|| read(ReadOptions::default())),
        result => result,
    };
    result.map_err(io_error(doing))
}

/// Adds the bounds of an iterator.
pub(crate) fn within(mut options: ReadOptions, from: &[u8], to: &[u8]) -> ReadOptions {
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    options
}

/// The first `limit` pairs in `from..to` of the iterators that `open` returns.
pub(crate) fn scan<'a>(
    open: impl Fn(ReadOptions) -> DBRawIterator<'a>,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> io::Result<Page> {
    if limit == 0 {
        return Ok(Vec::new());
    }
    cached_first("scan the index", |options| page(open(within(options, from, to)), limit))
}

fn page(mut iterator: DBRawIterator<'_>, limit: usize) -> Result<Page, rocksdb::Error> {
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
    iterator.status()?;
    let (page, mut at) = (Bytes::from(page), 0);
    let row = |(key_end, end)| {
        let start = std::mem::replace(&mut at, end);
        (page.slice(start..key_end), page.slice(key_end..end))
    };
    Ok(ends.into_iter().map(row).collect())
}
