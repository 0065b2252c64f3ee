//! Log retention: what keeps a log from being purged for a while.
//!
//! - **A follower that is sent a snapshot** needs the entries after it, while clients go on writing. Were they purged meanwhile, it would
//!   need another snapshot, and so on as long as clients are busy.
//! - **The backup worker** comes every half minute, and a busy group has more entries by then than a log keeps. Were they purged, it would
//!   have to store the whole state each time. Followers keep them too: the leader may be lost before it has uploaded them.
//!
//! Neither may fill the disk of this node: the log is kept for a bounded time, and while it is not too large for
//! `raft.hold_bytes` and the free space (`maintenance::usage`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use net::rt::{Instant, Mutex, MutexGuard};

/// How long the log is kept after a snapshot was sent, so that the receiver can continue from there.
const KEPT_AFTER: Duration = Duration::from_secs(10);

/// How long the log is kept without a pause, however long snapshots take. Then it is purged, and the next snapshot keeps it again.
const KEPT_AT_MOST: Duration = Duration::from_secs(600);

/// What keeps the log of a group.
pub(crate) struct LogRetention {
    transfers: Mutex<Transfers>,
    /// Bytes of the journal beyond which the log is kept for nothing.
    bytes_max: u64,
    /// The first entry that followers are sent. One that lacks earlier ones needs a snapshot.
    first_sent: Arc<AtomicU64>,
    /// The first entry that the backup lacks; `u64::MAX`: no backup needs this log.
    backup_from: AtomicU64,
    /// An erasure waits for the purge of the entries before this one.
    erased_below: AtomicU64,
}

/// Snapshots that are being sent.
#[derive(Default)]
struct Transfers {
    count: usize,
    /// Since when the log is kept.
    since: Option<Instant>,
    /// When the last one ended.
    ended: Option<Instant>,
}

impl Transfers {
    fn keep_log(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() < KEPT_AT_MOST)
            && (self.count > 0 || self.ended.is_some_and(|ended| ended.elapsed() < KEPT_AFTER))
    }
}

impl LogRetention {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            transfers: Mutex::default(),
            bytes_max,
            first_sent: Arc::default(),
            backup_from: AtomicU64::new(u64::MAX),
            erased_below: AtomicU64::new(0),
        }
    }

    /// The first entry that followers are sent, as it changes.
    pub(crate) fn first_sent(&self) -> Arc<AtomicU64> {
        self.first_sent.clone()
    }

    /// Sends followers no entry before this one any more.
    pub(crate) fn stop_sending_below(&self, entry: u64) {
        self.first_sent.fetch_max(entry, Ordering::Relaxed);
    }

    /// Exempts the entries before this one from `raft.keep_entries`.
    pub(crate) fn erase_below(&self, entry: u64) {
        self.erased_below.fetch_max(entry, Ordering::Relaxed);
    }

    /// The highest argument of [`LogRetention::erase_below`].
    pub(crate) fn erased_below(&self) -> u64 {
        self.erased_below.load(Ordering::Relaxed)
    }

    /// `raft.hold_bytes`.
    pub(crate) fn hold_bytes(&self) -> u64 {
        self.bytes_max
    }

    /// Sets the first entry that the backup lacks.
    pub(crate) fn set_backup_from(&self, entry: u64) {
        self.backup_from.store(entry, Ordering::Relaxed);
    }

    /// The first entry that the backup lacks; `u64::MAX`: no backup needs this log.
    pub(super) fn backup_from(&self) -> u64 {
        self.backup_from.load(Ordering::Relaxed)
    }

    /// How many snapshots are being sent.
    pub(crate) fn transfers_in_progress(&self) -> usize {
        self.transfers().count
    }

    pub(super) fn begin_transfer(&self) {
        let mut transfers = self.transfers();
        if !transfers.keep_log() {
            transfers.since = Some(Instant::now());
        }
        transfers.count += 1;
    }

    pub(super) fn end_transfer(&self) {
        let mut transfers = self.transfers();
        transfers.count -= 1;
        transfers.ended = Some(Instant::now());
    }

    /// Whether a transfer is in progress, or ended less than [`KEPT_AFTER`] ago.
    pub(super) fn is_kept_for_transfer(&self) -> bool {
        self.transfers().keep_log()
    }

    #[track_caller]
    fn transfers(&self) -> MutexGuard<'_, Transfers> {
        self.transfers.acquire()
    }
}
