//! The bounded resources of the journal, for leak checks.

use super::Journal;

impl Journal {
    /// Each bounded resource, and how much of it is taken now. All are zero in an idle journal, although records without a waiter may
    /// remain queued.
    pub fn reservations(&self) -> [(&'static str, u64); 6] {
        let shared = self.shared();
        let state = shared.state();
        let in_queue: u64 = state.queue.iter().map(|item| item.size()).sum();
        let due = if state.is_due(&shared.options) { in_queue } else { 0 };
        let freeing = state.segments.values().filter(|segment| segment.freeing).count();
        let open_files = shared.open_files();
        let removed = open_files.iter().filter(|(id, _)| !state.segments.contains_key(*id));
        [
            ("bytes of the journal queue that are due", due),
            (
                "bytes of the journal queue without a record",
                state.queued_bytes.abs_diff(in_queue),
            ),
            ("waiters for a journal sync", state.oldest_wait().is_some().into()),
            ("queued journal repairs", state.rewrites.len() as u64),
            ("journal segments that are being freed", freeing as u64),
            ("open files of freed journal segments", removed.count() as u64),
        ]
    }
}
