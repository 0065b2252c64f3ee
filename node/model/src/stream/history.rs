//! History: since when a group stores commit times, and which restore its incarnation tokens belong to.

use serde::{Deserialize, Serialize};

use super::versioned::stored;

/// The row that [`Op::StartHistory`](super::Op::StartHistory) writes. A group stores commit times if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The group's time when the row was first written, in Unix milliseconds. No append with a commit time is older, and none without
    /// one is newer.
    pub times_since_ms: u64,
    /// The number of the last restore or forced recovery, or 0. The state machine checks incarnation tokens with it.
    pub restores: u64,
}

impl History {
    /// The row after an [`Op::StartHistory`](super::Op::StartHistory) at this time of the group.
    #[must_use]
    pub fn started(before: Option<Self>, now_ms: u64, restores: u64) -> Self {
        Self {
            times_since_ms: before.map_or(now_ms, |before| before.times_since_ms),
            restores,
        }
    }
}

stored!(History, 1, "history row");
