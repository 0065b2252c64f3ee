//! Simulated index: a sorted map that loses recent writes in a crash, as RocksDB does without its log. It passes the
//! same contract tests as RocksDB. With the feature `rocks`, RocksDB itself can run beside it, and is compared.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt, io,
    ops::Range,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use net::{
    rng::{RngSource, RngStream},
    rt::{self, Mutex, MutexGuard},
};
use rand::RngExt;
use storage::{
    disk::Fut,
    index::{Batch, Change, Index, Page, View},
    memory,
};

use crate::events::{EventSink, word_of};

#[cfg(feature = "rocks")]
mod reference;
#[cfg(test)]
mod tests;

/// More unflushed batches are flushed in the background, as RocksDB does with a full write buffer: so memory is bounded
/// even without flushes.
const UNFLUSHED_MAX: usize = 20_000;

/// Bytes written on a full disk from which [`Index::is_full`] is true. Far less than for RocksDB, so that short runs reach it.
const BUFFER_FULL_BYTES: usize = 4 << 10;

/// Bytes written on a full disk from which writes fail.
const BUFFER_BYTES_MAX: usize = 64 * BUFFER_FULL_BYTES;

/// What a crash keeps of unflushed batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Keep {
    /// None: the write buffer was never full.
    Nothing,
    /// All: everything happened to be flushed in the background just now.
    Everything,
    /// A random prefix; all and nothing are more likely than the rest.
    #[default]
    Any,
}

/// The faults of an index. The default is a healthy one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexFaults {
    /// How much longer an awaited flush takes ([`Index::flush_async`]). What it covers is not durable before.
    pub slow_flush: Duration,
    /// How likely a flush fails, 0 to 1, after it covered a prefix.
    pub fail_flush_chance: f64,
    /// How likely a write fails, 0 to 1, without effect.
    pub fail_write_chance: f64,
    /// How likely a read fails, 0 to 1.
    pub fail_read_chance: f64,
    /// Whether the disk is full: flushes fail with [`io::ErrorKind::StorageFull`], and so do writes once the buffer is exhausted.
    pub is_disk_full: bool,
}

/// A simulated index. Clones are the same index.
#[derive(Clone)]
pub struct SimulatedIndex {
    state: Arc<Mutex<State>>,
}

/// The content of an index at some time.
#[derive(Clone)]
pub struct IndexCopy {
    flushed: BTreeMap<Bytes, Bytes>,
    unflushed: VecDeque<Batch>,
}

struct State {
    /// What reads see.
    rows: BTreeMap<Bytes, Bytes>,
    /// What every crash keeps.
    flushed: BTreeMap<Bytes, Bytes>,
    /// The batches between the two, in order.
    unflushed: VecDeque<Batch>,
    /// All rows that were flushed since their range was compacted, if they are tracked.
    uncompacted: Option<Page>,
    /// How many batches were ever flushed.
    batches_flushed: u64,
    /// Bytes written while the disk was full, since the last flush.
    buffered_bytes: usize,
    faults: IndexFaults,
    corruption: Corruption,
    /// Whether no replacement can be created, until the index is wiped or corrupted again.
    is_irreplaceable: bool,
    /// Lookups and scans so far, plus the rows that scans have returned.
    reads: u64,
    /// Counts restarts of the node: handles of an earlier incarnation fail.
    incarnation: u64,
    rng: RngStream,
    events: EventSink,
    /// RocksDB, whose answers are compared.
    #[cfg(feature = "rocks")]
    reference: Option<reference::Reference>,
}

/// Makes the error of a read.
type ReadError = fn() -> io::Error;

/// The key at which reads fail until the index is wiped or replaced, and how.
#[derive(Clone, Default)]
struct Corruption(Option<(Bytes, ReadError)>);

impl Corruption {
    fn check(&self, is_read: impl FnOnce(&[u8]) -> bool) -> io::Result<()> {
        match self.0.as_ref().filter(|(key, _)| is_read(key)) {
            Some((_, error)) => Err(error()),
            None => Ok(()),
        }
    }

