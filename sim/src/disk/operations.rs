//! Effects of disk operations on the content, with their latency and faults.

use std::{io, ops::Range, time::Duration};

use bytes::Bytes;
use net::rt::Instant;
use rand::RngExt;

use super::{
    State, TAIL_BYTES,
    fault::{FailSync, MisdirectedWrite},
    handle::{FileHandle, OperationKind},
    image::PAGE,
    loss,
    store::{Change, Pending, folder_of},
};
use crate::events::word_of;

/// How many operations queue at a disk with a limited rate.
const QUEUE: u32 = 32;

impl State {
    pub(super) fn sample_duration(&mut self, kind: OperationKind) -> Duration {
        let (range, bytes) = match kind {
            OperationKind::Read(bytes) => (self.timing.read.clone(), bytes),
            OperationKind::Write(bytes) => (self.timing.write.clone(), bytes),
            OperationKind::Name => (self.timing.name.clone(), 0),
            OperationKind::Sync => (self.timing.sync.clone(), 0),
        };
        let slow = self.faults.slow;
        let mut time = self.queue() + slow.by + self.timing.per_kib * u32::try_from(bytes / 1024).unwrap_or(u32::MAX);
        time += if range.is_empty() {
            range.start
        } else {
            self.rng.random_range(range)
        };
        if slow.stall_chance > 0.0 && self.rng.random_bool(slow.stall_chance) {
            self.events
                .record(0x57A1, format_args!("disk stalls for {:?}", slow.stall));
            time += slow.stall;
        }
        time
    }

    /// Whether the disk hangs from this operation on.
    pub(super) fn hangs(&mut self) -> bool {
        let left = self.faults.hang_after;
        self.faults.hang_after = left.and_then(|left| left.checked_sub(1));
        let hangs = left == Some(0);
        self.frozen |= hangs;
        hangs
    }

    /// How long an operation waits, if the rate is limited.
    pub(super) fn queue(&mut self) -> Duration {
        let Some(per_second) = self.faults.per_second else {
            return Duration::ZERO;
        };
        let (now, each) = (Instant::now(), Duration::from_secs(1) / per_second.max(1));
        // The queue is bounded, and so is the wait.
        let turn = self.turn.map_or(now, |turn| turn.max(now)).min(now + each * QUEUE);
        self.turn = Some(turn + each);
        turn.saturating_duration_since(now)
    }

    pub(super) fn sample(&mut self, chance: f64) -> bool {
        chance > 0.0 && self.rng.random_bool(chance)
    }

    pub(super) fn sync_fails(&mut self) -> bool {
        let fails = match self.faults.fail_sync {
            FailSync::Never => false,
            FailSync::Once => {
                self.faults.fail_sync = FailSync::Never;
                true
            }
            FailSync::Chance(chance) => self.sample(chance),
            FailSync::ForGood => true,
        };
        self.failed_syncs += u64::from(fails);
        fails
    }

    pub(super) fn write(&mut self, file: &FileHandle, write: u64, offset: u64, pieces: Vec<Bytes>) -> io::Result<()> {
        let word = offset ^ word_of(pieces.iter().map(|piece| &piece[..]));
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        self.bytes_written += bytes as u64;
        let result = self.store.write(file.inode, write, offset, pieces);
        let cut = if result.is_err() { ", but is full" } else { "" };
        if bytes > 0 {
            self.events.record(
                word,
                format_args!("disk writes {bytes} bytes at {offset} of {}{cut}", file.path),
            );
        }
        result
    }

    fn bad_pages_in(&self, inode: u64, range: &Range<u64>) -> impl Iterator<Item = u64> {
        let pages = (inode, range.start / PAGE)..(inode, range.end.div_ceil(PAGE));
        self.bad_pages.range(pages).map(|(_, page)| *page)
    }

    /// Remaps the bad pages that a write covers. Fails if it covers only a part of one, which the kernel would have to read first.
    pub(super) fn remap(&mut self, inode: u64, range: &Range<u64>) -> io::Result<()> {
        for page in self.bad_pages_in(inode, range).collect::<Vec<_>>() {
            let end = self.store.inode(inode)?.cached.len().min((page + 1) * PAGE);
            if range.start > page * PAGE || range.end < end {
                return Err(storage::error::media_error("the disk could not read a sector"));
            }
            self.bad_pages.remove(&(inode, page));
        }
        Ok(())
    }

