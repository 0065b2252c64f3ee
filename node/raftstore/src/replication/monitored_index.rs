//! Detection of index corruption: whichever operation meets it, the node records it.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use storage::disk::Fut;
use storage::error::{READ_ATTEMPTS, is_media_error};
use storage::index::{Batch, Index, Page, View};
use tokio::sync::Notify;

use crate::replication::damage::Damage;

/// What is known about corruption of the index. Takes no lock, because the index is used under others.
#[derive(Default)]
pub(crate) struct IndexHealth {
    /// This process has found corruption.
    is_found: AtomicBool,
    /// An earlier process has, and no scrub has verified the index since.
    is_inherited: AtomicBool,
    changed: Notify,
}

impl IndexHealth {
    /// For a salvage, which expects corruption, and reports what it costs instead of logging it.
    pub(crate) fn expecting_corruption() -> Self {
        Self {
            is_found: AtomicBool::new(true),
            ..Self::default()
        }
    }

    pub(crate) fn is_found(&self) -> bool {
        self.is_found.load(Ordering::Acquire)
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_found() || self.is_inherited.load(Ordering::Acquire)
    }

    pub(crate) fn set_inherited(&self, is_inherited: bool) {
        self.is_inherited.store(is_inherited, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Records an error that indicates corruption.
    pub(crate) fn observe<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            if Damage::of(error) == Some(Damage::Index) && !self.is_found.swap(true, Ordering::AcqRel) {
                tracing::error!(event = "data_damaged", %error, "index corruption detected; check the disk");
                self.changed.notify_waiters();
            }
        })
    }

    /// Performs a read, and repeats it after a media error. One that persists is corruption.
    fn read<T>(&self, read: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut attempts = 1;
        loop {
            match read() {
                Err(error) if is_media_error(&error) && attempts < READ_ATTEMPTS => attempts += 1,
                Err(error) if is_media_error(&error) => {
                    return self.observe(Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string())));
                }
                result => return self.observe(result),
            }
        }
    }

    pub(crate) async fn wait_until_corrupt(&self) {
        loop {
            let changed = self.changed.notified();
            if self.is_corrupt() {
                return;
            }
            changed.await;
        }
    }
}

/// An index or a view whose errors are observed.
pub(crate) struct Monitored<T> {
    pub(crate) inner: T,
    pub(crate) health: Arc<IndexHealth>,
}

impl View for Monitored<Box<dyn View>> {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.health.read(|| self.inner.scan(from, to, limit))
    }
}

impl Monitored<Arc<dyn Index>> {
    /// Observes the result of a change. It fails if a compaction could not read a file, and a change cannot be repeated, so the files are
    /// read instead.
    fn changed<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.as_ref().is_err_and(is_media_error) {
            self.verify_files()?;
        }
        self.health.observe(result)
    }
}

impl Index for Monitored<Arc<dyn Index>> {
    fn write(&self, batch: Batch) -> io::Result<()> {
        self.changed(self.inner.write(batch))
    }

    fn is_full(&self) -> bool {
        self.inner.is_full()
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.health.read(|| self.inner.get(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.health.read(|| self.inner.scan(from, to, limit))
    }

    fn scan_stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.health.read(|| self.inner.scan_stored(from, to, limit))
    }

    fn verify_files(&self) -> io::Result<()> {
        self.health.read(|| self.inner.verify_files())
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        let (inner, health) = (self.health.observe(self.inner.view())?, self.health.clone());
        Ok(Box::new(Monitored { inner, health }))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        self.health.read(|| self.inner.last(from, to))
    }

    fn flush(&self) -> io::Result<()> {
        self.changed(self.inner.flush())
    }

    fn flush_async(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async { self.changed(self.inner.flush_async().await) })
    }

    fn compact(&self, ranges: &[Range<Bytes>]) -> io::Result<bool> {
        self.changed(self.inner.compact(ranges))
    }

    fn rewrite_metadata(&self) -> io::Result<bool> {
        self.changed(self.inner.rewrite_metadata())
    }

    fn approximate_bytes(&self) -> u64 {
        self.inner.approximate_bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use storage::error::media_error;

    use super::*;

    #[test]
    fn a_media_error_is_corruption_only_if_it_persists() {
        for (failures, is_corrupt) in [(1, false), (READ_ATTEMPTS - 1, false), (READ_ATTEMPTS, true)] {
            let (health, reads) = (IndexHealth::default(), Cell::new(0));
            let read = health.read(|| match reads.replace(reads.get() + 1) < failures {
                true => Err(media_error("bad sector")),
                false => Ok(()),
            });
            assert_eq!(
                (read.is_err(), health.is_corrupt()),
                (is_corrupt, is_corrupt),
                "{failures}"
            );
        }
    }
}
