//! Status of the groups, for operators and for the invariants of the simulator.

use std::future::pending;
use std::sync::Arc;

use futures_util::future::select_all;
use net::rt::{self, Either};
use node_model::ids::{GroupId, MemberId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;

use super::Groups;
use crate::replication::{
    adapter::{types::Types, watch::Receiver},
    group::{
        Group,
        status::{EntryId, GroupStatus, entry_id},
    },
    log::codec::next_index,
};

/// Changes of role, term, vote or leader of the groups. From [`Groups::leader_changes`].
pub struct LeaderChanges(StatusChanges);

/// Changes of role, term, vote, leader or applied entry of the groups. From [`Groups::changes`].
pub struct StatusChanges(Vec<WatchedGroup>);

struct WatchedGroup {
    group: Arc<Group>,
    /// Role, term, vote and leader.
    server: Receiver<RaftServerMetrics<Types>>,
    /// The next entry to be applied, as of the last change.
    next: u64,
}

impl LeaderChanges {
    /// Waits for a change, and returns its group. Several changes before the next call count as one.
    pub async fn changed(&mut self) -> GroupId {
        let groups = &mut self.0.0;
        let ((), place, _) = select_all(groups.iter_mut().map(|watched| Box::pin(watched.server_changed()))).await;
        groups[place].group.number
    }
}

impl StatusChanges {
    /// Waits for a change, and returns its group. Several changes before the next call count as one. The first call counts all since the
    /// start.
    pub async fn changed(&mut self) -> GroupId {
        let ((), place, _) = select_all(self.0.iter_mut().map(|watched| Box::pin(watched.changed()))).await;
        self.0[place].group.number
    }
}

impl WatchedGroup {
    async fn server_changed(&mut self) {
        if self.server.changed().await.is_err() {
            // The group has ended.
            pending::<()>().await;
        }
    }

    async fn changed(&mut self) {
        let changed = rt::race(self.server.changed(), self.group.machine.wait_applied(self.next)).await;
        if let Either::Left(Err(_)) = changed {
            // The group has ended.
            pending::<()>().await;
        }
        self.next = self.group.machine.state().applied_next();
    }
}

impl Groups {
    /// Changes from now on.
    #[must_use]
    pub fn changes(&self) -> StatusChanges {
        let watched = |group: &Arc<Group>| WatchedGroup {
            group: group.clone(),
            server: group.raft.server_metrics(),
            next: 0,
        };
        StatusChanges(self.all().iter().map(watched).collect())
    }

    /// Changes from now on.
    #[must_use]
    pub fn leader_changes(&self) -> LeaderChanges {
        LeaderChanges(self.changes())
    }

    /// The status of all groups.
    #[must_use]
    pub fn status(&self) -> Vec<GroupStatus> {
        self.all().iter().map(|group| group.status()).collect()
    }

    /// The status of one group.
    #[must_use]
    pub fn status_of(&self, group: GroupId) -> GroupStatus {
        self.group(group).status()
    }

    /// The last entry that another member has acknowledged to this node, if it leads the group.
    #[must_use]
    pub fn acknowledged(&self, group: GroupId, member: MemberId) -> Option<EntryId> {
        let metrics = self.group(group).raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = *metrics.replication.as_ref()?.get(&member)?;
        last.map(entry_id)
    }

    /// How many entries of a group its leader has reported as committed, whether or not this node has them.
    pub fn committed_entries(&self, group: GroupId) -> u64 {
        next_index(self.group(group).raft.metrics().borrow_watched().cluster_committed)
    }

    /// The entry at this index, if the log of the group has it.
    #[must_use]
    pub fn log_entry(&self, group: GroupId, index: u64) -> Option<EntryId> {
        let log = self.group(group).machine.log.state();
        log.slot(index).map(|slot| EntryId { term: slot.term, index })
    }

    /// Among the last `count` entries of a log, the first two whose terms fall. A valid log has none.
    #[must_use]
    pub fn term_regression(&self, group: GroupId, count: u64) -> Option<(EntryId, EntryId)> {
        let log = self.group(group).machine.log.state();
        let mut entries = log
            .last_slots(count)
            .map(|(index, slot)| EntryId { term: slot.term, index });
        let mut before = entries.next()?;
        entries.find_map(|entry| {
            let before = std::mem::replace(&mut before, entry);
            (entry.term < before.term).then_some((before, entry))
        })
    }
}
