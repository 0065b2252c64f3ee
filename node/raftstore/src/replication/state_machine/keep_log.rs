//! Whether the log is kept for a Raft snapshot transfer or the backup, given the size of the journal. See [`retention`](super::retention).

use std::sync::Arc;

use super::StateMachine;

/// How many entries may wait for their backup. The log has the location of each in memory.
const BACKUP_BACKLOG_MAX: u64 = 1 << 20;

/// Keeps the log while it lives, and for a short time afterwards.
pub(crate) struct LogGuard {
    machine: Arc<StateMachine>,
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        self.machine.retention.end_transfer();
    }
}

impl StateMachine {
    /// Keeps the log while a snapshot is sent.
    pub(crate) fn keep_log(self: &Arc<Self>) -> LogGuard {
        self.retention.begin_transfer();
        LogGuard { machine: self.clone() }
    }

    /// Whether a snapshot keeps the log, see [`StateMachine::keep_log`].
    pub(crate) fn is_log_kept(&self) -> bool {
        let is_kept = self.retention.is_kept_for_transfer();
        is_kept && self.log_is_small()
    }

    /// Whether the backup lacks entries below this one, and the log is kept for it.
    pub(crate) fn needs_backup_below(&self, entry: u64) -> bool {
        let from = self.retention.backup_from();
        let is_short = |first: u64| entry.saturating_sub(first) <= BACKUP_BACKLOG_MAX;
        // After a Raft snapshot, the log may begin long after `from`.
        from < entry && (is_short(from) || is_short(self.log.state().first)) && self.log_is_small()
    }

    /// Whether the journal, from this log's first segment on, is within the limit. All groups share these segments.
    fn log_is_small(&self) -> bool {
        let first = self.log.first_segment();
        first.is_none_or(|first| self.journal_bytes_from(first) <= self.retention.hold_bytes())
    }

    /// Bytes of the journal, of all groups, from this segment on.
    pub(crate) fn journal_bytes_from(&self, first: u64) -> u64 {
        let segments = self.journal.segments();
        let kept = segments.iter().filter(|segment| segment.id >= first);
        kept.map(|segment| segment.bytes).sum()
    }

    /// The last entry up to `upto` that may be purged without overtaking a snapshot transfer or the backup.
    pub(crate) fn last_not_retained(&self, upto: u64) -> Option<u64> {
        if self.is_log_kept() {
            return None;
        }
        if !self.needs_backup_below(upto + 1) {
            return Some(upto);
        }
        let backed_up = self.retention.backup_from().checked_sub(1)?;
        (backed_up >= self.log.state().first).then_some(backed_up)
    }
}
