//! Plugging, as in the block layer of Linux: appends that are about to follow each other are collected before the commit loop is woken.
//!
//! Otherwise the first append would wake the loop's thread, which would sync it alone. A plug costs latency, so it is worthwhile only
//! while appends overlap, which is what `commit_siblings` decides in PostgreSQL.

use std::sync::atomic::Ordering;

use super::Journal;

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
