//! Plugging, as in the block layer of Linux: appends that are about to follow each other are collected before the commit loop is woken.
//!
//! Otherwise the first append would wake the loop's thread, which would sync it alone. A plug costs latency, so it is worthwhile only
//! while appends overlap, which is what `commit_siblings` decides in PostgreSQL.

use std::sync::atomic::Ordering;

use super::Journal;

/// So many appends are plugged after one that found another waiting for its sync.
const PLUGGED_APPENDS: u8 = 16;

/// Whether appends have overlapped recently.
#[derive(Default)]
pub(super) struct Overlap {
    appends_left: u8,
}

impl Overlap {
    /// Records an append, and whether another one was waiting for its sync.
    pub(super) fn record(&mut self, has_sibling: bool) {
        self.appends_left = match has_sibling {
            true => PLUGGED_APPENDS,
            false => self.appends_left.saturating_sub(1),
        };
    }

    pub(super) fn is_recent(&self) -> bool {
        self.appends_left > 0
    }
}

/// Wakes the commit loop when it is dropped. A journal has at most one at a time.
pub struct Plug(Journal);

impl Plug {
    /// `None`: the journal has one already.
    pub(super) fn new(journal: &Journal) -> Option<Plug> {
        let was_plugged = journal.shared().is_plugged.swap(true, Ordering::SeqCst);
        (!was_plugged).then(|| Plug(journal.clone()))
    }
}

impl Drop for Plug {
    fn drop(&mut self) {
        let shared = self.0.shared();
        shared.is_plugged.store(false, Ordering::SeqCst);
        shared.work.notify_one();
    }
}
