//! Removes deleted data from the state and the log of each replica, so that no replica can pass it on.

use std::io;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use openraft::async_runtime::watch::WatchReceiver;

use super::wait::{ErasureWait, ErasureWaiter};
use crate::keys::KeyRange;
use crate::replication::{group::Group, groups::Groups, log::codec::next_index};

impl Groups {
    /// Durably removes what was deleted up to an entry of each group from the rows of this node.
    pub async fn erase_from_rows(&self, cuts: &[u64], waiter: &mut ErasureWaiter<'_>) -> io::Result<()> {
        for (group, cut) in self.all().iter().zip(cuts) {
            while !group.try_discard_transfers(*cut) {
                waiter.pause(ErasureWait::CatchUp(group.number)).await;
            }
            self.view(group.number).mark_trimmed_chunks().await?;
            self.collect_garbage(group.number, waiter).await;
            // A copy in flight may have been read before the cut.
            drop(group.machine.copying.lock().await);
        }
        let index = self.shared.index.clone();
        let flushing = rt::offload(async move { index.flush_async().await });
        flushing.await.map_err(io::Error::other)?
    }

    /// Durably purges the log of each group up to an entry.
    pub async fn erase_from_logs(&self, cuts: &[u64], waiter: &mut ErasureWaiter<'_>) -> io::Result<()> {
        // A vacant replica may receive earlier entries meanwhile, so only those that it has applied by now are certain to go.
        let applied: Vec<u64> = self.all().iter().map(|group| group.applied_log_end()).collect();
        self.purge_logs(cuts.iter().map(|cut| cut + 1).collect(), waiter).await;
        for ((group, cut), applied) in self.all().iter().zip(cuts).zip(applied) {
            debug_assert!(
                group.machine.log.state().first >= applied.min(cut + 1),
                "the log of group {} still has entries up to the cut {cut}",
                group.number
            );
        }
        let synced = self.journal().append_durable(Vec::new()).await;
        synced.map(drop).map_err(io::Error::other)
    }

    /// Waits until the present garbage of a group is collected.
    pub async fn collect_garbage(&self, group: GroupId, waiter: &mut ErasureWaiter<'_>) {
        let machine = &self.group(group).machine;
        let mut garbage: Vec<Bytes> = {
            let state = machine.state();
            let queue = machine.rows(&state).range(KeyRange::garbage);
            state.backlog().keys(queue).cloned().collect()
        };
        while !garbage.is_empty() {
            machine.maintenance_due.notify_one();
            waiter.pause(ErasureWait::Readers(group)).await;
            garbage.retain(|key| machine.state().backlog().contains(key));
        }
    }

    /// Purges the entries before an index of each group.
    pub(super) async fn purge_logs(&self, ends: Vec<u64>, waiter: &mut ErasureWaiter<'_>) {
        for (group, end) in self.all().iter().zip(&ends) {
            // A follower that lacks them would need a Raft snapshot.
            while group.has_follower_before(*end) {
                waiter.pause(ErasureWait::Followers(group.number)).await;
            }
            group.machine.retention.erase_below(*end);
        }
        for (group, end) in self.all().iter().zip(&ends) {
            while group.has_entries_before(*end) {
                self.flush_now();
                waiter.pause(ErasureWait::LogPurge(group.number)).await;
            }
        }
    }
}

impl Group {
    /// Discards what Raft snapshot transfers have left here. Returns `false` if that is too early: one may still be
    /// installed, or the replica [is behind](Group::is_behind) the entry `cut`.
    fn try_discard_transfers(&self, cut: u64) -> bool {
        let Ok(_turn) = self.snapshots.turn.try_lock() else {
            return false;
        };
        let applied = self.machine.state().applied_next();
        // It can never be installed, and would expire only after a minute.
        self.snapshots
            .discard_if(|incoming| next_index(incoming.position.applied) <= applied);
        if self.is_behind(applied, cut) {
            return false;
        }
        self.machine.log.state().resumable.clear();
        true
    }

    /// Whether this node has a part of a Raft snapshot, or a replica whose next entry, `applied`, is not after `cut`.
    fn is_behind(&self, applied: u64, cut: u64) -> bool {
        let is_vacant = self.machine.is_released() || self.machine.log.state().last().is_none();
        self.snapshots.incoming().is_some() || !is_vacant && applied <= cut
    }

    fn has_follower_before(&self, end: u64) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let end = end.min(metrics.last_log_index.map_or(0, |last| last + 1));
        let mut replicas = metrics.replication.iter().flatten();
        replicas.any(|(_, matched)| next_index(*matched) < end)
    }

    /// One past the last entry that is both applied and logged.
    fn applied_log_end(&self) -> u64 {
        self.machine.applied_lower_bound().min(self.machine.log.state().end())
    }

    fn has_entries_before(&self, end: u64) -> bool {
        let log = self.machine.log.state();
        log.first < end.min(log.end())
    }
}