    fn scan(&self, rows: &BTreeMap<Bytes, Bytes>, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let page = memory::scan(rows, from, to, limit);
        let reaches = |key: &[u8]| page.len() < limit || page.last().is_some_and(|(last, _)| key <= &last[..]);
        self.check(|key| from <= key && key < to && reaches(key))?;
        Ok(page)
    }
}

fn checksum_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a block of the index is corrupt")
}

struct CopiedView(BTreeMap<Bytes, Bytes>, Corruption);

impl View for CopiedView {
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        self.1.scan(&self.0, from, to, limit)
    }
}

/// The index as one incarnation of the node uses it.
struct Mounted {
    index: SimulatedIndex,
    incarnation: u64,
    /// The index that this one is to replace.
    replaces: Option<Box<Mounted>>,
}

impl SimulatedIndex {
    /// An empty, healthy index. It uses the random stream `index`.
    pub fn new(rng: &RngSource, events: EventSink) -> SimulatedIndex {
        let state = State {
            rows: BTreeMap::new(),
            flushed: BTreeMap::new(),
            unflushed: VecDeque::new(),
            uncompacted: None,
            batches_flushed: 0,
            buffered_bytes: 0,
            faults: IndexFaults::default(),
            corruption: Corruption::default(),
            is_irreplaceable: false,
            reads: 0,
            incarnation: 0,
            rng: rng.stream("index"),
            events,
            #[cfg(feature = "rocks")]
            reference: None,
        };
        SimulatedIndex {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// The index for the incarnation of the node that starts now.
    pub fn mount(&self) -> Arc<dyn Index> {
        Arc::new(Mounted {
            index: self.clone(),
            incarnation: self.lock().incarnation,
            replaces: None,
        })
    }

    /// The process or the machine went down: flushed batches and a prefix of the others are left. Returns how many
    /// batches were lost.
    pub fn crash(&self, keep: Keep) -> usize {
        let mut state = self.lock();
        let all = state.unflushed.len();
        let kept = match keep {
            Keep::Nothing => 0,
            Keep::Everything => all,
            Keep::Any => match state.rng.random_range(0..4) {
                0 => 0,
                1 => all,
                _ => state.rng.random_range(0..=all),
            },
        };
        #[cfg(feature = "rocks")]
        let kept = state.reference_crash().unwrap_or(kept);
        state.flush(kept);
        state.unflushed.clear();
        state.rows = state.flushed.clone();
        #[cfg(feature = "rocks")]
        state.compared(state.all_rows(), reference::Reference::rows);
        state.incarnation += 1;
        state.events.record(
            kept as u64,
            format_args!("index keeps {kept} of {all} unflushed batches"),
        );
        all - kept
    }

    /// The index was lost as a whole: its folder was removed, or its files were damaged.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.corruption = Corruption::default();
        state.is_irreplaceable = false;
        state.flushed.clear();
        state.uncompacted.iter_mut().for_each(Vec::clear);
        state.unflushed.clear();
        state.rows.clear();
        state.batches_flushed = 0;
        state.buffered_bytes = 0;
        #[cfg(feature = "rocks")]
        state.reference_wipe();
        state.incarnation += 1;
        state.events.record(0, format_args!("index is lost"));
    }

    /// As [`SimulatedIndex::wipe`]. Half of the time no replacement can be created either, so that the node needs a quarantine.
    pub fn lose(&self) {
        self.wipe();
        let mut state = self.lock();
        state.is_irreplaceable = state.sample(0.5);
    }

    /// Makes a random row fail its checksum until the index is wiped or replaced.
    pub fn corrupt_row(&self) {
        self.corrupt_row_with(checksum_error);
    }

    /// The same with another error.
    pub fn corrupt_row_with(&self, error: fn() -> io::Error) {
        let state = &mut *self.lock();
        state.is_irreplaceable = false;
        let nth = state.rng.random_range(0..state.rows.len().max(1));
        let key = state.rows.keys().nth(nth).cloned().unwrap_or_default();
        state
            .events
            .record(nth as u64, format_args!("index row {key:?} is corrupt"));
        state.corruption = Corruption(Some((key, error)));
    }

    /// Makes the row with this key unreadable.
    pub(crate) fn corrupt_key(&self, key: Bytes) {
        let state = &mut *self.lock();
        state.is_irreplaceable = false;
        state.events.record(0, format_args!("index row {key:?} is corrupt"));
        state.corruption = Corruption(Some((key, checksum_error)));
    }

    /// Replaces a row durably, as corrupt memory does before a checksum is computed.
    pub fn overwrite_row(&self, key: Bytes, value: Bytes) {
        let mut state = self.lock();
        state.flushed.insert(key.clone(), value.clone());
        state.rows.insert(key, value);
    }

    /// Whether a row is unreadable.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.lock().corruption.0.is_some()
    }

