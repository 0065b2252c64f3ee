//! Journal: an append-only log, in segments, of every record of all groups, until its data has moved to cold storage.
//!
//! | file | content |
//! |---|---|
//! | `record` | records and positions |
//! | `format` | the format of a segment |
//! | `queue` | records that aren't durable yet, and positions of new ones |
//! | `commit` | one write and one sync for the whole queue |
//! | `plug` | appends that are collected before the commit loop is woken |
//! | `scan`, `verify`, `recover` | start: verification and repair |
//! | `skip` | old segments that a start does not read |
//! | `corruption`, `salvage` | corrupt bytes, and how a scan continues after them |
//! | `scrub`, `rewrite` | verification of an open journal; repair in place |
//! | `checkpoint` | what each segment repeats, so that older ones can be freed |
//! | `read` | reads |
//! | `remove` | removal of segments |
//! | `free_space` | the disk's free space, and what may still be written |
//! | `sync_stats` | durations of syncs |
//! | [`inspect`] | a report for operators |
//!
//! The journal doesn't know what an entry means, which entries are still needed, or what a group is.

mod bad_blocks;
mod checkpoint;
mod commit;
mod corruption;
mod error;
mod format;
mod free_space;
pub mod inspect;
mod plug;
mod queue;
mod read;
mod record;
mod recover;
mod remove;
mod reservations;
mod rewrite;
mod salvage;
mod scan;
mod scrub;
mod skip;
mod sync_stats;
mod verify;

use std::{
    io,
    num::NonZeroUsize,
    pin::pin,
    sync::atomic::AtomicBool,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use lru::LruCache;
use tokio::sync::{Notify, oneshot};

use self::{
    bad_blocks::BadBlocks,
    format::FileName,
    free_space::FreeSpace,
    queue::{Callback, JournalState, PreparedRecord, Status, Tail},
    verify::{OnCorruption, Verifier, records_only},
};
pub use self::{
    commit::CommitLoop,
    corruption::{CorruptRecord, Corruption, CorruptionKind, Extent, Scanned},
    error::JournalError,
    format::segment_of,
    plug::Plug,
    record::{MAX_PAYLOAD, Position, Record, RecordKind, RecordLocation, RecoveredRecord},
    rewrite::with_padding,
    scrub::Scrubbed,
    skip::{Needed, ReplayPlan},
    sync_stats::{MonotonicClock, SLOW_SYNC, SYNC_BOUNDS_US, SlowSyncs, SyncTimes},
};
use crate::disk::{Disk, File, Space};

const SEGMENT_BYTES_MIN: u64 = 4 << 10;

/// The largest segment size, in bytes.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Options of a journal.
#[derive(Debug, Clone)]
pub struct Options {
    /// The identity of the journal. It is part of every checksum, and files of another journal are refused.
    pub identity: [u8; 16],
    /// The size of a segment in bytes, preallocated. Default 64 MiB; at least 4 KiB, at most 1 GiB.
    pub segment_bytes: u64,
    /// How many bytes may be queued before [`Journal::ready`] waits. Default 64 MiB.
    pub queue_bytes: u64,
    /// The most bytes of one write, except for a single larger record. Default 8 MiB.
    pub batch_bytes: u64,
    /// How many files of segments are kept open for reads. Default 64.
    pub open_files: usize,
    /// Measures the duration of syncs. Default: a clock that stands still.
    pub clock: MonotonicClock,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            identity: [0; 16],
            segment_bytes: 64 << 20,
            queue_bytes: 64 << 20,
            batch_bytes: 8 << 20,
            open_files: 64,
            clock: MonotonicClock::default(),
        }
    }
}

/// An opened journal.
pub struct Opened {
    /// The handle, which can be cloned.
    pub journal: Journal,
    /// The loop that writes, for a thread of its own.
    pub commit_loop: CommitLoop,
    /// Whether the journal was created.
    pub fresh: bool,
    /// The unfinished tail that was removed, if there was one.
    pub cut: Option<UnfinishedTail>,
}

