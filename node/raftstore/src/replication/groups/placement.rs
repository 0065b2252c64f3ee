//! Which groups this node reads from its own replicas, and how current a replica must be to answer its reads.

use std::sync::atomic::Ordering;

use net::rt::{self, Either};
use node_model::ids::GroupId;

use super::Groups;
use crate::replication::{
    error::GroupError,
    group::locality::{LocalEpoch, LocalRead},
};

impl Groups {
    /// Begins a read of [`Groups::view`], if the group is local.
    pub fn begin_local_read(&self, group: GroupId) -> Option<LocalRead<'_>> {
        self.group(group).locality.begin_read()
    }

    /// `Some` while reads may use the replica on this node.
    #[must_use]
    pub fn local_epoch(&self, group: GroupId) -> Option<LocalEpoch> {
        self.group(group).locality.local_epoch()
    }

    /// Whether reads may use the replica on this node.
    #[must_use]
    pub fn is_local(&self, group: GroupId) -> bool {
        self.local_epoch(group).is_some()
    }

    /// Waits until [`Groups::local_epoch`] differs from `seen`.
    pub async fn local_epoch_changed(&self, group: GroupId, seen: Option<LocalEpoch>) {
        self.group(group).locality.local_epoch_changed(seen).await;
    }

    /// How many entries a replica must have applied to answer this node's reads, so that they never go back. All of them are committed.
    #[must_use]
    pub fn read_floor(&self, group: GroupId) -> u64 {
        let group = self.group(group);
        let floor = group.locality.floor.load(Ordering::SeqCst);
        match group.locality.local_epoch() {
            Some(_) => floor,
            None => floor.max(group.machine.applied_lower_bound()),
        }
    }

    /// Raises [`Groups::read_floor`] to this number of entries.
    pub fn raise_read_floor(&self, group: GroupId, applied_next: u64) {
        let floor = &self.group(group).locality.floor;
        floor.fetch_max(applied_next, Ordering::SeqCst);
    }

    /// A lower bound of the number of entries that the group has committed.
    pub fn committed_lower_bound(&self, group: GroupId) -> u64 {
        let replica = self.group(group);
        if self.is_local(group) {
            return replica.machine.applied_lower_bound();
        }
        let announced = replica.locality.announced().as_ref().map(|known| known.committed);
        self.read_floor(group).max(announced.unwrap_or(0))
    }

    /// Makes sure that later reads on this node see a committed entry: waits until the local replica has applied it, or raises the floor.
    ///
    /// # Errors
    /// If the node has failed.
    pub async fn wait_readable(&self, group: GroupId, index: u64) -> Result<(), GroupError> {
        if let epoch @ Some(_) = self.local_epoch(group)
            && let Either::Left(applied) =
                rt::race(self.wait_applied(group, index), self.local_epoch_changed(group, epoch)).await
        {
            return applied;
        }
        self.raise_read_floor(group, index + 1);
        Ok(())
    }

    /// Whether a read on this node could miss the entry of this index. For assertions, which must not wait.
    pub fn may_miss(&self, group: GroupId, index: u64) -> bool {
        self.read_floor(group) <= index && self.view(group).visibly_lacks(index)
    }

    /// Sets whether the roster moves a replica of a group. The compaction of released replicas waits for the end of all moves.
    pub fn set_moving(&self, group: GroupId, is_moving: bool) {
        self.group(group).locality.is_moving.store(is_moving, Ordering::Relaxed);
    }

    /// Sets whether the roster places a group on other nodes only. If so, the replica here is deleted once the leader has confirmed that
    /// this node is no member.
    pub fn set_unwanted(&self, group: GroupId, is_unwanted: bool) {
        let locality = &self.group(group).locality;
        if locality.is_unwanted.swap(is_unwanted, Ordering::Relaxed) != is_unwanted {
            locality.attention.notify_one();
        }
    }
}
