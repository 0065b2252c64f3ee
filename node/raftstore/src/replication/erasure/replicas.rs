//! Removes deleted data from the state and the log of each replica, so that no replica can pass it on.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use openraft::async_runtime::watch::WatchReceiver;

use super::wait::{ErasureWait, ErasureWaiter};
use crate::replication::{group::Group, groups::Groups, log::codec::next_index};

impl Groups {
    /// Durably removes what was deleted up to an entry of each group from the rows of this node.
    pub async fn erase_from_rows(&self, cuts: &[u64], waiter: &mut ErasureWaiter<'_>) -> io::Result<()> {
        for (group, cut) in self.all().iter().zip(cuts) {
            while group.is_behind(*cut) {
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
        let mut garbage: Vec<Bytes> = machine.state().backlog.garbage.keys_from(&[]).cloned().collect();
        while !garbage.is_empty() {
            machine.maintenance_due.notify_one();
            waiter.pause(ErasureWait::Readers(group)).await;
            garbage.retain(|key| machine.state().backlog.garbage.contains(key));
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
    /// Whether this node has a replica, or a part of a Raft snapshot, from before an entry.
    fn is_behind(&self, cut: u64) -> bool {
        let Ok(_turn) = self.snapshots.turn.try_lock() else {
            return true;
        };
        let applied = next_index(self.machine.state().position.applied);
        // It can never be installed, and would expire only after a minute.
        let obsolete = self
            .snapshots
            .incoming()
            .take_if(|incoming| next_index(incoming.position.applied) <= applied);
        if obsolete.is_some() {
            self.snapshots.progress.store(0, Ordering::Relaxed);
        }
        drop(obsolete);
        let is_vacant = self.machine.is_released() || self.machine.log.state().last().is_none();
        let is_behind = self.snapshots.incoming().is_some() || !is_vacant && applied <= cut;
        if !is_behind {
            self.machine.log.state().resumable.clear();
        }
        is_behind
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