/// Bytes at the end that were written and never acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct UnfinishedTail {
    /// The first byte.
    pub from: Position,
    /// The number of bytes, up to the last one that isn't zero.
    pub bytes: u64,
}

impl UnfinishedTail {
    fn new(segment: u64, offset: u64, end: u64) -> UnfinishedTail {
        let from = Position::new(segment, offset);
        let bytes = end - offset;
        UnfinishedTail { from, bytes }
    }
}

/// A segment. The caller decides by it what can be freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The number, counted from 1.
    pub id: u64,
    /// The written bytes.
    pub bytes: u64,
    /// Whether the segment is complete and durable, so that it can be freed.
    pub sealed: bool,
}

/// Counters since the journal was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Durable records, including the journal's own.
    pub records: u64,
    /// Durable bytes.
    pub bytes: u64,
    /// Batches, each with one write and one sync.
    pub syncs: u64,
}

/// A handle of the journal. Dropping the last one closes the journal.
#[derive(Clone)]
pub struct Journal(Arc<CloseOnDrop>);

struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// What the handles and the commit loop share.
struct Shared {
    disk: Arc<dyn Disk>,
    bad_blocks: BadBlocks,
    folder: String,
    options: Options,
    state: Mutex<JournalState>,
    /// The segments' files that are open for reads.
    open_files: Mutex<LruCache<u64, Arc<dyn File>>>,
    space: FreeSpace,
    /// There may be something to write, or the journal closes.
    work: Notify,
    /// Whether a [`Plug`] is held.
    is_plugged: AtomicBool,
    /// The queue has become shorter.
    queue_shrank: Notify,
    /// The journal is closed or poisoned.
    ended: Notify,
    slow_sync: Notify,
    /// The disk's free space was read.
    space_checked: Notify,
    /// The commit loop began to wait for space.
    disk_full: Notify,
}

