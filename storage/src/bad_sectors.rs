//! A cold store on a failing disk, for a tool that saves what it can.
//!
//! A drive may take many seconds to fail a read, and thousands of streams share an object. So each bad block is tried
//! only a few times, and reads as zeros from then on. That fails the checksums of just the streams with bytes in it.

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::{Bytes, BytesMut};

use crate::{
    cold::ColdStore,
    disk::Fut,
    error::{ColdError, READ_ATTEMPTS},
};

/// A page of the kernel's cache, which is read as a whole.
const BLOCK: u64 = 4096;

/// A local store whose unreadable blocks read as zeros. Nothing can be written to it.
pub struct SkippingBadSectors {
    store: Arc<dyn ColdStore>,
    /// Keys and numbers of the blocks that are given up.
    bad: Mutex<BTreeSet<(String, u64)>>,
}

impl SkippingBadSectors {
    /// Reads from `store`.
    pub fn new(store: Arc<dyn ColdStore>) -> Self {
        let bad = Mutex::default();
        Self { store, bad }
    }

    fn bad(&self) -> MutexGuard<'_, BTreeSet<(String, u64)>> {
        self.bad.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_bad(&self, key: &str, blocks: Range<u64>) -> bool {
        let blocks = (key.to_owned(), blocks.start)..(key.to_owned(), blocks.end);
        self.bad().range(blocks).next().is_some()
    }

    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, ColdError> {
        let blocks = range.start / BLOCK..range.end.max(range.start).div_ceil(BLOCK);
        if !self.has_bad(key, blocks.clone()) {
            match self.store.get_range(key, range.clone()).await {
                Err(ColdError::Io(_)) => {}
                read => return read,
            }
        }
        let mut bytes = BytesMut::new();
        for block in blocks {
            let part = range.start.max(block * BLOCK)..range.end.min((block + 1) * BLOCK);
            let len = (part.end - part.start) as usize;
            let read = self.read_in_block(key, block, part).await?;
            let read = read.unwrap_or_else(|| vec![0; len].into());
            bytes.extend_from_slice(&read);
            if read.len() < len {
                break;
            }
        }
        Ok(bytes.freeze())
    }

    /// `None`: the block is bad.
    async fn read_in_block(&self, key: &str, block: u64, part: Range<u64>) -> Result<Option<Bytes>, ColdError> {
        if self.has_bad(key, block..block + 1) {
            return Ok(None);
        }
        // Bad sectors come in runs, so the error of a neighbour is unlikely to be transient.
        let follows_bad = self.has_bad(key, block.saturating_sub(1)..block);
        for attempt in 1.. {
            match self.store.get_range(key, part.clone()).await {
                Err(ColdError::Io(_)) if follows_bad => break,
                Err(ColdError::Io(error)) if attempt == READ_ATTEMPTS => {
                    tracing::error!(key, offset = block * BLOCK, %error, "a block of an object is unreadable");
                    break;
                }
                Err(ColdError::Io(_)) => {}
                read => return read.map(Some),
            }
        }
        self.bad().insert((key.to_owned(), block));
        Ok(None)
    }
}

fn read_only<'a>() -> Fut<'a, Result<(), ColdError>> {
    Box::pin(async { Err(io::Error::from(io::ErrorKind::ReadOnlyFilesystem).into()) })
}

impl ColdStore for SkippingBadSectors {
    fn put_if_absent(&self, _: &str, _: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        read_only()
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        let key = key.to_owned();
        Box::pin(async move { self.read(&key, range).await })
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        self.store.list(prefix, after, limit)
    }

    fn delete(&self, _: &str) -> Fut<'_, Result<(), ColdError>> {
        read_only()
    }
}