    pub(super) fn read(&mut self, inode: u64, path: &str, range: Range<u64>) -> io::Result<Bytes> {
        if self.sample(self.faults.fail_read_chance) {
            self.events.record(
                range.start,
                format_args!("disk read of {path} at {} fails", range.start),
            );
            return Err(io::Error::other("the disk could not read"));
        }
        let failing = self.faults.failing_reads.clone();
        self.faults.failing_reads = failing.start.saturating_sub(1)..failing.end.saturating_sub(1);
        if failing.contains(&0) || self.bad_pages_in(inode, &range).next().is_some() {
            return Err(storage::error::media_error("the disk could not read a sector"));
        }
        self.bytes_read = self.bytes_read.saturating_add(range.end - range.start);
        let file = self.store.inode(inode)?;
        if !file.cached.holds(range.clone()) {
            return Ok(file.cached.read_zeros(range));
        }
        let mut bytes = file.cached.read(range.clone());
        if !bytes.is_empty() && (self.faults.flip_next || self.sample(self.faults.flip_chance)) {
            self.faults.flip_next = false;
            self.flipped += 1;
            let (at, bit) = (self.rng.random_range(0..bytes.len()), self.rng.random_range(0..8));
            bytes[at] ^= 1_u8 << bit;
            let at = range.start + at as u64;
            self.events.record(
                at << 3 | bit,
                format_args!("disk flips bit {bit} at {at} of {path} on read"),
            );
        }
        Ok(Bytes::from(bytes))
    }

    pub(super) fn sync(&mut self, inode: u64, path: &str, upto: u64) -> io::Result<()> {
        self.syncs += 1;
        if self.faults.lying_sync {
            self.events
                .record(upto, format_args!("disk does not sync {path}, but reports success"));
            return Ok(());
        }
        let pending = self.store.take_pending(inode, upto)?;
        if !self.sync_fails() {
            self.events
                .record(upto, format_args!("disk syncs {path}: {} writes", pending.len()));
            let lost = self.misdirect_write(inode, path, &pending)?;
            let file = self.store.inode(inode)?;
            for (number, pending) in pending.into_iter().enumerate() {
                if Some(number) != lost {
                    pending.change.apply(&mut file.durable);
                }
            }
            return Ok(());
        }
        let evicted = self.rng.random();
        let file = self.store.inode(inode)?;
        loss::write_back_partially(&mut file.durable, &pending, &mut self.rng);
        if evicted {
            file.cached = file.durable.clone();
            for pending in &file.pending {
                pending.change.apply(&mut file.cached);
            }
        }
        let seen = if evicted { "gone" } else { "still readable" };
        self.events.record(
            !upto,
            format_args!("disk sync of {path} fails, {} writes {seen}", pending.len()),
        );
        Err(io::Error::other("the disk could not sync"))
    }

    /// Misdirects one of these writes, if the fault is set. Returns the number of the write if it is missing where it
    /// should be.
    pub(super) fn misdirect_write(
        &mut self,
        inode: u64,
        path: &str,
        pending: &[Pending<Change>],
    ) -> io::Result<Option<usize>> {
        let Some(MisdirectedWrite { twice, .. }) = self.faults.astray.clone().filter(|it| folder_of(path) == it.folder)
        else {
            return Ok(None);
        };
        let writes = pending
            .iter()
            .enumerate()
            .filter_map(|(number, pending)| match &pending.change {
                Change::Write { offset, bytes, .. } => Some((number, *offset, bytes)),
                Change::SetLen(_) => None,
            });
        let writes: Vec<_> = writes.collect();
        if writes.is_empty() {
            return Ok(None);
        }
        let (number, offset, bytes) = writes[self.rng.random_range(0..writes.len())];
        let file = self.store.inode(inode)?;
        let most = file.durable.end().saturating_sub(TAIL_BYTES + bytes.len() as u64);
        // Disks mistake the sector, not the byte in it.
        let places = (0..16).filter_map(|_| file.durable.page_at(self.rng.random()));
        let places = places.map(|page| page * PAGE + offset % PAGE);
        let Some(instead) = places.into_iter().find(|instead| *instead <= most) else {
            return Ok(None);
        };
        self.faults.astray = None;
        file.durable.write(instead, bytes);
        let also = if twice { "also " } else { "" };
        self.events.record(
            instead,
            format_args!("disk misdirects the write at {offset} of {path} {also}to {instead}"),
        );
        Ok((!twice).then_some(number))
    }

    pub(super) fn sync_dir(&mut self, folder: &str, upto: u64) -> io::Result<()> {
        if self.faults.lying_sync {
            return Ok(());
        }
        let pending = self.store.take_pending_names(folder, upto);
        let count = pending.len();
        let result = if self.sync_fails() {
            let State { store, rng, .. } = self;
            let left = loss::write_back_names(&mut store.durable_names, pending, rng);
            self.events.record(
                !upto,
                format_args!(
                    "disk sync of directory {folder:?} fails, {} of {count} entries remain",
                    left.len()
                ),
            );
            self.store.restore_pending_names(left);
            Err(io::Error::other("the disk could not sync the folder"))
        } else {
            self.events
                .record(upto, format_args!("disk syncs directory {folder:?}: {count} entries"));
            for pending in &pending {
                pending.change.apply(&mut self.store.durable_names);
            }
            Ok(())
        };
        self.store.remove_unreferenced();
        result
    }
}