    /// Copies the content, unflushed batches included.
    #[must_use]
    pub fn copy(&self) -> IndexCopy {
        let state = self.lock();
        IndexCopy {
            flushed: state.flushed.clone(),
            unflushed: state.unflushed.clone(),
        }
    }

    /// Restores a copy, as a crash at the time of the copy would have left it.
    pub fn restore_copy(&self, copy: &IndexCopy) {
        self.wipe();
        let mut state = self.lock();
        let kept = state.rng.random_range(0..=copy.unflushed.len());
        state.flushed = copy.flushed.clone();
        for batch in copy.unflushed.iter().take(kept) {
            memory::apply(&mut state.flushed, batch);
        }
        state.rows = state.flushed.clone();
        #[cfg(feature = "rocks")]
        state.reference_restore();
        state.events.record(
            kept as u64,
            format_args!("index is rolled back to a copy, with {kept} unflushed batches"),
        );
    }

    /// Changes the faults, from the next call on.
    pub fn change(&self, change: impl FnOnce(&mut IndexFaults)) {
        change(&mut self.lock().faults);
    }

    /// Ends all faults. Lost data stays so.
    pub fn repair(&self) {
        self.change(|faults| *faults = IndexFaults::default());
    }

    /// How many lookups and scans there have been, plus the rows that the scans have returned.
    pub fn reads(&self) -> u64 {
        self.lock().reads
    }

    /// How many batches a crash may take.
    pub fn unflushed(&self) -> usize {
        self.lock().unflushed.len()
    }

    /// All rows, as reads see them.
    pub fn rows(&self) -> BTreeMap<Bytes, Bytes> {
        self.lock().rows.clone()
    }

    /// From now on, deleted and replaced rows are part of [`SimulatedIndex::stored_bytes`] until they are compacted.
    pub fn keep_deleted_rows(&self) {
        self.lock().uncompacted.get_or_insert_default();
    }

    /// The keys and values that are in its files, or will be.
    pub fn stored_bytes(&self) -> Vec<u8> {
        let state = self.lock();
        let uncompacted = state.uncompacted.iter().flatten().map(|(key, value)| (key, value));
        let rows = state.rows.iter().chain(&state.flushed).chain(uncompacted);
        rows.flat_map(|(key, value)| [&key[..], &value[..]])
            .collect::<Vec<_>>()
            .concat()
    }

    /// All rows that every crash keeps.
    pub fn durable_rows(&self) -> BTreeMap<Bytes, Bytes> {
        self.lock().flushed.clone()
    }

