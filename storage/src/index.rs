//! Index interface: ordered key-value pairs.
//!
//! A batch is written atomically and visible at once. Durability is **lazy**: a crash leaves an exact prefix of the written batches,
//! at least up to the last [`Index::flush`]. Calls are synchronous, and usually served from memory. A read that needs the disk must let
//! the other tasks of its thread continue. `flush` always waits for the disk, so callers don't use it before an acknowledgement.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;

use crate::disk::Fut;

/// One change of a [`Batch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Stores a value under a key.
    Put(Bytes, Bytes),
    /// Removes a key, if it exists.
    Delete(Bytes),
    /// Removes all keys in `from..to`; none if `from` is not before `to`.
    DeleteRange(Bytes, Bytes),
}

/// Changes that are applied atomically, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// The changes, first to last.
    pub changes: Vec<Change>,
}

impl Batch {
    /// Stores a value under a key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push(Change::Put(key.into(), value.into()));
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.changes.push(Change::Delete(key.into()));
    }

    /// Removes all keys in `from..to`; none if `from` is not before `to`.
    pub fn delete_range(&mut self, from: impl Into<Bytes>, to: impl Into<Bytes>) {
        self.changes.push(Change::DeleteRange(from.into(), to.into()));
    }

    /// Whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// Pairs of keys and values, in ascending order.
pub type Page = Vec<(Bytes, Bytes)>;

/// A consistent snapshot of all rows, for long scans during writes.
pub trait View: Send + Sync {
    /// See [`Index::scan`].
    ///
    /// # Errors
    /// Those of [`Index::get`].
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page>;
}

/// Ordered key-values with lazy durability.
pub trait Index: Send + Sync + 'static {
    /// Applies a batch atomically. It is visible to every later call, and durable at some later time, in order. On a full disk, batches
    /// of any size are buffered in memory until some time after [`Index::is_full`] has become true.
    ///
    /// # Errors
    /// Those of the disk. The batch is then applied completely or not at all.
    fn write(&self, batch: Batch) -> io::Result<()>;

    /// Whether the disk is full and so much is buffered in memory that writers must wait until a flush succeeds.
    fn is_full(&self) -> bool {
        false
    }

    /// The value of a key.
    ///
    /// # Errors
    /// Those of the disk; [`io::ErrorKind::InvalidData`] if a page doesn't match its checksum.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// Up to `limit` pairs with keys in `from..to`, ascending; none if `from` is not before `to`.
    ///
    /// # Errors
    /// Those of [`Index::get`].
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page>;

    /// [`Index::scan`] for scrubs: it fills no cache, and may miss writes since the last flush.
    ///
    /// # Errors
    /// Those of [`Index::get`].
    fn scan_stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.scan(from, to, limit)
    }

    /// Verifies that the next process could open and read the files, whatever this one has cached. Blocks on the disk.
    ///
    /// # Errors
    /// Those of [`Index::get`].
    fn verify_files(&self) -> io::Result<()> {
        Ok(())
    }

    /// A snapshot of the current rows. Creating it is cheap, but rows that are replaced later stay on the disk until it is dropped.
    ///
    /// # Errors
    /// Those of [`Index::get`].
    fn view(&self) -> io::Result<Box<dyn View>>;

    /// The last pair with a key in `from..to`.
    ///
    /// # Errors
    /// Those of [`Index::get`].
    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>>;

    /// Makes every batch written before this call durable. Blocks on the disk.
    ///
    /// # Errors
    /// Those of the disk. The durable batches are still a prefix, at least as long as before.
    fn flush(&self) -> io::Result<()>;

    /// [`Index::flush`] as a future, for simulations, where a disk takes time without blocking a thread. In production it blocks the
    /// thread that polls it.
    ///
    /// # Errors
    /// Those of [`Index::flush`].
    fn flush_async(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move { self.flush() })
    }

    /// Flushes, and removes the deleted and replaced rows of these ascending ranges from the files. Blocks on the disk.
    /// Returns `false` if a [`View`] prevents it. The default suits an index that keeps no such rows.
    ///
    /// # Errors
    /// Those of the disk.
    fn compact(&self, _ranges: &[Range<Bytes>]) -> io::Result<bool> {
        self.flush().map(|()| true)
    }

    /// Replaces the manifests and logs, which may quote keys that [`Index::compact`] has removed. Blocks all other
    /// calls briefly. Returns `false` if a [`View`] or a full disk prevents it.
    ///
    /// # Errors
    /// Those of the disk.
    fn rewrite_metadata(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Creates an empty index beside this one, which must not be written to from now on unless the replacement is given up. Blocks on
    /// the disk.
    ///
    /// # Errors
    /// Those of the disk; [`io::ErrorKind::Unsupported`] for an index that does not outlive its process.
    fn begin_replacement(&self) -> io::Result<Arc<dyn Index>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// On the result of [`Index::begin_replacement`]: makes it durable, and the index that the next process opens. A crash leaves the
    /// whole of one of the two. The former one is kept in `keep_in`, a path in the data directory. Neither may be used afterwards. Blocks
    /// on the disk.
    ///
    /// # Errors
    /// Those of the disk.
    fn complete_replacement(&self, _keep_in: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The approximate size in memory and on disk, in bytes, for metrics.
    fn approximate_bytes(&self) -> u64;
}
