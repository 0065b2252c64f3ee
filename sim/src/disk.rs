//! Simulated disk: one per node, kept across its restarts.

mod fault;
mod handle;
mod image;
mod loss;
mod operations;
mod store;
#[cfg(test)]
mod tests;

use std::{cell::RefMut, fmt, ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::FutureExt;
use net::rng::{RngSource, RngStream};
use net::rt::Instant;
use rand::RngExt;
use storage::disk::Disk;
use tokio::sync::Notify;

pub use self::{
    fault::{FailSync, Faults, MisdirectedWrite, Slow, Timing},
    loss::{Loss, PowerLoss},
};
use self::{
    handle::Mounted,
    image::PAGE,
    store::{Store, folder_of},
};
use crate::{events::EventSink, thread_bound::ThreadBound};

/// No fault damages this many bytes at the end of the newest data: that looks like a torn write, which was never
/// acknowledged. Clients write shorter records where disks are damaged.
const TAIL_BYTES: u64 = 2 * PAGE;

/// The size of every disk, in bytes. Files stay far smaller: only [`SimulatedDisk::fill`] makes space scarce.
const CAPACITY: u64 = 16 << 30;

/// A simulated disk. Clones are the same disk.
#[derive(Clone)]
pub struct SimulatedDisk {
    shared: Arc<Shared>,
}

struct Shared {
    state: ThreadBound<State>,
    thawed: Notify,
}

struct State {
    store: Store,
    timing: Timing,
    faults: Faults,
    /// The pages that cannot be read until they are overwritten, by inode.
    bad_pages: std::collections::BTreeSet<(u64, u64)>,
    frozen: bool,
    /// Counts restarts of the node: handles of an earlier incarnation fail.
    incarnation: u64,
    /// Differs between disks, and after each power loss.
    mount: u64,
    /// How many bytes were requested by reads.
    bytes_read: u64,
    bytes_written: u64,
    /// Syncs of files.
    syncs: u64,
    /// Reads that returned a flipped bit.
    flipped: u64,
    /// Syncs that failed.
    failed_syncs: u64,
    /// When the next operation may begin, if the rate is limited.
    turn: Option<Instant>,
    rng: RngStream,
    events: EventSink,
}

/// The content of a disk at some time.
#[derive(Clone)]
pub struct DiskCopy(Store);

impl Shared {
    fn lock(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }
}

impl SimulatedDisk {
    /// An empty, healthy disk. It uses the random stream `disk`.
    pub fn new(rng: &RngSource, events: EventSink) -> SimulatedDisk {
        let state = State {
            store: Store::default(),
            timing: Timing::default(),
            faults: Faults::default(),
            bad_pages: std::collections::BTreeSet::new(),
            frozen: false,
            incarnation: 0,
            bytes_read: 0,
            bytes_written: 0,
            syncs: 0,
            flipped: 0,
            failed_syncs: 0,
            turn: None,
            mount: rng.stream("mount").random::<u32>().into(),
            rng: rng.stream("disk"),
            events,
        };
        SimulatedDisk {
            shared: Arc::new(Shared {
                state: ThreadBound::new(state),
                thawed: Notify::new(),
            }),
        }
    }

    /// The same disk with other timing.
    #[must_use]
    pub fn with_timing(self, timing: Timing) -> SimulatedDisk {
        self.shared.lock().timing = timing;
        self
    }

    /// A copy of the disk with its unsynced changes and faults, and other random numbers: so one moment can be followed
    /// by many crashes.
    #[must_use]
    pub fn fork(&self, rng: &RngSource) -> SimulatedDisk {
        let state = self.shared.lock();
        let fork = SimulatedDisk::new(rng, state.events.clone()).with_timing(state.timing.clone());
        {
            let mut forked = fork.shared.lock();
            (forked.store, forked.faults) = (state.store.clone(), state.faults.clone());
            forked.incarnation = state.incarnation + 1;
        }
        fork
    }

    /// What a power loss at this moment would certainly leave, on a healthy disk without latency or events, for
    /// invariants.
    #[must_use]
    pub fn durable_snapshot(&self, rng: &RngSource) -> SimulatedDisk {
        let left = SimulatedDisk::new(rng, EventSink::none()).with_timing(Timing::none());
        left.shared.lock().store = self.shared.lock().store.durable_snapshot();
        left
    }

    /// The disk for the incarnation of the node that starts now.
    pub fn mount(&self) -> Arc<dyn Disk> {
        let incarnation = self.shared.lock().incarnation;
        Arc::new(Mounted {
            shared: self.shared.clone(),
            incarnation,
        })
    }

    // What happens to it.

    /// The process ended: its handles fail, and what it wrote stays, synced or not.
    pub fn process_crash(&self) {
        let mut state = self.shared.lock();
        state.incarnation += 1;
        for inode in state.store.inodes.values_mut() {
            inode.open = 0;
        }
        state.store.remove_unreferenced();
        drop(state);
        self.shared.thawed.notify_waiters();
    }

    /// The disk is replaced by an empty, healthy one.
    pub fn replace(&self) {
        let mut state = self.shared.lock();
        state.incarnation += 1;
        state.store = Store {
            next: state.store.next,
            ..Store::default()
        };
        state.faults = Faults::default();
        state.frozen = false;
        drop(state);
        self.shared.thawed.notify_waiters();
    }

    /// Copies the content, unsynced changes included.
    #[must_use]
    pub fn copy(&self) -> DiskCopy {
        DiskCopy(self.shared.lock().store.clone())
    }

    /// Restores a copy, as a power loss at the time of the copy would have left it.
    pub fn restore_copy(&self, copy: &DiskCopy) -> Loss {
        {
            let mut state = self.shared.lock();
            let next = state.store.next.max(copy.0.next);
            state.store = Store { next, ..copy.0.clone() };
        }
        self.power_loss(PowerLoss::Any)
    }

    /// Makes every file a copy of itself, as if the directory had been archived and unpacked.
    pub fn unpack(&self) {
        self.shared.lock().store.unpacked += 1;
    }

    /// Whether a file exists.
    #[must_use]
    pub fn has(&self, path: &str) -> bool {
        self.shared.lock().store.names.contains_key(path)
    }

    /// Creates an empty file durably and at once, unless it exists.
    pub fn touch(&self, path: &str) {
        let store = &mut self.shared.lock().store;
        if !store.names.contains_key(path) {
            let inode = store.place();
            store.inodes.entry(inode).or_default();
            store.names.insert(path.to_owned(), inode);
            store.durable_names.insert(path.to_owned(), inode);
        }
    }

    /// The first file that was created, removed or changed since a copy was taken.
    #[must_use]
    pub fn first_change_since(&self, copy: &DiskCopy) -> Option<String> {
        let (now, before) = (&self.shared.lock().store, &copy.0);
        let is_changed = |path: &&String| match (now.content(path), before.content(path)) {
            (Some(now), Some(before)) => !now.same_content(before),
            _ => true,
        };
        now.names.keys().chain(before.names.keys()).find(is_changed).cloned()
    }

    /// Whether corruption at this offset could look like a torn write: little synced data follows it, in its file and in later ones of
    /// the same folder.
    #[must_use]
    pub fn is_near_end(&self, path: &str, offset: u64) -> bool {
        let store = &self.shared.lock().store;
        let files = store.durable_names.range(path.to_owned()..);
        let files = files.filter(|(other, _)| folder_of(other) == folder_of(path));
        let ends = files.filter_map(|(_, inode)| Some(store.inodes.get(inode)?.durable.end()));
        ends.sum::<u64>() < offset + TAIL_BYTES
    }

    /// The machine lost power: as [`SimulatedDisk::process_crash`], and unsynced changes are lost in some way that a
    /// real disk allows.
    pub fn power_loss(&self, how: PowerLoss) -> Loss {
        let mut state = self.shared.lock();
        let State { store, rng, .. } = &mut *state;
        let loss = loss::power_loss(store, how, rng);
        state.incarnation += 1;
        state.mount += 1 << 32;
        let word = (loss.writes ^ loss.files_cut << 16 ^ loss.names << 32 ^ loss.names_lost << 48) as u64;
        state.events.record(
            word,
            format_args!(
                "disk loses power ({how:?}): {} unsynced writes, {} files truncated; {} unsynced directory entries, {} lost",
                loss.writes, loss.files_cut, loss.names, loss.names_lost
            ),
        );
        drop(state);
        self.shared.thawed.notify_waiters();
        loss
    }

    /// Changes the faults, from the next operation on.
    pub fn change(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.shared.lock().faults);
    }

    /// The present faults.
    pub fn faults(&self) -> Faults {
        self.shared.lock().faults.clone()
    }

    /// Leaves space for so many more bytes, in whole pages of 4 KiB. Writes beyond it fail; overwrites don't. Growing a
    /// file beyond it fails at random, and reserves nothing. Removing files frees space once that is durable.
    pub fn fill(&self, room: u64) {
        let mut state = self.shared.lock();
        state.store.pages_max = Some(state.store.pages() + room / PAGE);
    }

    /// Whether [`SimulatedDisk::fill`] limits the space.
    #[must_use]
    pub fn is_filled(&self) -> bool {
        self.shared.lock().store.pages_max.is_some()
    }

    /// All operations hang from now on.
    pub fn freeze(&self) {
        self.shared.lock().frozen = true;
    }

    /// Whether operations hang.
    pub fn is_frozen(&self) -> bool {
        self.shared.lock().frozen
    }

    /// Waits until the disk hangs, or is not to hang any more; returns whether it hangs.
    pub async fn hangs(&self) -> bool {
        loop {
            let mut changed = std::pin::pin!(self.shared.thawed.notified());
            changed.as_mut().enable();
            {
                let state = self.shared.lock();
                if state.frozen || state.faults.hang_after.is_none() {
                    return state.frozen;
                }
            }
            changed.await;
        }
    }

    /// Operations go on.
    pub fn thaw(&self) {
        self.shared.lock().frozen = false;
        self.shared.thawed.notify_waiters();
    }

    /// Ends all faults. Lost and damaged data stays so.
    pub fn repair(&self) {
        let mut state = self.shared.lock();
        state.faults = Faults::default();
        state.store.pages_max = None;
        drop(state);
        self.thaw();
    }

    /// Flips one stored bit of a file, for good. Returns whether there is such a byte.
    pub fn rot(&self, path: &str, offset: u64, bit: u8) -> bool {
        let State { store, events, .. } = &mut *self.shared.lock();
        let inode = store.names.get(path);
        let file = inode.and_then(|inode| store.inodes.get_mut(inode));
        let Some(file) = file.filter(|file| offset < file.cached.len()) else {
            return false;
        };
        file.cached.flip(offset, bit);
        file.durable.flip(offset, bit);
        file.flips.push((offset, bit, file.cached.read(offset..offset + 1)[0]));
        events.record(
            offset << 3 | u64::from(bit),
            format_args!("disk corrupts bit {bit} at {offset} of {path}"),
        );
        true
    }

    /// Undoes each [corruption](Self::rot) whose byte was not written again.
    pub(crate) fn undo_rot(&self) {
        for file in self.shared.lock().store.inodes.values_mut() {
            for (offset, bit, corrupt) in file.flips.drain(..).rev() {
                if file.cached.read(offset..offset + 1) == [corrupt] {
                    file.cached.flip(offset, bit);
                    file.durable.flip(offset, bit);
                }
            }
        }
    }

    /// Cuts a file short, as an incomplete copy does.
    pub fn truncate(&self, path: &str, len: u64) {
        let State { store, events, .. } = &mut *self.shared.lock();
        if let Some(file) = store.names.get(path).and_then(|inode| store.inodes.get_mut(inode)) {
            file.cached.set_len(len);
            file.durable.set_len(len);
            events.record(len, format_args!("disk loses all of {path} from {len} on"));
        }
    }

    /// Makes the page with this byte a bad sector: reads fail, and so do writes of a part of it, until all of it is written.
    pub fn make_unreadable(&self, path: &str, offset: u64) {
        let mut state = self.shared.lock();
        if let Some(inode) = state.store.names.get(path).copied() {
            state.bad_pages.insert((inode, offset / PAGE));
            state
                .events
                .record(offset, format_args!("disk cannot read {path} at {offset}"));
        }
    }

    /// Flips one stored bit in a random file of a folder (not of its subfolders), where data was written, but not at
    /// the end of the newest file. Returns where; `None` if there is no such data.
    pub fn rot_somewhere(&self, folder: &str) -> Option<(String, u64)> {
        let mut state = self.shared.lock();
        let State { store, rng, .. } = &mut *state;
        let within = |path: &str| folder_of(path) == folder;
        let files: Vec<(&String, &u64)> = store.names.iter().filter(|(path, _)| within(path)).collect();
        let newest = files.last().map(|(path, _)| (*path).clone());
        // Most of a preallocated file is zeros, which nobody reads, so it takes several attempts.
        for _ in 0..256 {
            if files.is_empty() {
                break;
            }
            let (path, inode): (&String, &u64) = files[rng.random_range(0..files.len())];
            let Some(image) = store.inodes.get(inode).map(|file| &file.durable) else {
                continue;
            };
            let Some(page) = image.page_at(rng.random()) else {
                continue;
            };
            let offset = page * PAGE + rng.random_range(0..PAGE);
            // Damage at the very end looks like a torn write, which was never acknowledged.
            if newest.as_ref() == Some(path) && image.end().saturating_sub(offset) < TAIL_BYTES {
                continue;
            }
            if image.read(offset..offset + 1).first().is_some_and(|byte| *byte != 0) {
                let (path, bit) = (path.clone(), rng.random_range(0..8));
                drop(state);
                self.rot(&path, offset, bit);
                return Some((path, offset));
            }
        }
        None
    }

    // For invariants: without latency or faults.

    /// How many bytes were read, since the disk was new.
    pub fn bytes_read(&self) -> u64 {
        self.shared.lock().bytes_read
    }

    /// How many bytes were written.
    pub fn bytes_written(&self) -> u64 {
        self.shared.lock().bytes_written
    }

    /// How often a file was synced.
    pub fn syncs(&self) -> u64 {
        self.shared.lock().syncs
    }

    /// How many reads returned a flipped bit, since the disk was new.
    pub fn flipped(&self) -> u64 {
        self.shared.lock().flipped
    }

    /// How many syncs of files and folders failed, since the disk was new.
    pub fn failed_syncs(&self) -> u64 {
        self.shared.lock().failed_syncs
    }

    /// The content of a file that is certain to survive a power loss; `None` if the file may not.
    pub fn durable(&self, path: &str) -> Option<Bytes> {
        self.durable_range(path, 0..u64::MAX)
    }

    /// What is certain to survive a power loss, of a range of a file.
    pub fn durable_range(&self, path: &str, range: Range<u64>) -> Option<Bytes> {
        let state = self.shared.lock();
        let file = state.store.inodes.get(state.store.durable_names.get(path)?)?;
        Some(Bytes::from(file.durable.read(range)))
    }

    /// The content of a file as last written.
    pub fn written(&self, path: &str) -> Option<Bytes> {
        let state = self.shared.lock();
        let file = state.store.inodes.get(state.store.names.get(path)?)?;
        Some(Bytes::from(file.cached.read(0..u64::MAX)))
    }

    /// Whether this range of a file, as last written, is certain to survive a power loss.
    pub fn is_durable(&self, path: &str, range: Range<u64>) -> bool {
        let state = self.shared.lock();
        let inode = state.store.names.get(path);
        if inode.is_none() || inode != state.store.durable_names.get(path) {
            return false;
        }
        let file = inode.and_then(|inode| state.store.inodes.get(inode));
        file.is_some_and(|file| {
            range.end <= file.durable.len() && file.durable.read(range.clone()) == file.cached.read(range)
        })
    }

    /// The paths of all files, sorted.
    pub fn files(&self) -> Vec<String> {
        self.shared.lock().store.names.keys().cloned().collect()
    }

    /// The paths of all files that are certain to survive a power loss, sorted.
    pub fn durable_files(&self) -> Vec<String> {
        self.shared.lock().store.durable_names.keys().cloned().collect()
    }

    /// How many changes of files and names a power loss may take.
    pub fn unsynced(&self) -> usize {
        let state = self.shared.lock();
        let writes: usize = state.store.inodes.values().map(|inode| inode.pending.len()).sum();
        writes + state.store.pending_names.len()
    }
}

/// The result of reading a [snapshot](SimulatedDisk::durable_snapshot).
pub(crate) fn at_once<T>(reading: impl Future<Output = T>) -> T {
    reading.now_or_never().expect("a snapshot of a disk has no latency")
}

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.shared.lock();
        f.debug_struct("SimulatedDisk")
            .field("life", &state.incarnation)
            .field("names", &state.store.names)
            .finish()
    }
}