    /// One of those.
    pub fn durable_row(&self, key: &[u8]) -> Option<Bytes> {
        self.lock().flushed.get(key).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A poisoned lock means that a test has failed already.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Makes the next batches durable.
    fn flush(&mut self, batches: usize) {
        for batch in self.unflushed.drain(..batches) {
            memory::apply(&mut self.flushed, &batch);
            if let Some(uncompacted) = &mut self.uncompacted {
                uncompacted.extend(batch.changes.into_iter().map(|change| match change {
                    Change::Put(key, value) | Change::DeleteRange(key, value) => (key, value),
                    Change::Delete(key) => (key, Bytes::new()),
                }));
            }
        }
        self.batches_flushed += batches as u64;
        self.buffered_bytes = 0;
    }

    /// Makes the first `written` batches durable.
    fn flush_upto(&mut self, written: u64) -> io::Result<()> {
        let due = usize::try_from(written.saturating_sub(self.batches_flushed)).unwrap_or(usize::MAX);
        let due = due.min(self.unflushed.len());
        if self.faults.is_disk_full && due > 0 {
            self.events
                .record(0xFA13, format_args!("index flush finds the disk full"));
            return Err(disk_full("flush"));
        }
        #[cfg(feature = "rocks")]
        self.reference_flush();
        if self.sample(self.faults.fail_flush_chance) {
            let covered = self.rng.random_range(0..=due);
            self.flush(covered);
            self.events.record(
                covered as u64,
                format_args!("index flush fails after {covered} of {due} batches"),
            );
            return Err(io::Error::other("could not flush the index"));
        }
        self.events
            .record(due as u64, format_args!("index flushes {due} batches"));
        self.flush(due);
        Ok(())
    }

    /// Gives RocksDB the same rows.
    #[cfg(feature = "rocks")]
    fn reference_restore(&mut self) {
        let mut all = Batch::default();
        for (key, value) in &self.rows {
            all.put(key.clone(), value.clone());
        }
        self.reference_write(&all);
        self.reference_flush();
        self.batches_flushed += 1;
    }

    #[cfg(feature = "rocks")]
    fn all_rows(&self) -> Vec<(Bytes, Bytes)> {
        self.rows.clone().into_iter().collect()
    }

    fn written(&self) -> u64 {
        self.batches_flushed + self.unflushed.len() as u64
    }

    fn sample(&mut self, chance: f64) -> bool {
        chance > 0.0 && self.rng.random_bool(chance)
    }
}

impl Mounted {
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.index.lock();
        if state.incarnation != self.incarnation {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "this handle is of an earlier incarnation",
            ));
        }
        Ok(state)
    }

    fn readable(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state()?;
        let chance = state.faults.fail_read_chance;
        if state.sample(chance) {
            state.events.record(0xFA11, format_args!("index read fails"));
            return Err(io::Error::other("could not read the index"));
        }
        Ok(state)
    }
}