impl Journal {
    /// Opens the journal in a folder, or creates it, and passes every record of the callers to `visit`, in order.
    ///
    /// The logs follow from the records:
    /// - An `Entry` with index `i` removes all earlier entries of its group from `i` on, and a `Truncate` those from its index on.
    /// - A `Purge` removes the entries up to its index.
    /// - Of `Vote`, `Committed` and `Purge` the latest is valid.
    /// - Records of freed segments are missing, so entries may begin at any index and have gaps, but none above the last `Purge` of
    ///   their group.
    /// - Records with `repeated` set follow the same rules.
    ///
    /// Every record is verified before the journal opens, but some are passed to `visit` before others are verified: after an
    /// error the caller must discard them. Calls the disk, so it must not run on a thread of an async runtime.
    ///
    /// # Errors
    /// [`JournalError::Damaged`], [`JournalError::Version`], [`JournalError::Foreign`], or those of the disk.
    pub fn open<'a>(
        disk: Arc<dyn Disk>,
        folder: &'a str,
        options: Options,
        visit: &'a mut (dyn FnMut(RecoveredRecord) + Send),
    ) -> BoxFuture<'a, Result<Opened, JournalError>> {
        Box::pin(async move {
            Self::open_with(
                disk,
                folder,
                options,
                OnCorruption::Fail,
                None,
                &mut records_only(visit),
            )
            .await
        })
    }

    /// As [`Journal::open`], but passes corrupt bytes to `visit`, too, in their place among the records. The caller repairs what it
    /// needs of them with [`Journal::rewrite`]. Entries before a [gap](CorruptionKind::Gap) may have been replaced in it.
    ///
    /// # Errors
    /// Those of [`Journal::open`]. [`JournalError::Damaged`] only if a file is missing or truncated, or if no complete checkpoint
    /// follows a gap or a corrupt vote.
    pub fn open_for_repair<'a>(
        disk: Arc<dyn Disk>,
        folder: &'a str,
        options: Options,
        visit: &'a mut (dyn FnMut(Scanned) + Send),
    ) -> BoxFuture<'a, Result<Opened, JournalError>> {
        Self::open_with(disk, folder, options, OnCorruption::Salvage, None, visit)
    }

    /// As [`Journal::open_for_repair`], but skips the oldest segments as far as they hold nothing that is `needed`. Their records can be
    /// read, but are neither verified nor passed to `visit`: as after a gap, the logs lack their first entries.
    ///
    /// # Errors
    /// Those of [`Journal::open_for_repair`].
    pub fn open_needed<'a>(
        disk: Arc<dyn Disk>,
        folder: &'a str,
        options: Options,
        needed: &'a Needed,
        visit: &'a mut (dyn FnMut(Scanned) + Send),
    ) -> BoxFuture<'a, Result<Opened, JournalError>> {
        Self::open_with(disk, folder, options, OnCorruption::Salvage, Some(needed), visit)
    }

    fn open_with<'a>(
        disk: Arc<dyn Disk>,
        folder: &'a str,
        mut options: Options,
        on_corruption: OnCorruption,
        needed: Option<&'a Needed>,
        visit: &'a mut (dyn FnMut(Scanned) + Send),
    ) -> BoxFuture<'a, Result<Opened, JournalError>> {
        Box::pin(async move {
            options.segment_bytes = options.segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX) / 8 * 8;
            let free_space = FreeSpace::new();
            free_space.update(disk.space().await.unwrap_or(None), 0);
            let bad_blocks = BadBlocks::default();
            let disk = bad_blocks.masking(disk);
            let verifier = Verifier {
                disk: &disk,
                folder,
                options: &options,
                on_corruption,
            };
            let recovery = recover::recover(&verifier, &bad_blocks, &free_space, needed, visit).await?;
            if let Some(tail) = &recovery.tail {
                tracing::warn!(
                    segment = tail.from.segment,
                    offset = tail.from.offset,
                    bytes = tail.bytes,
                    "discarded unacknowledged data at the end of the journal"
                );
            }
            let shared = Arc::new(Shared::new(
                disk,
                bad_blocks,
                folder,
                options,
                recovery.state,
                free_space,
            ));
            Ok(Opened {
                journal: Journal(Arc::new(CloseOnDrop(shared.clone()))),
                commit_loop: CommitLoop::new(shared, recovery.chain, recovery.spare),
                fresh: recovery.fresh,
                cut: recovery.tail,
            })
        })
    }

    /// Opens a journal only for reads, and changes nothing. It is closed from the start. `visit` is passed everything that
    /// [`Journal::open_for_repair`] would find. Where that would fail because the latest records or votes may be
    /// unreadable, the last item is a gap.
    ///
    /// # Errors
    /// The others of [`Journal::open_for_repair`], except for failed writes.
    pub async fn open_read_only(
        disk: Arc<dyn Disk>,
        folder: &str,
        options: Options,
        visit: &mut (dyn FnMut(Scanned) + Send),
    ) -> Result<Journal, JournalError> {
        Self::open_closed(disk, folder, options, OnCorruption::Report, visit).await
    }

    /// As [`Journal::open_read_only`], but whatever is missing of the files is a gap.
    ///
    /// # Errors
    /// [`JournalError::Version`], [`JournalError::Foreign`], or those of the disk.
    pub async fn open_remains(
        disk: Arc<dyn Disk>,
        folder: &str,
        options: Options,
        visit: &mut (dyn FnMut(Scanned) + Send),
    ) -> Result<Journal, JournalError> {
        Self::open_closed(disk, folder, options, OnCorruption::Skip, visit).await
    }

    async fn open_closed(
        disk: Arc<dyn Disk>,
        folder: &str,
        options: Options,
        on_corruption: OnCorruption,
        visit: &mut (dyn FnMut(Scanned) + Send),
    ) -> Result<Journal, JournalError> {
        let bad_blocks = BadBlocks::without_retries();
        let disk = bad_blocks.masking(disk);
        let verifier = Verifier {
            disk: &disk,
            folder,
            options: &options,
            on_corruption,
        };
        let verified = verifier.verify(visit).await?;
        if let Some(block) = bad_blocks.may_hide_tail(&verified) {
            visit(Scanned::Corrupt(verify::gap_at(block.segment, block.offset)));
        }
        if let Some(segment) = verified.shortened {
            // Its header contradicts its length.
            visit(Scanned::Corrupt(Corruption::new(
                segment,
                0,
                1,
                CorruptionKind::SegmentHeader,
            )));
        }
        let at = verified
            .last
            .map_or(Position::new(0, 0), |last| Position::new(last.id, last.end));
        let tail = Tail {
            at,
            capacity: at.offset,
            sealed: true,
        };
        let mut state = JournalState::new(tail, verified.segments, verified.checkpoint);
        state.status = Status::Closed;
        let shared = Shared::new(disk, bad_blocks, folder, options, state, FreeSpace::new());
        Ok(Journal(Arc::new(CloseOnDrop(Arc::new(shared)))))
    }

    /// Passes every record that [`Journal::open`] would find to `visit`, and changes nothing.
    ///
    /// # Errors
    /// Those of [`Journal::open`], except for failed repairs.
    pub async fn replay(
        disk: &Arc<dyn Disk>,
        folder: &str,
        options: &Options,
        visit: &mut (dyn FnMut(RecoveredRecord) + Send),
    ) -> Result<(), JournalError> {
        recover::verify(disk, folder, options, visit).await.map(drop)
    }

    /// Passes everything that [`Journal::open_for_repair`] would find to `visit`, and changes nothing.
    ///
    /// # Errors
    /// Those of [`Journal::open_for_repair`], except for failed writes.
    pub async fn replay_for_repair(
        disk: &Arc<dyn Disk>,
        folder: &str,
        options: &Options,
        visit: &mut (dyn FnMut(Scanned) + Send),
    ) -> Result<(), JournalError> {
        let verifier = Verifier {
            disk,
            folder,
            options,
            on_corruption: OnCorruption::Salvage,
        };
        verifier.verify(visit).await.map(drop)
    }

    /// Adds records to the queue, and returns at once where each will be stored. The commit loop calls `done` when all of them are
    /// synced, in the order of the calls to `append`, or with the error that poisoned the journal.
    ///
    /// - If the journal is poisoned or closed, or a record is larger than [`MAX_PAYLOAD`], `done` is called before this returns, and
    ///   every location is [`RecordLocation::NOWHERE`].
    /// - If the commit loop is dropped, as in a crash, `done` is dropped without a call.
    /// - The records can be read at once, before they are durable.
    /// - A crash before `done` may leave any prefix of the records.
    /// - Without records, `done` is called when everything before is durable.
    ///
    /// The queue has no limit here: concurrent callers first wait for [`Journal::ready`].
    pub fn append(
        &self,
        records: Vec<Record>,
        done: impl FnOnce(Result<(), JournalError>) + Send + 'static,
    ) -> Vec<RecordLocation> {
        self.shared().append(records, Some(Box::new(done)))
    }

    /// Like [`Journal::append`], but an idle commit loop is not woken yet, so that other appends can join the batch. Also returns the
    /// [`Plug`] that wakes it, unless an earlier one is still held. If no appends have overlapped recently, this is [`Journal::append`].
    pub fn append_plugged(
        &self,
        records: Vec<Record>,
        done: impl FnOnce(Result<(), JournalError>) + Send + 'static,
    ) -> (Vec<RecordLocation>, Option<Plug>) {
        if !self.shared().state().overlap.is_recent() {
            return (self.append(records, done), None);
        }
        let (locations, _is_due) = self.shared().enqueue(records, Some(Box::new(done)));
        // After the records are queued: a plug that is still held then is released later.
        (locations, Plug::new(self))
    }

    /// Like [`Journal::append`] without a callback. The records are written with the next batch that has one, or when half of
    /// [`Options::queue_bytes`] is queued, or when the journal closes.
    pub fn append_lazily(&self, records: Vec<Record>) -> Vec<RecordLocation> {
        self.shared().append(records, None)
    }

    /// Appends, and waits until the records are durable.
    ///
    /// # Errors
    /// The error that poisoned the journal; [`JournalError::Poisoned`] after it; [`JournalError::Closed`],
    /// [`JournalError::TooLarge`].
    pub async fn append_durable(&self, records: Vec<Record>) -> Result<Vec<RecordLocation>, JournalError> {
        let (done, durable) = oneshot::channel();
        // The caller may have stopped waiting.
        let locations = self.append(records, move |result| drop(done.send(result)));
        durable.await.unwrap_or(Err(JournalError::Closed)).map(|()| locations)
    }

    /// Writes the latest vote, commit, purge and end of each log again, if anything was appended since they were last written. After
    /// that, the journal [opens](Journal::open_for_repair) even if earlier records become unreadable. Does not wait for the sync.
    pub fn repeat_checkpoint(&self) {
        let shared = self.shared();
        let now = shared.options.clock.now();
        let mut state = shared.state();
        if state.refusal().is_none() && state.repeat_checkpoint(&shared.options) {
            state.add_waiter(Box::new(drop), now);
            drop(state);
            shared.work.notify_one();
        }
    }

    /// Ends the current segment and begins the next one, so that the current one can be freed. Does not wait for the sync.
    pub fn roll(&self) {
        let shared = self.shared();
        let now = shared.options.clock.now();
        let mut state = shared.state();
        if state.refusal().is_none() {
            state.roll(&shared.options, 0);
            state.add_waiter(Box::new(drop), now);
            drop(state);
            shared.work.notify_one();
        }
    }

    /// Waits while more than [`Options::queue_bytes`] are queued. Returns at once if the journal accepts nothing more, so that the
    /// next append returns the reason.
    pub async fn ready(&self) {
        let shared = self.shared();
        let is_ready = |state: &JournalState| {
            let is_open = matches!(state.status, Status::Open);
            (!is_open || state.queued_bytes <= shared.options.queue_bytes).then_some(())
        };
        shared.wait_until(&shared.queue_shrank, is_ready).await;
    }

    /// Everything before this position is durable.
    pub fn durable(&self) -> Position {
        self.shared().state().durable
    }

    /// The first error of a write or a sync, if there was one.
    pub fn poisoned(&self) -> Option<String> {
        self.shared().state().poisoned()
    }

    /// Reserves so many bytes of the disk, but at most an eighth of it, for operations that free space. Default: none.
    pub fn reserve_space(&self, reserve: u64) {
        self.shared().space.set_reserve(reserve);
    }

    /// Whether less than the [reserve](Journal::reserve_space) is free, or writes wait for space: then only operations that free space should be written.
    pub fn is_short_of_space(&self) -> bool {
        self.shared().space.is_short()
    }

    /// Whether twice the reserve is free, so that optional writes do not cause appends to be rejected.
    pub fn has_spare_space(&self) -> bool {
        self.shared().space.has_spare()
    }

    /// [`Journal::is_short_of_space`], asked for an append. [`Journal::take_refusal`] reports a positive answer.
    pub fn refuses_append(&self) -> bool {
        self.shared().space.refuses_append()
    }

    /// Whether an append was refused since the last call. A shortage can end before a monitor sees it.
    pub fn take_refusal(&self) -> bool {
        self.shared().space.take_refusal()
    }

    /// Whether less than half of the reserve is free, or writes wait for space: then a follower should refuse bytes that its leader accepted.
    pub fn is_out_of_space(&self) -> bool {
        self.shared().space.is_out()
    }

    /// Whether almost nothing is free, or writes wait for space.
    pub fn is_full(&self) -> bool {
        self.shared().space.is_full()
    }

    /// The disk's space when it was last read; `None` if the disk doesn't report it.
    pub fn space(&self) -> Option<Space> {
        self.shared().space.reported()
    }

    /// Reads the disk's free space, and retries writes that wait for it.
    ///
    /// To be called regularly, since other programs write to the disk, too, and more often while the journal [is short of
    /// space](Journal::is_short_of_space) or [waits for it](Journal::wait_until_full). Calls the disk, so it must not run on a thread
    /// of an async runtime.
    ///
    /// # Errors
    /// Those of the disk. Writes are retried nevertheless.
    pub async fn refresh_space(&self) -> io::Result<()> {
        self.shared().check_free_space().await
    }

    /// Waits until a write finds the disk full. Such writes aren't lost: they wait for [`Journal::refresh_space`].
    pub async fn wait_until_full(&self) {
        let shared = self.shared();
        let is_exhausted = |_: &JournalState| shared.space.is_exhausted().then_some(());
        shared.wait_until(&shared.disk_full, is_exhausted).await;
    }

    /// Waits until the journal is poisoned, and returns the error. Never returns if the journal is closed instead.
    pub async fn fatal(&self) -> String {
        let shared = self.shared();
        shared.wait_until(&shared.ended, JournalState::poisoned).await
    }

    /// All segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.shared().state().segment_infos()
    }

    /// Counters since the journal was opened.
    pub fn totals(&self) -> Totals {
        self.shared().state().totals
    }

    /// How long the oldest write that isn't durable has been waiting for its sync; zero if none waits. Takes a short lock, also
    /// while the disk hangs.
    pub fn stalled_for(&self) -> Duration {
        let shared = self.shared();
        let oldest = shared.state().oldest_wait();
        oldest.map_or(Duration::ZERO, |since| shared.options.clock.now().saturating_sub(since))
    }

    /// The durations of all syncs since the journal was opened.
    pub fn sync_times(&self) -> SyncTimes {
        self.shared().state().sync_stats.times
    }

    /// The median duration of the latest syncs within this time, if there were several.
    pub fn median_sync(&self, within: Duration) -> Option<Duration> {
        let shared = self.shared();
        let since = shared.options.clock.now().saturating_sub(within);
        shared.state().sync_stats.median_since(since)
    }

    /// The first sync that began within the last `within`, for traces: how long ago, and how long it took.
    pub fn first_sync(&self, within: Duration) -> Option<(Duration, Duration)> {
        let shared = self.shared();
        let now = shared.options.clock.now();
        let (began, took) = shared.state().sync_stats.first_since(now.saturating_sub(within))?;
        Some((now.saturating_sub(began), took))
    }

    /// Waits for a sync that takes longer than [`SLOW_SYNC`], and returns all such syncs since the previous call. For one caller at
    /// a time.
    pub async fn slow_syncs(&self) -> SlowSyncs {
        let shared = self.shared();
        let has_some = |state: &JournalState| (state.sync_stats.slow.count > 0).then_some(());
        shared.wait_until(&shared.slow_sync, has_some).await;
        std::mem::take(&mut shared.state().sync_stats.slow)
    }

    /// How many bytes are queued.
    pub fn queued_bytes(&self) -> u64 {
        self.shared().state().queued_bytes
    }

    /// Closes the journal. The commit loop writes the queue, and ends.
    pub fn close(&self) {
        self.shared().close();
    }

    fn shared(&self) -> &Shared {
        &self.0.0
    }
}

