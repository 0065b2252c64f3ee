//! Replay buffer: the batches that RocksDB may hold only in memory.
//!
//! RocksDB treats an exhausted quota as a fatal I/O error, and accepts writes again only after it was reopened. That loses its memtables,
//! since it has no write-ahead log. Repeating a suffix of all batches atomically restores the rows, whichever of them were durable.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use rocksdb::WriteBatch;
use storage::error::is_disk_full;

/// An encoded batch begins with a sequence number of 8 bytes and a little-endian count of 4 bytes. Its changes follow.
const COUNT_AT: usize = 8;
const HEADER_BYTES: usize = 12;

/// Space that opening RocksDB may need: for its manifest, options and log.
const OPEN_BYTES: u64 = 2 << 20;

/// The newest batches since the last flush, encoded.
pub(crate) struct ReplayBuffer {
    batches: VecDeque<Vec<u8>>,
    bytes: usize,
    /// More bytes than the memtables can hold. Older batches were flushed in the background.
    unflushed_max: usize,
    /// How many batches were ever added.
    written: u64,
}

impl ReplayBuffer {
    pub(crate) fn new(unflushed_max: usize) -> Self {
        Self {
            batches: VecDeque::new(),
            bytes: 0,
            unflushed_max,
            written: 0,
        }
    }

    /// Adds a batch that RocksDB has taken.
    pub(crate) fn push(&mut self, encoded: Vec<u8>) {
        self.written += 1;
        self.bytes += encoded.len();
        self.batches.push_back(encoded);
        while self.bytes - self.batches[0].len() > self.unflushed_max {
            self.pop();
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.batches.pop_front().map_or(0, |batch| batch.len());
    }

    /// How many batches were ever added.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Forgets the first `flushed` batches that were ever added.
    pub(crate) fn forget(&mut self, flushed: u64) {
        while self.batches.len() as u64 > self.written - flushed {
            self.pop();
        }
        self.batches.shrink_to_fit();
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// All batches as one.
    pub(crate) fn batch(&self) -> WriteBatch {
        let mut encoded = vec![0; HEADER_BYTES];
        let mut count = 0;
        for batch in &self.batches {
            count += u32::from_le_bytes(batch[COUNT_AT..HEADER_BYTES].try_into().expect("four bytes"));
            encoded.extend_from_slice(&batch[HEADER_BYTES..]);
        }
        encoded[COUNT_AT..HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
        WriteBatch::from_data(&encoded)
    }
}

/// Whether RocksDB can be reopened in a folder, and flush so many bytes. Only a write can tell: the free space doesn't reflect quotas.
#[expect(clippy::disallowed_methods, reason = "RocksDB uses the files of this machine")]
pub(crate) fn has_space(folder: &Path, bytes: u64) -> io::Result<bool> {
    let path = folder.join("space-probe");
    let written = fs::File::create(&path).and_then(|mut file| {
        // A file without a name takes no space after a crash.
        fs::remove_file(&path)?;
        io::copy(&mut io::repeat(0xA5).take(bytes + OPEN_BYTES), &mut file)?;
        file.sync_data()
    });
    match written {
        Ok(()) => Ok(true),
        Err(error) if is_disk_full(&error) => Ok(false),
        Err(error) => Err(error),
    }
}
