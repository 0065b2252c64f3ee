//! The time of the groups, and the clocks of the nodes.

use std::sync::Arc;

use net::rt::Instant;
use node_model::ids::GroupId;

use super::Groups;
use crate::replication::{clock::rule::ClockComparison, error::ReadIndexError};

impl Groups {
    /// The time that this node, as the leader of the group, would probably stamp on a command now, in Unix
    /// milliseconds.
    #[must_use]
    pub fn now_ms(&self, group: GroupId) -> u64 {
        self.group(group).now_ms(self.shared.clock.estimate_ms())
    }

    /// By how many milliseconds the time of this node's replica of a group is ahead of the cluster's time.
    #[must_use]
    pub fn time_ahead_ms(&self, group: GroupId) -> u64 {
        self.view(group)
            .now_ms()
            .saturating_sub(self.shared.clock.estimate_ms())
    }

    /// The time of a linearizable read of a group that this node leads. It is checked like a stamp.
    ///
    /// # Errors
    /// If the clock must be compared first, and no quorum responds in time.
    pub async fn read_time_ms(&self, group: GroupId, deadline: Instant) -> Result<u64, ReadIndexError> {
        let group = self.group(group);
        let stamp_ms = self.shared.clock.stamp_ms(group, deadline).await;
        Ok(group.now_ms(stamp_ms.ok_or(ReadIndexError::NoQuorum)?))
    }

    /// This node's wall clock, in Unix milliseconds, whether or not it is right.
    #[must_use]
    pub fn wall_clock_ms(&self) -> u64 {
        self.shared.clock.wall_ms()
    }

    /// Compares this node's clock with those of all peers. `None`: no voter has responded, or the clock has jumped
    /// meanwhile.
    pub async fn compare_clocks(&self) -> Option<Arc<ClockComparison>> {
        self.shared.clock.compare(None).await
    }

    /// The last comparison of clocks in which a majority of the voters responded.
    #[must_use]
    pub fn clocks(&self) -> Option<Arc<ClockComparison>> {
        self.shared.clock.last()
    }

    /// Whether a majority contradicts this node's clock, so that it should not lead.
    #[must_use]
    pub fn has_wrong_clock(&self) -> bool {
        self.shared.clock.is_contradicted(self.shared.settings.member_id)
    }
}