impl Index for Mounted {
    fn write(&self, batch: Batch) -> io::Result<()> {
        let mut state = self.state()?;
        let chance = state.faults.fail_write_chance;
        if state.sample(chance) {
            state.events.record(0xFA12, format_args!("index write fails"));
            return Err(io::Error::other("could not write to the index"));
        }
        if state.faults.is_disk_full {
            if state.buffered_bytes >= BUFFER_BYTES_MAX {
                state
                    .events
                    .record(0xFA14, format_args!("index write finds the disk full"));
                return Err(disk_full("write to"));
            }
            state.buffered_bytes += parts(&batch).map(<[u8]>::len).sum::<usize>();
        }
        if !batch.is_empty() {
            state.events.record(
                word_of(parts(&batch)),
                format_args!("index writes {} changes", batch.changes.len()),
            );
            #[cfg(feature = "rocks")]
            state.reference_write(&batch);
            memory::apply(&mut state.rows, &batch);
            state.unflushed.push_back(batch);
            if state.unflushed.len() > UNFLUSHED_MAX && !state.faults.is_disk_full {
                #[cfg(feature = "rocks")]
                state.reference_flush();
                state.flush(UNFLUSHED_MAX / 2);
            }
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        let state = self.index.lock();
        state.faults.is_disk_full && state.buffered_bytes >= BUFFER_FULL_BYTES
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let mut state = self.readable()?;
        state.reads += 1;
        state.corruption.check(|corrupt| corrupt == key)?;
        let found = state.rows.get(key).cloned();
        #[cfg(feature = "rocks")]
        let found = state.compared(found, |rocksdb| rocksdb.get(key));
        Ok(found)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let mut state = self.readable()?;
        let found = state.corruption.scan(&state.rows, from, to, limit)?;
        state.reads += 1 + found.len() as u64;
        #[cfg(feature = "rocks")]
        let found = state.compared(found, |rocksdb| rocksdb.scan(from, to, limit));
        Ok(found)
    }

    /// Not counted in [`SimulatedIndex::reads`], which measures the cost of requests.
    fn scan_stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Page> {
        let state = self.readable()?;
        state.corruption.scan(&state.flushed, from, to, limit)
    }

    fn view(&self) -> io::Result<Box<dyn View>> {
        let state = self.readable()?;
        #[cfg(feature = "rocks")]
        state.compared(state.all_rows(), reference::Reference::rows);
        Ok(Box::new(CopiedView(state.rows.clone(), state.corruption.clone())))
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        let mut state = self.readable()?;
        state.reads += 1;
        let found = memory::last(&state.rows, from, to);
        let first_read = found.as_ref().map_or(from, |(key, _)| &key[..]);
        state.corruption.check(|key| first_read <= key && key < to)?;
        #[cfg(feature = "rocks")]
        let found = state.compared(found, |rocksdb| rocksdb.last(from, to));
        Ok(found)
    }

    fn flush(&self) -> io::Result<()> {
        let mut state = self.state()?;
        let written = state.written();
        state.flush_upto(written)
    }

    fn flush_async(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let (written, time) = {
                let state = self.state()?;
                (state.written(), state.faults.slow_flush)
            };
            if !time.is_zero() {
                rt::sleep(time).await;
            }
            self.state()?.flush_upto(written)
        })
    }

    fn compact(&self, ranges: &[Range<Bytes>]) -> io::Result<bool> {
        self.flush()?;
        if let Some(uncompacted) = &mut self.state()?.uncompacted {
            uncompacted.retain(|(key, _)| !ranges.iter().any(|range| range.contains(key)));
        }
        Ok(true)
    }

    fn begin_replacement(&self) -> io::Result<Arc<dyn Index>> {
        let mut state = self.state()?;
        if state.is_irreplaceable {
            return Err(io::Error::other("could not create another index"));
        }
        if state.faults.is_disk_full {
            return Err(disk_full("replace"));
        }
        let replaced = Self {
            index: self.index.clone(),
            incarnation: self.incarnation,
            replaces: None,
        };
        Ok(Arc::new(Self {
            index: SimulatedIndex::new(&RngSource::from_seed(state.rng.random()), EventSink::none()),
            incarnation: 0,
            replaces: Some(Box::new(replaced)),
        }))
    }

    fn complete_replacement(&self, _keep_in: &str) -> io::Result<()> {
        let replaced = self.replaces.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        // The process that began it may have been killed.
        drop(replaced.state()?);
        self.flush()?;
        replaced.index.restore_copy(&self.index.copy());
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        let rows = &self.index.lock().rows;
        rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

impl fmt::Debug for SimulatedIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        let mut debug = f.debug_struct("FalseIndex");
        debug.field("life", &state.incarnation).field("rows", &state.rows.len());
        debug.field("unflushed", &state.unflushed.len()).finish()
    }
}

fn disk_full(doing: &str) -> io::Error {
    let message = format!("could not {doing} the index: the disk is full");
    io::Error::new(io::ErrorKind::StorageFull, message)
}

/// The keys and values of a batch, and the kind of each change.
fn parts(batch: &Batch) -> impl Iterator<Item = &[u8]> {
    batch.changes.iter().flat_map(|change| match change {
        Change::Put(key, value) => [&key[..], &value[..], &[0]],
        Change::Delete(key) => [&key[..], &[], &[1]],
        Change::DeleteRange(from, to) => [&from[..], &to[..], &[2]],
    })
}
