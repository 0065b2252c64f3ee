//! Whether each replica on this node is starting, current or behind. `catch_up` keeps this up to date.

use std::sync::atomic::{AtomicU8, Ordering};

use node_model::ids::GroupId;

pub(super) const STARTING: u8 = 0;
pub(super) const CURRENT: u8 = 1;
pub(super) const BEHIND: u8 = 2;

/// The state of each replica on this node. Atomic, because every read consults it.
pub(super) struct CatchUp(Vec<AtomicU8>);

impl CatchUp {
    pub(super) fn new(groups: u32) -> Self {
        Self((0..groups).map(|_| AtomicU8::new(STARTING)).collect())
    }

    pub(super) fn state(&self, group: GroupId) -> u8 {
        self.0[group.index()].load(Ordering::Relaxed)
    }

    /// Records that a replica has applied a read index.
    pub(super) fn caught_up(&self, group: GroupId) {
        if self.state(group) != CURRENT && self.0[group.index()].swap(CURRENT, Ordering::Relaxed) == BEHIND {
            tracing::info!(
                event = "replica_caught_up",
                group = group.0,
                "replica has caught up with the leader"
            );
        }
    }

    pub(super) fn fell_behind(&self, group: GroupId) {
        if self.0[group.index()].swap(BEHIND, Ordering::Relaxed) != BEHIND {
            tracing::warn!(
                event = "replica_behind",
                group = group.0,
                "replica lags far behind the leader; rejecting reads"
            );
        }
    }
}