impl Shared {
    fn new(
        disk: Arc<dyn Disk>,
        bad_blocks: BadBlocks,
        folder: &str,
        options: Options,
        state: JournalState,
        space: FreeSpace,
    ) -> Shared {
        Shared {
            disk,
            bad_blocks,
            folder: folder.into(),
            state: Mutex::new(state),
            open_files: Mutex::new(LruCache::new(
                NonZeroUsize::new(options.open_files).unwrap_or(NonZeroUsize::MIN),
            )),
            options,
            space,
            work: Notify::new(),
            is_plugged: AtomicBool::new(false),
            queue_shrank: Notify::new(),
            ended: Notify::new(),
            slow_sync: Notify::new(),
            space_checked: Notify::new(),
            disk_full: Notify::new(),
        }
    }

    fn segment_name(&self, segment: u64) -> FileName<'_> {
        FileName {
            folder: &self.folder,
            segment,
        }
    }

    /// The state. The lock is held for arithmetic only, never across a call of the disk or of a callback.
    #[track_caller]
    fn state(&self) -> MutexGuard<'_, JournalState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The open files. If both locks are needed, the state comes first.
    #[track_caller]
    fn open_files(&self) -> MutexGuard<'_, LruCache<u64, Arc<dyn File>>> {
        self.open_files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn append(&self, records: Vec<Record>, done: Option<Callback>) -> Vec<RecordLocation> {
        let (locations, is_due) = self.enqueue(records, done);
        if is_due {
            self.work.notify_one();
        }
        locations
    }

    /// Returns the locations of the records, and whether a batch should be written now.
    fn enqueue(&self, records: Vec<Record>, done: Option<Callback>) -> (Vec<RecordLocation>, bool) {
        let count = records.len();
        let refuse = |done: Option<Callback>, error| {
            if let Some(done) = done {
                done(Err(error));
            }
            (vec![RecordLocation::NOWHERE; count], false)
        };
        let max = MAX_PAYLOAD;
        if let Some(bytes) = records.iter().map(Record::payload_len).find(|&len| len > max) {
            return refuse(done, JournalError::TooLarge { bytes, max });
        }
        let prepared: Vec<PreparedRecord> = records.into_iter().map(PreparedRecord::new).collect();
        let now = done.as_ref().map_or(Duration::ZERO, |_| self.options.clock.now());
        let mut state = self.state();
        if let Some(refusal) = state.refusal() {
            drop(state);
            return refuse(done, refusal);
        }
        self.space
            .count_queued(prepared.iter().map(|record| record.header.size()).sum());
        let locations = prepared.into_iter().map(|record| state.place(&self.options, record));
        let locations = locations.collect();
        if let Some(done) = done {
            state.add_waiter(done, now);
        }
        (locations, state.is_due(&self.options))
    }

    /// Removes the first `count` items of the queue, which are durable, and returns the callbacks to call.
    fn complete_batch(&self, count: usize) -> Vec<Callback> {
        let callbacks = self.state().complete_batch(count);
        self.queue_shrank.notify_waiters();
        callbacks
    }

    async fn check_free_space(&self) -> io::Result<()> {
        let space = self.disk.space().await;
        let queued = self.state().queued_bytes;
        self.space.update(*space.as_ref().unwrap_or(&None), queued);
        self.space_checked.notify_waiters();
        space.map(drop)
    }

    fn record_sync(&self, began: Duration, took: Duration) {
        let is_slow = self.state().sync_stats.add(began, took);
        if is_slow {
            self.slow_sync.notify_waiters();
        }
    }

    fn close(&self) {
        {
            let mut state = self.state();
            if matches!(state.status, Status::Open) {
                state.status = Status::Closing;
            }
        }
        self.wake_all();
    }

    fn wake_all(&self) {
        self.work.notify_one();
        self.queue_shrank.notify_waiters();
        self.ended.notify_waiters();
        self.space_checked.notify_waiters();
    }

    /// Waits until `condition` returns a value. It is evaluated again after each notification.
    async fn wait_until<T>(&self, notify: &Notify, condition: impl Fn(&JournalState) -> Option<T>) -> T {
        loop {
            let mut notified = pin!(notify.notified());
            // From here on no notification is missed.
            notified.as_mut().enable();
            if let Some(value) = condition(&self.state()) {
                return value;
            }
            notified.await;
        }
    }
}
