//! State of the receiving side of a group: its one transfer at a time, and counters.

use std::sync::atomic::{AtomicU64, Ordering};

use net::rt::{self, Mutex, MutexGuard};

use super::incoming::IncomingSnapshot;

/// The transfer that a group receives, and counters since the start.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    incoming: Mutex<Option<IncomingSnapshot>>,
    /// Held while a piece is processed, so that the next ones wait.
    pub(crate) turn: tokio::sync::Mutex<()>,
    pacing: Mutex<Pacing>,
    /// Transfers that began.
    pub(crate) begun: AtomicU64,
    /// Snapshots installed.
    pub(crate) installed: AtomicU64,
    /// Bytes of streams that came with snapshots.
    pub(crate) bytes: AtomicU64,
    /// Bytes of streams that the current transfer has so far.
    pub(crate) progress: AtomicU64,
}

/// Limits how often a transfer is attempted on a disk that is low on space, and how long one may be idle.
#[derive(Default)]
pub(crate) struct Pacing {
    /// When the last transfer began.
    pub(crate) began: Option<rt::Instant>,
    pub(crate) paused_until: Option<rt::Instant>,
    /// When the last piece arrived.
    pub(crate) last_piece: Option<rt::Instant>,
}

impl SnapshotReceiver {
    #[track_caller]
    pub(crate) fn incoming(&self) -> MutexGuard<'_, Option<IncomingSnapshot>> {
        self.incoming.acquire()
    }

    #[track_caller]
    pub(crate) fn pacing(&self) -> MutexGuard<'_, Pacing> {
        self.pacing.acquire()
    }

    /// Discards the transfer if it meets a condition.
    #[track_caller]
    pub(crate) fn discard_if(&self, condition: impl FnOnce(&IncomingSnapshot) -> bool) {
        // Dropped after the lock is released: that deletes its rows.
        let discarded = self.incoming().take_if(|incoming| condition(incoming));
        if discarded.is_some() {
            self.progress.store(0, Ordering::Relaxed);
        }
    }

    pub(crate) fn keep(&self, incoming: IncomingSnapshot) {
        self.progress.store(incoming.hot_bytes(), Ordering::Relaxed);
        self.pacing().last_piece = Some(incoming.last_received);
        let replaced = self.incoming().replace(incoming);
        // Not under the lock: this deletes its rows.
        drop(replaced);
    }
}
