//! Linearizable reads: the read index, the wait until it is applied, and the leases behind it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use net::rt::Instant;
use node_model::ids::GroupId;

use super::Groups;
use crate::replication::{
    error::{GroupError, ReadIndexError},
    group::Leader,
};

impl Groups {
    /// The log index that a node must have applied before it answers a read that began before this call. Only the leader knows it.
    ///
    /// # Errors
    /// If this node does not lead, or no majority confirmed that in time.
    pub async fn read_index(&self, group: GroupId, deadline: Instant) -> Result<u64, ReadIndexError> {
        self.group(group).read_index(deadline).await
    }

    /// Whether a local read may be answered from this node's state: not before a new member has caught up for the first time.
    #[must_use]
    pub fn serves_local_reads(&self, group: GroupId) -> bool {
        !self.is_local(group) || self.group(group).has_caught_up.load(Ordering::Relaxed)
    }

    /// As [`Groups::serves_local_reads`], for a local read that begins. Its replica is kept current for the next ones.
    pub fn admits_local_read(&self, group: GroupId) -> bool {
        self.group(group).last_read.note(Instant::now());
        self.serves_local_reads(group)
    }

    /// Notes that this node has applied what was committed a moment ago.
    pub fn note_caught_up(&self, group: GroupId) {
        self.group(group).has_caught_up.store(true, Ordering::Relaxed);
    }

    /// Waits until this node has applied the entry of that index.
    ///
    /// # Errors
    /// If the node has failed.
    pub async fn wait_applied(&self, group: GroupId, index: u64) -> Result<(), GroupError> {
        // A failed node may have applied an entry that is not the group's.
        if let Some(reason) = self.shared.fatal.reason() {
            return Err(GroupError::Failed { reason });
        }
        let group = self.group(group);
        if let Leader::Other { node } = group.leader() {
            self.check_history(group, node).await?;
        }
        group.wait_applied(index).await
    }

    /// In which term this node was last confirmed as the leader of a group, and when the reads had asked for that. For the simulator.
    #[must_use]
    pub fn last_confirmed(&self, group: GroupId) -> Option<(u64, Instant)> {
        self.group(group).last_confirmed()
    }

    /// Until when this node gives no vote in a group, because a leader may rely on that. For the simulator.
    #[must_use]
    pub fn promised_until(&self, group: GroupId) -> Instant {
        let (group, promise) = (self.group(group), self.shared.settings.raft.election_min);
        let heard = group.last_heard.get();
        heard.map_or(group.votes_from, |heard| group.votes_from.max(heard + promise))
    }

    /// How long ago this node last heard from the leader of a group or, as the leader, from a quorum.
    pub fn time_since_contact(&self, group: GroupId) -> Duration {
        let replica = self.group(group);
        let mut heard = replica.last_heard.get();
        if !self.is_local(group) {
            heard = heard.max(replica.locality.announced().as_ref().map(|announced| announced.at));
        }
        let since_leader = heard.map_or(Duration::ZERO, |heard| heard.elapsed());
        since_leader.max(self.time_since_quorum(group))
    }

    /// How long ago a quorum last answered this node as the leader of a group. Zero if it doesn't lead, or is the only voter.
    pub fn time_since_quorum(&self, group: GroupId) -> Duration {
        self.group(group).time_since_quorum()
    }
}
