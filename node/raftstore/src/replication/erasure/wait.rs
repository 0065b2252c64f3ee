//! What a step of an erasure waits for.

use std::fmt;
use std::time::Duration;

use net::rt;
use node_model::ids::GroupId;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Separates a kind of work from its count.
const LEFT: &str = " left: ";

/// What a step of an erasure waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErasureWait {
    Deletions,
    Forks,
    Scan,
    CatchUp(GroupId),
    Followers(GroupId),
    Readers(GroupId),
    LogPurge(GroupId),
    UnreadSegments(usize),
    Segments(usize),
    DiskSpace,
    IndexViews,
    Runs(usize),
    Objects(usize),
    Backup,
}

impl ErasureWait {
    /// The kind of work that a reason counts, and how much of it is left. Nodes send reasons as text, which may
    /// continue with a cause.
    #[must_use]
    pub fn work_left(reason: &str) -> Option<(&str, usize)> {
        let (kind, rest) = reason.split_once(LEFT)?;
        Some((kind, rest.split(' ').next()?.parse().ok()?))
    }
}

impl fmt::Display for ErasureWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deletions => write!(f, "waiting for expiry, forks, snapshot uploads or subscriptions"),
            Self::Forks => write!(f, "determining what forks inherit"),
            Self::Scan => write!(f, "scanning streams, subscriptions and wake streams"),
            Self::CatchUp(group) => write!(f, "catching up in group {group}"),
            Self::Followers(group) => write!(f, "waiting for the followers of group {group}"),
            Self::Readers(group) => write!(f, "waiting for reads of deleted data in group {group}"),
            Self::LogPurge(group) => write!(f, "purging the log of group {group}"),
            Self::UnreadSegments(count) => write!(f, "unread journal segments{LEFT}{count}"),
            Self::Segments(count) => write!(f, "journal segments{LEFT}{count}"),
            Self::DiskSpace => write!(f, "not enough disk space to rewrite a journal segment"),
            Self::IndexViews => write!(f, "waiting for a Raft snapshot or a backup to release the index"),
            Self::Runs(count) => write!(f, "partly deleted runs{LEFT}{count}"),
            Self::Objects(count) => write!(f, "objects{LEFT}{count}"),
            Self::Backup => write!(f, "waiting for the backup and for garbage collection"),
        }
    }
}

/// Pauses between the attempts of a step, and reports the reason.
pub struct ErasureWaiter<'a> {
    report: &'a (dyn Fn(ErasureWait) + Sync),
    last: Option<(ErasureWait, Duration)>,
}

impl<'a> ErasureWaiter<'a> {
    pub fn new(report: &'a (dyn Fn(ErasureWait) + Sync)) -> Self {
        Self { report, last: None }
    }

    /// Reports a reason without pausing, before work that may take long.
    pub fn report(&self, reason: ErasureWait) {
        (self.report)(reason);
    }

    /// Backs off exponentially while the reason stays the same.
    pub async fn pause(&mut self, reason: ErasureWait) {
        (self.report)(reason);
        let repeated = self.last.filter(|(last, _)| *last == reason);
        let pause = repeated.map_or(PAUSE_MIN, |(_, pause)| PAUSE_MAX.min(pause * 2));
        self.last = Some((reason, pause));
        rt::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_of_a_reason_is_read_back() {
        let with_cause = format!("{} (tiering: 403)", ErasureWait::Objects(7));
        assert_eq!(ErasureWait::work_left(&with_cause), Some(("objects", 7)));
        assert_eq!(ErasureWait::work_left(&ErasureWait::Backup.to_string()), None);
    }
}
